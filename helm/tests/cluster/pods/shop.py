"""One service of a shop in which every request fails at the last service.

usage: shop.py SERVICE [CALLEE_ADDRESS]

`GET /TRACE_ID/PARENT_ID/GATEWAY,...` calls the callee with the remaining gateways, prints a log line, and sends its
spans to the first gateway. The last service also keeps a CPU busy, so that it has a profile. `GET /` does nothing.
"""

import json
import os
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer

from otlp import attribute

SERVICE, CALLEES = sys.argv[1], sys.argv[2:]
SERVER, CLIENT, ERROR = 2, 3, 2
REASON = "the card processor did not respond"


def span(trace_id: str, ids: tuple[str, str], name: str, kind: int, start: int) -> dict[str, object]:
    times = {"startTimeUnixNano": str(start), "endTimeUnixNano": str(time.time_ns())}
    place = {"traceId": trace_id, "parentSpanId": ids[0].strip("-"), "spanId": ids[1]}
    return {**place, **times, "name": name, "kind": kind, "status": {"code": ERROR, "message": REASON}}


def serve(trace_id: str, parent_id: str, gateways: list[str]) -> None:
    start, own_id, call_id, spans = time.time_ns(), os.urandom(8).hex(), os.urandom(8).hex(), []
    for callee in CALLEES:
        connection = HTTPConnection(callee, 8080, timeout=30)
        connection.request("GET", f"/{trace_id}/{call_id}/{','.join(gateways[1:])}")
        connection.getresponse().read()
        spans.append(span(trace_id, (own_id, call_id), "POST", CLIENT, start))
    print(json.dumps({"level": "error", "trace_id": trace_id, "message": f"{SERVICE} failed: {REASON}"}), flush=True)
    spans.append(span(trace_id, (parent_id, own_id), f"POST /{SERVICE}", SERVER, start))
    resource = {"attributes": [attribute("service.name", SERVICE)]}
    body = json.dumps({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]})
    connection = HTTPConnection(gateways[0], 4318, timeout=30)
    connection.request("POST", "/v1/traces", body, {"Content-Type": "application/json"})
    assert connection.getresponse().status == 200


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path != "/":
            trace_id, parent_id, gateways = self.path.strip("/").split("/")
            serve(trace_id, parent_id, gateways.split(","))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"done")

    def log_message(self, format: str, *args: object) -> None:
        pass


def retry_payments() -> None:
    while True:
        sum(range(20_000))
        time.sleep(0.002)


if not CALLEES:
    threading.Thread(target=retry_payments, daemon=True).start()
HTTPServer(("", 8080), Handler).serve_forever()
