"""A gateway with a probe and every listener, and a backend that keeps all that it is sent."""

import json
import os
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlencode

from testkit.backend import TENANT_HEADER, Backend
from testkit.checks import expect_equal
from testkit.messages import RemoteWrite, encode, snappy, to_labels
from testkit.net import JSON_TYPE, Json, Request, Response, fetch, free_address, request
from testkit.programs import Gateway, Probe

POD = "shop_cart-1_0d1c2b3a-0000-4000-8000-00000000abcd/web"
SENDER_TENANT = "acme"
SENDER = {TENANT_HEADER: SENDER_TENANT}
HASH_KEY = Path(__file__).with_name("hash.key")
HASHED = {"with": "hash", "key_file": str(HASH_KEY)}
LABEL_LIMIT = b"entry for stream '{}' has 16 label names; limit 15"
OUTAGE, REJECTION = Response(503, LABEL_LIMIT), Response(400, LABEL_LIMIT)
# The seeds of each random test. The default gives each parser of test_leaks.py one.
SEEDS = range(int(os.environ.get("BULKHEAD_RULE_SEEDS", "3")))
Labels = dict[str, str]


def any_value(value: Json) -> Json:
    if isinstance(value, dict):
        return {"kvlistValue": {"values": attributes(value)}}
    if isinstance(value, list):
        return {"arrayValue": {"values": [any_value(item) for item in value]}}
    return {"stringValue": value}


def attributes(values: dict[str, Json]) -> Json:
    return [{"key": key, "value": any_value(value)} for key, value in values.items()]


class Rig(Backend):
    """The backend rejects what is sent below `/rejects`, and serves `page` at `/metrics`."""

    def __init__(self, bin_dir: Path, directory: Path) -> None:
        self.bin_dir, self.directory, self.page = bin_dir, directory, ""
        self.addresses = {name: free_address() for name in ("loki", "write", "syslog")}
        self.otlp = free_address()
        super().__init__()

    def respond(self, sent: Request) -> Response:
        if sent.path == "/metrics":
            return Response(200, self.page.encode())
        accepted = super().respond(sent)
        return REJECTION if sent.path.startswith("/rejects") else accepted

    def destinations(self) -> Json:
        otlp = {"endpoint": f"{self.url}/", "protocol": "http", "signals": ["logs", "traces"]}
        return self.send | {"otlp": {"mock": otlp}, "remote_write": {"mock": {"url": f"{self.url}/write"}}}

    @contextmanager
    def running(self, parse: Json, **sections: Json) -> Iterator[Gateway]:
        """`parse` applies to the container and to the set of files `audit`."""
        for name in (f"pods/{POD}", "files"):
            (self.directory / name).mkdir(parents=True)
        flags = ["--no-cpu", "--log-root", self.directory / "pods", "--files", f"audit={self.directory}/files/*.log"]
        tenants = {"tenant_header": TENANT_HEADER}
        receive = {
            "otlp": {"http": self.otlp, **tenants},
            "loki": {"listen": self.addresses["loki"], **tenants},
            "remote_write": {"listen": self.addresses["write"], **tenants},
            "syslog": {"devices": {"tcp": self.addresses["syslog"]}},
        }
        job = {"targets": [self.address], "interval": "1s"}
        with ExitStack() as stack:
            probe = stack.enter_context(Probe(self.bin_dir / "probe", self.directory, *flags)).start()
            defaults = {
                "node": {"name": "n1"},
                "storage": {"path": self.directory / "data", "max": "1GiB", "compress": False},
                "receive": receive,
                "probe": {"socket": probe.socket},
                "logs": {"pods": {"parse": parse}, "files": {"audit": {"parse": parse}}},
                "scrape": {"static": {"cart": job}},
            }
            gateway = Gateway(self.bin_dir / "gateway", self.directory / "gateway", **defaults | sections)
            yield stack.enter_context(gateway).start().wait_ready()

    def tenants_of(self, marker: str, path: str = "") -> set[str]:
        """Returns the tenants of the requests below a path that contain a text."""
        below = (one for one in list(self.pushes) if one.path.startswith(path))
        return {one.tenant or "" for one in below if marker.encode() in one.plain}

    def send_otlp(self, signal: str, resource: dict[str, Json], record: Json, scope: Json = None) -> None:
        noun, key = {"logs": ("Logs", "logRecords"), "traces": ("Spans", "spans"), "metrics": ("Metrics", "metrics")}[
            signal
        ]
        scopes = [{"scope": scope or {}, key: [record]}]
        body = {f"resource{noun}": [{"resource": {"attributes": attributes(resource)}, f"scope{noun}": scopes}]}
        fetch(f"http://{self.otlp}/v1/{signal}", json.dumps(body).encode(), JSON_TYPE | SENDER)

    def post(self, listener: str, path: str, body: bytes, headers: Labels) -> None:
        response = request(f"http://{self.addresses[listener]}{path}", body, headers | SENDER)
        expect_equal(f"the status of {path}", response.status, 204)

    def push(self, labels: Labels, line: str, metadata: Labels) -> None:
        body = {"streams": [{"stream": labels, "values": [[str(time.time_ns()), line, metadata]]}]}
        self.post("loki", "/loki/api/v1/push", json.dumps(body).encode(), JSON_TYPE)

    def write(self, labels: Labels, exemplar: Labels) -> None:
        sample = {"value": 1, "timestamp": time.time_ns() // 1_000_000}
        exemplars = [{"labels": to_labels(exemplar), **sample}] if exemplar else []
        series = {"labels": to_labels(labels), "samples": [sample], "exemplars": exemplars}
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        self.post("write", "/api/v1/write", snappy(encode(RemoteWrite, timeseries=[series])), headers)

    def syslog(self, message: str, data: str = "-") -> None:
        host, _, port = self.addresses["syslog"].partition(":")
        with socket.create_connection((host, int(port))) as connection:
            connection.sendall(f"<11>1 - web1 cart 812 - {data} {message}\n".encode())

    def log_of_pod(self, line: str) -> None:
        stamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        with (self.directory / "pods" / POD / "0.log").open("a") as file:
            file.write(f"{stamp} stdout F {line}\n")

    def log_of_file(self, line: str) -> None:
        with (self.directory / "files/a.log").open("a") as file:
            file.write(f"{line}\n")

    def ingest(self, name: str, stack: str) -> None:
        """Pushes a profile with one sample in the way of Pyroscope's SDKs."""
        query = urlencode({"name": name, "from": int(time.time()) - 10, "until": int(time.time()), "format": "folded"})
        fetch(f"http://{self.otlp}/ingest?{query}", f"{stack} 1\n".encode(), SENDER)
