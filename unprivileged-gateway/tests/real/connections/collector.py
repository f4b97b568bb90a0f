"""The components of the OpenTelemetry Collector, in its own syntax and in Alloy's. The real Collector is their oracle.

A step with the number `n` reads what the other steps write, so that a wrong order changes the records. The oracle has
three stand-ins: it exports over HTTP in place of gRPC, and other processors set the attributes that `k8sattributes` and
the detector `system` would find. So for these two, only the effect on their neighbours is that of the real program.
"""

from dataclasses import dataclass, replace

from testkit.net import Json

from .chain import SIGNALS, Part, Reported, literal
from .inputs import PODS
from .modelled import ADDRESS, EVERY, EXTERNAL, TARGET, TENANT

CONTEXTS = {"log": "log", "metric": "datapoint", "trace": "span"}
HTTP = {"endpoint": "http://@backend@", "headers": TENANT}
RECORDER = ("exporter.otlphttp", HTTP)
# The two hashes decide differently on the traces whose IDs begin like this, and alike on the others.
DISPUTED = '"traces/trace_id": "(0548|2c4a|8b20|8fa7|a343|b61c|d3d7|f05a)'
REPORTED = {
    "receiver.filelog": (
        Reported("no scope and no observed time", "scope/.*|@observed"),
        Reported("or as its severity in OTLP", "@severity|logs/severity_number", "level=warn"),
        Reported("the time of reading", "@time", "main.log"),
        Reported("`log.file.path` moves to the resource", r"(attribute|resource)/(log\..*|logtag)"),
        Reported("`service.name` and `host.name`", r"resource/(service|host|k8s\.node)\.name"),
    ),
    "receiver.prometheus": (
        Reported("another scope", "scope/.*|otel_scope_.*"),
        Reported("no `server.port` and `url.scheme`", "resource/(server.port|url.scheme)"),
        Reported("no `target_info`", ".*", '"target_info"'),
        Reported("no description and unit", "metrics/description|@unit", '"(up|scrape_.*)"'),
    ),
    "processor.probabilistic_sampler": (
        Reported("traces are sampled by a different hash of their ID", ".*", DISPUTED),
        Reported("no threshold in `tracestate`", "@state"),
    ),
    "connector.spanmetrics": (
        Reported("its series get the label `collector_instance_id`", "(attribute/)?collector.instance.id"),
        Reported("its series have only those of `job` and `instance`", "resource/k8s.pod.uid"),
        Reported("its series have only those of `job` and `instance`", ".*", '"target_info"'),
    ),
}


