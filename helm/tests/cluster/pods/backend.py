"""A stand-in for every backend. It accepts Loki's, remote write's, OTLP's and Pyroscope's requests on one port.

A numbered record is a line or span that contains `record SOURCE NUMBER;`, or a sample of `numbered{source="SOURCE"}`.
`GET /state` lists them with their labels and tenants, and counts those that have a secret. After `POST /down` every
push gets 503, until `POST /up`. OTLP logs are discarded, and spans may also come over gRPC. After `POST /limit/N`,
Loki accepts N lines a second, and responds with 429 beyond that.

After `POST /tokens/A,B`, a push needs one of these bearer tokens. A push below `/status/CODE/` always gets that status,
and one below `/rejecting/` is rejected if it has a record of the source `keep-alive`.
"""

import gzip
import json
import re
import struct
import threading
import time
from collections import Counter, defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from grpc_server import serve_grpc
from otlp import SECRET
from wire import fields, read_text, unsnappy

RECORD = re.compile(rb"record ([\w-]+) (\d+);")
# Of all other series only these are decoded, because a kubelet and an API server have tens of thousands.
SERIES = re.compile(
    rb"__name__\x12.(numbered|up|container_cpu_usage_seconds_total|kubelet_running_pods)[\x0a\x12]", re.S
)

lock = threading.Lock()
is_down = threading.Event()
# These are keyed by `DESTINATION/SOURCE`. The source of a series or profile that is not numbered is its name.
numbers: defaultdict[str, list[int]] = defaultdict(list)
label_sets: defaultdict[str, list[dict[str, str]]] = defaultdict(list)
tenants: defaultdict[str, Counter[str]] = defaultdict(Counter)
secrets: Counter[str] = Counter()
# The number of Loki's lines, by their `service_name`.
lines: Counter[str] = Counter()
accepted_tokens: list[str] = []
# The last token of each client, by its address.
tokens: dict[str, str] = {}


class Limit:
    """A push is accepted once the time for the lines of the earlier ones has passed, with a burst of two seconds."""

    lines_per_second = float("inf")
    free_at = 0.0

    @classmethod
    def take(cls, count: int) -> None:
        cls.free_at = max(cls.free_at, time.monotonic() - 2) + count / cls.lines_per_second


def keep_labels(key: str, labels: dict[str, str]) -> None:
    if labels not in label_sets[key]:
        label_sets[key].append(labels)


def pairs(message: bytes) -> dict[str, str]:
    return {read_text(pair, 1): read_text(pair, 2) for pair in fields(message, 1)}


def loki(name: str, body: bytes) -> None:
    before = lines.total()
    for stream in fields(unsnappy(body), 1):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', read_text(stream, 1)))
        for entry in fields(stream, 2):
            lines[labels.get("service_name", "")] += 1
            line = next(fields(entry, 2), b"")
            if found := RECORD.search(line):
                key = f"{name}/{found[1].decode()}"
                numbers[key].append(int(found[2]))
                secrets[key] += SECRET.encode() in line
                keep_labels(key, labels | {read_text(pair, 1): read_text(pair, 2) for pair in fields(entry, 3)})
    Limit.take(lines.total() - before)


def remote_write(name: str, body: bytes) -> None:
    for series in filter(SERIES.search, fields(unsnappy(body), 1)):
        labels = pairs(series)
        values = [struct.unpack("<d", next(fields(sample, 1), bytes(8)))[0] for sample in fields(series, 2)]
        if labels["__name__"] == "numbered":
            # A staleness marker is NaN, which is not equal to itself.
            numbers[f"{name}/{labels['source']}"] += [int(value) for value in values if value == value]
        elif any(value > 0 for value in values):
            keep_labels(f"{name}/{labels['__name__']}", labels)


def plain(name: str, body: bytes) -> None:
    """Finds the records in a request whose strings are not compressed."""
    for found in RECORD.finditer(body):
        key = f"{name}/{found[1].decode()}"
        numbers[key].append(int(found[2]))
        secrets[key] += body.startswith(f" {SECRET}".encode(), found.end())


def profiles(name: str, body: bytes) -> None:
    for series in fields(body, 1):
        labels = pairs(series)
        for sample in fields(series, 2):
            has_whole_stacks = b"[truncated" not in gzip.decompress(next(fields(sample, 1)))
            keep_labels(f"{name}/{labels['__name__']}", labels | {"has_whole_stacks": str(has_whole_stacks)})


ROUTES = {
    "/loki/api/v1/push": ("loki", loki),
    "/api/v1/write": ("prometheus", remote_write),
    "/api/v1/push": ("mimir", remote_write),
    "/v1/traces": ("tempo", plain),
    "/ingest": ("pyroscope", plain),
    "/push.v1.PusherService/Push": ("pyroscope", profiles),
}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        with lock:
            records = {"numbers": numbers, "labels": label_sets, "tenants": tenants, "secrets": secrets}
            state = json.dumps(records | {"tokens": tokens, "lines": lines})
        self.respond(200, state.encode())

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Content-Encoding") == "gzip":
            body = gzip.decompress(body)
        if token := self.headers.get("Authorization", "").removeprefix("Bearer "):
            with lock:
                tokens[self.client_address[0]] = token
        if self.path == "/down":
            is_down.set()
        elif self.path == "/up":
            is_down.clear()
        elif self.path.startswith("/limit/"):
            Limit.lines_per_second = float(self.path.removeprefix("/limit/"))
        elif self.path.startswith("/tokens/"):
            accepted_tokens[:] = self.path.removeprefix("/tokens/").split(",")
        elif self.path.startswith("/status/"):
            return self.respond(int(self.path.split("/")[2]))
        elif self.path.startswith("/rejecting/"):
            return self.respond(400, b"max entry size exceeded") if b"keep-alive" in body else self.respond(200)
        elif accepted_tokens and token not in accepted_tokens:
            return self.respond(401)
        elif is_down.is_set():
            return self.respond(503)
        elif self.path != "/v1/logs":
            name, read = ROUTES[self.path.partition("?")[0]]
            with lock:
                if read is loki and time.monotonic() < Limit.free_at:
                    return self.respond(429, b"ingestion rate limit exceeded for user fake")
                before = {key: len(known) for key, known in numbers.items()}
                read(name, body)
                for key, known in numbers.items():
                    if added := len(known) - before.get(key, 0):
                        tenants[key][self.headers.get("X-Scope-OrgID", "")] += added
            if read in (loki, remote_write):
                return self.respond(204)
        self.respond(200)

    def respond(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/proto" if "Pusher" in self.path else "application/x-protobuf")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def spans(message: bytes) -> None:
    with lock:
        plain("tempo", message)


serve_grpc(spans)
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
