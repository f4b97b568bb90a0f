"""Retained records: they survive a scale-down and a roll-out, and reading them does not look like load."""

import re
import time

from testkit.checks import expect

from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Sender
from ..trial import Trial, scenario

MEGABYTES = 400


@scenario()
def history(trial: Trial) -> None:
    """A search finds every record after a scale-down. After a roll-out, it names each node that it lacks."""
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    collectors = "--set=collector.enabled=true,collector.probe.hz=0"
    release.install("alloy-gateway", "--set=gateway.autoscaling.enabled=false,gateway.replicas=3", collectors)
    sender = Sender(trial, backend)
    sender.finish()
    nodes = {pod["spec"]["nodeName"] for pod in release.pods("collector").values()}

    def search(pod: str) -> tuple[int, dict[str, str | None]]:
        found = release.api(pod, "/api/v1/search/count?service=connecting")
        return found["total"]["count"], {node["name"]: node["error"] for node in found["searched"]["nodes"]}

    sent = len(sender.state()["acknowledged"]["connecting"]["logs"])
    held = release.api("bulkhead-2", "/api/v1/search/count?service=connecting&scope=node")["total"]["count"]
    expect(held, "the last replica holds no record")
    release.upgrade("gateway.replicas=2")
    release.wait_for_replicas(2)

    def check_complete() -> None:
        found = search("bulkhead-0")
        expect(found == (sent, dict.fromkeys([*nodes, *release.pods()])), f"a search for {sent} lines gives {found}")

    wait_until_passes("a complete search", check_complete, 120)
    print(f"{held} of {sent} lines were on the replica that left")
    for pod in ("bulkhead-1", "bulkhead-0"):
        release.replace(pod)
        _, errors = search(pod)
        trial.check(nodes <= errors.keys(), f"after a restart, {pod} neither asks nor names all collectors: {errors}")
    wait_until_passes("a complete search", check_complete, 120)


def working_set_megabytes(trial: Trial, pod: str) -> float:
    """Returns the kubelet's next measurement, which is what the autoscaler reads."""
    node, now_ms = trial.get("Pod", pod)["spec"]["nodeName"], time.time() * 1000
    series = f'container_memory_working_set_bytes{{container="gateway",namespace="{trial.namespace}",pod="{pod}"}}'

    def measured() -> float | None:
        text = trial.cluster.request("GET", f"/api/v1/nodes/{node}/proxy/metrics/resource")
        found = re.search(re.escape(series) + r" (\S+) (\d+)", text)
        return float(found[1]) / 1e6 if found and int(found[2]) > now_ms else None

    return wait_for("the kubelet's measurement", measured)


@scenario()
def working_set(trial: Trial) -> None:
    """Indexing, draining a backlog and searching add no page cache to the working set."""
    trial.create_namespace()
    backend, release = Backend(trial, is_up=False), Release(trial)
    send = {"loki": {"logs": None}, "otlp": {"tempo": {"signals": ["logs", "traces"], "compression": "none"}}}
    gateway = {"replicas": 1, "autoscaling": {"enabled": False}, "config": {"profiles": None}}
    release.install("alloy-gateway", values={"send": send, "gateway": gateway})
    address = trial.get("Pod", "bulkhead-0")["status"]["podIP"]
    trial.create_pod("flood", trial.container("flood", "flood.py", address, str(MEGABYTES)))
    trial.wait_for_phase("flood", "Succeeded")
    sizes = {"with a backlog": working_set_megabytes(trial, "bulkhead-0")}
    backend.start()
    wait_for("the delivery", lambda: not release.metric("bulkhead-0", "bulkhead_waiting_records", 'signal="logs"'))
    sizes["after its delivery"] = working_set_megabytes(trial, "bulkhead-0")
    for _ in range(3):
        found = release.api("bulkhead-0", "/api/v1/search/count?q=order")
        expect(found["total"]["count"] == MEGABYTES * 1000, f"the search has counted {found['total']}")
    sizes["after three searches"] = working_set_megabytes(trial, "bulkhead-0")
    print(f"for {MEGABYTES} MB: " + ", ".join(f"{size:.0f} MB {when}" for when, size in sizes.items()))
    trial.check(max(sizes.values()) < MEGABYTES / 2, "the working set includes the WAL")
    trial.check(max(sizes.values()) - sizes["with a backlog"] < MEGABYTES / 8, "the working set has grown")