@dataclass(frozen=True)
class Syntax:
    """Makes the components for one of the two programs."""

    program: str

    def part(self, kind: str, own: Json, alloy: Json = None, signals: tuple[str, ...] = SIGNALS) -> Part:
        part = Part(kind, own, real=(kind, own), signals=signals, reported=REPORTED.get(kind, ()))
        return replace(part, kind=f"otelcol.{kind}", settings=alloy or own) if self.program == "alloy" else part

    def otlp(self) -> Part:
        http = {"http": {"endpoint": ADDRESS}}
        return replace(self.part("receiver.otlp", {"protocols": http}, http), feed="otlp")

    def filelog(self, feed: str) -> Part:
        settings: Json = {"include": ["@logs@/*.log"], "start_at": "beginning", "include_file_path": True}
        if feed == "pods":
            settings |= {"include": ["@varlog@/pods/*/*/*.log"], "operators": [{"type": "container"}]}
        alloy = {key: literal(value) for key, value in settings.items()}
        return replace(self.part("receiver.filelog", settings, alloy, ("logs",)), feed=feed)

    def prometheus(self) -> Part:
        job = {"job_name": "doors", "static_configs": [{"targets": [TARGET], "labels": {"who": "c3"}}], **EVERY}
        return self.part("receiver.prometheus", {"config": {"scrape_configs": [job]}}, signals=("metrics",))

    def batch(self) -> Part:
        return self.part("processor.batch", {"timeout": "50ms"})

    def memory_limiter(self) -> Part:
        every = {"check_interval": "1s"}
        return self.part("processor.memory_limiter", {**every, "limit_mib": 900}, {**every, "limit": "900MiB"})

    def attributes(self, n: int) -> Part:
        actions = [
            {"key": f"before{n}", "from_attribute": "step", "action": "insert"},
            {"key": "step", "value": f"step{n}", "action": "upsert"},
            {"key": f"secret{n}", "action": "delete"},
        ]
        return self.part("processor.attributes", {"actions": actions}, {"action": actions})

    def resource(self, n: int) -> Part:
        actions = [
            {"key": f"space{n}", "from_attribute": "k8s.namespace.name", "action": "insert"},
            {"key": "site", "value": f"site{n}", "action": "upsert"},
        ]
        return self.part("processor.resource", {"attributes": actions})

    def filter(self, n: int) -> Part:
        conditions = [f'attributes["who"] == "c{n}"', 'attributes["who"] == "c5" and attributes["step"] != nil']
        conditions += ['attributes["who"] == "c4" and resource.attributes["site"] != nil']
        conditions += ['resource.attributes["k8s.namespace.name"] == "vault"']
        settings = {"logs": {"log_record": [*conditions, 'body == "noise2"']}, "traces": {"span": conditions}}
        metrics = {"datapoint": conditions, "metric": ['name == "doors_shut"']}
        return self.part("processor.filter", {"error_mode": "ignore", "metrics": metrics, **settings})

    def transform(self, n: int) -> Part:
        statements = [f'set(attributes["before{n}"], attributes["step"]) where attributes["step"] != nil']
        statements += [f'set(attributes["step"], "step{n}")', f'delete_key(attributes, "secret{n}")']
        for key in "site", "os.type", "k8s.pod.name":
            source = f'resource.attributes["{key}"]'
            statements.append(f'set(attributes["seen{n}.{key}"], {source}) where {source} != nil')
        groups = {f"{key}_statements": [{"context": one, "statements": statements}] for key, one in CONTEXTS.items()}
        return self.part("processor.transform", {"error_mode": "ignore", **groups})

    def k8sattributes(self, n: int) -> Part:
        """The stand-in adds the listed attributes, as contrib's processor/k8sattributesprocessor/processor.go does."""
        names = {"metadata": ["k8s.namespace.name", "k8s.pod.name", "k8s.node.name"]}
        labels = [{"tag_name": "team", "key": "team", "from": "pod"}] if n == 2 else []
        sources = [{"from": "resource_attribute", "name": "k8s.pod.uid"}]
        own = {"extract": {**names, "labels": labels}, "pod_association": [{"sources": sources}]}
        alloy = {"extract": {**names, "label": labels} if labels else names, "pod_association": {"source": sources}}
        statements = [
            f'set(resource.attributes["{key}"], "{value}") where resource.attributes["k8s.pod.uid"] == "{pod.uid}"'
            for pod in PODS
            for key, value in zip(
                [*names["metadata"], "team"], (pod.namespace, pod.name, "cellar", pod.labels.get("team"))
            )
            if value and (labels or key != "team")
        ]
        real = "processor.transform", {f"{key}_statements": statements for key in CONTEXTS}
        return replace(self.part("processor.k8sattributes", own, alloy), real=real)

    def resourcedetection(self, n: int) -> Part:
        found = {"host.name": "cellar", "os.type": "linux"}
        actions = [{"key": key, "value": value, "action": "upsert"} for key, value in found.items()]
        part = self.part("processor.resourcedetection", {"detectors": ["system"]})
        return replace(part, real=("processor.resource", {"attributes": actions}))

    def probabilistic_sampler(self, n: int) -> Part:
        return self.part("processor.probabilistic_sampler", {"sampling_percentage": 50}, signals=("traces",))

    def tail_sampling(self, n: int) -> Part:
        def among(key: str, *values: str) -> Json:
            return {"name": key, "type": "string_attribute", "string_attribute": {"key": key, "values": list(values)}}

        failed = {"name": "failed", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}}
        policies = [failed, among("who", "c2")]
        for key in "step", "site", "os.type", "k8s.node.name":
            both = [among("who", "c4"), among(key, f"{key}{3 - n}", "linux", "cellar")]
            policies.append({"name": key, "type": "and", "and": {"and_sub_policy": both}})
        own, alloy = ({"decision_wait": "1s", key: policies} for key in ("policies", "policy"))
        return self.part("processor.tail_sampling", own, alloy, ("traces",))

    def processors(self, n: int) -> list[Part]:
        makers = [self.attributes, self.filter, self.transform, self.k8sattributes, self.resourcedetection]
        makers += [self.probabilistic_sampler, self.tail_sampling] + [self.resource] * (self.program == "otelcol")
        return [make(n) for make in makers]

    def spanmetrics(self) -> Part:
        common, names = {"metrics_flush_interval": "1s"}, [{"name": "step"}]
        own = {**common, "histogram": {"disable": True}, "dimensions": names}
        alloy = {**common, "histogram": {"disable": True, "explicit": {}}, "dimension": names}
        return self.part("connector.spanmetrics", own, alloy, ("traces",))

    def otlphttp(self) -> Part:
        return self.part(*RECORDER, {"client": HTTP | {"headers": literal(TENANT)}})

    def otlpgrpc(self) -> Part:
        own = {"endpoint": "127.0.0.1:@relay@", "tls": {"insecure": True}, "headers": TENANT}
        return replace(self.part("exporter.otlp", own, {"client": own | {"headers": literal(TENANT)}}), real=RECORDER)

    def remote_write(self) -> Part:
        own = {"endpoint": "http://@backend@/write", "headers": TENANT, "external_labels": EXTERNAL}
        return self.part("exporter.prometheusremotewrite", own, signals=("metrics",))


# This Collector passes the gateway's gRPC on to the backend, which speaks only HTTP.
KEEP_TENANT = {"key": "relayed.tenant", "from_context": "metadata.x-scope-orgid", "action": "insert"}
RELAY: list[tuple[str, Json]] = [
    ("receiver.otlp", {"protocols": {"grpc": {"endpoint": "127.0.0.1:@relay@", "include_metadata": True}}}),
    ("processor.resource", {"attributes": [KEEP_TENANT]}),
    ("exporter.otlphttp", {"endpoint": "http://@backend@", "sending_queue": {"enabled": False}}),
]
