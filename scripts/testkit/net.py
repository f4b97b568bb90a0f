"""Free ports, an HTTP client and an HTTP server, all for 127.0.0.1."""

import json
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Json = Any
Headers = Mapping[str, str] | None

JSON_TYPE = {"Content-Type": "application/json"}
# The environment's proxy is ignored.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# These ports are below the kernel's ephemeral range, so no outgoing connection or listener on port 0 takes one. The
# crate `testkit` uses the same blocks and claims.
PORTS = range(20_000, 32_768)
BLOCK_PORTS = 32


def claimed_ports() -> Iterator[int]:
    """Yields the ports of blocks that no other test process uses. A claim lasts until this process exits."""
    claims = []
    for first in PORTS[::BLOCK_PORTS]:
        claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            claim.bind(f"\0bulkhead-test-ports-{first}")
        except OSError:
            claim.close()
            continue

        claims.append(claim)
        yield from range(first, first + BLOCK_PORTS)


unassigned_ports, port_lock = claimed_ports(), threading.Lock()


def free_port() -> int:
    """Never returns a port twice, because a server may bind its port long after it was chosen."""
    with port_lock:
        for port in unassigned_ports:
            with suppress(OSError), socket.create_server(("127.0.0.1", port)):
                return port
    raise OSError(f"no port is free in {PORTS}")


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


@dataclass
class Request:
    path: str
    headers: Message
    body: bytes


@dataclass
class Response:
    status: int
    body: bytes = b""
    content_type: str = "text/plain; version=0.0.4"

    def json(self) -> Json:
        return json.loads(self.body)

    def text(self) -> str:
        return self.body.decode(errors="replace")


def request(url: str, body: bytes | None = None, headers: Headers = None, seconds: float = 60) -> Response:
    """Sends a POST if there is a body, and a GET otherwise. Raises `OSError` only if there is no response."""
    try:
        response = OPENER.open(urllib.request.Request(url, body, dict(headers or {})), timeout=seconds)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return Response(response.status, response.read(), response.headers.get("Content-Type", ""))


def fetch(url: str, body: bytes | None = None, headers: Headers = None) -> Response:
    """Works like `request`, but also raises `OSError` unless the status is 200."""
    response = request(url, body, headers)
    if response.status != 200:
        raise OSError(f"HTTP {response.status} from {url.partition('?')[0]}: {response.text()[:300]}")
    return response


def metric_sum(exposition: str, name: str, *labels: str) -> float:
    """Returns the sum of a metric's samples whose labels contain all of the given strings."""
    samples = (line.rpartition(" ") for line in exposition.splitlines() if line.startswith((name + "{", name + " ")))
    return sum(float(value) for series, _, value in samples if all(label in series for label in labels))


class HttpServer(ThreadingHTTPServer):
    """Passes every GET and POST request to `respond`, in background threads, until its `with` block is left."""

    request_queue_size = 128

    def __init__(self, respond: Callable[[Request], Response]) -> None:
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                response = respond(Request(self.path, self.headers, body))
                self.send_response(response.status)
                self.send_header("Content-Type", response.content_type)
                self.send_header("Content-Length", str(len(response.body)))
                self.end_headers()
                self.wfile.write(response.body)

            do_POST = do_GET

            def handle(self) -> None:
                # Tests kill clients in the middle of a request.
                with suppress(ConnectionError):
                    super().handle()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
