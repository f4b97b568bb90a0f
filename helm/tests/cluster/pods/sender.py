"""Sends numbered records to a Service until `POST /stop`, and never retries.

usage: sender.py HOST SIGNAL...

The source `connecting` opens a connection for each request, and `keep-alive` reuses one for as long as the gateway
allows. `GET /state` lists the numbers that were acknowledged and the requests that failed.
"""

import itertools
import json
import socket
import sys
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer

from otlp import send

SIGNALS = sys.argv[2:]
SOURCES = ("connecting", "keep-alive")
stop = threading.Event()
acknowledged: dict[str, dict[str, list[int]]] = {source: {signal: [] for signal in SIGNALS} for source in SOURCES}
failures: dict[str, list[str]] = {signal: [] for signal in SIGNALS}


def resolve() -> str:
    """Waits until the Service is reachable, since kube-proxy learns of its endpoints after the pods are ready."""
    while True:
        try:
            address = socket.gethostbyname(sys.argv[1])
            socket.create_connection((address, 4318), timeout=5).close()
            return address
        except OSError:
            time.sleep(0.5)  # This is the polling interval.


def run(source: str) -> None:
    connection = HTTPConnection(resolve(), 4318, timeout=30)
    for number in itertools.count():
        for signal in SIGNALS:
            if stop.wait(0.1):
                return
            try:
                send(connection, signal, source, number)
                acknowledged[source][signal].append(number)
            except (OSError, HTTPException) as error:
                failures[signal].append(f"{time.strftime('%T')} {source}: {error!r}")
                connection.close()
            if source == "connecting":
                connection.close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"acknowledged": acknowledged, "failures": failures}).encode())

    def do_POST(self) -> None:
        stop.set()
        for thread in threads:
            thread.join()
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


threads = [threading.Thread(target=run, args=[source], daemon=True) for source in SOURCES]
for started in threads:
    started.start()
HTTPServer(("", 8080), Handler).serve_forever()
