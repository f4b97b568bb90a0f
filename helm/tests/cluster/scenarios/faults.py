"""Planted faults, each of which must fire its alert. helm/README.md has the table."""

import json

from testkit.net import Json
from testkit.process import certificate

from .. import network
from ..kube import wait_for
from ..release import Release
from ..traffic import Backend, Sender
from ..trial import Trial, scenario
from .routine import create_monitored, wait_for_members

ONE_REPLICA = {"replicas": 1, "autoscaling": {"enabled": False}}


def extra_file(config: Json) -> Json:
    """Returns the data of an `existingConfigMap`."""
    return {"20-extra.yaml": json.dumps(config)}


@scenario()
def failing_backends(trial: Trial) -> None:
    """Each destination of one replica fails in its own way, and so do a target of profiles and a reload."""
    trial.create_namespace()
    backend, release, require = Backend(trial), Release(trial), trial.alerts.require
    address = f"backend.{trial.namespace}.svc:8080"

    def loki(status: int, **more: Json) -> Json:
        return {"url": f"http://{address}/status/{status}/loki/api/v1/push", **more}

    def reload(config: Json) -> None:
        trial.patch("ConfigMap", "extra", {"data": extra_file(config)})
        release.update_volumes("bulkhead-0")

    trial.create("ConfigMap", "extra", data=extra_file({"send": {"loki": {"removed": loki(503)}}}))
    # It is valid for two days.
    cert = certificate(trial.directory, "expiring")
    trial.create("Secret", "tls", stringData={"cert": cert.read_text(), "key": cert.with_suffix(".key").read_text()})
    tls = {"cert_file": "/etc/bulkhead/secrets/tls/cert", "key_file": "/etc/bulkhead/secrets/tls/key"}
    # The backend responds to every GET with JSON, which is not a profile.
    pull = {"interval": "3s", "types": ["goroutine"], "static": {"broken": {"targets": [address]}}}
    config = {"receive": {"remote_write": {"auth": "none", "tls": tls}}, "profiles": {"pull": pull}}
    send = {
        "loki": {"unauthorized": loki(401), "impatient": loki(503, max_age="10s")},
        "otlp": {"rejecting": {"endpoint": f"http://{address}/rejecting", "protocol": "http"}},
    }
    gateway = ONE_REPLICA | {"existingConfigMap": "extra", "secrets": ["tls"], "config": config}
    release.install("alloy-gateway", values={"send": send, "gateway": gateway})
    sender = Sender(trial, backend)
    wait_for("samples to arrive", lambda: backend.state()["numbers"].get("prometheus/connecting"))
    backend.stop()

    reload({})
    wait_for("the reload", lambda: "no longer configured" in trial.log("bulkhead-0", "gateway"))
    reload({"memory": {"budget": "1B"}})

    require("CertificateExpiring", severity="critical")
    require("DestinationRefusesEverything", destination="loki/unauthorized")
    require("DataDropped", rule="max_age")
    require("RecordsQuarantined", destination="otlp/rejecting")
    for signal in ("Logs", "Spans", "Metrics"):
        require(f"OtelcolExporterFailed{signal}")
    require("ReloadFailed")
    require("ProfilePullsFailing")
    require("CollectionIncomplete", kind="target_down")
    require("DestinationForgotten", destination="loki/removed")
    require("DestinationBehind", destination="loki/logs")
    require("RemoteWriteBehind")
    sender.finish()


@scenario()
def failing_pods(trial: Trial) -> None:
    """The probes may not sample. Then one collector loses its gateway, the other its probe, and all replicas stop."""
    values, require = create_monitored(trial), trial.alerts.require
    capabilities = {"drop": ["ALL"], "add": ["SYS_PTRACE", "SETUID", "SETGID", "SETPCAP"]}
    values["collector"]["probe"] = {"securityContext": {"capabilities": capabilities}}
    release = Release(trial)
    Backend(trial)
    release.install("alloy-gateway", values=values)
    wait_for_members(trial, release, 2)
    require("ProbeNotSampling")

    (first, first_pod), (second, second_pod) = release.pods("collector").items()
    # The replicas scrape the collector pods, so they report the stopped gateway as a target that is down.
    trial.alerts.allow("CollectionIncomplete")
    # This image has neither program, so the container cannot start.
    trial.kubectl("set", "image", f"pod/{first}", f"gateway={trial.settings.python_image}")
    trial.kubectl("set", "image", f"pod/{second}", f"probe={trial.settings.python_image}")
    require("ProbeDown", job="collector", instance=second)
    require("ProbeDown", job="bulkhead", instance=second_pod["spec"]["nodeName"])
    for job in ("gateway", "bulkhead"):
        require("CollectorDown", job=job, node=first_pod["spec"]["nodeName"])
    down = {alert["node"] for alert in trial.alerts.fired() if alert["alertname"] == "CollectorDown"}
    trial.check(len(down) == 1, f"CollectorDown names {down}")
    kinds = {alert["kind"] for alert in trial.alerts.fired() if alert["alertname"] == "CollectionIncomplete"}
    trial.check(kinds <= {"target_down"}, f"CollectionIncomplete has the kinds {kinds}")

    is_early = any(alert["alertname"] == "ReplicasAbsent" for alert in trial.alerts.fired())
    trial.check(not is_early, "ReplicasAbsent has fired while the replicas ran")
    trial.kubectl("scale", "statefulset/bulkhead", "--replicas=0")
    for job in ("gateway", "bulkhead"):
        require("ReplicasAbsent", job=job)


