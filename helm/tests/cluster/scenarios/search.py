"""One replica searches all replicas and collectors while the backends are down."""

import json
import os
import secrets
import time
from collections.abc import Collection
from dataclasses import dataclass

from testkit.checks import expect
from testkit.net import Json, fetch

from ..alerts import OF_OUTAGE
from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..trial import Trial, scenario

SERVICES = ["checkout", "orders", "billing"]
REPLICAS = ["bulkhead-0", "bulkhead-1", "bulkhead-2"]
# Everything arrives within seconds, so a search that stays wrong need not wait for a slow cloud disk.
SECONDS = 120
# A single failed request is too little evidence for an incident.
TRACES_FOR_INCIDENT = 20


@dataclass
class Searcher:
    """The API of one replica, and the nodes that each of its responses must name."""

    url: str
    token: str
    nodes: set[str]
    missing: Collection[str] = ()

    def get(self, path: str) -> Json:
        return json.loads(fetch(f"{self.url}/api/v1/{path}", None, {"Authorization": f"Bearer {self.token}"}).text())

    def check_nodes(self, nodes: list[Json], expected: Collection[str] = ()) -> None:
        names, missing = {node["name"] for node in nodes}, {node["name"] for node in nodes if node["error"]}
        expect((names, missing) == (set(expected or self.nodes), set(self.missing)), f"the nodes are {nodes}")

    def records(self, path: str) -> list[Json]:
        records: list[Json] = []
        cursor = ""
        while True:
            page = self.get(f"search/{path}&cursor={cursor}")
            self.check_nodes(page["searched"]["nodes"])
            records += page["records"]
            if not page["searched"]["has_more"]:
                return records
            cursor = page["next"]

    def find_request(self, trace_id: str, services: list[str]) -> None:
        """The failed request must have the spans of `services`, and the log lines of all pods."""
        traces = [trace for trace in self.records("traces?status=error") if trace["trace_id"] == trace_id]
        expect(traces and set(traces[0]["services"]) == set(services), f"the trace is listed as {traces}")
        spans = sorted(span["service"] for span in self.records(f"spans?trace_id={trace_id}"))
        # Each service except the last has a client span too.
        expect(spans == sorted(services + [name for name in services if name != SERVICES[-1]]), f"spans of {spans}")
        pods = sorted(line["labels"]["pod"] for line in self.records(f"logs?trace_id={trace_id}"))
        expect(pods == sorted(SERVICES), f"the trace has log lines of {pods}")

    def find_profile(self, pod: str) -> None:
        found = self.get(f"search/profile?pod={pod}")
        self.check_nodes(found["searched"]["nodes"])
        expect(found["profile"]["samples"] and found["profile"]["nodes"], f"the pod {pod} has no flame graph")

    def find_incident(self) -> None:
        found = self.get("services?scope=cluster")
        # The replicas have the spans of the collectors, which send through them.
        self.check_nodes(found["nodes"], REPLICAS)
        incidents = [(incident["text"], incident["origin"]["name"]) for incident in found["causes"]]
        expect(("checkout, orders and billing fail", "billing") in incidents, f"the incidents are {incidents}")


def can_sample(release: Release) -> bool:
    collector = next(iter(release.pods("collector")))
    wait_for("the probe", lambda: release.metric(collector, "bulkhead_probe_connected"))
    return not release.metric(collector, "bulkhead_probe_sampling_unavailable")


def kill(release: Release, pod: Json) -> None:
    """Kills the last replica for good. It is stopped first, so that it cannot leave in good order."""
    trial = release.trial
    release.signal(pod, "gateway", "SIGSTOP")
    trial.patch("StatefulSet", "bulkhead", {"spec": {"replicas": len(REPLICAS) - 1}})
    wait_for("the pod's deletion", lambda: "deletionTimestamp" in trial.get("Pod", REPLICAS[-1])["metadata"])
    release.signal(pod, "gateway", "SIGKILL")


def pause(trial: Trial, searcher: Searcher) -> None:
    if os.environ.get("BULKHEAD_CLUSTER_PAUSE"):
        marker, url = trial.directory / "paused", f"{searcher.url}/#token={searcher.token}"
        marker.write_text(url)
        print(f"the web UI is at {url}; delete {marker} to continue", flush=True)
        while marker.exists():
            time.sleep(0.5)


@scenario(short=True)
def search(trial: Trial) -> None:
    """A failed request is found with its trace, log lines and flame graph, also after a replica was killed."""
    trial.require_local("it changes a kernel setting of the nodes and kills a process on one")
    trial.create_namespace(level="privileged")
    trial.create("Service", "backend", spec={"selector": {"app": "backend"}, "ports": [{"port": 8080}]})
    trial.alerts.allow(*OF_OUTAGE, "OrphanedWal")
    release = Release(trial)
    config = {"logs": {"pods": {"parse": "auto"}}, "profiles": {"cpu": {"window": "5s"}}}
    values = {
        "gateway": {"replicas": len(REPLICAS), "autoscaling": {"enabled": False}, "config": {"profiles": None}},
        "collector": {"enabled": True, "perfEventParanoid": 2, "config": config},
    }
    callees: list[str] = []
    for name in reversed(SERVICES):
        trial.create_pod(name, trial.container(name, "shop.py", name, *callees))
        service = trial.create("Service", name, spec={"selector": {"app": name}, "ports": [{"port": 8080}]})
        callees = [service["spec"]["clusterIP"]]
    release.install("alloy-gateway", values=values)
    for name in SERVICES:
        wait_for(f"the service {name}", lambda: trial.call(name, "GET", "/"))
    replicas, is_sampled = release.pods(), can_sample(release)
    if not is_sampled:
        print("SKIP cluster, the flame graph of a search: the probe cannot sample on this machine")

    def fail_request(receivers: list[str]) -> str:
        """Each service sends its spans to one of `receivers`."""
        trace_id, addresses = secrets.token_hex(16), ",".join(replicas[name]["status"]["podIP"] for name in receivers)
        trial.call(SERVICES[0], "GET", f"/{trace_id}/-/{addresses}")
        return trace_id

    def find(trace_id: str, services: list[str]) -> None:
        wait_until_passes("the failed request", lambda: searcher.find_request(trace_id, services), SECONDS)
        if is_sampled:
            pod = f"{trial.namespace}/{SERVICES[-1]}"
            wait_until_passes("the flame graph", lambda: searcher.find_profile(pod), SECONDS)

    with trial.cluster.forwarded(trial.namespace, REPLICAS[0], 12345) as url:
        collectors = {pod["spec"]["nodeName"] for pod in release.pods("collector").values()}
        searcher = Searcher(url, release.token(), collectors | set(REPLICAS))
        # Replicas pair the halves of calls only once they know each other.
        wait_until_passes(
            "all nodes", lambda: searcher.check_nodes(searcher.get("usage?scope=cluster").get("nodes", []))
        )
        first = fail_request(REPLICAS)
        find(first, SERVICES)
        for _ in range(TRACES_FOR_INCIDENT):
            fail_request(REPLICAS)
        wait_until_passes("the incident", searcher.find_incident, SECONDS)
        pause(trial, searcher)

        kill(release, replicas[REPLICAS[-1]])
        searcher.missing = REPLICAS[-1:]
        find(first, SERVICES[:-1])
        find(fail_request([*REPLICAS[:-1], REPLICAS[1]]), SERVICES)
        pause(trial, searcher)
