"""The components of Alloy and the jobs of Promtail, each with typical settings and a model of what it does with them.

Neither program is run. The models follow the source of Alloy 1.16.1, whose paths are below `internal/component/`.
Promtail shares them, because Alloy's sources and stages derive from it. A model covers only the settings beside it. A
step with the number `n` reads what the other steps write, so that a wrong order changes the records.
"""

import json
import re
from dataclasses import replace
from fnmatch import fnmatch
from pathlib import Path

from testkit.net import Json

from .chain import Expression, Model, Part, Record, Reported, literal
from .inputs import CONTAINERS, LINES, PAST, PODS, STAMP

META = "__meta_kubernetes_"
TENANT = {"X-Scope-OrgID": "shop"}
EVERY = {"scrape_interval": "2s", "scrape_timeout": "2s"}

LEVEL = Reported("`detected_level`", "metadata/detected_level")
REPORTED: dict[str, list[Reported]] = {
    "pods": [Reported("gets the name of its node as structured metadata", "metadata/k8s_node_name"), LEVEL],
    "api": [
        Reported("through the API, it also gets `filename`", "metadata/(filename|k8s_node_name)"),
        Reported("no longer ends with a line break", "@padding"),
        LEVEL,
    ],
    "files": [Reported("its lines get further labels: `hostname`", "hostname"), LEVEL],
    "events": [
        Reported('events about nodes get `namespace="default"`', "namespace", "kind=Node"),
        LEVEL,
        Reported("no space at the end", "@padding"),
    ],
    "journal": [Reported("these built-in labels: `unit`, `hostname`, `level`", "unit|hostname|level"), LEVEL],
    "syslog": [
        Reported("the fields of a message's header also arrive", "metadata/(app_name|facility|proc_id|severity)"),
        Reported("or `sender_address`, as structured metadata", "metadata/(detected_level|sender_address)"),
    ],
    "docker": [
        Reported("these built-in labels: `hostname`, `stream`", "hostname|stream"),
        Reported("`container_id` and `filename`", "metadata/(container_id|filename)"),
        LEVEL,
    ],
    "entries": [LEVEL],
    "push": [LEVEL],
    "servicemonitors": [Reported("PodMonitors are now scraped too", ".*", '"job": "shop/watch"')],
    "self": [Reported('its series have `job="bulkhead"`', r"job\d?")],
}


def said(source: str) -> tuple[Reported, ...]:
    return tuple(REPORTED.get(source, ()))


def copy(target: str, *sources: str, **more: str) -> Json:
    return {"source_labels": list(sources), "target_label": target, **more}


def drop(source: str, regex: str) -> Json:
    return {"source_labels": [source], "regex": regex, "action": "drop"}


def relabel(records: list[Record], rules: list[Json]) -> list[Record]:
    """common/relabel/relabel.go, for the actions `replace`, `drop` and `labeldrop`."""
    for rule in rules:
        before, records, regex = records, [], rule.get("regex", "(.*)")
        for record in before:
            sources = (record.get(name, "") for name in rule.get("source_labels", []))
            found = re.fullmatch(regex, rule.get("separator", ";").join(sources))
            if rule.get("action") == "labeldrop":
                record = {key: value for key, value in record.items() if not re.fullmatch(regex, key)}
            elif found and rule.get("action") == "drop":
                continue
            elif found:
                record = record | {rule["target_label"]: found.expand(rule.get("replacement", "$1").replace("$", "\\"))}
            records.append({key: value for key, value in record.items() if value != ""})
    return records


def relabelling(kind: str, *rules: Json) -> Part:
    return Part(kind, {"rule": list(rules)}, lambda records, _: relabel(records, list(rules)))


def public(record: Record) -> Record:
    return {key: value for key, value in record.items() if not key.startswith("__")}


def lines(targets: list[Record], time: Json, prefix: str = "") -> list[Record]:
    return [public(target) | {"@line": prefix + line, "@time": time} for target in targets for line in LINES]


def with_targets(part: Part, target: Record, feed: str = "") -> Part:
    """Gives a component a literal target."""
    key, model = "path_targets" if part is FILE_MATCH else "targets", part.model
    assert model
    settings = part.settings | {key: literal([target])}
    return replace(part, settings=settings, model=lambda _, id: model([target], id), feed=feed, reported=said(feed))


