"""Two releases of Alloy's chart are converted with one command, and the result is installed with another."""

import json
import os
import re
from contextlib import suppress
from copy import copy
from pathlib import Path

from testkit.checks import Failed, expect

from .. import alloy, documents
from ..alerts import INTERVAL
from ..alloy import Pod, Record
from ..kube import wait_until_passes
from ..release import CHART, TIMEOUT, Release
from ..trial import Trial, scenario

VALUES = [Path(__file__).parents[1] / f"alloy-{name}.values.yaml" for name in ("gateway", "collector")]
PROMETHEUS = "prometheus-and-grafana-kub-prometheus"
# The Services that the values name, with the port of each and that of pods/recorder.py.
BACKENDS = {
    "loki-gateway": (80, 8080),
    "mimir-gateway": (80, 8080),
    PROMETHEUS: (9090, 8080),
    "pyroscope": (4040, 8080),
    "tempo-distributor": (4317, 4317),
}
# The labels that a flow may add to Alloy's, each with the words by which the report or the guide must announce it.
REPORTED = {
    ("OTLP metrics", "instance"): "senders without `service.instance.id` get the label `instance`",
    ("pod logs", "@metadata/k8s_node_name"): "gets the name of its node as structured metadata",
}
SECONDS = 150


def create_service(trial: Trial, name: str, pod: str) -> None:
    port, target = BACKENDS[name]
    trial.create("Service", name, spec={"selector": {"app": pod}, "ports": [{"port": port, "targetPort": target}]})


def create_services(trial: Trial, pod: str) -> None:
    """Leads the Services of all backends to one pod, and starts the target that the values name."""
    for name in BACKENDS:
        create_service(trial, name, pod)
    trial.create_pod("histograms", trial.container("main", "instrumented.py"))
    trial.create("Service", "histograms", spec={"selector": {"app": "histograms"}, "ports": [{"port": 8080}]})


def create_workloads(trial: Trial) -> tuple[Pod, Pod]:
    """Returns a pod that has every kind of telemetry, and one whose name excludes it from the annotated pods."""
    scraped = {"prometheus.io/scrape": "true", "prometheus.io/port": "8080", "prometheus.io/path": "/annotated"}
    ports = [{"name": "http", "containerPort": 8080}]
    metadata = {
        "labels": {"app.kubernetes.io/name": "basket"},
        "annotations": scraped | {"profiles.grafana.com/cpu.scrape": "true"},
    }
    trial.create_pod(
        "cart-0", trial.container("main", "instrumented.py", "alloy.monitoring.svc", ports=ports), metadata
    )
    # Neither its init container nor its second port has profiles.
    main = trial.container("main", "instrumented.py", ports=[*ports, {"name": "closed", "containerPort": 8081}])
    profiled = {"annotations": {"profiles.grafana.com/cpu.scrape": "true"}}
    other = copy(trial)
    other.create_namespace()
    other.create_pod("two-ports", main, profiled, initContainers=[trial.container("prepare", "-c", "pass")])
    trial.create_pod("loki-canary", trial.container("main", "instrumented.py", ports=ports), {"annotations": scraped})
    service = {"selector": metadata["labels"], "ports": [{"name": "web", "port": 80, "targetPort": "http"}]}
    trial.create("Service", "storefront", {"labels": {"team": "shop"}}, spec=service)
    endpoints = [{"port": "web", "path": "/monitored"}]
    trial.create("ServiceMonitor", "shop", spec={"selector": {"matchLabels": {"team": "shop"}}, "endpoints": endpoints})
    return Pod.of(trial.wait_for_phase("cart-0", "Running")), Pod.of(trial.wait_for_phase("loki-canary", "Running"))


def flow_of(record: Record, cart: Pod) -> str | None:
    """Returns None for the records of other pods, such as the gateways."""
    is_of_workload = any(cart.namespace in value or cart.address in value for value in record.values())
    if record["@to"] == "grpc":
        return "spans"
    if record["@to"] == "loki-gateway":
        return "OTLP logs" if "@line" not in record else "pod logs" if is_of_workload else None
    if record["@to"] == "pyroscope":
        if not is_of_workload or record.get("pod") == "loki-canary" and "instance" not in record:
            return None
        return "pulled profiles" if "instance" in record else "eBPF profiles"
    if record["__name__"].startswith(("shop_orders", "target_info", "otel_scope_info")):
        return "OTLP metrics"
    return "scrapes" if is_of_workload or "histograms" in json.dumps(record) else None


def differences(expected: list[Record], found: list[Record]) -> set[str]:
    """Compares each record that has no equal on the other side with the most similar one there."""

    def closest(record: Record, others: list[Record]) -> Record:
        return min(others, key=lambda other: len(record.items() ^ other.items()))

    if not found:
        return {"nothing has arrived"}
    pairs = [(record, closest(record, found)) for record in expected if record not in found]
    pairs += [(closest(record, expected), record) for record in found if record not in expected]
    return {
        f"`{key}` is {ours.get(key)!r} instead of {theirs.get(key)!r}"
        for theirs, ours in pairs
        for key in theirs.keys() | ours.keys()
        if theirs.get(key) != ours.get(key)
    }


