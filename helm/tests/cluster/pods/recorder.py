"""A stand-in for every backend that keeps the labels and attributes of what it receives. `GET /state` lists them.

It accepts the requests of Loki, remote write and Pyroscope on port 8080, and OTLP spans over gRPC on port 4317. Each
record is a flat map. Its key `@to` is the first part of the host name that was called, or `grpc`.
"""

import gzip
import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from grpc_server import serve_grpc
from wire import fields, read_text, unsnappy

Record = dict[str, str]
# The gateways' own series are many, and are not decoded.
SERIES = re.compile(rb"__name__\x12.(up|scrape_\w+|target_info|otel_scope_info|shop_\w+)[\x0a\x12]", re.S)

lock = threading.Lock()
records: dict[str, Record] = {}


def keep(to: str, found: Iterator[Record]) -> None:
    for record in found:
        with lock:
            records[json.dumps([to, record], sort_keys=True)] = record | {"@to": to}


def pairs(message: bytes, number: int, prefix: str = "") -> Record:
    return {prefix + read_text(pair, 1): read_text(pair, 2) for pair in fields(message, number)}


def flatten(name: str, value: object) -> Record:
    if not isinstance(value, dict):
        return {name: str(value)}
    return {path: text for key, inner in value.items() for path, text in flatten(f"{name}/{key}", inner).items()}


def loki(body: bytes) -> Iterator[Record]:
    for stream in fields(unsnappy(body), 1):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', read_text(stream, 1)))
        for entry in fields(stream, 2):
            if "marked" in (line := read_text(entry, 2)):
                parts = flatten("@line", json.loads(line) if line.startswith("{") else line)
                yield labels | parts | pairs(entry, 3, "@metadata/")


def remote_write(body: bytes) -> Iterator[Record]:
    for series in filter(SERIES.search, fields(unsnappy(body), 1)):
        yield pairs(series, 1) | ({"@type": "native histogram"} if any(fields(series, 4)) else {})


def profiles(body: bytes) -> Iterator[Record]:
    return (pairs(series, 1) for series in fields(body, 1))


def attributes(message: bytes, number: int, prefix: str) -> Record:
    return {prefix + read_text(pair, 1): read_text(next(fields(pair, 2), b""), 1) for pair in fields(message, number)}


def spans(body: bytes) -> Iterator[Record]:
    for group in fields(body, 1):
        resource = attributes(next(fields(group, 1), b""), 1, "resource/")
        for span in (span for scope in fields(group, 2) for span in fields(scope, 2)):
            yield resource | attributes(span, 9, "span/") | {"@name": read_text(span, 5)}


ROUTES = {
    "/loki/api/v1/push": loki,
    "/api/v1/write": remote_write,
    "/api/v1/push": remote_write,
    "/push.v1.PusherService/Push": profiles,
}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        with lock:
            state = json.dumps({"records": list(records.values())})
        self.respond(200, state.encode())

    def do_POST(self) -> None:
        body, read = self.rfile.read(int(self.headers.get("Content-Length", 0))), ROUTES[self.path]
        body = gzip.decompress(body) if self.headers.get("Content-Encoding") == "gzip" else body
        tenant = {"@tenant": self.headers["X-Scope-OrgID"]} if "X-Scope-OrgID" in self.headers else {}
        keep(self.headers["Host"].partition(".")[0], (record | tenant for record in read(body)))
        self.respond(200 if read is profiles else 204)

    def respond(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/proto")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


serve_grpc(lambda message: keep("grpc", spans(message)))
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
