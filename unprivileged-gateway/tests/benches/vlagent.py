"""Gives vlagent a backend, and what it needs to read the logs of pods: a Kubernetes API and the kubelet's links."""

import json
import subprocess
import threading

from testkit.backend import Backend
from testkit.net import HttpServer, Json, Request, Response
from testkit.process import Process
from testkit.programs import write_json

from .pod_files import PODS, PodFiles
from .stage import Stage
from .text_backend import TextBackend


def pod(number: int) -> Json:
    return {
        "metadata": {"name": f"pod-{number}", "namespace": "load"},
        "spec": {"nodeName": "node", "containers": [{"name": "app"}]},
        "status": {"containerStatuses": [{"name": "app", "containerID": f"containerd://{number}"}]},
    }


API = {
    "/api/v1/nodes": {"items": [{"metadata": {"name": "node"}}]},
    "/api/v1/nodes/node": {"metadata": {"name": "node"}},
    "/api/v1/namespaces": {"items": [{"metadata": {"name": "load"}}]},
    "/api/v1/pods": {"items": [pod(number) for number in range(PODS)]},
}


class VlagentBackend(TextBackend):
    """Accepts VictoriaLogs' native format. `flags` make a vlagent send to it."""

    def __init__(self, stage: Stage) -> None:
        super().__init__()
        self.server = stage.enter_context(Backend())
        self.flags = [f"-remoteWrite.url={self.server.url}/insert/native", f"-tmpDataPath={stage.data}"]

    def arrived(self) -> int:
        if frames := b"".join(self.server.pushes.pop(0).body for _ in range(len(self.server.pushes))):
            self.add(subprocess.run(["zstd", "-dc"], input=frames, capture_output=True, check=True).stdout)
        return self.count


class PodVlagent:
    """A vlagent that reads `files`."""

    def __init__(self, stage: Stage, files: PodFiles) -> None:
        self.backend, self.finished = VlagentBackend(stage), threading.Event()
        url = f"http://{stage.enter_context(HttpServer(self.respond)).address}"
        stage.callback(self.finished.set)
        links = stage.directory / "containers"
        links.mkdir()
        for number in range(PODS):
            (links / f"pod-{number}_load_app-{number}.log").symlink_to(files.path(number))
        kubeconfig = {
            "current-context": "mock",
            "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock"}}],
            "clusters": [{"name": "mock", "cluster": {"server": url}}],
            "users": [{"name": "mock"}],
        }
        path = write_json(stage.directory / "kubeconfig", kubeconfig)
        # In a pod, vlagent would prefer that pod's cluster to the file.
        self.environment = ["env", "-u", "KUBERNETES_SERVICE_HOST", f"KUBECONFIG={path}"]
        flags = ["-kubernetesCollector", f"-kubernetesCollector.logsPath={links}", "-httpListenAddr=127.0.0.1:0"]
        self.process = Process(stage.binary, stage.directory, *flags, *self.backend.flags)

    def respond(self, request: Request) -> Response:
        path, _, query = request.path.partition("?")
        if "watch=true" in query:
            self.finished.wait()
        return Response(200, json.dumps(API[path]).encode(), "application/json")