@scenario()
def missing_collector(trial: Trial) -> None:
    """A quota keeps one node's collector from being created. Replicas that have never heard of it name the node."""
    values, release = create_monitored(trial), Release(trial)
    Backend(trial)
    values["collector"]["priorityClassName"] = "system-node-critical"
    scope = {"scopeName": "PriorityClass", "operator": "In", "values": ["system-node-critical"]}
    trial.create("ResourceQuota", "one", spec={"hard": {"pods": 1}, "scopeSelector": {"matchExpressions": [scope]}})
    nodes = {node["metadata"]["name"] for node in trial.cluster.get("Node")["items"]}
    # The replicas know a node only from its pods.
    for node in nodes:
        trial.create_pod(node, trial.container("main", "instrumented.py"), nodeName=node)
    release.install("alloy-gateway", "--wait=hookOnly", values=values)
    release.wait_for_replicas(2)
    (collector,) = wait_for("one collector", lambda: release.pods("collector")).values()
    (missing,) = nodes - {trial.wait_for_phase(collector["metadata"]["name"], "Running")["spec"]["nodeName"]}
    for pod in release.pods():
        release.replace(pod)

    def down(*labels: str) -> list[float]:
        return [release.metric(pod, "bulkhead_fleet_node_down", *labels) for pod in release.pods()]

    wait_for("both replicas to name only that node", lambda: down(f'node="{missing}"') == down() == [1, 1], 180)
    top = trial.kubectl("exec", "bulkhead-0", "--", "gateway", "top", "--count", "1")
    (trial.directory / "top.txt").write_text(top)
    trial.check(f"{missing}: no collector pod has reported" in top, f"`gateway top` does not name {missing}: {top}")
    trial.alerts.require("CollectorDown", node=missing)

    trial.kubectl("delete", "resourcequota", "one")
    # After many refusals, the controller would wait for minutes unless the DaemonSet changes.
    trial.kubectl("annotate", "daemonset/bulkhead-collector", "retry=1")
    wait_for("the node to report", lambda: down() == [0, 0])


@scenario()
def split_cluster(trial: Trial) -> None:
    """A roll-out stops after one of three replicas, and that replica is then cut off from the others."""
    trial.require_local("it filters packets on the nodes")
    trial.create_namespace()
    release, require = Release(trial), trial.alerts.require
    Backend(trial)
    release.install("alloy-gateway", "--set=gateway.autoscaling.enabled=false,gateway.replicas=3")
    trial.create("ConfigMap", "extra", data=extra_file({"scrape": {"self": {"interval": "20s"}}}))
    trial.patch("StatefulSet", "bulkhead", {"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}})
    release.upgrade("gateway.existingConfigMap=extra")
    require("ClusterConfigurationDrift")

    *others, last = (pod["status"]["podIP"] for pod in release.pods().values())
    members = "{ " + ", ".join(others) + " }"
    cut = [f"ip saddr {last} ip daddr {members} drop", f"ip saddr {members} ip daddr {last} drop"]
    trial.alerts.allow("ClusterNodeUnhealthy", "TargetsUnowned", "OrphanedWal", "CollectionIncomplete")
    with network.filtered(trial, cut):
        for name in ("TargetsDoubleOwned", "ClusterNotConverging", "ClusterNodeCountMismatch"):
            require(name)


@scenario()
def full_wal(trial: Trial) -> None:
    """Logs fill a small WAL while the backends are down, until the replica refuses them."""
    trial.create_namespace()
    release = Release(trial)
    Backend(trial, is_up=False)
    release.install("alloy-gateway", values={"gateway": ONE_REPLICA | {"config": {"storage": {"max": "256MiB"}}}})
    address = trial.get("Pod", "bulkhead-0")["status"]["podIP"]
    trial.create_pod("flood", trial.container("flood", "flood.py", address, "1000", "--persist"))
    for name in ("QueueNearlyFull", "QueueFilling"):
        trial.alerts.require(name, signal="logs")
    trial.alerts.require("OtelcolReceiverRefusedLogs")
