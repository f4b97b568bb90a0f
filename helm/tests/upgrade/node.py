"""Takes the place of scheduler and kubelet: runs the gateway's pods as processes, with the account that the chart gave them.

A replica gets a loopback address and a folder for each claim. Limitation: paths and addresses of the configuration are rewritten
instead of mounted, and collectors are not run; ../pod.py covers mounts, users and capabilities.
"""
import base64
import re
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from control_plane import ControlPlane, Json

REPLICAS_MAX = 6


def address(ordinal: int) -> str:
    return f"127.9.0.{ordinal + 1}"


class Node(threading.Thread):
    def __init__(self, plane: ControlPlane, namespace: str, programs: dict[str, Path]) -> None:
        """`programs`: the gateway for each image tag."""
        super().__init__(daemon=True)
        self.plane, self.namespace, self.programs = plane, namespace, programs
        self.api = f"/api/v1/namespaces/{namespace}"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.terminated: set[str] = set()
        self.stop = threading.Event()

    def pods(self) -> list[Json]:
        return list(self.plane.request(f"{self.api}/pods")["items"])

    def run(self) -> None:
        while not self.stop.is_set():
            for pod in self.pods():
                try:
                    self.reconcile(pod)
                except OSError:
                    continue  # Not ready yet, or deleted meanwhile.
            time.sleep(0.3)

    def reconcile(self, pod: Json) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        path, process = f"{self.api}/pods/{name}", self.processes.get(uid)
        if "deletionTimestamp" in pod["metadata"]:
            if process is None or process.poll() is not None:
                self.plane.request(path, "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            elif uid not in self.terminated:
                self.terminated.add(uid)
                process.terminate()
        elif "nodeName" not in pod["spec"]:
            self.plane.request(f"{path}/binding", "POST", {"metadata": {"name": name}, "target": {"name": "n1"}})
        elif pod["status"]["phase"] != "Pending":
            return
        elif pod["spec"]["restartPolicy"] == "Never":
            codes = [self.start_container(pod, container, address(0)).wait() for container in pod["spec"]["containers"]]
            self.plane.request(f"{path}/status", "PATCH", {"status": {"phase": "Failed" if any(codes) else "Succeeded"}})
        else:
            ip = address(int(name.rsplit("-", 1)[1]))
            if process is None:
                self.processes[uid] = self.start_container(pod, pod["spec"]["containers"][0], ip)
            urllib.request.urlopen(f"http://{ip}:12345/-/ready", timeout=2).close()
            self.plane.request(f"{path}/status", "PATCH", {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}})

    def start_container(self, pod: Json, container: Json, ip: str) -> subprocess.Popen[bytes]:
        name = pod["metadata"]["name"]
        folder = self.plane.folder / f"{self.namespace}-{name}"
        (folder / "secret").mkdir(parents=True, exist_ok=True)
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        mounted = {mount["mountPath"]: volumes[mount["name"]] for mount in container["volumeMounts"]}
        source = mounted["/etc/bulkhead/config"]["projected"]["sources"][0]["configMap"]
        files = self.plane.request(f"{self.api}/configmaps/{source['name']}")["data"]
        config = files[source["items"][0]["key"] if "items" in source else "10-chart.yaml"]
        arguments = [str(folder / "config.yaml") if argument == "/etc/bulkhead/config" else argument for argument in container["args"]]
        if arguments[0] == "run":
            for key, value in self.plane.request(f"{self.api}/secrets/{volumes['keys']['secret']['secretName']}")["data"].items():
                (folder / "secret" / key).write_bytes(base64.b64decode(value))
            claim = self.plane.request(f"{self.api}/persistentvolumeclaims/{volumes['storage']['persistentVolumeClaim']['claimName']}")
            token = self.plane.request(f"{self.api}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", "POST", {"spec": {}})
            config = config.replace("0.0.0.0", ip).replace("/etc/bulkhead", str(folder)).replace("/var/lib/bulkhead", f"{folder}/{claim['metadata']['uid']}")
            config = re.sub(r"dns\+\S+", "\n  - ".join(f"{address(ordinal)}:7946" for ordinal in range(REPLICAS_MAX)), config)
            arguments += [f"--set=cluster.listen={ip}:7946", f"--set=kubernetes.kubeconfig={self.plane.kubeconfig_of(name, token['status']['token'])}"]
        (folder / "config.yaml").write_text(config)
        variables = {"POD_NAME": name, "POD_NAMESPACE": self.namespace, "POD_IP": ip, "K8S_NODE_NAME": "n1"}
        with open(folder / "log", "a") as log:
            return subprocess.Popen([self.programs[container["image"].rsplit(":", 1)[1]], *arguments], env=variables, stdout=log, stderr=log)