def pod_targets(_: list[Record], id: str) -> list[Record]:
    """discovery/kubernetes/kubernetes.go, with the labels that some rule reads."""
    targets = []
    for pod in PODS:
        meta = {"namespace": pod.namespace, "pod_name": pod.name, "pod_uid": pod.uid, "pod_container_name": "main"}
        meta |= {f"pod_label_{key}": value for key, value in pod.labels.items()}
        targets.append({META + key: value for key, value in meta.items()} | {"__address__": f"127.0.0.1:@{pod.name}@"})
    return targets


def match_files(targets: list[Record], id: str) -> list[Record]:
    """local/file_match/watch.go"""
    paths = ["@logs@/main.log", "@logs@/other.txt", *(f"/var/log/{pod.log}" for pod in PODS)]
    return [one | {"__path__": path} for one in targets for path in paths if fnmatch(path, one["__path__"])]


def read_files(targets: list[Record], id: str) -> list[Record]:
    """loki/source/file/file.go"""
    prefix = f"{STAMP} stderr F " if "/pods/" in targets[0]["__path__"] else ""
    return lines([one | {"filename": one["__path__"]} for one in match_files(targets, id)], "now", prefix)


def read_api(targets: list[Record], id: str) -> list[Record]:
    """loki/source/kubernetes/kubetail/target.go and tailer.go. `@padding` stands for the break that ends each line."""
    named = [
        {"job": id, "instance": f"{one[META + 'namespace']}/{one[META + 'pod_name']}:main"} | one for one in targets
    ]
    return [record | {"@padding": "\n"} for record in lines(named, PAST)]


def read_events(_: list[Record], id: str) -> list[Record]:
    """loki/source/kubernetes_events/event_controller.go. `@padding` stands for the space that ends each line."""
    events = [("cart kind=Pod", line, {"namespace": "shop"}) for line in LINES] + [("cellar kind=Node", "full", {})]
    common: Record = {"job": "loki.source.kubernetes_events", "instance": id, "@time": PAST, "@padding": " "}
    return [
        common | labels | {"@line": f'name={name} eventRV={at} reason=Seen type=Warning count=2 msg="{line}"'}
        for at, (name, line, labels) in enumerate(events, 6)
    ]


def cri(records: list[Record], id: str) -> list[Record]:
    """loki/process/stages/cri.go"""
    return [one | {"stream": "stderr", "@time": PAST, "@line": one["@line"].split(" ", 3)[3]} for one in records]


def process(n: int) -> Part:
    """loki/process/stages/, in the file with the name of each stage."""
    fields = rf"area{n}=(?P<area{n}>\w+)(?:.*order=(?P<order{n}>\d+))?"
    stages = {
        "stage.drop": {"expression": f".*noise{n}.*"},
        "stage.regex": {"expression": fields},
        "stage.labels": {"values": literal({f"area{n}": ""})},
        "stage.structured_metadata": {"values": literal({f"order{n}": ""})},
        "stage.replace": {"expression": r"pin=(\d+)", "replace": f"hidden{n}"},
        "stage.static_labels": {"values": literal({"step": f"process{n}"})},
    }

    def edit(record: Record) -> Record:
        if found := re.search(fields, record["@line"]):
            record = record | {f"area{n}": found[1]} | ({f"metadata/order{n}": found[2]} if found[2] else {})
        return record | {"step": f"process{n}", "@line": re.sub(r"pin=\d+", f"pin=hidden{n}", record["@line"])}

    return Part("loki.process", stages, lambda all, _: [edit(one) for one in all if f"noise{n}" not in one["@line"]])


def marks(n: int) -> list[Json]:
    return [copy(f"before{n}", "step"), copy(f"job{n}", "job"), {"target_label": "step", "replacement": f"rules{n}"}]


def relabel_lines(n: int) -> Part:
    """loki/relabel/relabel.go. Only behind pushes can a rule read `step`; elsewhere it is reported as lost."""
    return relabelling("loki.relabel", drop("job", "basket"), *marks(n)[1:])


def relabel_pushes(n: int) -> Part:
    return relabelling("loki.relabel", drop(f"area{3 - n}", "lab"), *marks(n))


def relabel_series(n: int) -> Part:
    """prometheus/relabel/relabel.go"""
    unwanted = drop("__name__", "doors_shut|tills_n4" if n == 1 else "scrape_.*")
    return relabelling("prometheus.relabel", unwanted, {"action": "labeldrop", "regex": "colour"}, *marks(n))


