"""Everyday operations, none of which may fire an alert.

Prometheus gets each gateway's metrics twice here: it scrapes them, and `scrape.self` sends them.
"""

import secrets
import time

from testkit.checks import expect
from testkit.net import Json

from ..alerts import INTERVAL, SPEED
from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario

# Kubelets update their volumes up to about 100 s apart.
VOLUME_LAG_SECONDS = 100 / SPEED


def create_monitored(trial: Trial) -> Json:
    """Creates the namespace. Returns values that add collectors, and send `scrape.self` to Prometheus."""
    trial.require_local("pods send to a program on this machine")
    trial.create_namespace(level="privileged")
    own_metrics = {"self": {"interval": INTERVAL}}
    monitors = {"servicemonitors": {"namespaces": [trial.namespace]}, "annotated_pods": None}
    # The backend is too slow for all series at this interval.
    few = {"write_relabel": [{"source_labels": ["__name__"], "regex": "up|numbered", "action": "keep"}]}
    return {
        "send": {"remote_write": {"alerts": trial.alerts.open_to_pods(), "prometheus": few, "mimir": few}},
        "gateway": {"replicas": 2, "autoscaling": {"enabled": False}, "config": {"scrape": own_metrics | monitors}},
        "collector": {"enabled": True, "probe": {"hz": 0}, "config": {"scrape": own_metrics}},
    }


def wait_for_members(trial: Trial, release: Release, count: int) -> None:
    """Waits until that many replicas run, and each reports all of them through `scrape.self`."""
    release.wait_for_replicas(count)
    sizes = f'cluster_node_peers{{job="bulkhead",state="participant"}} == {count}'

    def check() -> None:
        members = {labels["instance"] for labels in trial.alerts.query(sizes)}
        expect(members == release.pods().keys(), f"only {members} report that size")

    wait_until_passes(f"a cluster of {count}", check, 120)


def rotate(trial: Trial, release: Release, secret: str, key: str, value: str) -> None:
    """Replaces a key of a Secret. One replica gets the new value before the other pods."""
    trial.patch("Secret", secret, {"stringData": {key: value}})
    first, *others = [*release.pods(), *release.pods("collector")]
    release.update_volumes(first)
    time.sleep(VOLUME_LAG_SECONDS)
    release.update_volumes(*others)


@scenario()
def routine(trial: Trial) -> None:
    """Each secret is rotated without a restart. Then a replica joins and leaves, and an upgrade replaces all pods."""
    values = create_monitored(trial)
    backend, release, token = Backend(trial), Release(trial), secrets.token_hex(32)
    trial.create("Secret", "backend", stringData={"token": token})
    trial.call("backend", "POST", f"/tokens/{token}")
    auth = {"bearer_file": "/etc/bulkhead/secrets/backend/token"}
    values["send"] |= {"loki": {"logs": auth}, "otlp": {"tempo": auth}, "pyroscope": {"profiles": auth}}
    for name in ("prometheus", "mimir"):
        values["send"]["remote_write"][name] |= auth
    values["gateway"]["secrets"] = ["backend"]
    release.install("alloy-gateway", values=values)
    wait_for_members(trial, release, 2)
    sender, writer, replicas = Sender(trial, backend), Writer(trial, "writer"), release.uids()

    new_token = secrets.token_hex(32)
    trial.call("backend", "POST", f"/tokens/{token},{new_token}")
    rotate(trial, release, "backend", "token", new_token)
    wait_for("all pods to send the new token", lambda: [*backend.state()["tokens"].values()] == [new_token] * 4)
    trial.call("backend", "POST", f"/tokens/{new_token}")

    def check_search() -> None:
        nodes = release.api("bulkhead-0", "/api/v1/search/count")["searched"]["nodes"]
        count = len(release.pods()) + len(release.pods("collector"))
        expect([node["error"] for node in nodes] == [None] * count, f"the nodes are {nodes}")

    rotate(trial, release, "bulkhead-keys", "page-token", secrets.token_hex(32))
    for pod in release.pods():
        wait_for(f"{pod} to accept the new token", lambda: release.api(pod, "/api/v1/status"))
    rotate(trial, release, "bulkhead-keys", "fleet-key", secrets.token_hex(32))
    wait_until_passes("a search of all nodes", check_search, 120)

    rotate(trial, release, "bulkhead-keys", "cluster-key", secrets.token_hex(32))
    for pod in release.pods():
        wait_for(f"{pod} to read the new key", lambda: "the key has changed" in trial.log(pod, "gateway"))
    release.upgrade("gateway.replicas=3")
    wait_for_members(trial, release, 3)
    wait_until_passes("a search of all nodes", check_search, 120)
    trial.check(replicas < release.uids(), "a replica was replaced before the new one joined")

    release.upgrade("gateway.replicas=2")
    wait_for_members(trial, release, 2)
    # Without a staleness marker, a series would merely grow too old for queries.
    ended = 'last_over_time(cluster_node_info{job="bulkhead",instance="bulkhead-2"}[25s]) unless cluster_node_info'
    trial.check(trial.alerts.query(ended), "the replica that left has not ended its series")

    release.upgrade("gateway.config.scrape.self.interval=2s,collector.config.scrape.self.interval=2s")
    wait_for_members(trial, release, 2)
    release.wait_for_collectors()
    trial.check(not replicas & release.uids(), "the upgrade has not replaced every replica")
    written = writer.stop()
    sender.finish()
    backend.count({"pod logs": {writer.key: written}})


@scenario()
def rerouting(trial: Trial) -> None:
    """`sendThroughGateway` is turned on and off. No backlog remains, and no line arrives twice."""
    values = create_monitored(trial)
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway", values=values)
    writer = Writer(trial, "writer")

    def arrived() -> int:
        return len(backend.state()["numbers"].get(writer.key, []))

    def check_backlogs() -> None:
        for pod in release.pods("collector"):
            waiting = [
                line for line in release.get(pod, "/metrics").splitlines() if "bulkhead_waiting_records{" in line
            ]
            former = [line for line in waiting if ('"edge/' in line) != is_on and '"view/' not in line]
            expect(all(line.endswith(" 0") for line in former), f"{pod} has {former}")

    for is_on in (True, False):
        release.upgrade(f"collector.sendThroughGateway={str(is_on).lower()}")
        wait_for_members(trial, release, 2)
        release.wait_for_collectors()
        goal = arrived() + 300
        wait_for("lines to arrive", lambda: arrived() >= goal)
        wait_until_passes("the former destinations to have no backlog", check_backlogs, 60)
        is_forwarded = any(release.metric(pod, "bulkhead_accepted_records_total", "edge") for pod in release.pods())
        trial.check(is_forwarded or not is_on, "the replicas have received nothing from the collectors")
    backend.count({"pod logs": {writer.key: writer.stop()}})
    trial.check(not trial.rows[-1].repeated, f"{trial.rows[-1].repeated} lines have arrived twice")
