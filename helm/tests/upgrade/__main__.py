"""Scenario: a release of an earlier chart is upgraded, scaled, moved to another storage class and rolled back, while its backend is down.
Guarantee: every acknowledged line arrives, and enabling autoscaling removes no replica.

Started by scripts/kube.sh, which describes the variables.
"""
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from control_plane import ControlPlane, Json, wait_for
from node import Node
from traffic import Traffic

CHART = Path(__file__).resolve().parents[2] / "bulkhead"


class Release:
    def __init__(self, plane: ControlPlane, namespace: str, programs: dict[str, Path]) -> None:
        self.plane, self.namespace = plane, namespace
        self.path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/bulkhead"
        self.node, self.traffic = Node(plane, namespace, programs), Traffic()
        self.node.start()

    def run(self, *command: str | Path) -> None:
        self.plane.run(*command, "-n", self.namespace)

    def step(self, what: str, replicas: int, *command: str | Path) -> None:
        """Runs a command and waits until that many replicas of the newest revision serve."""
        began = time.monotonic()
        self.run(*command)

        def is_rolled_out() -> bool:
            live = self.plane.request(self.path)
            counts = [live["status"].get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")]
            return live["status"].get("observedGeneration") == live["metadata"]["generation"] and counts == [replicas] * 3

        wait_for(what, is_rolled_out)
        before = len(self.traffic.acknowledged)
        wait_for("lines are acknowledged", lambda: len(self.traffic.acknowledged) > before + 50)
        print(f"ok  {self.namespace}: {what} ({time.monotonic() - began:.0f} s)", flush=True)

    def install(self, chart: Path, replicas: int, gateway: Json, *flags: str) -> None:
        backend = {"endpoint": f"http://127.0.0.1:{self.traffic.server_port}", "protocol": "http", "compression": "none", "signals": ["logs"]}
        values = self.plane.folder / "values.json"
        values.write_text(json.dumps({"send": {"otlp": {"sink": backend}}, "gateway": gateway, "images": {"gateway": {"tag": "old"}}}))
        self.step("install the earlier chart", replicas, "helm", "install", "bulkhead", chart, "--create-namespace", "-f", values, *flags)

    def upgrade(self, what: str, replicas: int, setting: str) -> None:
        # With --reuse-values, values that the earlier chart lacks have no defaults.
        self.step(what, replicas, "helm", "upgrade", "bulkhead", CHART, "--reuse-values", "--set", setting)

    def refuses(self, setting: str, text: str) -> None:
        try:
            self.upgrade(setting, 0, setting)
        except RuntimeError as error:
            assert text in str(error), error
            print(f"ok  {self.namespace}: {setting} is refused")

    def replicas(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.node.pods() if pod["spec"]["restartPolicy"] == "Always"}

    def finish(self) -> None:
        traffic = self.traffic
        traffic.stop.set()
        traffic.sender.join()
        traffic.is_backend_up = True
        wait_for("every acknowledged line arrives", lambda: traffic.acknowledged <= set(traffic.received))
        print(f"ok  {self.namespace}: all {len(traffic.acknowledged)} lines arrived, {traffic.received.total() - len(traffic.received)} twice")
        self.run("helm", "uninstall", "bulkhead")
        wait_for("the pods end", lambda: not self.replicas())
        self.node.stop.set()


def fixed(release: Release, old: Path, *flags: str) -> None:
    release.install(old, 3, {"replicas": 3, "autoscaling": {"enabled": False}}, *flags)
    release.upgrade("upgrade, with a rolling restart", 3, "images.gateway.tag=new")
    pods = release.replicas()
    release.upgrade("enable autoscaling", 3, "gateway.autoscaling.enabled=true")
    release.upgrade("upgrade once more", 3, "gateway.autoscaling.max=5")
    assert release.replicas() == pods, "a replica was replaced"
    release.step("roll back to the earlier chart", 3, "helm", "rollback", "bulkhead", "1")
    release.finish()


def autoscaled(release: Release, old: Path) -> None:
    release.install(old, 2, {})
    release.step("scale up", 3, "kubectl", "scale", "statefulset/bulkhead", "--replicas=3")
    release.upgrade("upgrade, with a rolling restart", 3, "images.gateway.tag=new")
    release.step("roll back to the earlier chart", 3, "helm", "rollback", "bulkhead", "1")
    release.upgrade("upgrade again", 3, "images.gateway.tag=new")
    release.step("scale down, with a hand-over", 2, "kubectl", "scale", "statefulset/bulkhead", "--replicas=2")
    release.refuses("gateway.config.memory.budget=1B", "pre-upgrade hooks failed")
    release.refuses("gateway.storage.className=zrs", "--cascade=orphan")
    pods = release.replicas()
    release.run("kubectl", "delete", "statefulset/bulkhead", "--cascade=orphan")
    release.upgrade("change the storage class", 2, "gateway.storage.className=zrs,gateway.autoscaling.enabled=false,gateway.replicas=2")
    assert release.replicas() == pods, "a replica was replaced"
    release.upgrade("hand over at every stop", 2, "gateway.config.storage.ephemeral=true")
    for pod in ("bulkhead-0", "bulkhead-1"):
        release.run("kubectl", "delete", f"pvc/storage-{pod}", "--wait=false")
        release.step(f"replace the volume of {pod}", 2, "kubectl", "delete", f"pod/{pod}")
        assert release.plane.request(f"{release.node.api}/persistentvolumeclaims/storage-{pod}")["spec"]["storageClassName"] == "zrs"
    release.finish()


def validate(plane: ControlPlane, definitions: str) -> None:
    """The API server accepts what each file of ci/ renders to."""
    plane.run("kubectl", "create", "-f", definitions)
    plane.run("kubectl", "wait", "--for=condition=Established", "-f", definitions)
    plane.run("kubectl", "create", "namespace", "shop")
    rendered = plane.folder / "rendered.yaml"
    for values in sorted(CHART.glob("ci/*.yaml")):
        rendered.write_text(plane.run("helm", "template", CHART, "-f", values, "--set=monitoring.apiGroup=monitoring.coreos.com,rules.enabled=true"))
        plane.run("kubectl", "create", "--dry-run=server", "--validate=strict", "-f", rendered)
        print(f"ok  the API server accepts {values.name}", flush=True)


def main() -> None:
    folder, old_chart, old_gateway, new_gateway = map(Path, sys.argv[1:])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    plane, programs = ControlPlane(folder), {"old": old_gateway, "new": new_gateway}
    autoscaled(Release(plane, "autoscaled", programs), old_chart)
    fixed(Release(plane, "server-side", programs), old_chart)
    # As Helm 3 applies changes.
    fixed(Release(plane, "client-side", programs), old_chart, "--server-side=false")
    if definitions := os.environ.get("BULKHEAD_CRDS"):
        validate(plane, definitions)
    else:
        print("SKIP kube: the files of ci/ are not validated: BULKHEAD_CRDS is not set")


main()