def ruled(feed: str, holder: str) -> Part:
    """loki/source/: journal/tailer.go, syslog/internal/syslogtarget/, api/routes.go and docker/tailer.go."""
    labels = {"labels": literal({"job": feed})}
    listen = {"listen_address": "127.0.0.1", "listen_port": Expression("@port@")}
    kind, field, time, settings = {
        "journal": ("journal", "__journal__systemd_unit", PAST, {"path": "@logs@", **labels}),
        "syslog": ("syslog", "__syslog_message_hostname", "now", {"listener": {"address": ADDRESS, **labels}}),
        "push": ("api", "sender", "now", {"http": listen, **labels}),
        "docker": ("docker", DOCKER_NAME, PAST, {**DAEMON, **labels}),
    }[feed]
    rules = [drop(field, "/?vault"), copy("origin", field, regex="/?(.*)")] if holder else []

    def model(targets: list[Record], id: str) -> list[Record]:
        senders = targets or [{field: name} for name in CONTAINERS]
        return lines(relabel([one | {"job": feed} for one in senders], rules), time)

    held = (holder, rules) if holder else None
    return Part(f"loki.source.{kind}", settings, model, feed=feed, rules=held, reported=said(feed))


def scrape(targets: list[Record], id: str) -> list[Record]:
    """Models prometheus/scrape/scrape.go for the page of `Backend` and for one series of the host."""
    memory = int(Path("/proc/meminfo").read_text().split()[1]) * 1024
    about = {"up": 1, "scrape_samples_scraped": 2, "scrape_samples_post_metric_relabeling": 2}
    about |= {"scrape_duration_seconds": 0, "scrape_series_added": 0}
    series = []
    for target in targets:
        labels = {"job": id, "instance": target.get("__address__")} | public(target)
        own = {"path": target.get("__metrics_path__", "/metrics"), "team": "theirs", "colour": "red"}
        own = {f"exported_{key}" if key in labels else key: value for key, value in own.items()}
        page = {"doors_open": 3, "doors_shut": 4} if "__address__" in target else {MEMORY: memory}
        for name, value in (page | about).items():
            series.append(labels | (own if name == "doors_open" else {}) | {"__name__": name, "@value": float(value)})
    return series


def monitors(kind: str, **labels: str) -> Part:
    """prometheus/operator/configgen/config_gen_servicemonitor.go and config_gen_podmonitor.go"""
    target = {"__address__": TARGET, "namespace": "shop", "pod": "cart", "container": "main", "endpoint": "web"}
    return Part(f"prometheus.operator.{kind}", {}, lambda _, id: scrape([target | labels], id), reported=said(kind))


def exporter(name: str, *only: str) -> Part:
    """prometheus/exporter/exporter.go"""
    target = {"job": f"integrations/{name}", "instance": "cellar"}
    return Part(f"prometheus.exporter.{name}", {}, lambda *_: [target], only=("up", *only), reported=said(name))


def below(record: Record, prefix: str) -> Record:
    return {key.partition("/")[2]: value for key, value in sorted(record.items()) if key.startswith(f"{prefix}/")}


def as_labels(attributes: Record) -> Record:
    return {key.replace(".", "_"): str(value) for key, value in attributes.items()}


def take_identity(resource: Record) -> Record:
    job = "/".join(resource.pop(key) for key in ("service.namespace", "service.name") if key in resource)
    return {key: value for key, value in (("job", job), ("instance", resource.pop("service.instance.id", ""))) if value}


def to_entry(record: Record) -> Record:
    """otelcol/exporter/loki/, and pkg/translator/loki/encode.go of the Collector's contrib 0.147.0, without hints."""
    line = {"body": record["@line"], "traceid": record["logs/trace_id"], "spanid": record["logs/span_id"]}
    line |= {"severity": record["@severity"], "attributes": below(record, "attribute")}
    line |= {"resources": below(record, "resource"), "instrumentation_scope": below(record, "scope")}
    text = json.dumps({key: value for key, value in line.items() if value}, separators=(",", ":"), ensure_ascii=False)
    labels = take_identity(below(record, "resource")) | {"exporter": "OTLP", "level": "INFO"}
    return labels | {"@line": text, "@time": record["@time"]}


def to_series(points: list[Record], id: str) -> list[Record]:
    """otelcol/exporter/prometheus/internal/convert/convert.go, for gauges and sums without a unit."""
    series = []
    for point in points:
        identity = take_identity(resource := below(point, "resource"))
        name = point["@name"].replace(".", "_") + ("_total" if "sum/is_monotonic" in point else "")
        labels = identity | {f"otel_scope_{key}": value for key, value in below(point, "scope").items()}
        labels |= as_labels(below(point, "attribute"))
        series.append(labels | {"__name__": name, "@value": float(point.get("@value", 0))})
        series.append(identity | as_labels(resource) | {"__name__": "target_info", "@value": 1.0})
    return series


