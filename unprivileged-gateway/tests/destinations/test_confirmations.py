"""Checks that only what a backend has confirmed counts as sent, and that requests and backlogs follow their limits."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric
from testkit.backend import read_push
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.messages import RemoteWrite, decode, unsnappy
from testkit.net import HttpServer, Json, Request, Response, request
from testkit.otlp import encode_request, gauge, log_record, point
from testkit.programs import Gateway

SECOND = 1_000_000_000
WEEK = 7 * 86_400 * SECOND
type Starter = Callable[..., Gateway]


@pytest.fixture
def gateway_for(bin_dir: Path, directory: Path) -> Iterator[Starter]:
    """Starts a gateway with one destination, whose backend is the function `respond`."""

    def start(kind: str, respond: Callable[[Request], Response], **settings: Json) -> Gateway:
        backend = stack.enter_context(HttpServer(respond))
        send = {kind: {"main": {"endpoint" if kind == "otlp" else "url": f"http://{backend.address}/push", **settings}}}
        gateway = Gateway(bin_dir / "gateway", directory, send=send)
        gateway.config["storage"]["max"] = "128MiB"
        return stack.enter_context(gateway).start().wait_ready()

    with ExitStack() as stack:
        yield start


def export(gateway: Gateway, signal: str, records: list[LogRecord] | list[Metric], service: str = "shop") -> None:
    body = encode_request(signal, {"service.name": service}, records)
    request(f"{gateway.otlp_url}/v1/{signal}", body, {"Content-Type": "application/x-protobuf"})


def lines(old: int, current: int) -> list[LogRecord]:
    now = time.time_ns()
    times = [now - 2 * WEEK + number * SECOND for number in range(old)] + [now + number for number in range(current)]
    return [log_record(f"line {at}", at) for at in times]


class Loki:
    """Writes one sentence for each line that is too old. That error takes the place of a blocked tenant's status."""

    def __init__(self) -> None:
        self.stored: set[str] = set()
        self.is_blocked = False
        self.statuses: list[int] = []

    def respond(self, push: Request) -> Response:
        is_blocked, errors = self.is_blocked, []
        for entry in read_push(push.body):
            if entry.time < time.time_ns() - WEEK:
                stream = ", ".join(f'{name}="{value}"' for name, value in entry.labels.items())
                at = time.strftime("%FT%TZ", time.gmtime(entry.time // SECOND))
                errors.append(f"1 errors like: entry for stream '{{{stream}}}' has timestamp too old: {at}")
            elif not is_blocked:
                self.stored.add(entry.text)

        response = Response(400, "; ".join(errors).encode()) if errors else Response(260 if is_blocked else 200)
        self.statuses.append(response.status)
        return response


@pytest.mark.parametrize(
    ("name_bytes", "old"),
    [pytest.param(4, 2000, id="is read to its end"), pytest.param(1000, 5000, id="splits the push if it is too long")],
)
def test_a_long_list_of_rejected_lines(gateway_for: Starter, name_bytes: int, old: int) -> None:
    loki = Loki()
    gateway = gateway_for("loki", loki.respond)
    export(gateway, "logs", lines(old, 100), "s" * name_bytes)
    wait_equal("sent, quarantined and waiting", partial(gateway.counts, "loki/main"), (100, old, 0))
    expect_equal("the stored lines", len(loki.stored), 100)


def test_an_error_of_a_blocked_tenant_confirms_no_other_line(gateway_for: Starter) -> None:
    loki = Loki()
    loki.is_blocked = True
    gateway = gateway_for("loki", loki.respond)
    export(gateway, "logs", lines(0, 1), "first")
    wait_for("a retry", lambda: len(loki.statuses) > 1)
    export(gateway, "logs", lines(500, 500))
    wait_for("the rejection", lambda: gateway.counts("loki/main")[1] == 500)

    loki.is_blocked = False
    wait_equal("sent, quarantined and waiting", partial(gateway.counts, "loki/main"), (501, 500, 0))
    expect_equal("the stored lines", len(loki.stored), 501)


@pytest.mark.parametrize("burst", [1500, 100])
def test_requests_stay_within_the_burst_size(gateway_for: Starter, burst: int) -> None:
    stored: set[bytes] = set()
    sizes = []

    def mimir(write: Request) -> Response:
        series = [one.SerializeToString() for one in decode(RemoteWrite, unsnappy(write.body)).timeseries]
        sizes.append(len(series))
        if len(series) > burst:
            return Response(429, b"exceeded the ingestion burst size limit (err-mimir-tenant-max-ingestion-rate)")
        stored.update(one for one in series if b"queue_" in one)
        return Response(200)

    gateway = gateway_for("remote_write", mimir)
    sample = point(1, time.time_ns())
    export(gateway, "metrics", [gauge(f"queue_{number}", sample) for number in range(6000)])
    wait_equal("the stored samples", lambda: len(stored), 6000)
    expect(len(sizes) < 20 + 4 * 6000 / burst, f"the requests are needlessly small: {sizes}")


def test_new_lines_do_not_overtake_the_backlog_of_a_filling_wal(gateway_for: Starter) -> None:
    """A new line must wait until the oldest ones have made room."""
    levels = []

    def backend(push: Request) -> Response:
        if b"newest" in push.body:
            levels.append(fill_level())
        return Response(200)

    plain = {"protocol": "http", "compression": "none", "signals": ["logs"]}
    gateway = gateway_for("otlp", backend, fresh_first="1h", max_rate="4MiB", **plain)
    fill_level = partial(gateway.metric, "bulkhead_wal_fill_ratio", '"logs"')

    def is_nearly_full() -> bool:
        export(gateway, "logs", [log_record("x" * 100_000)] * 10)
        return fill_level() >= 0.82

    def is_newest_stored() -> bool:
        export(gateway, "logs", [log_record("newest")])
        return bool(levels)

    wait_for("the WAL to fill", is_nearly_full, 120, interval=0)
    wait_for("the newest line", is_newest_stored, 120)
    expect(levels[0] < 0.72, f"it has overtaken the backlog of a WAL that was {levels[0]:.0%} full")
