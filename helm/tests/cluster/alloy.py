"""The records that Alloy 1.16.1 would send with `alloy-*.values.yaml` for the pods of the scenario `converted`.

They follow from Alloy's documentation and source, and from the parts of the OpenTelemetry Collector 0.147.0 that it
includes. Alloy was not run. Each function names its sources, whose paths are below Alloy's `internal/component/` unless
they begin with `contrib/`. The form of a record is that of pods/recorder.py.
"""

from dataclasses import dataclass

from testkit.net import Json

Record = dict[str, str]

METRIC_BACKENDS = ("prometheus-and-grafana-kub-prometheus", "mimir-gateway")
STATIC_TARGET = "histograms.monitoring.svc.cluster.local:8080"
SERIES_OF_A_SCRAPE = (
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
)


@dataclass(frozen=True)
class Pod:
    """A pod with one container, which is named `main`."""

    namespace: str
    name: str
    uid: str
    node: str
    address: str
    app: str | None

    @classmethod
    def of(cls, pod: Json) -> Pod:
        metadata, address = pod["metadata"], f"{pod['status']['podIP']}:8080"
        app = metadata["labels"].get("app.kubernetes.io/name")
        return cls(metadata["namespace"], metadata["name"], metadata["uid"], pod["spec"]["nodeName"], address, app)

    def labels(self) -> Record:
        return {"namespace": self.namespace, "pod": self.name}

    def attributes(self) -> Record:
        """contrib/processor/k8sattributesprocessor/processor.go adds only the listed attributes.

        The only container of a pod is found without its ID. The address of the sender is added only if it is listed.
        """
        return {"k8s.namespace.name": self.namespace, "k8s.pod.name": self.name, "k8s.container.name": "main"}


# These equal the resources of pods/instrumented.py, and each has the `job` and `instance` that both exporters derive.
RESOURCES = [
    (
        {
            "service.name": "cart",
            "service.namespace": "shop",
            "service.instance.id": "cart-1",
            "service.version": "1.2",
        },
        {"job": "shop/cart", "instance": "cart-1"},
    ),
    ({"service.name": "plain", "service.version": "1.2"}, {"job": "plain"}),
]


def below(prefix: str, record: Record) -> Record:
    return {f"{prefix}/{key}": value for key, value in record.items()}


def to_metric_backends(series: list[Record]) -> list[Record]:
    return [labels | {"@to": backend} for labels in series for backend in METRIC_BACKENDS]


def scrapes(pod: Pod) -> list[Record]:
    """prometheus/operator/configgen/config_gen_servicemonitor.go. The job of `prometheus.scrape` is its ID."""
    of_pod = pod.labels() | {"instance": pod.address}
    monitored = of_pod | {"job": "storefront", "service": "storefront", "container": "main", "endpoint": "web"}
    annotated = of_pod | {"job": "prometheus.scrape.annotated_pods"}
    static = {"job": "prometheus.scrape.native_histograms", "instance": STATIC_TARGET}
    visits = {"__name__": "shop_visits_total", "exported_pod": "own"}
    series = [
        monitored | visits | {"path": "/monitored"},
        annotated | visits | {"path": "/annotated"},
        static | {"__name__": "shop_latency_seconds", "@type": "native histogram"},
    ]
    series += [target | {"__name__": name} for target in (monitored, annotated, static) for name in SERIES_OF_A_SCRAPE]
    return to_metric_backends(series)


def otlp_metrics() -> list[Record]:
    """otelcol/exporter/prometheus/prometheus.go and its internal/convert/convert.go. Metrics bypass `k8sattributes`."""
    orders = {"__name__": "shop_orders_total", "payment_method": "card"}
    orders |= {"otel_scope_name": "checkout", "otel_scope_version": "0.9"}
    info = {"__name__": "target_info", "service_version": "1.2"}
    return to_metric_backends([identity | series for _, identity in RESOURCES for series in (orders, info)])


def otlp_logs(pod: Pod) -> list[Record]:
    """contrib/pkg/translator/loki. An attribute that becomes a label leaves the line, and so do the hints."""
    labels = pod.labels() | {"container": "main", "stream": "otel", "exporter": "OTLP", "@to": "loki-gateway"}
    labels |= {"level": "WARN", "detected_level": "warn"}
    line = {"body": "marked", "severity": "Warning", "traceid": "ab" * 16, "spanid": "cd" * 8}
    line |= {"attributes/payment.method": "card"} | below(
        "instrumentation_scope", {"name": "checkout", "version": "0.9"}
    )
    records = []
    for resource, identity in RESOURCES:
        rest = {key: value for key, value in resource.items() if key != "service.name"} | pod.attributes()
        name = {"service_name": resource["service.name"]}
        records.append(labels | identity | name | below("@line", line | below("resources", rest)))
    return records


def spans(pod: Pod) -> list[Record]:
    span = below("span", {"payment.method": "card", "k8s.namespace.name": pod.namespace})
    span |= {"@name": "pay", "@to": "grpc"}
    return [span | below("resource", resource | pod.attributes()) for resource, _ in RESOURCES]


def pod_logs(pod: Pod) -> list[Record]:
    """loki/source/file/file.go adds `filename`, and loki/process/stages/cri.go adds `stream`. Nothing adds `job`."""
    labels = pod.labels() | {"container": "main", "@to": "loki-gateway"} | ({"app": pod.app} if pod.app else {})
    labels["filename"] = f"/var/log/pods/{pod.namespace}_{pod.name}_{pod.uid}/main/0.log"
    lines = {"stdout": "marked output", "stderr": "marked error"}
    return [labels | {"stream": stream, "@line": line} for stream, line in lines.items()]


def sampled_profiles(pod: Pod) -> list[Record]:
    """pyroscope/ebpf/discovery/target.go. pyroscope/write/write.go removes the container's ID."""
    labels = {"container": "main", "node": pod.node, "service_name": f"{pod.namespace}/main"}
    return [pod.labels() | labels | {"__name__": "process_cpu", "@to": "pyroscope"}]


def pulled_profiles(pod: Pod) -> list[Record]:
    """pyroscope/scrape/target.go. Its delta_profiles.go marks the types whose differences it has computed."""
    labels = pod.labels() | {"job": "pyroscope.scrape.cpu", "instance": pod.address, "@to": "pyroscope"}
    labels["service_name"] = f"{pod.namespace}/main"
    whole = [labels | {"__name__": name} for name in ("process_cpu", "goroutine")]
    return whole + [labels | {"__name__": name, "__delta__": "false"} for name in ("memory", "mutex", "block")]
