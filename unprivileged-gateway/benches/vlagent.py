"""Gives vlagent what it needs to read the logs of pods: a Kubernetes API, the kubelet's links, and a backend."""

import json
import re
import subprocess
import threading
from collections import deque

from pod_files import PODS, PodFiles
from stage import Stage
from testkit.checks import expect
from testkit.net import HttpServer, Json, Request, Response
from testkit.process import Process
from testkit.programs import write_json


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


class Vlagent:
    """The backend accepts VictoriaLogs' native format, which `loadgen sink` does not know, and searches it for IDs."""

    def __init__(self, stage: Stage, files: PodFiles) -> None:
        self.compressed: deque[bytes] = deque()
        self.blocks: list[bytes] = []
        self.count, self.finished = 0, threading.Event()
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
        flags = ["-kubernetesCollector", f"-kubernetesCollector.logsPath={links}", f"-tmpDataPath={stage.data}"]
        flags += [f"-remoteWrite.url={url}/insert/native", "-httpListenAddr=127.0.0.1:0"]
        self.process = Process(stage.binary, stage.directory, *flags)

    def respond(self, request: Request) -> Response:
        path, _, query = request.path.partition("?")
        if path == "/insert/native":
            self.compressed.append(request.body)
            return Response(204)
        if "watch=true" in query:
            self.finished.wait()
        return Response(200, json.dumps(API[path]).encode(), "application/json")

    def arrived(self) -> int:
        """Returns the number of events so far, including repeated ones."""
        if frames := b"".join(self.compressed.popleft() for _ in range(len(self.compressed))):
            self.blocks.append(subprocess.run(["zstd", "-dc"], input=frames, capture_output=True, check=True).stdout)
            self.count += self.blocks[-1].count(b"bh:")
        return self.count

    def verify(self, files: PodFiles) -> None:
        unique = len({found for block in self.blocks for found in re.findall(rb"bh:\w{8}:\w{12}", block)})
        expect(unique == self.count == files.events, f"{unique} of {files.events} lines arrived, {self.count} times")
        parsed = sum(block.count(b"http.status") for block in self.blocks)
        expect(parsed == files.events, f"only {parsed} of {files.events} lines were parsed")
