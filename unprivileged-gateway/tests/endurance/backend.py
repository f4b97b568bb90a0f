"""A stand-in for Loki, Tempo and Prometheus that remembers all that it has accepted."""

import math
import re
import struct
import threading
from collections import defaultdict

from testkit.loki_push import read_push
from testkit.net import HttpServer, Json, Request, Response
from testkit.wire import fields, read_text, read_varint, unsnappy


class Backend(HttpServer):
    def __init__(self) -> None:
        self.is_down = False
        self.lock = threading.Lock()
        # The texts of log records and the IDs of spans. A crash may cause duplicates, so this is a set.
        self.records: set[str] = set()
        # The values by metric, by the encoded labels, and by time.
        self.samples: dict[str, dict[bytes, dict[int, float]]] = defaultdict(lambda: defaultdict(dict))
        super().__init__(self.respond)

    def destinations(self) -> Json:
        url = f"http://{self.address}"
        return {
            "loki": {"main": {"url": f"{url}/logs"}},
            "remote_write": {"main": {"url": f"{url}/metrics"}},
            "otlp": {"main": {"endpoint": url, "protocol": "http", "compression": "none", "signals": ["traces"]}},
        }

    def respond(self, request: Request) -> Response:
        if self.is_down or len(request.body) < int(request.headers["Content-Length"]):
            return Response(503)
        with self.lock:
            if request.path == "/logs":
                self.records.update(entry.text for entry in read_push(request.body))
            elif request.path == "/metrics":
                self.store_series(unsnappy(request.body))
            else:
                self.records.update(found.decode() for found in re.findall(rb"span-\d{8}", request.body))
        return Response(200)

    def store_series(self, body: bytes) -> None:
        for series in fields(body, 1):
            labels = list(fields(series, 1))
            name = next(read_text(label, 2) for label in labels if read_text(label, 1) == "__name__")
            for sample in fields(series, 2):
                at = read_varint(next(fields(sample, 2)), 0)[0]
                self.samples[name][b"".join(labels)][at] = struct.unpack("<d", next(fields(sample, 1), bytes(8)))[0]

    def total(self, name: str) -> float:
        """Adds up the increases of all series of a counter. A series begins at zero, also after a stale marker."""
        total = 0.0
        with self.lock:
            for values in self.samples[name].values():
                previous = 0.0
                for _, value in sorted(values.items()):
                    value = 0 if math.isnan(value) else value
                    total += value - previous if value >= previous else value
                    previous = value
        return total
