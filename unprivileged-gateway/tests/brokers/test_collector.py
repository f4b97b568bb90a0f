"""The OpenTelemetry Collector reads what a gateway writes, and the reverse, with the default topics of both."""

import os
import time
from pathlib import Path

import pytest
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValueList
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from testkit.backend import Backend, Record
from testkit.checks import wait_for
from testkit.net import Json, fetch, free_address
from testkit.otlp import CUMULATIVE, attributes, counter, encode_request, gauge, log_record, point, read_request

from .broker import Collector
from .clients import Kafka
from .gateways import PROTOBUF, reading, wait_until_sent, writing

TOPICS = {"logs": "otlp_logs", "traces": "otlp_spans", "metrics": "otlp_metrics"}
NOW = time.time_ns()
TEXTS = ['a "quoted" \\ text', "line\nbreak\t\x00\x1b", "grüße \U0001f600", ""]


@pytest.fixture
def otelcol() -> Path:
    if not (path := os.environ.get("BULKHEAD_OTELCOL_KAFKA")):
        pytest.skip("BULKHEAD_OTELCOL_KAFKA is not set; `make test-all STEP=brokers` compiles the Collector")
    return Path(path)


def requests(count: int) -> dict[str, bytes]:
    """Returns a request of each signal, with `count` log records and spans, and values of every type."""
    logs, spans = [], []
    for number in range(count):
        own: Json = {"number": number, "share": number / 7, "large": 2**62 + 1, "text": TEXTS[number % 4]}
        ids: Json = {"trace_id": (number // 5 + 1).to_bytes(16, "big"), "span_id": (number + 1).to_bytes(8, "big")}
        record = log_record(f"{number} {'x' * 300}", NOW + number, own, severity_number=9, event_name="paid", **ids)
        record.observed_time_unix_nano = NOW
        record.attributes.add(key="list").value.array_value.values.extend(
            [AnyValue(bool_value=True), AnyValue(bytes_value=b"\xff\x00"), AnyValue(kvlist_value=KeyValueList())]
        )
        logs.append(record)

        times: Json = {"start_time_unix_nano": NOW, "end_time_unix_nano": NOW + number + 1}
        span = Span(name=f"span {number}", kind=Span.SPAN_KIND_SERVER, attributes=attributes(own), **ids, **times)
        span.status.code, span.status.message = span.status.STATUS_CODE_ERROR, "declined"
        span.events.add(name="retry", time_unix_nano=NOW, attributes=attributes({"attempt": 2}))
        span.links.add(trace_id=b"l" * 16, span_id=b"s" * 8)
        spans.append(span)

    totals: Json = {"start_time_unix_nano": NOW - 10**9, "time_unix_nano": NOW, "count": 3, "sum": 4.5}
    buckets = totals | {"bucket_counts": [1, 2], "explicit_bounds": [1.5]}
    exponential = totals | {"scale": -2, "positive": {"offset": -1, "bucket_counts": [1, 2]}}
    distributions: Json = {
        "histogram": {"aggregation_temporality": CUMULATIVE, "data_points": [buckets]},
        "exponential_histogram": {"aggregation_temporality": CUMULATIVE, "data_points": [exponential]},
        "summary": {"data_points": [totals | {"quantile_values": [{"quantile": 0.5, "value": 1}]}]},
    }
    metrics = [
        gauge("doors", point(float("inf"), NOW, own={"floor": 1}), unit="1"),
        counter("visits", CUMULATIVE, point(7, NOW, NOW - 10**9)),
        *(Metric(name=kind, **{kind: data}) for kind, data in distributions.items()),
    ]
    resource, scope = {"service.name": "cart", "service.instance.id": "one"}, {"name": "shop", "version": "1"}
    records: Json = {"logs": logs, "traces": spans, "metrics": metrics}
    return {signal: encode_request(signal, resource, records[signal], scope) for signal in TOPICS}


def expect_all(backend: Backend, sent: dict[str, bytes]) -> None:
    for signal, request in sent.items():
        expected = sorted(str(Record(None, *parts).decoded()) for parts in read_request(signal, request))
        path = f"/v1/{signal}"
        wait_for(signal, lambda: len(backend.records(path)) >= len(expected), idle_factor=2)
        assert sorted(str(record.decoded()) for record in backend.records(path)) == expected


@pytest.mark.parametrize("encoding", ["otlp_proto", "otlp_json"])
def test_both_directions_keep_every_record(
    otelcol: Path, bin_dir: Path, directory: Path, own_kafka: Kafka, encoding: str
) -> None:
    kafka, brokers = own_kafka, {"brokers": [own_kafka.broker.address()]}
    encodings = dict.fromkeys(TOPICS, {"encoding": encoding})
    for topic in TOPICS.values():
        kafka.topic(topic, partitions=3)

    # These logs and spans need several messages.
    sent = requests(4_000)
    with Backend() as backend, writing(bin_dir, directory, kafka.broker.settings(encoding=encoding)) as gateway:
        gateway.start().wait_ready()
        for signal, request in sent.items():
            fetch(f"{gateway.otlp_url}/v1/{signal}", request, PROTOBUF)
        wait_until_sent(gateway)
        assert len(kafka.read("otlp_logs")) > 1

        receivers = {"kafka": brokers | encodings | {"initial_offset": "earliest"}}
        config = {"receivers": receivers, "exporters": {"otlp_http": {"endpoint": backend.url}}}
        with Collector(otelcol, directory, config, list(TOPICS), "receiver").start().wait_ready():
            expect_all(backend, sent)

    sent, address = requests(200), free_address()
    topics = {signal: [topic] for signal, topic in TOPICS.items()}
    source = kafka.broker.settings(topics=topics, encoding=encoding) | {"from": "now"}
    exporters = {"kafka": brokers | encodings | {"producer": {"compression": "zstd"}}}
    config = {"receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}}, "exporters": exporters}
    with Backend() as backend, Collector(otelcol, directory, config, list(TOPICS), "exporter") as collector:
        to = {"otlp": {"mock": {"endpoint": backend.url, "protocol": "http"}}}
        with reading(bin_dir, directory, source, backend, send=to).start().wait_ready():
            wait_for("the offsets of now", lambda: not any(kafka.lag("bulkhead", topic) for topic in TOPICS.values()))
            collector.start().wait_ready()
            for signal, request in sent.items():
                fetch(f"http://{address}/v1/{signal}", request, PROTOBUF)
            expect_all(backend, sent)


def test_a_trace_has_the_partition_that_the_collector_chooses(
    otelcol: Path, bin_dir: Path, directory: Path, kafka: Kafka
) -> None:
    ours, theirs, address = kafka.topic(partitions=7), kafka.topic(partitions=7), free_address()
    to = kafka.broker.settings(signals=["traces"], topics={"traces": ours}, key_by_trace=True)
    exporter = {"brokers": [kafka.broker.address()], "traces": {"topic": theirs}, "partition_traces_by_id": True}
    config = {"receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}}, "exporters": {"kafka": exporter}}
    with writing(bin_dir, directory, to) as gateway, Collector(otelcol, directory, config, ["traces"]) as collector:
        gateway.start().wait_ready()
        collector.start().wait_ready()
        for url in (gateway.otlp_url, f"http://{address}"):
            fetch(f"{url}/v1/traces", requests(200)["traces"], PROTOBUF)
        wait_for("all traces", lambda: sum(kafka.ends(ours)) == sum(kafka.ends(theirs)) == 40)

    def placed(topic: str) -> Json:
        return {
            one.key(): (one.partition(), [span.name for _, _, span in read_request("traces", one.value() or b"")])
            for one in kafka.read(topic)
        }

    assert placed(ours) == placed(theirs)
