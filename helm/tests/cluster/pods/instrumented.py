"""A program with every kind of telemetry. Each of its log lines contains the word `marked`.

usage: instrumented.py [HOST]

It serves metrics and Go's profiles on port 8080, and prints lines. With HOST, it also sends OTLP there and uses CPU.
"""

import gzip
import json
import os
import sys
import threading
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from otlp import attribute
from wire import blob, double, packed, sint, text, uint, varint

STARTED = time.time()
SAMPLE_TYPES = {
    "profile": ["samples/count", "cpu/nanoseconds"],
    "allocs": ["alloc_objects/count", "alloc_space/bytes", "inuse_objects/count", "inuse_space/bytes"],
    "mutex": ["contentions/count", "delay/nanoseconds"],
    "block": ["contentions/count", "delay/nanoseconds"],
    "goroutine": ["goroutine/count"],
}
# The first resource names its instance, and the second does not.
RESOURCES = [
    {"service.name": "cart", "service.namespace": "shop", "service.instance.id": "cart-1", "service.version": "1.2"},
    {"service.name": "plain", "service.version": "1.2"},
]
SCOPE = {"name": "checkout", "version": "0.9"}


def profile(name: str) -> bytes:
    """Returns a profile with one stack, whose values grow."""
    types = [kind.split("/") for kind in SAMPLE_TYPES[name]]
    strings = ["", "main", *(word for kind in types for word in kind)]
    value_types = [uint(1, strings.index(kind)) + uint(2, strings.index(unit)) for kind, unit in types]
    sample = blob(2, packed(1, [1]) + packed(2, [int(time.time() - STARTED) + 1] * len(types)))
    frame = blob(4, uint(1, 1) + blob(4, uint(1, 1))) + blob(5, uint(1, 1) + uint(2, 1))
    tables = b"".join([*(blob(1, kind) for kind in value_types), *(text(6, string) for string in strings)])
    return gzip.compress(tables + sample + frame + uint(9, time.time_ns()) + blob(11, value_types[-1]) + uint(12, 1))


def native_histogram() -> bytes:
    buckets = blob(12, sint(1, 0) + uint(2, 1)) + sint(13, 3)
    histogram = uint(1, 3) + double(2, 2.5) + sint(5, 3) + double(6, 1e-128) + buckets
    family = text(1, "shop_latency_seconds") + uint(3, 4) + blob(4, blob(7, histogram))
    return b"".join([varint(len(family)), family])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path.startswith("/debug/pprof/"):
            body, kind = profile(path.removeprefix("/debug/pprof/")), "application/octet-stream"
        elif path == "/metrics" and self.headers.get("Accept", "").startswith("application/vnd.google.protobuf"):
            body = native_histogram()
            kind = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
        else:
            # The label `pod` collides with that of the target.
            body, kind = f'shop_visits_total{{path="{path}",pod="own"}} 1\n'.encode(), "text/plain; version=0.0.4"
        self.send_response(200)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def send_otlp(host: str, resource: dict[str, str]) -> None:
    now, own = str(time.time_ns()), {"attributes": [attribute("payment.method", "card")]}
    point = {"startTimeUnixNano": str(int(STARTED * 1e9)), "timeUnixNano": now, "asInt": "1", **own}
    metric = {"name": "shop.orders", "sum": {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": [point]}}
    ids = {"traceId": "ab" * 16, "spanId": "cd" * 8}
    line = {"timeUnixNano": now, "severityNumber": 13, "severityText": "Warning", "body": {"stringValue": "marked"}}
    span = {"name": "pay", "startTimeUnixNano": now, "endTimeUnixNano": now, "spanId": os.urandom(8).hex()}
    signals: list[tuple[str, str, str, object]] = [
        ("metrics", "Metrics", "metrics", metric),
        ("logs", "Logs", "logRecords", {**line, **ids, **own}),
        ("traces", "Spans", "spans", {**ids, **span, **own}),
    ]
    attributes = [attribute(key, value) for key, value in resource.items()]
    for signal, name, key, record in signals:
        group = {"resource": {"attributes": attributes}, f"scope{name}": [{"scope": SCOPE, key: [record]}]}
        connection = HTTPConnection(host, 4318, timeout=30)
        body = json.dumps({f"resource{name}": [group]})
        connection.request("POST", f"/v1/{signal}", body, {"Content-Type": "application/json"})
        connection.getresponse().read()
        connection.close()


threading.Thread(target=ThreadingHTTPServer(("", 8080), Handler).serve_forever, daemon=True).start()
while True:
    print("marked output", flush=True)
    print("marked error", file=sys.stderr, flush=True)
    for host in sys.argv[1:]:
        # The Service may not exist yet.
        with suppress(OSError, HTTPException):
            for resource in RESOURCES:
                send_otlp(host, resource)
        sum(range(5_000_000))
    time.sleep(2)
