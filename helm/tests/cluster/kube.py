"""Access to the cluster under test: commands, and API requests through one `kubectl proxy` on a private socket.

Every command gets the kubeconfig that was named on the command line, and no variable that could select another cluster.
"""

import json
import os
import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

from testkit import checks
from testkit.checks import Failed, expect
from testkit.net import Json

ROOT = Path(__file__).resolve().parents[3]
# A wait ends with its event, so this limit only has to be long enough for a busy machine or a cloud disk.
TIMEOUT_SECONDS = 420
GROUPS = {
    "apis/apps/v1": ("StatefulSet", "DaemonSet"),
    "apis/batch/v1": ("Job",),
    "apis/coordination.k8s.io/v1": ("Lease",),
    "apis/discovery.k8s.io/v1": ("EndpointSlice",),
    "apis/metrics.k8s.io/v1beta1": ("PodMetrics",),
    "apis/monitoring.coreos.com/v1": ("ServiceMonitor", "PodMonitor", "Probe", "Prometheus", "PrometheusRule"),
    "apis/monitoring.coreos.com/v1alpha1": ("ScrapeConfig",),
    "apis/networking.k8s.io/v1": ("Ingress", "NetworkPolicy"),
    "apis/rbac.authorization.k8s.io/v1": ("Role", "RoleBinding"),
}
PLURALS = {
    "Endpoints": "endpoints",
    "Ingress": "ingresses",
    "NetworkPolicy": "networkpolicies",
    "PodMetrics": "pods",
    "Prometheus": "prometheuses",
}


def wait_for[T](what: str, poll: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS) -> T:
    """Polls once per second. A failed request or assertion is retried, and a timeout reports the last one."""
    return checks.wait_for(what, poll, seconds, interval=1, retry_on=(Failed, OSError))


def wait_until_passes(what: str, check: Callable[[], None], seconds: float = TIMEOUT_SECONDS) -> None:
    def passes() -> bool:
        check()
        return True

    wait_for(what, passes, seconds)


def group_of(kind: str) -> str:
    return next((group for group, kinds in GROUPS.items() if kind in kinds), "api/v1")


def path_of(kind: str, namespace: str = "", name: str = "") -> str:
    plural = PLURALS.get(kind, kind.lower() + "s")
    return "/" + "/".join(filter(None, [group_of(kind), namespace and f"namespaces/{namespace}", plural, name]))


def is_ready(pod: Json) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Cluster:
    def __init__(self, kubeconfig: Path, private: Path) -> None:
        self.kubeconfig, self.socket = kubeconfig, private / "api"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("HELM_", "KUBE"))}
        self.env |= {"KUBECONFIG": str(kubeconfig), "KUBECACHEDIR": str(private / "cache"), "KUBERC": "off"}
        # With a missing or empty file, kubectl and helm would try a default address.
        self.context = self.run("kubectl", "config", "current-context").strip()

    def run(self, *command: str | Path, stdin: str = "", cwd: Path = ROOT) -> str:
        """Returns the standard output. Raises `Failed` with all output unless the exit code is 0."""
        done = subprocess.run(
            command,
            input=stdin,
            env=self.env,
            cwd=cwd,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=3 * TIMEOUT_SECONDS,
        )
        shown = " ".join(map(str, command))
        expect(done.returncode == 0, f"`{shown}` exited with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr}")
        return done.stdout

    @contextmanager
    def background(self, *command: str) -> Iterator[str]:
        """Runs a command for the time of a block, and yields its first line of output."""
        # In its own session it outlives Ctrl-C, so that the scenarios can still clean up.
        with subprocess.Popen(
            command, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, start_new_session=True
        ) as child:
            try:
                assert child.stdout
                line = child.stdout.readline()
                expect(line, f"`{' '.join(command)}` did not start")
                yield line
            finally:
                child.terminate()

    @contextmanager
    def connected(self) -> Iterator[None]:
        with self.background("kubectl", "proxy", f"--unix-socket={self.socket}"):
            self.request("GET", "/version")
            yield

    @contextmanager
    def forwarded(self, namespace: str, pod: str, port: int) -> Iterator[str]:
        """Yields a local URL of a pod's port. Unlike the API server's proxy, it passes `Authorization` on."""
        with self.background(
            "kubectl", "-n", namespace, "port-forward", "--address=127.0.0.1", pod, f":{port}"
        ) as line:
            yield "http://" + re.findall(r"127\.0\.0\.1:\d+", line)[0]

    def request(self, method: str, path: str, body: Json = None) -> str:
        connection = HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(120)
            connection.sock.connect(str(self.socket))
            media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
            connection.request(method, path, body and json.dumps(body), {"Content-Type": media_type})
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        expect(response.status < 300, f"{method} {path}: {response.status} {text[:500]}")
        return text

    def get(self, kind: str, namespace: str = "", name: str = "") -> Json:
        return json.loads(self.request("GET", path_of(kind, namespace, name)))

    def serves(self, kind: str) -> bool:
        try:
            resources = json.loads(self.request("GET", f"/{group_of(kind)}"))["resources"]
        except Failed:
            return False
        return any(resource["kind"] == kind for resource in resources)
