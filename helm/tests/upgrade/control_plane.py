"""A real Kubernetes control plane on loopback: etcd, the API server with RBAC, and the controllers of workloads. It has no nodes."""
import json
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
SERVER = "https://127.0.0.1:6443"
TOKEN = "token-of-the-test"
CONTROLLERS = "statefulset,job,garbagecollector,serviceaccount,horizontalpodautoscaling,pvc-protection"
TIMEOUT_S = 240


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.2)
    raise TimeoutError(f"not within {TIMEOUT_S} s: {what}")


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ca = folder / "apiserver.crt"
        key = folder / "accounts.key"
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
        (folder / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
        self.kubeconfig = self.kubeconfig_of("admin", TOKEN)
        self.start("etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--authorization-mode=RBAC",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}", f"--service-account-issuer={SERVER}",
            "--service-cluster-ip-range=10.96.0.0/16",
        )
        wait_for("the API server", lambda: self.request("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:discovery"))
        self.start("kube-controller-manager", f"--kubeconfig={self.kubeconfig}", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0")

    def start(self, *command: str) -> None:
        """The process ends with the PID namespace."""
        with open(self.folder / f"{command[0]}.log", "w") as log:
            subprocess.Popen(command, stdout=log, stderr=log)

    def kubeconfig_of(self, user: str, token: str) -> Path:
        path = self.folder / f"{user}.kubeconfig"
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(self.ca)}}],
            "users": [{"name": user, "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
        }))
        return path

    def request(self, path: str, method: str = "GET", body: Json | None = None) -> Json:
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        request = urllib.request.Request(SERVER + path, None if body is None else json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=30, context=ssl.create_default_context(cafile=self.ca)) as response:
            return dict(json.load(response))

    def run(self, *command: str | Path) -> str:
        """helm or kubectl. Raises RuntimeError with the program's message."""
        done = subprocess.run([*command, f"--kubeconfig={self.kubeconfig}"], capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(done.stderr)
        return done.stdout