def check_profiled_ports(trial: Trial, release: Release) -> None:
    pod = next(pod for pod in trial.cluster.get("Pod")["items"] if pod["metadata"]["name"] == "two-ports")
    ports = set(re.findall(rf"//{re.escape(pod['status']['podIP'])}:?(\d*)/", json.dumps(release.targets())))
    expect(ports == {"8080", "8081"}, f"its targets have the ports {ports}")
    supplied = trial.alerts.query('max by (scrape_job) (bulkhead_profile_pull_up{program=~".*/two-ports"}) == 1')
    expect(len(supplied) == 5, f"it supplies only {supplied}")
    expect(not trial.alerts.query('ALERTS{alertname="ProfilePullsFailing"}'), "ProfilePullsFailing is pending")


def convert(trial: Trial) -> tuple[Path, str]:
    """Returns the file with the converted values, and the report."""
    values, report = trial.directory / "values.yaml", trial.directory / "report.md"
    gateway = Path(os.environ["BULKHEAD_BIN_DIR"]) / "gateway"
    trial.cluster.run(gateway, "convert", *VALUES, "--output", values, "--report", report)
    return values, report.read_text()


def install(trial: Trial, values: Path, *more: str, has_own_prometheus: bool = False) -> Release:
    """Installs converted values, with the settings that the test cluster needs and `more`."""
    release = Release(trial)
    release.uninstall_at_the_end()
    settings = [f"global.imageRegistry={trial.settings.registry}", *more]
    settings += [f"{name}.resources.requests.cpu=100m" for name in ("gateway", "collector")]
    settings += [f"monitoring.interval={INTERVAL}"]
    if not has_own_prometheus:
        settings += [f"gateway.config.send.remote_write.alerts.url={trial.alerts.only_receive()}"]
        settings += ["gateway.config.send.remote_write.alerts.native_histograms=false"]
    release.helm("install", CHART, f"--values={values}", f"--set={','.join(settings)}", "--wait", TIMEOUT)
    release.wait_for_replicas(2)
    return release


@scenario(alone=True)
def converted(trial: Trial) -> None:
    """Every record has exactly the labels that Alloy would give it, except for what the report announces."""
    trial.require_local("the values name the namespace monitoring, and change a kernel setting of the nodes")
    values, report = convert(trial)
    report += documents.section("docs/guides/converting.md", "What always changes")
    for (flow, label), words in REPORTED.items():
        trial.check(words in report, f"the report does not announce `{label}` for {flow}")

    trial.create_namespace("monitoring", level="privileged")
    trial.create_pod("recorder", trial.container("recorder", "recorder.py"))
    create_services(trial, "recorder")
    release = install(trial, values)
    ports = {port["port"] for port in trial.get("Service", "alloy")["spec"]["ports"]}
    trial.check(ports == {12345, 4317, 4318}, f"the Service alloy has the ports {ports}")

    shop = copy(trial)
    shop.create_namespace()
    cart, canary = create_workloads(shop)
    expected = {
        "scrapes": alloy.scrapes(cart),
        "OTLP metrics": alloy.otlp_metrics(),
        "OTLP logs": alloy.otlp_logs(cart),
        "spans": alloy.spans(cart),
        "pod logs": alloy.pod_logs(cart) + alloy.pod_logs(canary),
        "eBPF profiles": alloy.sampled_profiles(cart),
        "pulled profiles": alloy.pulled_profiles(cart),
    }
    if any(release.metric(pod, "bulkhead_probe_sampling_unavailable") for pod in release.pods("collector")):
        print("SKIP cluster, the converted eBPF profiles: the probe cannot sample on this machine")
        trial.alerts.allow("ProbeNotSampling")
        del expected["eBPF profiles"]

    def arrived() -> dict[str, list[Record]]:
        text = trial.call("recorder", "GET", "/state")
        (trial.directory / "records.json").write_text(text)
        return {flow: [r for r in json.loads(text)["records"] if flow_of(r, cart) == flow] for flow in expected}

    def check_counts() -> None:
        expect(all(len(records) >= len(expected[flow]) for flow, records in arrived().items()), "some are missing")

    # The comparison names what is missing.
    with suppress(Failed):
        wait_until_passes("the records of all flows", check_counts, SECONDS)
    for flow, records in arrived().items():
        for record in records:
            for label in [label for label in record if (flow, label) in REPORTED]:
                if not any(wanted.get(label) == record[label] for wanted in expected[flow]):
                    del record[label]
        trial.problems += [f"{flow}: {text}" for text in sorted(differences(expected[flow], records))]
    print(f"{sum(map(len, expected.values()))} sets of labels were compared with Alloy's")
    wait_until_passes("the pod with two ports", lambda: check_profiled_ports(trial, release), SECONDS)
    release.check_log()
    release.check_log("collector")
