"""Compares `send.prometheus` with the Collector's exporter `prometheus`, and reads it with a strict parser."""

import json
import math
import os
import random
import struct

import pytest
from testkit import net
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, fetch, free_address
from testkit.process import output
from testkit.programs import Prometheus
from testkit.wire import blob, double, fixed64, packed, sint, text, uint, varint

from .records import SECOND, attributes, now
from .stage import Trial, scenario
from .test_migration import Move

DELTA, CUMULATIVE = 1, 2
PROTOCOLS = {"text": "PrometheusText0.0.4", "open": "OpenMetricsText1.0.0", "protobuf": "PrometheusProto"}
# The listeners of the old file, which borrows the ports of other protocols.
LISTENERS = {"plain": "push", "shop": "syslog"}


def request(start: int, end: int) -> bytes:
    """Returns metrics of each type, whose delta points cover this period."""
    times = fixed64(2, start) + fixed64(3, end)
    labels = {"http.route": '/a "b"\\\n', "größe": "倉庫"}

    def number(value: float) -> bytes:
        return blob(1, attributes(7, labels) + times + double(4, value))

    def histogram(temporality: int) -> bytes:
        buckets = blob(6, struct.pack("<3Q", 1, 2, 3)) + blob(7, struct.pack("<2d", 0.5, 1))
        return blob(9, blob(1, times + fixed64(4, 6) + double(5, 7.5) + buckets) + uint(2, temporality))

    positive = blob(8, sint(1, 1) + packed(2, [1, 0, 2]))
    exponential = times + fixed64(4, 4) + double(5, 9) + sint(6, 1) + fixed64(7, 1) + positive
    summary = times + fixed64(4, 3) + double(5, 6) + blob(6, double(1, 0.5) + double(2, 2))
    metrics = [
        text(1, "queue.length") + text(2, "Waiting\norders") + text(3, "{order}") + blob(5, number(3)),
        text(1, "cpu.share") + text(3, "1") + blob(5, number(0.25)),
        text(1, "sent") + text(3, "By") + blob(7, number(900) + uint(2, CUMULATIVE) + uint(3, 1)),
        text(1, "orders") + blob(7, number(5) + uint(2, DELTA) + uint(3, 1)),
        text(1, "open.carts") + blob(7, number(-2) + uint(2, CUMULATIVE)),
        text(1, "wait") + text(3, "s") + histogram(CUMULATIVE),
        text(1, "pay") + text(3, "ms") + histogram(DELTA),
        text(1, "size") + blob(10, blob(1, exponential) + uint(2, CUMULATIVE)),
        text(1, "pause") + text(3, "s") + blob(11, blob(1, summary)),
    ]
    service = {"service.name": "cart", "service.namespace": "shop", "service.instance.id": "a", "host.name": "h"}
    scope = blob(1, text(1, "till") + text(2, "1.2")) + b"".join(blob(2, metric) for metric in metrics)
    return blob(1, blob(1, attributes(1, service)) + blob(2, scope))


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
        message += blob(3, uint(1, kind) + text(2, name))
        for part, own in parts.get(kind, [("", {})])[: choose([1, 3, 4, 4, 4])]:
            labels = sorted(({"__name__": name + part} | common | own).items())
            sample = double(1, choose([2] * 12 + [1, 2.5, -1, math.nan, math.inf])) + uint(2, now() // 10**6)
            message += blob(1, b"".join(blob(1, text(1, k) + text(2, v)) for k, v in labels) + blob(2, sample))
    return message


@scenario("python", short=True)
def test_offered_metrics_are_valid_open_metrics(trial: Trial) -> None:
    if not (python := os.environ.get("BULKHEAD_SDK_PYTHON")):
        pytest.skip("Prometheus' Python client is not installed")
    receiver, listener = free_address(), free_address()
    gateway = trial.gateway(
        {"prometheus": {"all": {"listen": listener}}}, receive={"remote_write": {"listen": receiver}}
    )

    message = b"".join(map(unusual_metrics, range(500)))
    one_literal = varint(len(message)) + struct.pack("<BI", 63 << 2, len(message) - 1) + message
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    expect_equal("the status", net.request(f"http://{receiver}/api/v1/write", one_literal, headers).status, 204)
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
