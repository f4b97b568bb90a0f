"""Compares `send.prometheus` with the Collector's exporter `prometheus`, and reads it with a strict parser."""

import json
import math
import os
import random
from functools import partial

import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import ExponentialHistogram, Histogram, Metric, Sum, Summary
from testkit import net
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.messages import RemoteWrite, encode, snappy, to_labels
from testkit.net import Json, fetch, free_address
from testkit.otlp import CUMULATIVE, DELTA, counter, encode_request, gauge, point
from testkit.process import output
from testkit.programs import Prometheus

from .records import SECOND, now
from .stage import Trial, scenario
from .test_migration import Move

PROTOCOLS = {"text": "PrometheusText0.0.4", "open": "OpenMetricsText1.0.0", "protobuf": "PrometheusProto"}
# The listeners of the old file, which borrows the ports of other protocols.
LISTENERS = {"plain": "push", "shop": "syslog"}


def request(start: int, end: int) -> bytes:
    """Returns metrics of each type, whose delta points cover this period."""
    number = partial(point, at=end, start=start, own={"http.route": '/a "b"\\\n', "größe": "倉庫"})

    def points(**fields: Json) -> Json:
        return [{"start_time_unix_nano": start, "time_unix_nano": end, **fields}]

    buckets = points(count=6, sum=7.5, bucket_counts=[1, 2, 3], explicit_bounds=[0.5, 1])
    sizes = points(count=4, sum=9, scale=1, zero_count=1, positive={"offset": 1, "bucket_counts": [1, 0, 2]})
    exponential = ExponentialHistogram(data_points=sizes, aggregation_temporality=CUMULATIVE)
    summary = Summary(data_points=points(count=3, sum=6, quantile_values=[{"quantile": 0.5, "value": 2}]))
    metrics = [
        gauge("queue.length", number(3), description="Waiting\norders", unit="{order}"),
        gauge("cpu.share", number(0.25), unit="1"),
        counter("sent", CUMULATIVE, number(900), unit="By"),
        counter("orders", DELTA, number(5)),
        Metric(name="open.carts", sum=Sum(data_points=[number(-2)], aggregation_temporality=CUMULATIVE)),
        Metric(name="wait", unit="s", histogram=Histogram(data_points=buckets, aggregation_temporality=CUMULATIVE)),
        Metric(name="pay", unit="ms", histogram=Histogram(data_points=buckets, aggregation_temporality=DELTA)),
        Metric(name="size", exponential_histogram=exponential),
        Metric(name="pause", unit="s", summary=summary),
    ]
    service = {"service.name": "cart", "service.namespace": "shop", "service.instance.id": "a", "host.name": "h"}
    return encode_request("metrics", service, metrics, {"name": "till", "version": "1.2"})


def jobs(moves: dict[str, Move]) -> list[Json]:
    return [
        {
            "job_name": f"{side}-{listener}-{name}",
            "scrape_interval": "500ms",
            "scrape_protocols": [protocol],
            "scrape_native_histograms": name == "protobuf",
            "honor_labels": True,
            "static_configs": [
                {"targets": [f"127.0.0.1:{move.ports[port]}"], "labels": {"side": side, "via": f"{listener} {name}"}}
            ],
        }
        for side, move in moves.items()
        for listener, port in LISTENERS.items()
        for name, protocol in PROTOCOLS.items()
    ]


def series(prometheus: Prometheus, side: str) -> set[str]:
    rows = prometheus.query(f'{{side="{side}", __name__!~"up|scrape_.*"}}')
    for row in rows:
        del row["metric"]["side"]
    return {json.dumps([row["metric"], row.get("value", row.get("histogram"))[1]], sort_keys=True) for row in rows}


