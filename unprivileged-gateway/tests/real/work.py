"""Measures Loki's CPU time per million lines, when they come from the gateway and from Grafana Alloy.

Both send the same lines of 20 services at the same rate. Alloy is simulated by a client that pushes in the way of
`otelcol.exporter.loki` and `loki.write`: each record as JSON, with few labels, in batches of 1 MiB or one second.
Loki's idle CPU time is measured first and subtracted.
"""

import argparse
import json
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from testkit.checks import expect_equal, wait_equal
from testkit.messages import LokiPush, encode, snappy, timestamp
from testkit.net import Json, request
from testkit.process import cpu_seconds
from testkit.programs import Gateway

from .records import Line, accept, logs
from .servers import MEASURED, Loki, UnlimitedLoki

STREAMS, BATCH_LINES = 20, 500
# `gateway` sends attributes as structured metadata, `alloy_json` sends them in the line, and `alloy` is simulated.
SENDERS = ["gateway", "alloy_json", "alloy"]


def line(number: int) -> Line:
    took = number * 7919 % 900
    request_line = f"GET /cart/{number * 104729 % 10**9:09d} from 10.0.{number % 256}.{took % 256}"
    body = f"{request_line} returned 200 with {took * 37} bytes in {took} ms"
    return Line(body, attributes={"http.route": "/cart/{id}", "thread": f"worker-{number % 16}"})


def produce(lines: int, rate: int, send: Callable[[int, list[Line]], None]) -> None:
    """Sends requests of 500 lines, for each service in turn."""
    started = time.monotonic()
    for n in range(0, lines, BATCH_LINES):
        # The sleep keeps the rate constant.
        time.sleep(max(0.0, started + n / rate - time.monotonic()))
        send(n // BATCH_LINES % STREAMS, [line(n + i) for i in range(BATCH_LINES)])


class Alloy:
    """Batches and pushes lines as `loki.write` does."""

    def __init__(self, loki: Loki) -> None:
        self.loki = loki
        self.batch: dict[int, list[Json]] = {}
        self.bytes, self.since = 0, time.monotonic()

    def add(self, program: int, lines: list[Line]) -> None:
        for record in lines:
            resources = {"service.name": f"shop-{program}"}
            fields = {"body": record.body, "severity": "INFO", "attributes": record.attributes, "resources": resources}
            wrapped = json.dumps(fields, separators=(",", ":"))
            self.batch.setdefault(program, []).append({"timestamp": timestamp(record.at), "line": wrapped})
            self.bytes += len(wrapped)
            if self.bytes >= 1 << 20:
                self.push()
        if time.monotonic() - self.since >= 1:
            self.push()

    def push(self) -> None:
        if not self.batch:
            return
        streams = [
            {"labels": f'{{exporter="OTLP", job="shop-{program}", level="INFO"}}', "entries": entries}
            for program, entries in self.batch.items()
        ]
        headers = {"Content-Type": "application/x-protobuf", "X-Scope-OrgID": MEASURED}
        response = request(self.loki.push_url(), snappy(encode(LokiPush, streams=streams)), headers)
        expect_equal(f"the status of the push ({response.text()[:200]})", response.status, 204)
        self.batch, self.bytes, self.since = {}, 0, time.monotonic()


def save_profile(loki: Loki, file: Path, seconds: int) -> threading.Thread:
    """Saves a CPU profile of Loki in the background."""

    def fetch() -> None:
        file.write_bytes(request(loki.url(f"/debug/pprof/profile?seconds={seconds}"), seconds=seconds + 30).body)

    thread = threading.Thread(target=fetch)
    thread.start()
    return thread


def measure(loki: Loki, options: argparse.Namespace, profile: Path, run: Callable[[], None]) -> dict[str, float]:
    pid = loki.child.pid
    # The first sleep excludes Loki's startup work, and the second is the window in which idle time is measured.
    time.sleep(5)
    before, started = sum(cpu_seconds(pid)), time.monotonic()
    time.sleep(options.idle)
    idle = (sum(cpu_seconds(pid)) - before) / (time.monotonic() - started)
    before, started = sum(cpu_seconds(pid)), time.monotonic()
    thread = save_profile(loki, profile, options.profile) if options.profile else None
    run()
    took = time.monotonic() - started
    used = sum(cpu_seconds(pid)) - before
    if thread:
        thread.join()
    lines = loki.metric("loki_distributor_lines_received_total", MEASURED)
    expect_equal("lines that Loki received", lines, float(options.lines))
    millions = options.lines / 1e6
    return {
        "pushes": loki.metric("loki_request_duration_seconds_count", "loki_api_v1_push"),
        "MB received": loki.metric("loki_distributor_bytes_received_total", MEASURED) / 1e6,
        "seconds": took,
        "idle CPU s/s": idle,
        "CPU s per million lines": (used - idle * took) / millions,
    }


def by_gateway(gateway: Gateway, options: argparse.Namespace) -> None:
    produce(options.lines, options.rate, lambda program, lines: accept(gateway, "logs", logs(f"shop-{program}", lines)))
    wait_equal("all lines to be delivered", lambda: gateway.counts("loki/l"), (options.lines, 0, 0), 300)


def by_alloy(loki: Loki, options: argparse.Namespace) -> None:
    alloy = Alloy(loki)
    produce(options.lines, options.rate, alloy.add)
    alloy.push()


def main(program: Path, gateway: Path, directory: Path, arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="work", description=__doc__)
    parser.add_argument("--lines", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=10_000, help="lines per second")
    parser.add_argument("--idle", type=int, default=20, help="seconds for which Loki's idle CPU time is measured")
    parser.add_argument("--profile", type=int, default=0, help="seconds to profile Loki, which adds some CPU time")
    parser.add_argument("--out", type=Path, default=Path(), help="directory of the profiles")
    parser.add_argument("--only", choices=SENDERS)
    options = parser.parse_args(arguments)
    rows: dict[str, dict[str, float]] = {}
    for sender in [options.only] if options.only else SENDERS:
        with UnlimitedLoki(program, directory / f"loki-{sender}").start() as loki:
            loki.wait_ready()
            file = options.out / f"loki-{sender}.pprof"
            if sender == "alloy":
                rows[sender] = measure(loki, options, file, partial(by_alloy, loki, options))
                continue
            settings = {"url": loki.push_url(), "tenant": MEASURED, "line": "body" if sender == "gateway" else sender}
            with Gateway(gateway, directory / sender, send={"loki": {"l": settings}}).start() as process:
                rows[sender] = measure(loki, options, file, partial(by_gateway, process.wait_ready(), options))
    for name in next(iter(rows.values()), {}):
        print(f"{name:26}" + "".join(f"{sender:>12} {row[name]:10.2f}" for sender, row in rows.items()))
