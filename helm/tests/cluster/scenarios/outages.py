"""The API server is away, a node is lost, or one of two backends stays down."""

import json
import time
from urllib.parse import urlsplit

from testkit.net import Json

from .. import network, teams
from ..alerts import OF_OUTAGE
from ..kube import wait_for
from ..release import TIMEOUT, Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario
from . import converted

COLLECTORS = "daemonset/bulkhead-collector"
OUTAGE_SECONDS = 180
LOST_SECONDS_MAX = 2
TARGETS = 12
VOLUME_MIB = 64


@scenario(alone=True)
def api_outage(trial: Trial) -> None:
    """Collectors start without the API server. Lines wait for their pods, and the nodes say so."""
    trial.require_local("it filters packets on the nodes")
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway", values=teams.values())
    writers = [Writer(trial, "early", teams.labels("early"))]

    def waits(pod: str) -> bool:
        return release.metric(pod, "bulkhead_kubernetes_pod_wait_seconds") >= 10

    def errors() -> list[str]:
        return [node["last_error"] for node in release.api("bulkhead-0", "/api/v1/fleet")["nodes"]]

    with network.filtered(trial, network.api_outage()):
        trial.kubectl("delete", "pod", *release.pods("collector"))
        writers.append(Writer(trial, "late", teams.labels("late")))
        wait_for("the collectors to wait", lambda: [*map(waits, release.pods("collector"))] == [True, True])
        wait_for("the fleet to show the wait", lambda: any("pods" in error for error in errors()))
        trial.alerts.require("PodsUnknown", job="collector")
    sender = Sender(trial, backend, teams.labels("sender"))
    # A replica responds with 503 until its watch has recovered and it knows the sender's pod.
    sender.finish(may_fail=True)
    backend.count({"pod logs": {writer.key: writer.stop() for writer in writers}})
    teams.check_delivery(trial, backend, [*(writer.source for writer in writers), "connecting", "keep-alive"])


def lose_collector(trial: Trial, release: Release, node: str) -> None:
    """Ends a node's collector without warning, and deletes its files and those of the namespace's pods."""
    pod = next(pod for pod in release.pods("collector").values() if pod["spec"]["nodeName"] == node)
    # The node itself remains, so the replicas miss its collector.
    trial.alerts.allow("CollectorDown")
    release.signal(pod, "gateway", "SIGSTOP")
    elsewhere = {"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": [node]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [elsewhere]}}}
    strategy = {"type": "OnDelete", "rollingUpdate": None}
    change = {"spec": {"updateStrategy": strategy, "template": {"spec": {"affinity": affinity}}}}
    trial.patch("DaemonSet", "bulkhead-collector", change)
    wait_for("the pod's deletion", lambda: "deletionTimestamp" in trial.get("Pod", pod["metadata"]["name"])["metadata"])
    release.signal(pod, "gateway", "SIGKILL")
    trial.on_node(node, f"rm -rf /var/lib/bulkhead/{trial.namespace}.* /var/log/pods/{trial.namespace}_writer_*")


def write_during_outage(trial: Trial, values: Json) -> tuple[Backend, Release, Writer]:
    trial.require_local("it kills processes and deletes files on a node")
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial, is_up=False), Release(trial)
    release.install("alloy-gateway", values=values)
    return backend, release, Writer(trial, "writer", teams.labels("writer"))


@scenario()
def lost_node(trial: Trial) -> None:
    """The replicas count a node that disappears with a backlog, and name it also after their own restart."""
    values = teams.values()
    values["collector"]["sendThroughGateway"] = False
    _, release, writer = write_during_outage(trial, values)

    def has_reported_backlog() -> bool:
        fleets = [release.api(pod, "/api/v1/fleet")["nodes"] for pod in release.pods()]
        return all(any(node["name"] == writer.node and node["lag_ms"] > 5000 for node in nodes) for nodes in fleets)

    wait_for("a report of the backlog", has_reported_backlog)
    lose_collector(trial, release, writer.node)
    for pod in release.pods():
        lost = wait_for(
            "the report of the lost node",
            lambda: release.metric(pod, "bulkhead_fleet_lost_backlog_bytes", f'node="{writer.node}"'),
        )
        trial.check(release.metric(pod, "bulkhead_fleet_lost_nodes_total") == 1, f"{pod} does not count one node")
        trial.check("has fallen silent with a backlog" in trial.log(pod, "gateway"), f"{pod} has not logged the loss")
    trial.alerts.require("NodeLostWithBacklog", node=writer.node)
    print(f"{lost:.0f} bytes were reported as lost")

    for pod in release.pods():
        release.replace(pod)
    problems = release.api("bulkhead-0", "/api/v1/problems")["problems"]
    lost_nodes = [problem["subject"] for problem in problems if problem["kind"] == "backlog_lost"]
    trial.check(lost_nodes == [writer.node], f"after a restart, the losses are {lost_nodes}")


