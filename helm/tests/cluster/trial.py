"""One run of a scenario: its namespace, the objects in it, and its results.

Objects are created and changed only through a `Trial`, and so only in a namespace that it has created itself.
"""

import json
import secrets
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from testkit.checks import Failed, expect
from testkit.net import Json

from .alerts import Alerts
from .kube import TIMEOUT_SECONDS, Cluster, group_of, path_of, wait_for

PODS = Path(__file__).with_name("pods")


@dataclass(frozen=True)
class Settings:
    """The settings that differ between the local cluster and a user's own."""

    is_local: bool
    registry: str
    tag: str
    earlier_tag: str
    python_image: str
    storage_classes: list[str]


@dataclass
class Row:
    """One line of the table of results."""

    records: str
    sent: int
    missing: int
    repeated: int
    failed_requests: int | None = None


type Scenario = Callable[[Trial], None]
SCENARIOS: list[object] = []


def scenario(**marks: bool) -> Callable[[Scenario], None]:
    """Registers a scenario with the marks `short`, `alone` (it affects others) or `by_name`."""

    def register(run: Scenario) -> None:
        chosen = [getattr(pytest.mark, name) for name, is_set in marks.items() if is_set]
        SCENARIOS.append(pytest.param(run, id=run.__name__.replace("_", "-"), marks=chosen))

    return register


@dataclass
class Trial:
    name: str
    cluster: Cluster
    settings: Settings
    directory: Path
    namespace: str = ""
    rows: list[Row] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    cleanup: ExitStack = field(default_factory=ExitStack)
    alerts: Alerts = field(init=False)

    def watch_alerts(self, prometheus: Path) -> None:
        directory = self.directory / "alerts"
        alerts = Alerts(self.cluster, prometheus, directory, lambda: self.namespace, self.settings.is_local)
        self.alerts = self.cleanup.enter_context(alerts)

    def print_alerts(self) -> None:
        with suppress(Failed, OSError):
            if summary := self.alerts.summary():
                print(f"alerts {summary}")

    def check(self, condition: object, message: str) -> None:
        """Records a problem but lets the scenario continue, so that its records are still counted."""
        if not condition:
            self.problems.append(message)

    def require_local(self, reason: str) -> None:
        if not self.settings.is_local:
            pytest.skip(f"it runs only on the local cluster, because {reason}")

    def create_namespace(self, name: str = "", level: str = "restricted") -> None:
        """Creates the scenario's namespace with that Pod Security level. It fails if the name exists."""
        if name and self.settings.is_local:
            # The collectors of an earlier scenario in this namespace have left their WALs on the nodes.
            for node in self.cluster.get("Node")["items"]:
                self.on_node(node["metadata"]["name"], f"rm -rf /var/lib/bulkhead/{name}.*")

        name = name or f"bulkhead-{self.name}-{secrets.token_hex(2)}"
        labels = {"pod-security.kubernetes.io/enforce": level, "app.kubernetes.io/created-by": "bulkhead-tests"}
        self.cluster.request("POST", path_of("Namespace"), {"metadata": {"name": name, "labels": labels}})
        self.namespace = name
        self.cleanup.callback(self.cluster.run, "kubectl", "delete", "namespace", name, f"--timeout={TIMEOUT_SECONDS}s")
        self.create("ConfigMap", "programs", data={file.name: file.read_text() for file in PODS.glob("*.py")})
        wait_for("the default service account", lambda: self.get("ServiceAccount", "default"))

    def create(self, kind: str, name: str, metadata: Json = None, **content: Json) -> Json:
        version = group_of(kind).split("/", 1)[1]
        body = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **(metadata or {})}, **content}
        return json.loads(self.cluster.request("POST", self.path(kind), body))

    def path(self, kind: str, name: str = "") -> str:
        expect(self.namespace, "the scenario has no namespace yet")
        return path_of(kind, self.namespace, name)

    def get(self, kind: str, name: str = "") -> Json:
        return json.loads(self.cluster.request("GET", self.path(kind, name)))

    def patch(self, kind: str, name: str, change: Json) -> None:
        self.cluster.request("PATCH", self.path(kind, name), change)

    def kubectl(self, *arguments: str) -> str:
        return self.cluster.run("kubectl", "-n", self.namespace, *arguments)

    def on_node(self, node: str, script: str) -> str:
        assert self.settings.is_local
        return self.cluster.run(PODS.parents[1] / "local-cluster/cluster.sh", "on", node, "sh", "-ec", script)

    def container(self, name: str, *arguments: str, **more: Json) -> Json:
        """Returns a container that runs Python with these arguments, in a copy of pods/."""
        return {
            "name": name,
            "image": self.settings.python_image,
            "command": ["python3", "-B", *arguments],
            # Without a request, a busy node would leave the backend too little time to respond.
            "resources": {"requests": {"cpu": "60m"}},
            "workingDir": "/programs",
            "volumeMounts": [{"name": "programs", "mountPath": "/programs"}],
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        } | more

    def create_pod(self, name: str, container: Json, metadata: Json = None, **more: Json) -> None:
        spec = {
            "containers": [container],
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "nodeSelector": {"kubernetes.io/os": "linux"},
            "securityContext": {"runAsNonRoot": True, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
            "volumes": [{"name": "programs", "configMap": {"name": "programs"}}, *more.pop("volumes", [])],
        }
        self.create("Pod", name, {"labels": {"app": name}} | (metadata or {}), spec=spec | more)

    def wait_for_phase(self, pod: str, phase: str) -> Json:
        def reached() -> Json:
            found = self.get("Pod", pod)
            return found["status"]["phase"] in (phase, "Failed") and found

        found = wait_for(f"the pod {pod} to be {phase}", reached)
        expect(found["status"]["phase"] == phase, f"the pod {pod} has failed")
        return found

    def call(self, pod: str, method: str, path: str) -> str:
        """Sends a request to a pod through the API server."""
        return self.cluster.request(method, f"{self.path('Pod', pod)}:8080/proxy{path}")

    def log(self, pod: str, container: str) -> str:
        return self.cluster.request("GET", f"{self.path('Pod', pod)}/log?container={container}")

    def save_diagnostics(self) -> None:
        """Writes the namespace's pods, events and logs into the scenario's directory."""
        with suppress(Failed, OSError):
            expect(self.namespace, "there is no namespace")
            (self.directory / "objects.txt").write_text(self.kubectl("get", "pods,pvc,events", "-o", "wide"))
            for pod in self.get("Pod")["items"]:
                for container in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
                    with suppress(Failed):
                        log = self.log(pod["metadata"]["name"], container["name"])
                        (self.directory / f"{pod['metadata']['name']}.{container['name']}.log").write_text(log)
