"""Sends numbered traces, each span on a connection of its own, and retries a span until it is acknowledged.

usage: tracer.py HOST SOURCE

The ID of a trace is its number. Every fifth trace has a failed span, and each has a debug line on the standard output.
`GET /state` returns the number of complete traces, and `POST /stop` does so after the last one.
"""

import itertools
import json
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer

from otlp import attribute

SPANS = 4
FAILED_ONE_IN = 5

stop = threading.Event()
state = {"traces": 0}


def send(span: dict[str, object]) -> None:
    resource = {"attributes": [attribute("service.name", "tracer")]}
    body = json.dumps({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]}).encode()
    while True:
        with suppress(OSError, HTTPException), closing(HTTPConnection(sys.argv[1], 4318, timeout=2)) as connection:
            connection.request("POST", "/v1/traces", body, {"Content-Type": "application/json"})
            if connection.getresponse().status == 200:
                return
        time.sleep(0.1)  # This is the pause between retries.


def run() -> None:
    for number in itertools.count(1):
        if stop.wait(0.05):
            return
        trace_id, now = f"{number:032x}", str(time.time_ns())
        line = {"level": "debug", "msg": f"record {sys.argv[2]} {number};", "trace_id": trace_id}
        print(json.dumps(line), flush=True)
        for position in range(SPANS):
            has_failed = number % FAILED_ONE_IN == 0 and position == number % SPANS
            ids = {"traceId": trace_id, "spanId": f"{position + 1:016x}"}
            times = {"startTimeUnixNano": now, "endTimeUnixNano": now}
            send({**ids, **times, "name": "step", "status": {"code": 2 if has_failed else 0}})
        state["traces"] = number


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(state).encode())

    def do_POST(self) -> None:
        stop.set()
        thread.join()
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


thread = threading.Thread(target=run, daemon=True)
thread.start()
HTTPServer(("", 8080), Handler).serve_forever()
