"""A gateway with the archive `year`, and the records that the tests send to it."""

import time
from collections.abc import Iterable
from pathlib import Path

from google.protobuf.message import Message
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from testkit.checks import wait_equal
from testkit.net import Json, fetch
from testkit.otlp import encode_request
from testkit.programs import Gateway

from .stores import Store

YEAR = "archive/year"
HOUR_NS = 3_600 * 10**9
# Three months ago, on the hour.
THEN_NS = (time.time_ns() // HOUR_NS - 90 * 24) * HOUR_NS


def archives(store: Store, **more: Json) -> Json:
    return {"archive": {"year": store.settings | {"close_after": "1s"} | more}}


def archiving(bin_dir: Path, directory: Path, store: Store, name: str = "gateway", **sections: Json) -> Gateway:
    return Gateway(
        bin_dir / "gateway", directory / name, **{"node": {"name": name}, "send": archives(store)} | sections
    )


def send(gateway: Gateway, signal: str, records: Iterable[Message], service: str = "cart") -> None:
    body = encode_request(signal, {"service.name": service}, records)
    fetch(f"{gateway.otlp_url}/v1/{signal}", body, {"Content-Type": "application/x-protobuf"})


def span(name: str, at: int, trace_id: bytes = b"t" * 16) -> Span:
    times: Json = {"start_time_unix_nano": at, "end_time_unix_nano": at + 10**6}
    return Span(name=name, trace_id=trace_id, span_id=at.to_bytes(8), **times)


def wait_until_sent(gateway: Gateway, destination: str = YEAR) -> None:
    wait_equal(f"the backlog of {destination}", lambda: gateway.counts(destination)[1:], (0, 0), 300)


def around(at: int, minutes: int = 30) -> list[str]:
    """Returns the flags of a search for the time around a Unix nanosecond."""
    since, until = (time.gmtime(at // 10**9 + 60 * offset) for offset in (-minutes, minutes))
    return ["--since", time.strftime("%FT%TZ", since), "--until", time.strftime("%FT%TZ", until)]
