"""Requests as applications send them: OTLP in protobuf, and profiles in pprof.

Built by hand, because the SDKs refuse to send most of what the scenarios are about: ids of a wrong length, old times, invalid names.
"""

import gzip
import os
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from wire import blob, double, fixed64, packed, text, uint

SECOND = 1_000_000_000
HOUR = 3600 * SECOND


def now() -> int:
    """Unix nanoseconds."""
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
        known = (
            fixed64(1, self.at)
            + uint(2, 9)
            + text(3, "INFO")
            + blob(5, text(1, self.body))
            + attributes(6, self.attributes)
        )
        return (
            known
            + (blob(9, self.trace_id) if self.trace_id else b"")
            + (blob(10, self.span_id) if self.span_id else b"")
        )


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
    """One gauge for each name, value and time."""
    metrics = (text(1, name) + blob(5, blob(1, fixed64(3, at) + double(4, value))) for name, value, at in values)
    return blob(1, resource(service) + blob(2, b"".join(blob(2, metric) for metric in metrics)))


def pprof(samples: int, at: int | None = None, kind: str = "cpu", unit: str = "nanoseconds", padding: int = 0) -> bytes:
    """A profile with one stack, `main` calling `work`, that was seen `samples` times; gzip. `padding`: bytes of further names."""
    words = ["", kind, unit, "main", "work", "shop.go", *(f"{n:0>1000}" for n in range(padding // 1000))]
    functions = b"".join(
        blob(5, uint(1, id) + uint(2, name) + uint(3, name) + uint(4, 5)) for id, name in ((1, 3), (2, 4))
    )
    locations = b"".join(blob(4, uint(1, id) + blob(4, uint(1, id) + uint(2, 10))) for id in (1, 2))
    sample_type = uint(1, 1) + uint(2, 2)
    profile = blob(1, sample_type) + blob(2, packed(1, [2, 1]) + packed(2, [samples])) + locations + functions
    profile += b"".join(text(6, word) for word in words)
    profile += uint(9, now() if at is None else at) + uint(10, 10 * SECOND) + blob(11, sample_type) + uint(12, 1)
    return gzip.compress(profile, 1)


def form(profile: bytes) -> tuple[bytes, str]:
    """Body and content type of a push to `/ingest`, as Pyroscope's SDKs send it."""
    head = b'--x\r\nContent-Disposition: form-data; name="profile"; filename="profile.pprof"\r\n\r\n'
    return head + profile + b"\r\n--x--\r\n", "multipart/form-data; boundary=x"
