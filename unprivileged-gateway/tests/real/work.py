"""How much processor time Loki needs for a million lines: from the gateway, and from Grafana Alloy.

The lines are the same, of 20 programs with two attributes each, at the same pace. Alloy is a small client here that pushes what its
`otelcol.exporter.loki` and `loki.write` do: each record as JSON, few labels, 1 MiB or one second of all streams in a push. What Loki
uses while nothing arrives is measured first and subtracted. Figures hold for one machine and one run.
"""

import argparse
import json
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness import ENVIRONMENT, Gateway, call, expect, wait_for
from records import SECOND, Line, logs
from servers import Loki
from wire import Snappy, blob, text, uint

STREAMS, A_REQUEST, TENANT = 20, 500, "work"
# The gateway with attributes as structured metadata, the gateway with them in the line, and the client below.
SENDERS = ["gateway", "alloy_json", "alloy"]
Sink = Callable[[int, list[Line]], None]


def cpu_seconds(pid: int) -> float:
    """User and system time of a process so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def line(number: int) -> Line:
    took = number * 7919 % 900
    body = f"GET /cart/{number * 104729 % 10**9:09d} from 10.0.{number % 256}.{took % 256} answered 200 with {took * 37} bytes in {took} ms"
    return Line(body, attributes={"http.route": "/cart/{id}", "thread": f"worker-{number % 16}"})


def produce(lines: int, rate: int, send: Sink) -> None:
    """Requests of 500 lines of one program, the programs in turn, at a constant pace."""
    begun = time.monotonic()
    for n in range(0, lines, A_REQUEST):
        time.sleep(max(0.0, begun + n / rate - time.monotonic()))
        send(n // A_REQUEST % STREAMS, [line(n + i) for i in range(A_REQUEST)])


class Alloy:
    """Collects lines as `loki.write` does and pushes them."""

    def __init__(self, loki: Loki, snappy: Snappy) -> None:
        self.loki, self.snappy = loki, snappy
        self.held: dict[int, list[bytes]] = {}
        self.bytes, self.since = 0, time.monotonic()

    def take(self, program: int, lines: list[Line]) -> None:
        for record in lines:
            resources = {"service.name": f"shop-{program}"}
            fields = {
                "body": record.body,
                "severity": "INFO",
                "attributes": dict(record.attributes),
                "resources": resources,
            }
            wrapped = json.dumps(fields, separators=(",", ":"))
            time_of = uint(1, record.at // SECOND) + uint(2, record.at % SECOND)
            self.held.setdefault(program, []).append(blob(2, blob(1, time_of) + text(2, wrapped)))
            self.bytes += len(wrapped)
            if self.bytes >= 1 << 20:
                self.push()
        if time.monotonic() - self.since >= 1:
            self.push()

    def push(self) -> None:
        if not self.held:
            return
        streams = (
            blob(1, text(1, f'{{exporter="OTLP", job="shop-{program}", level="INFO"}}') + b"".join(entries))
            for program, entries in self.held.items()
        )
        headers = {"Content-Type": "application/x-protobuf", "X-Scope-OrgID": TENANT}
        answer = call(self.loki.port, "/loki/api/v1/push", self.snappy.compress(b"".join(streams)), headers)
        expect(f"Loki's answer ({answer.text()[:200]})", answer.status, 204)
        self.held, self.bytes, self.since = {}, 0, time.monotonic()


def save_profile(loki: Loki, file: Path, seconds: int) -> threading.Thread:
    """Loki's processor profile of the next seconds, as pprof."""

    def fetch() -> None:
        file.write_bytes(call(loki.port, f"/debug/pprof/profile?seconds={seconds}", seconds=seconds + 30).body)

    thread = threading.Thread(target=fetch)
    thread.start()
    return thread


def measure(loki: Loki, options: argparse.Namespace, profile: Path, run: Callable[[], None]) -> dict[str, float]:
    assert loki.child is not None
    pid = loki.child.pid
    time.sleep(5)
    before, begun = cpu_seconds(pid), time.monotonic()
    time.sleep(options.idle)
    idle = (cpu_seconds(pid) - before) / (time.monotonic() - begun)
    before, begun = cpu_seconds(pid), time.monotonic()
    thread = save_profile(loki, profile, options.profile) if options.profile else None
    run()
    took = time.monotonic() - begun
    used = cpu_seconds(pid) - before
    if thread:
        thread.join()
    lines = loki.metric("loki_distributor_lines_received_total", TENANT)
    expect("lines that Loki received", lines, float(options.lines))
    millions = options.lines / 1e6
    return {
        "pushes": loki.metric("loki_request_duration_seconds_count", "loki_api_v1_push"),
        "MB received": loki.metric("loki_distributor_bytes_received_total", TENANT) / 1e6,
        "seconds": took,
        "idle CPU s/s": idle,
        "CPU s per million lines": (used - idle * took) / millions,
    }


def by_gateway(gateway: Gateway, options: argparse.Namespace) -> None:
    produce(options.lines, options.rate, lambda program, lines: gateway.accept("logs", logs(f"shop-{program}", lines)))
    wait_for("everything is delivered", lambda: gateway.counts("loki/l") == (options.lines, 0, 0), 300)


def by_alloy(loki: Loki, options: argparse.Namespace) -> None:
    alloy = Alloy(loki, Snappy(ENVIRONMENT.get("BULKHEAD_LIBSNAPPY", "")))
    produce(options.lines, options.rate, alloy.take)
    alloy.push()


def main(program: Path, gateway: Path, folder: Path, arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="work", description=__doc__)
    parser.add_argument("--lines", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=10_000, help="lines a second")
    parser.add_argument("--idle", type=int, default=20, help="seconds without load that are measured first")
    parser.add_argument(
        "--profile", type=int, default=0, help="seconds of a processor profile of Loki; it costs a little itself"
    )
    parser.add_argument("--out", type=Path, default=folder, help="folder of the profiles")
    parser.add_argument("--only", choices=SENDERS)
    options = parser.parse_args(arguments)
    rows: dict[str, dict[str, float]] = {}
    for sender in [options.only] if options.only else SENDERS:
        with Loki(program, folder / f"loki-{sender}") as loki:
            loki.limits[TENANT] = {
                "ingestion_rate_mb": 100,
                "ingestion_burst_size_mb": 200,
                "per_stream_rate_limit": "100MB",
            }
            loki.start().wait_ready()
            file = options.out / f"loki-{sender}.pprof"
            if sender != "alloy":
                send = {
                    "loki": {
                        "l": {
                            "url": loki.push_url(),
                            "tenant": TENANT,
                            "line": "body" if sender == "gateway" else sender,
                        }
                    }
                }
                with Gateway(gateway, folder / sender, send) as process:
                    process.start().wait_ready()
                    rows[sender] = measure(loki, options, file, partial(by_gateway, process, options))
            else:
                rows[sender] = measure(loki, options, file, partial(by_alloy, loki, options))
    for name in next(iter(rows.values()), {}):
        print(f"{name:26}" + "".join(f"{sender:>12} {row[name]:10.2f}" for sender, row in rows.items()))
