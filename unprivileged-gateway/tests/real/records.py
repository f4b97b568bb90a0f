"""Builds and sends OTLP requests in protobuf, and profiles in pprof.

The messages are built here, because the SDKs refuse to send what the scenarios test: IDs of an invalid length, old
timestamps and invalid names.
"""

import gzip
import os
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode

from opentelemetry.proto.logs.v1.logs_pb2 import SEVERITY_NUMBER_INFO, LogRecord
from opentelemetry.proto.trace.v1 import trace_pb2
from testkit.messages import Profile, encode
from testkit.net import fetch, request
from testkit.otlp import encode_request, gauge, log_record, point
from testkit.programs import Gateway

SECOND = 1_000_000_000
HOUR = 3600 * SECOND
PROTOBUF_TYPE = {"Content-Type": "application/x-protobuf"}


def now() -> int:
    """Returns the Unix time in nanoseconds."""
    return time.time_ns()


@dataclass
class Line:
    """A log record."""

    body: str
    at: int = field(default_factory=now)
    attributes: Mapping[str, str] = field(default_factory=dict)
    trace_id: bytes = b""
    span_id: bytes = b""

    def message(self) -> LogRecord:
        severity = {"severity_number": SEVERITY_NUMBER_INFO, "severity_text": "INFO"}
        return log_record(self.body, self.at, self.attributes, trace_id=self.trace_id, span_id=self.span_id, **severity)


@dataclass
class Span:
    """A finished span of 10 ms."""

    name: str
    trace_id: bytes = field(default_factory=lambda: os.urandom(16))
    span_id: bytes = field(default_factory=lambda: os.urandom(8))
    end: int = field(default_factory=now)

    def message(self, **more: Any) -> trace_pb2.Span:
        more |= {"start_time_unix_nano": self.end - SECOND // 100, "end_time_unix_nano": self.end}
        kind = trace_pb2.Span.SPAN_KIND_SERVER
        return trace_pb2.Span(trace_id=self.trace_id, span_id=self.span_id, name=self.name, kind=kind, **more)


def logs(service: str, lines: Iterable[Line]) -> bytes:
    return encode_request("logs", {"service.name": service}, [line.message() for line in lines])


def traces(service: str, spans: Iterable[Span]) -> bytes:
    return encode_request("traces", {"service.name": service}, [span.message() for span in spans])


def gauges(service: str, values: Iterable[tuple[str, float, int]]) -> bytes:
    """Returns a request with one gauge for each name, value and time."""
    metrics = [gauge(name, point(value, at)) for name, value, at in values]
    return encode_request("metrics", {"service.name": service}, metrics)


def pprof(samples: int, at: int | None = None, kind: str = "cpu", unit: str = "nanoseconds", padding: int = 0) -> bytes:
    """Returns a gzipped profile in which `main` calls `work`. `padding` adds that many bytes of unused strings."""
    strings = ["", kind, unit, "main", "work", "shop.go", *(f"{n:0>1000}" for n in range(padding // 1000))]
    sample_type = {"type": 1, "unit": 2}
    profile = encode(
        Profile,
        sample_type=[sample_type],
        sample=[{"location_id": [2, 1], "value": [samples]}],
        location=[{"id": id, "line": [{"function_id": id, "line": 10}]} for id in (1, 2)],
        function=[{"id": id, "name": name, "system_name": name, "filename": 5} for id, name in ((1, 3), (2, 4))],
        string_table=strings,
        time_nanos=now() if at is None else at,
        duration_nanos=10 * SECOND,
        period_type=sample_type,
        period=1,
    )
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
