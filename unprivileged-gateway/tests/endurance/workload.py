"""The applications of the scenario, the stages that their records pass, and what must arrive of them."""

import gzip
import itertools
import random
import time
from collections import Counter
from functools import partial
from pathlib import Path

from google.protobuf.message import Message
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from testkit.checks import wait_for
from testkit.net import Json, request
from testkit.otlp import CUMULATIVE, DELTA, attributes, counter, encode_request, log_record, point
from testkit.programs import Gateway

from .machine import SECOND, Clock

SHOP = {"service": "shop"}
STAGES: list[Json] = [
    {"name": "fields", "signal": "logs", "where": SHOP, "parse": "logfmt"},
    {"name": "orders", "signal": "logs", "where": {"line": ".*order=.*"}, "metric": {"name": "orders"}},
    {"name": "health", "signal": "logs", "drop": {"line": "GET /healthz"}},
    {"name": "secrets", "signal": "logs", "redact": {"password": ".*"}},
    {"name": "site", "signal": "logs", "set": {"site": "north"}},
    {"name": "budget", "signal": "logs", "quota": {"per": "pod", "rate": "10MiB", "above": "sample"}},
    {"name": "names", "signal": "traces", "rename": {"id": "order.id"}},
    {"name": "cookies", "signal": "traces", "delete": ["cookie"]},
    {"name": "tier", "signal": "traces", "transform": ['set(span.attributes["tier"], "web")']},
    {"name": "fewer", "signal": "traces", "where": {"service": "cache"}, "sample": "10%"},
    {"name": "tidy", "signal": "metrics", "relabel": [{"action": "labeldrop", "regex": "temporary"}]},
    {"name": "pods", "signal": "metrics", "where": {"name": "shop_.*"}, "sum": {"without": ["instance", "pod"]}},
]
RECORDS_PER_REQUEST = 20


class PodLog:
    """The log of one container, which is rotated as the kubelet does it."""

    def __init__(self, root: Path, pod: str, clock: Clock) -> None:
        self.directory = root / f"shop_{pod}_{random.randbytes(16).hex()}"
        self.path, self.clock, self.rotations = self.directory / "app" / "0.log", clock, 0
        self.path.parent.mkdir(parents=True)

    def write(self, lines: list[str], tag: str = "F") -> int:
        """Returns the number of bytes."""
        seconds, nanoseconds = divmod(self.clock.now_ns(), SECOND)
        stamp = f"{time.strftime('%FT%T', time.gmtime(seconds))}.{nanoseconds:09}Z"
        with self.path.open("a") as file:
            return file.write("".join(f"{stamp} stdout {tag} {line}\n" for line in lines))

    def rotate(self) -> None:
        for archive in sorted(self.path.parent.glob("*.gz"))[:-2]:
            archive.unlink()
        for rotated in self.path.parent.glob("0.log.*[0-9]"):
            temporary = Path(f"{rotated}.tmp")
            temporary.write_bytes(gzip.compress(rotated.read_bytes(), 1))
            temporary.rename(f"{rotated}.gz")
            rotated.unlink()
        self.rotations += 1
        self.path.rename(f"{self.path}.20270101-{self.rotations:06}")
        self.path.touch()


class Workload:
    """`records` and `totals` have what the gateways have acknowledged, in the form in which it must arrive."""

    def __init__(self, clock: Clock) -> None:
        self.clock, self.numbers = clock, itertools.count()
        self.records: set[str] = set()
        self.totals: Counter[str] = Counter()

    def post(self, gateway: Gateway, signal: str, service: str, pod: str, items: list[Message]) -> None:
        """Sends a request until it is accepted, as an SDK does."""
        resource = {"service.name": service, "service.instance.id": pod, "k8s.pod.name": pod}
        body = encode_request(signal, resource, items)
        url, headers = f"{gateway.otlp_url}/v1/{signal}", {"Content-Type": "application/x-protobuf"}
        wait_for(f"{url} to accept a request", lambda: request(url, body, headers).status == 200, 120)

    def new_lines(self) -> list[str]:
        orders = [f"level=info order={next(self.numbers):08} password=" for _ in range(RECORDS_PER_REQUEST)]
        self.records.update(f"{order}***" for order in orders)
        self.totals["orders_total"] += len(orders)
        return [f"{order}hunter2" for order in orders] + ["GET /healthz"]

    def send_logs(self, gateway: Gateway, pod: str) -> None:
        records = [log_record(line, self.clock.now_ns()) for line in self.new_lines()]
        self.post(gateway, "logs", "shop", pod, records)

    def send_calls(self, gateway: Gateway, pod: str) -> None:
        """The two spans of each call come in different requests, and most spans of the cache are not stored."""
        now = self.clock.now_ns()
        span = partial(Span, name="GET", start_time_unix_nano=now - SECOND // 100, end_time_unix_nano=now)
        clients, servers = [], []
        for _ in range(RECORDS_PER_REQUEST):
            trace, client, server = random.randbytes(16), random.randbytes(8), random.randbytes(8)
            name = f"span-{next(self.numbers):08}"
            own = attributes({"id": name})
            clients.append(span(trace_id=trace, span_id=client, kind=Span.SPAN_KIND_CLIENT, attributes=own))
            servers.append(span(trace_id=trace, span_id=server, parent_span_id=client, kind=Span.SPAN_KIND_SERVER))
            self.records.add(name)

        self.post(gateway, "traces", "shop", pod, clients)
        self.post(gateway, "traces", "cache", pod, servers)
        self.totals["traces_span_metrics_calls_total"] += len(clients) + len(servers)
        self.totals["traces_service_graph_request_total"] += len(clients)

    def send_counters(self, gateway: Gateway, pod: str) -> None:
        """A new pod has a cumulative counter, and three workers that report deltas of the same period."""
        start = self.clock.now_ns() - SECOND
        for value in (1, 2, 3):
            delta = point(value, start + SECOND, start)
            total = point(10 * value, start + value * SECOND // 4, start)
            metrics = [counter("shop_paid", DELTA, delta), counter("shop_visits", CUMULATIVE, total)]
            self.post(gateway, "metrics", "shop", pod, metrics)
            self.totals.update(shop_paid_total=value, shop_visits_total=10)

    def send_history(self, gateway: Gateway, scrapes: int, series: int) -> None:
        """Sends the samples of the past, with a scrape every 30 s."""
        start = self.clock.now_ns() - 30 * SECOND * scrapes
        for scrape in range(1, scrapes + 1):
            at = start + 30 * SECOND * scrape
            points = [point(scrape * number, at, own={"device": f"disk-{number}"}) for number in range(series)]
            self.post(gateway, "metrics", "disks", "exporter", [counter("disk_reads", CUMULATIVE, *points)])
            self.totals["disk_reads_total"] += sum(range(series))

    def write_pod_log(self, log: PodLog) -> None:
        """A stack trace and one of its lines continue across a rotation."""
        first = f"java.lang.IllegalStateException: cart {next(self.numbers)} is empty"
        log.write([*self.new_lines(), first])
        log.write(["\tat shop.Cart"], tag="P")
        log.rotate()
        log.write([".pay(Cart.java:7)", *self.new_lines()])
        self.records.add(f"{first}\n\tat shop.Cart.pay(Cart.java:7)")
