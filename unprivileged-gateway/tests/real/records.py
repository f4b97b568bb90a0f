"""Builds and sends OTLP requests in protobuf, and profiles in pprof.

The messages are encoded here, because the SDKs refuse to send what the scenarios test: IDs of an invalid length, old
timestamps and invalid names.
"""

import gzip
import os
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from urllib.parse import urlencode

from testkit.net import fetch, request
from testkit.programs import Gateway
from testkit.wire import blob, double, fixed64, packed, text, uint

SECOND = 1_000_000_000
HOUR = 3600 * SECOND
PROTOBUF_TYPE = {"Content-Type": "application/x-protobuf"}


def now() -> int:
    """Returns the Unix time in nanoseconds."""
    return time.time_ns()


def attributes(number: int, pairs: Mapping[str, str]) -> bytes:
    return b"".join(blob(number, text(1, name) + blob(2, text(1, value))) for name, value in pairs.items())


def resource(service: str) -> bytes:
    return blob(1, attributes(1, {"service.name": service}))


@dataclass
class Line:
    """A log record."""

    body: str
    at: int = field(default_factory=now)
    attributes: Mapping[str, str] = field(default_factory=dict)
    trace_id: bytes = b""
    span_id: bytes = b""

    def encode(self) -> bytes:
        header = fixed64(1, self.at) + uint(2, 9) + text(3, "INFO")
        ids = b"".join(blob(number, id) for number, id in ((9, self.trace_id), (10, self.span_id)) if id)
        return header + blob(5, text(1, self.body)) + attributes(6, self.attributes) + ids


@dataclass
class Span:
    """A finished span of 10 ms."""

    name: str
    trace_id: bytes = field(default_factory=lambda: os.urandom(16))
    span_id: bytes = field(default_factory=lambda: os.urandom(8))
    end: int = field(default_factory=now)

    def encode(self) -> bytes:
        ids = blob(1, self.trace_id) + blob(2, self.span_id)
        return ids + text(5, self.name) + uint(6, 2) + fixed64(7, self.end - SECOND // 100) + fixed64(8, self.end)


def logs(service: str, lines: Iterable[Line]) -> bytes:
    return blob(1, resource(service) + blob(2, b"".join(blob(2, line.encode()) for line in lines)))


def traces(service: str, spans: Iterable[Span]) -> bytes:
    return blob(1, resource(service) + blob(2, b"".join(blob(2, span.encode()) for span in spans)))


def gauges(service: str, values: Iterable[tuple[str, float, int]]) -> bytes:
    """Returns a request with one gauge for each name, value and time."""
    metrics = (text(1, name) + blob(5, blob(1, fixed64(3, at) + double(4, value))) for name, value, at in values)
    return blob(1, resource(service) + blob(2, b"".join(blob(2, metric) for metric in metrics)))


def pprof(samples: int, at: int | None = None, kind: str = "cpu", unit: str = "nanoseconds", padding: int = 0) -> bytes:
    """Returns a gzipped profile in which `main` calls `work`. `padding` adds that many bytes of unused strings."""
    strings = ["", kind, unit, "main", "work", "shop.go", *(f"{n:0>1000}" for n in range(padding // 1000))]
    functions = b"".join(
        blob(5, uint(1, id) + uint(2, name) + uint(3, name) + uint(4, 5)) for id, name in ((1, 3), (2, 4))
    )
    locations = b"".join(blob(4, uint(1, id) + blob(4, uint(1, id) + uint(2, 10))) for id in (1, 2))
    sample_type = uint(1, 1) + uint(2, 2)
    profile = blob(1, sample_type) + blob(2, packed(1, [2, 1]) + packed(2, [samples])) + locations + functions
    profile += b"".join(text(6, string) for string in strings)
    profile += uint(9, now() if at is None else at) + uint(10, 10 * SECOND) + blob(11, sample_type) + uint(12, 1)
    return gzip.compress(profile, 1)


def export(gateway: Gateway, signal: str, body: bytes) -> None:
    """Sends an OTLP request that the gateway may refuse."""
    request(f"{gateway.otlp_url}/v1/{signal}", body, PROTOBUF_TYPE)


def accept(gateway: Gateway, signal: str, body: bytes) -> None:
    """Sends an OTLP request that the gateway must accept."""
    fetch(f"{gateway.otlp_url}/v1/{signal}", body, PROTOBUF_TYPE)


def ingest(gateway: Gateway, service: str, profile: bytes) -> None:
    """Pushes a profile in the way of Pyroscope's SDKs."""
    seconds = int(time.time())
    query = urlencode({"name": service, "from": seconds - 10, "until": seconds, "spyName": "gospy", "sampleRate": 100})
    head = b'--x\r\nContent-Disposition: form-data; name="profile"; filename="profile.pprof"\r\n\r\n'
    headers = {"Content-Type": "multipart/form-data; boundary=x"}
    fetch(f"{gateway.otlp_url}/ingest?{query}", head + profile + b"\r\n--x--\r\n", headers)
