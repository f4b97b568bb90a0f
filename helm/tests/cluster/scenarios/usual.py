"""The value `recommended`, egress rules, syslog over UDP, and the settings of annotated pods."""

import json

from testkit.checks import expect

from .. import network
from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario

SECONDS = 180


def usage(trial: Trial, release: Release) -> str:
    """Describes the largest use of each kind of container, as the kubelets measure it."""
    used: dict[str, list[tuple[float, float]]] = {}
    for node in {pod["spec"]["nodeName"] for pod in release.pods("collector").values()}:
        for pod in json.loads(trial.cluster.request("GET", f"/api/v1/nodes/{node}/proxy/stats/summary"))["pods"]:
            name = pod["podRef"]["name"]
            if pod["podRef"]["namespace"] != trial.namespace or not name.startswith("bulkhead"):
                continue
            for container in pod["containers"]:
                kind = container["name"] if "collector" in name else "replica"
                millicores = container["cpu"].get("usageNanoCores", 0) / 1e6
                used.setdefault(kind, []).append((millicores, container["memory"]["workingSetBytes"] / 2**20))
    largest = {kind: [max(column) for column in zip(*rows)] for kind, rows in sorted(used.items())}
    return ", ".join(f"{kind} {cpu:.0f}m and {memory:.0f} MiB" for kind, (cpu, memory) in largest.items())


@scenario(alone=True)
def recommended(trial: Trial) -> None:
    """One value gives parsed logs, events, container metrics, alerts and dashboards, within the egress rules."""
    trial.require_local("it changes a kernel setting of the nodes and filters their packets")
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    trial.create("Prometheus", "stack", spec={"ruleSelector": {"matchLabels": {"release": "stack"}}})
    send = {"remote_write": {"mimir": {"url": f"http://backend.{trial.namespace}.svc:8080/api/v1/push"}}}
    values = {"send": send, "collector": {"sendThroughGateway": False}, "gateway": {"service": {"name": "alloy"}}}
    release.install("recommended", "--set=gateway.resources.requests.memory=auto", values=values)
    release.wait_for_replicas(2)
    requests = trial.get("Pod", "bulkhead-0")["spec"]["containers"][0]["resources"]["requests"]
    trial.check(requests["memory"] == "192Mi", f"a replica requests {requests}")
    labels = trial.get("PrometheusRule", "bulkhead-bulkhead")["metadata"]["labels"]
    trial.check(labels.get("release") == "stack", f"Prometheus does not select the rules, which have {labels}")
    trial.check(trial.kubectl("get", "configmaps", "-l", "grafana_dashboard", "-o", "name"), "there is no dashboard")

    with network.filtered(trial, network.egress_rules(trial)):
        line = json.dumps({"level": "warn", "msg": "record parsed 0;", "trace_id": "ab" * 16})
        trial.create_pod("json", trial.container("json", "-c", f"print({line!r})"))
        event = {"involvedObject": {"kind": "Pod", "namespace": trial.namespace}, "message": "record event 0;"}
        trial.create("Event", "numbered", **event)
        Sender(trial, backend).finish()
        backend.count({"lines and events": {"loki/parsed": [0], "loki/event": [0]}})
        backend.check_labels("loki/parsed", {"trace_id": "ab" * 16})
        for series in ("kubelet_running_pods", "container_cpu_usage_seconds_total"):
            wait_for(series, lambda: backend.labels(f"prometheus/{series}"), SECONDS)

        def check_search() -> None:
            nodes = release.api("bulkhead-0", "/api/v1/search/count")["searched"]["nodes"]
            expect([node["error"] for node in nodes] == [None] * 4, f"the nodes are {nodes}")

        wait_until_passes("a search of all nodes", check_search, SECONDS)
        print(f"used: {usage(trial, release)}")
    release.check_log()
    release.check_log("collector")


@scenario()
def syslog(trial: Trial) -> None:
    """A sender over UDP loses nothing while each replica stops in good order."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    listener = {"udp": "0.0.0.0:1514", "auth": "none"}
    release.install("alloy-gateway", values={"gateway": {"config": {"receive": {"syslog": {"network": listener}}}}})
    release.wait_for_replicas(2)
    sender = Writer(trial, "syslog", program=["syslog_sender.py", "alloy", "1514"])
    first = min(wait_for("a message", lambda: backend.state()["numbers"].get("loki/syslog")))
    for pod in ("bulkhead-0", "bulkhead-1"):
        release.replace(pod)
    backend.count({"syslog": {"loki/syslog": sender.stop()[first:]}})


@scenario()
def annotated_pods(trial: Trial) -> None:
    """A pod is scraped at the port of its native sidecar, and `relabel` applies to it."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    sidecar = trial.container("exporter", "exporter.py", ports=[{"containerPort": 8080}], restartPolicy="Always")
    metadata = {"labels": {"team": "red"}, "annotations": {"prometheus.io/scrape": "true"}}
    app = trial.container("app", "-c", "import signal; signal.pause()")
    trial.create_pod("database", app, metadata, initContainers=[sidecar])
    relabel = [
        {"source_labels": ["namespace"], "regex": trial.namespace, "action": "keep"},
        {"source_labels": ["__meta_kubernetes_pod_label_team"], "target_label": "team"},
    ]
    scrape = {"annotated_pods": {"interval": "5s", "relabel": relabel}}
    release.install("alloy-gateway", values={"gateway": {"config": {"scrape": scrape}}})
    wanted = {"pod": "database", "container": "exporter", "team": "red"}.items()
    wait_for("the pod to be up", lambda: any(wanted <= up.items() for up in backend.labels("prometheus/up")), SECONDS)