def write(records: list[Record], id: str) -> list[Record]:
    """loki/write/write.go and prometheus/remotewrite/. A record's own label wins over an external one."""
    return [EXTERNAL | record | {"@tenant": "shop"} for record in records]


def composed(*parts: Part) -> Model:
    def model(records: list[Record], id: str) -> list[Record]:
        for part in parts:
            assert part.model
            records = part.model(records, id)
        return records

    return model


def promtail(key: str, settings: Json, *parts: Part) -> Part:
    """Returns a job that does what these components and `process(1)` do."""
    rules = [rule for part in parts for rule in (part.rules[1] if part.rules else part.settings.get("rule", []))]
    stages = {name.removeprefix("stage."): value for name, value in process(1).settings.items()}
    stages |= {
        "labels": {"area1": None},
        "structured_metadata": {"order1": None},
        "static_labels": {"step": "process1"},
    }
    listed: Json = [{"cri": {}}] * (CRI in parts) + [{name: value} for name, value in stages.items()]
    job = {"job_name": "job", key: settings, "pipeline_stages": listed} | ({"relabel_configs": rules} if rules else {})
    feed, reported = next(part.feed for part in parts if part.feed), sum((part.reported for part in parts), ())
    return Part(f"promtail.{key}", job, composed(*parts, process(1)), feed=feed, reported=reported)


ADDRESS, TARGET, MEMORY = "127.0.0.1:@port@", "127.0.0.1:@cart@", "node_memory_MemTotal_bytes"
DAEMON, DOCKER_NAME = {"host": "unix://@logs@/docker.sock"}, "__meta_docker_container_name"
EXTERNAL = {"cluster": "north"}

DISCOVER_PODS = Part("discovery.kubernetes", {"role": "pod"}, pod_targets)
POD_RULES = [drop(META + "namespace", "vault"), copy("namespace", META + "namespace"), copy("pod", META + "pod_name")]
POD_RULES += [copy("job", META + "pod_label_app"), copy("team", META + "pod_label_team")]
NAME_PODS = relabelling("discovery.relabel", *POD_RULES)
PATH = {"separator": "/", "replacement": "/var/log/pods/*$1/*.log"}
PATH_RULE = copy("__path__", META + "pod_uid", META + "pod_container_name", **PATH)
FIND_LOGS = replace(relabelling("discovery.relabel", *POD_RULES, PATH_RULE), feed="pods", reported=said("pods"))
MARK_TARGETS = relabelling("discovery.relabel", *marks(0))
DISCOVER_DOCKER = Part("discovery.docker", DAEMON, lambda *_: [{DOCKER_NAME: f"/{name}"} for name in CONTAINERS])
NAME_CONTAINERS = relabelling("discovery.relabel", drop(DOCKER_NAME, "/vault"), copy("container", DOCKER_NAME))
FILE_MATCH = Part("local.file_match", {}, match_files)
READ_FILES = Part("loki.source.file", {}, read_files)
READ_GLOBS = replace(READ_FILES, settings={"file_match": {"enabled": True}})
READ_API = Part("loki.source.kubernetes", {}, read_api, feed="pods", reported=said("api"))
READ_EVENTS = Part("loki.source.kubernetes_events", {}, read_events, feed="events", reported=said("events"))
CRI = Part("loki.process", {"stage.cri": {}}, cri)
SCRAPE = Part("prometheus.scrape", EVERY, scrape)
TO_LOKI = Part("otelcol.exporter.loki", {}, lambda records, _: list(map(to_entry, records)), signals=("logs",))
TO_PROMETHEUS = Part("otelcol.exporter.prometheus", {}, to_series, signals=("metrics",))
CLIENT, LABELLED = {"url": "http://@backend@/push", "tenant_id": "shop"}, {"external_labels": literal(EXTERNAL)}
CLIENTS = Part("clients", {"clients": [{**CLIENT, "external_labels": EXTERNAL}]}, write, signals=("logs",))
LOKI_WRITE = Part("loki.write", {"endpoint": CLIENT, **LABELLED}, write, signals=("logs",))
ENDPOINT = {"url": "http://@backend@/write", "headers": literal(TENANT)}
REMOTE_WRITE = Part("prometheus.remote_write", {"endpoint": ENDPOINT, **LABELLED}, write, signals=("metrics",))
