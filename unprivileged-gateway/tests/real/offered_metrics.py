"""Compares `send.prometheus` with the Collector's exporter `prometheus`. A real Prometheus scrapes both."""

import json
import struct

from migration import Move
from received_records import Backend
from records import SECOND, attributes, now
from stage import Trial, scenario
from testkit.checks import wait_equal, wait_for
from testkit.net import Json
from testkit.programs import Prometheus
from testkit.wire import blob, double, fixed64, packed, sint, text, uint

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


@scenario("prometheus", needs=("prometheus", "otelcol-converted"), since=(3, 8))
def offered_metrics_equal_the_collectors(trial: Trial) -> None:
    moves = {side: Move(trial, "otelcol-offer.yml", Backend(trial), side) for side in ("ours", "theirs")}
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
    trial.figures.append(f"{len(series(prometheus, 'ours'))} series in three formats are equal, also after a restart")
