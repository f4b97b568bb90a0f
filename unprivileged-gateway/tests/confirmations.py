"""Checks that only what a backend has confirmed counts as sent, and that requests and backlogs follow their limits.

Usage: confirmations.py BIN_DIR
"""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import Test, expect, expect_equal, run_tests, wait_equal, wait_for
from testkit.loki_push import SECOND, read_push
from testkit.net import HttpServer, Json, Request, Response, request
from testkit.programs import Gateway
from testkit.wire import blob, double, fields, fixed64, text, unsnappy

WEEK = 7 * 86_400 * SECOND


@contextmanager
def gateway_for(kind: str, respond: Callable[[Request], Response], **settings: Json) -> Iterator[Gateway]:
    with HttpServer(respond) as backend, TemporaryDirectory(prefix="bulkhead-confirmations-") as directory:
        send = {kind: {"main": {"endpoint" if kind == "otlp" else "url": f"http://{backend.address}/push", **settings}}}
        storage = {"path": f"{directory}/data", "max": "128MiB"}
        with Gateway(Path(sys.argv[1]) / "gateway", Path(directory), send=send, storage=storage) as gateway:
            yield gateway.start().wait_ready()


def export(gateway: Gateway, signal: str, items: bytes, service: str = "shop") -> int:
    resource = blob(1, text(1, "service.name") + blob(2, text(1, service)))
    body = blob(1, blob(1, resource) + blob(2, items))
    return request(f"{gateway.otlp_url}/v1/{signal}", body, {"Content-Type": "application/x-protobuf"}).status


def lines(old: int, current: int) -> bytes:
    now = time.time_ns()
    times = [now - 2 * WEEK + number * SECOND for number in range(old)] + [now + number for number in range(current)]
    return b"".join(blob(2, fixed64(1, at) + blob(5, text(1, f"line {at}"))) for at in times)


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


def long_response(name_bytes: int, old: int) -> None:
    loki = Loki()
    with gateway_for("loki", loki.respond) as gateway:
        export(gateway, "logs", lines(old, 100), "s" * name_bytes)
        wait_equal("sent, quarantined and waiting", partial(gateway.counts, "loki/main"), (100, old, 0))
        expect_equal("the stored lines", len(loki.stored), 100)


def blocked_tenant() -> None:
    loki = Loki()
    loki.is_blocked = True
    with gateway_for("loki", loki.respond) as gateway:
        export(gateway, "logs", lines(0, 1), "first")
        wait_for("a retry", lambda: len(loki.statuses) > 1)
        export(gateway, "logs", lines(500, 500))
        wait_for("the rejection", lambda: gateway.counts("loki/main")[1] == 500)

        loki.is_blocked = False
        wait_equal("sent, quarantined and waiting", partial(gateway.counts, "loki/main"), (501, 500, 0))
        expect_equal("the stored lines", len(loki.stored), 501)


def burst_size(burst: int) -> None:
    stored: set[bytes] = set()
    sizes = []

    def mimir(write: Request) -> Response:
        series = list(fields(unsnappy(write.body), 1))
        sizes.append(len(series))
        if len(series) > burst:
            return Response(429, b"exceeded the ingestion burst size limit (err-mimir-tenant-max-ingestion-rate)")
        stored.update(one for one in series if b"queue_" in one)
        return Response(200)

    with gateway_for("remote_write", mimir) as gateway:
        gauge = blob(5, blob(1, fixed64(3, time.time_ns()) + double(4, 1)))
        export(gateway, "metrics", b"".join(blob(2, text(1, f"queue_{number}") + gauge) for number in range(6000)))
        wait_equal("the stored samples", lambda: len(stored), 6000)
        expect(len(sizes) < 20 + 4 * 6000 / burst, f"the requests are needlessly small: {sizes}")


def filling_wal() -> None:
    """A new line must wait until the oldest ones have made room."""
    levels = []

    def backend(push: Request) -> Response:
        if b"newest" in push.body:
            levels.append(fill_level())
        return Response(200)

    plain = {"protocol": "http", "compression": "none", "signals": ["logs"]}
    with gateway_for("otlp", backend, fresh_first="1h", max_rate="4MiB", **plain) as gateway:
        fill_level = partial(gateway.metric, "bulkhead_wal_fill_ratio", '"logs"')

        def is_nearly_full() -> bool:
            export(gateway, "logs", blob(2, blob(5, text(1, "x" * 100_000))) * 10)
            return fill_level() >= 0.82

        def is_newest_stored() -> bool:
            export(gateway, "logs", blob(2, blob(5, text(1, "newest"))))
            return bool(levels)

        wait_for("the WAL to fill", is_nearly_full, 120, interval=0)
        wait_for("the newest line", is_newest_stored, 120)
        expect(levels[0] < 0.72, f"it has overtaken the backlog of a WAL that was {levels[0]:.0%} full")


def too_many_records() -> None:
    with gateway_for("loki", Loki().respond) as gateway:
        expect_equal("the status", export(gateway, "logs", blob(2, b"") * (2 << 20)), 413)


if __name__ == "__main__":
    TESTS: dict[str, Test] = {
        "a long list of rejected lines is read to its end": partial(long_response, 4, 2000),
        "a push whose response is too long to read is split": partial(long_response, 1000, 5000),
        "an error of a blocked tenant confirms no other line": blocked_tenant,
        "requests stay within a burst size of 1500": partial(burst_size, 1500),
        "requests stay within a burst size of 100": partial(burst_size, 100),
        "new lines do not overtake the backlog of a WAL that is filling": filling_wal,
        "millions of empty records are refused": too_many_records,
    }
    sys.exit(run_tests(TESTS, jobs=2))