@scenario()
def through_gateway(trial: Trial) -> None:
    """By default, a node's lines survive the node, with their labels and their tenant."""
    values = teams.values()
    values["collector"]["config"]["logs"] = {"pods": {"labels": ["namespace", "pod"]}}
    backend, release, writer = write_during_outage(trial, values)
    certificate = trial.get("Secret", "bulkhead-edge")["data"]
    release.upgrade("gateway.config.scrape.self.interval=20s")
    release.wait_for_replicas(2)
    trial.kubectl("rollout", "status", COLLECTORS, TIMEOUT)
    trial.check(trial.get("Secret", "bulkhead-edge")["data"] == certificate, "an upgrade has changed the certificate")
    release.check_log()
    release.check_log("collector")
    written = writer.stop()

    def has_all(scope: str) -> bool:
        query = f"/api/v1/search/count?namespace={trial.namespace}&pod=writer&scope={scope}"
        found = [release.api(pod, query) for pod in (release.pods() if scope == "node" else ["bulkhead-0"])]
        total = sum(count["total"]["count"] for count in found)
        errors = [node for count in found for node in count["searched"]["nodes"] if node["error"]]
        return not errors and (total >= len(written) if scope == "node" else total == len(written))

    wait_for("the lines to be on the replicas", lambda: has_all("node"))
    wait_for("a search to count each line once", lambda: has_all("cluster"), 60)
    lose_collector(trial, release, writer.node)
    backend.start()
    backend.count({"pod logs": {writer.key: written}})
    teams.check_delivery(trial, backend, [writer.source])
    labels = json.dumps(backend.labels(writer.key))
    trial.check('"pod"' in labels and '"container"' not in labels, f"the lines have the labels {labels}")


@scenario(alone=True)
def converted_node_loss(trial: Trial) -> None:
    """With converted values, a node that is lost in a long outage costs only its last lines."""
    trial.require_local("it kills processes and deletes files on a node")
    values, _ = converted.convert(trial)
    trial.create_namespace("monitoring", level="privileged")
    backend = Backend(trial, is_up=False)
    converted.create_services(trial, "backend")
    release = converted.install(trial, values)
    started, writer = time.monotonic(), Writer(trial, "writer")

    def is_long() -> bool:
        ages = (release.metric(pod, "bulkhead_oldest_waiting_seconds", "loki/", "logs") for pod in release.pods())
        return max(ages) > OUTAGE_SECONDS and time.monotonic() > started + OUTAGE_SECONDS

    wait_for("a long outage", is_long, 2 * OUTAGE_SECONDS)
    pod = next(pod for pod in release.pods("collector").values() if pod["spec"]["nodeName"] == writer.node)
    release.signal(pod, "gateway", "SIGSTOP")
    written = writer.stop()
    lines_per_second = len(written) / (time.monotonic() - started)
    lose_collector(trial, release, writer.node)

    backend.start()
    backend.count({"pod logs but the last": {writer.key: written[: -int(LOST_SECONDS_MAX * lines_per_second)]}})
    arrived = backend.state()["numbers"][writer.key]
    missing, repeated = len(set(written) - set(arrived)), len(arrived) - len(set(arrived))
    print(f"{missing} of {len(written)} lines were lost, or {missing / lines_per_second:.1f} s")
    trial.check(not repeated, f"{repeated} lines have arrived twice")


def route_to_prometheus(trial: Trial, service: str) -> None:
    """Leads a Service to the real Prometheus that also evaluates the alerts."""
    url = urlsplit(trial.alerts.only_receive())
    trial.create("Service", service, spec={"ports": [{"port": converted.BACKENDS[service][0]}]})
    trial.create("Endpoints", service, subsets=[{"addresses": [{"ip": url.hostname}], "ports": [{"port": url.port}]}])


def create_numbered_targets(trial: Trial) -> None:
    trial.create_pod("numbered", trial.container("main", "numbered_target.py"))
    service = {"selector": {"app": "numbered"}, "ports": [{"name": "web", "port": 8080}]}
    trial.create("Service", "numbered", {"labels": {"app": "numbered"}}, spec=service)
    own_label = [{"sourceLabels": ["__metrics_path__"], "targetLabel": "path"}]
    endpoints = [{"port": "web", "path": f"/{n}", "interval": "1s", "relabelings": own_label} for n in range(TARGETS)]
    selector = {"matchLabels": {"app": "numbered"}}
    trial.create("ServiceMonitor", "numbered", spec={"selector": selector, "endpoints": endpoints})


@scenario(alone=True)
def converted_backend_outage(trial: Trial) -> None:
    """With converted values, Mimir stays down until its backlog has filled the volumes. Prometheus misses no scrape."""
    trial.require_local("the values name the namespace monitoring")
    values, _ = converted.convert(trial)
    trial.create_namespace("monitoring", level="privileged")
    Backend(trial)
    route_to_prometheus(trial, converted.PROMETHEUS)
    for name in converted.BACKENDS.keys() - {converted.PROMETHEUS}:
        converted.create_service(trial, name, "absent" if name == "mimir-gateway" else "backend")
    release = converted.install(trial, values, f"gateway.storage.size={VOLUME_MIB}Mi", has_own_prometheus=True)
    trial.alerts.allow(*OF_OUTAGE, "QueueFilling", "QueueNearlyFull", "CollectionIncomplete")
    create_numbered_targets(trial)

    def has_outgrown_volume(pod: str) -> bool:
        return release.metric(pod, "bulkhead_wal_written_bytes_total", "metrics") > 1.5 * (VOLUME_MIB << 20)

    wait_for("more than the volumes hold", lambda: all(map(has_outgrown_volume, release.pods())), 900)
    trial.alerts.require("DataDropped", rule="wal_full")
    stored = trial.alerts.prometheus.query("scrape_number[1h]")
    numbers = [{int(value) for _, value in series["values"]} for series in stored]
    total, missing = sum(map(max, numbers)), sum(max(own) - len(own) for own in numbers)
    trial.check(len(numbers) == TARGETS and not missing, f"{missing} scrapes of {len(numbers)} targets are missing")

    for pod in release.pods():
        given_up = release.metric(pod, "bulkhead_destination_dropped_records_total", "/mimir", "wal_full")
        trial.check(given_up > 0, f"{pod} has given up nothing for Mimir")
        trial.check(not release.metric(pod, "bulkhead_dropped_records_total", "scrape_full"), f"{pod} skipped scrapes")
    print(f"Prometheus has {total - missing} of {total} scrapes")