@scenario("prometheus", needs=["otelcol-converted"], since=(3, 8))
def test_offered_metrics_equal_the_collectors(trial: Trial) -> None:
    moves = {side: Move(trial, "otelcol-offer.yml", trial.recorder(), side) for side in ("ours", "theirs")}
    ours, theirs = moves.values()
    gateway = ours.start()
    theirs.start_old("otelcol-converted", theirs.ports["otlp"], "--config", theirs.file)
    config = {"scrape_configs": jobs(moves)}
    flag = "--scrape.discovery-reload-interval=100ms"
    prometheus = Prometheus(trial.program.path, trial.directory / "prometheus", flag, config=config)
    trial.keep(prometheus).start().wait_ready()
    start = now()

    def compare(periods: int) -> None:
        for move in moves.values():
            move.export("metrics", request(start + (periods - 1) * SECOND, start + periods * SECOND))
        total = f'{{__name__=~"(shop_)?orders_total"}} == {5 * periods}'
        wait_for("all scrapes", lambda: len(prometheus.query(total)) == len(config["scrape_configs"]))

        def differences() -> dict[str, list[str]]:
            own, other = series(prometheus, "ours"), series(prometheus, "theirs")
            return {"further": sorted(own - other), "missing": sorted(other - own)}

        wait_equal("the series", differences, {"further": [], "missing": []})

    compare(1)
    compare(2)
    gateway.stop()
    gateway.start().wait_ready()
    compare(3)
    print(f"{len(series(prometheus, 'ours'))} series in three formats are equal, also after a restart")


def unusual_metrics(seed: int) -> bytes:
    """Returns a remote-write request with names, labels and values that Prometheus allows and OpenMetrics may not."""
    choose = random.Random(seed).choice
    unknown, counter, gauge, histogram, summary = 0, 1, 2, 3, 5
    totals: list[tuple[str, dict[str, str]]] = [("_sum", {}), ("_count", {})]

    message = b""
    for suffix in ("", "_total", "_created", "_created_total", "_count_total", "_total_created"):
        name = f"m{seed}{suffix}"
        kind = choose([None, None, None, unknown, unknown, counter, counter, gauge, histogram, summary])
        if kind is None:
            continue

        parts = {
            histogram: [("_bucket", {"le": choose(["-1", "1", "2"])}), ("_bucket", {"le": "+Inf"}), *totals],
            summary: [("", {"quantile": choose(["0.5", "0.9", "90"])}), *totals],
        }
        common: dict[str, str] = choose([{}, {}, {"__replica": "a"}])
        message += encode(RemoteWrite, metadata=[{"type": kind, "metric_family_name": name}])
        for part, own in parts.get(kind, [("", {})])[: choose([1, 3, 4, 4, 4])]:
            labels = to_labels({"__name__": name + part} | common | own)
            sample = {"value": choose([2] * 12 + [1, 2.5, -1, math.nan, math.inf]), "timestamp": now() // 10**6}
            message += encode(RemoteWrite, timeseries=[{"labels": labels, "samples": [sample]}])
    return message


@scenario("python", short=True)
def test_offered_metrics_are_valid_open_metrics(trial: Trial) -> None:
    if not (python := os.environ.get("BULKHEAD_SDK_PYTHON")):
        pytest.skip("Prometheus' Python client is not installed")
    receiver, listener = free_address(), free_address()
    gateway = trial.gateway(
        {"prometheus": {"all": {"listen": listener}}}, receive={"remote_write": {"listen": receiver}}
    )

    body = snappy(b"".join(map(unusual_metrics, range(500))))
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    expect_equal("the status", net.request(f"http://{receiver}/api/v1/write", body, headers).status, 204)
    wait_for("the samples", lambda: (counts := gateway.counts("prometheus/all"))[0] > 0 and counts[2] == 0)

    page = trial.directory / "page"
    page.write_text(fetch(f"http://{listener}/metrics", None, {"Accept": "application/openmetrics-text"}).text())
    count = (
        "import sys; from prometheus_client.openmetrics.parser import text_fd_to_metric_families as parse;"
        "print(sum(len(family.samples) for family in parse(open(sys.argv[1]))))"
    )
    plain = [line for line in fetch(f"http://{listener}/metrics").text().splitlines() if not line.startswith("#")]
    expect_equal("the number of samples", int(output(python, "-c", count, page)), len(plain))
    for kind in ("counter", "histogram", "summary"):
        expect(f" {kind}\n" in page.read_text(), f"no {kind} has kept its type")
    print(f"{len(plain)} samples")
