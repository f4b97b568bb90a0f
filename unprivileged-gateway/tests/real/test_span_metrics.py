"""Compares span metrics with those of the OpenTelemetry Collector's connector, each in a Prometheus of its own.

Both get the same spans. The gateway sends remote write, and the Collector sends to Prometheus' OTLP receiver.
"""

import math
import random

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status
from testkit.checks import Failed, expect, expect_equal, wait_for
from testkit.net import Json, fetch, free_port
from testkit.otlp import attributes, encode_request
from testkit.process import Server
from testkit.programs import Prometheus, write_json

from .records import PROTOBUF_TYPE, SECOND, accept, now
from .stage import Trial, scenario

MS = SECOND // 1000
REQUESTS, SPANS_PER_REQUEST = 60, 100
# The last resource has no name, so neither program counts its spans.
RESOURCES = [
    {"service.name": "cart", "service.instance.id": "a", "region": "north", "process.pid": "1"},
    {"service.name": "cart", "service.instance.id": "b", "region": "south"},
    {"service.name": "bücher", "service.namespace": "shop"},
    {"region": "north"},
]
# Some durations lie exactly on a bound, and a span may end before it starts.
DURATIONS = [-MS, 0, 2 * MS, 10 * MS, 10 * MS + 1, 1400 * MS, 20 * SECOND]
# Each program has its own ID, and Prometheus omits the scope by default.
OWN_LABELS = {"collector_instance_id", "otel_scope_name"}
Values = dict[frozenset[tuple[str, str]], float]


def span(rng: random.Random, durations: dict[str, int]) -> Span:
    """Returns a random span, and records its duration under its ID."""
    span_id, start = rng.randbytes(8), now() - 30 * SECOND
    duration = rng.choice(DURATIONS) if rng.random() < 0.3 else int(rng.lognormvariate(17, 2))
    durations[span_id.hex()] = max(duration, 0)
    one = Span(trace_id=rng.randbytes(16), span_id=span_id)
    one.start_time_unix_nano, one.end_time_unix_nano = start, start + duration
    # The threshold says that the sender kept one span in four.
    one.trace_state = rng.choice(["", "", "vendor=1", "vendor=1,ot=th:c"])
    one.name = rng.choice(["GET /items", "SELECT 倉庫"])
    one.kind = Span.SpanKind.ValueType(rng.choice([0, 1, 2, 2, 3, 4, 5]))
    own: Json = rng.choice([{}, {"http.route": "/items/{id}"}, {"region": "west", "other": "x"}])
    one.attributes.extend(attributes(own | ({"http.status_code": 500} if rng.random() < 0.5 else {})))
    if rng.random() < 0.1:
        one.events.add(name="exception", attributes=attributes({"exception.type": rng.choice(["Timeout", "Denied"])}))
    one.status.code = Status.StatusCode.ValueType(rng.choice([0, 0, 1, 2]))
    return one


def start_collector(trial: Trial, prometheus: Prometheus, connector: Json) -> Server:
    port = free_port()
    pipelines = {
        "traces": {"receivers": ["otlp"], "exporters": ["span_metrics"]},
        "metrics": {"receivers": ["span_metrics"], "exporters": ["otlphttp"]},
    }
    sections = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}},
        "connectors": {"span_metrics": {"metrics_flush_interval": "1s", **connector}},
        "exporters": {"otlphttp": {"endpoint": prometheus.url("/api/v1/otlp"), "sending_queue": {"enabled": False}}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    directory = trial.directory / "otelcol"
    directory.mkdir(parents=True)
    config = write_json(directory / "config.yaml", sections)
    return trial.keep(Server(trial.programs["otelcol"].path, directory, "--config", config, port=port)).start()


def values(prometheus: Prometheus) -> Values:
    found: Values = {}
    for row in prometheus.query('{__name__=~".+", __name__!="target_info"}'):
        labels = frozenset(pair for pair in row["metric"].items() if pair[0] not in OWN_LABELS)
        expect(labels not in found, f"several series have the labels {dict(labels)}")
        found[labels] = float(row["value"][1])
    return found


def expect_exemplars(prometheus: Prometheus, durations: dict[str, int], unit: int) -> int:
    """Checks that each exemplar of the histogram has the duration of its span, and returns their number."""
    rows = prometheus.get("/api/v1/query_exemplars", {"query": '{__name__=~".+_bucket"}'}).json()["data"]
    exemplars = [(row["seriesLabels"]["le"], one) for row in rows for one in row["exemplars"]]
    expect(exemplars, "Prometheus has no exemplars")
    for bound, exemplar in exemplars:
        duration = durations[exemplar["labels"]["span_id"]] / unit
        expect(math.isclose(float(exemplar["value"]), duration) and duration <= float(bound), f"wrong: {exemplar}")
        expect_equal("the length of a trace ID", len(exemplar["labels"]["trace_id"]), 32)
    return len(exemplars)


def compare(trial: Trial, ours: Json, theirs: Json, unit: int) -> None:
    flags = "--web.enable-otlp-receiver", "--enable-feature=exemplar-storage"
    servers = [Prometheus(trial.program.path, trial.directory / name, *flags) for name in ("ours", "theirs")]
    for server in servers:
        trial.keep(server).start().wait_ready()
    collector = start_collector(trial, servers[1], theirs).wait_ready()
    gateway = trial.gateway({"remote_write": {"p": {"url": servers[0].push_url()}}}, span_metrics=ours)
    rng = random.Random(1)
    durations: dict[str, int] = {}
    for _ in range(REQUESTS):
        spans = [span(rng, durations) for _ in range(SPANS_PER_REQUEST)]
        body = encode_request("traces", rng.choice(RESOURCES), spans)
        accept(gateway, "traces", body)
        fetch(collector.url("/v1/traces"), body, PROTOBUF_TYPE)

    def equal_series() -> int:
        found, expected = map(values, servers)
        for labels in found.keys() | expected.keys():
            pair = found.get(labels, math.nan), expected.get(labels, math.nan)
            expect(math.isclose(*pair, rel_tol=1e-9), f"{dict(labels)} is {pair[0]}, but the Collector's is {pair[1]}")
        return len(found)

    series = wait_for("equal series", equal_series, 30, interval=0.5, retry_on=(Failed,))
    exemplars = expect_exemplars(servers[0], durations, unit)
    expect_equal("rejected samples", gateway.metric("bulkhead_quarantined_records_total"), 0)
    print(f"{len(durations):,} spans gave {series:,} equal series, and {exemplars} exemplars")


@scenario("prometheus", since=(3, 0), needs=["otelcol"])
def test_span_metrics_equal_the_collectors_by_default(trial: Trial) -> None:
    compare(trial, {"interval": "1s"}, {}, MS)


@scenario("prometheus", since=(3, 0), needs=["otelcol"])
def test_span_metrics_equal_the_collectors_with_dimensions_and_events(trial: Trial) -> None:
    buckets, names = ["500us", "10ms", "1s"], ["http.route", "http.status_code", "region"]
    common = {"namespace": "red", "exclude_dimensions": ["span.kind"]}
    ours = {"interval": "1s", "unit": "s", "buckets": buckets, "dimensions": names, "defaults": {"region": "none"}}
    theirs = {
        "histogram": {"unit": "s", "explicit": {"buckets": buckets}},
        "dimensions": [{"name": names[0]}, {"name": names[1]}, {"name": names[2], "default": "none"}],
        "events": {"enabled": True, "dimensions": [{"name": "exception.type"}]},
    }
    compare(trial, common | ours | {"event_dimensions": ["exception.type"]}, common | theirs, SECOND)
