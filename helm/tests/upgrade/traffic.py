"""A sender of numbered log lines to all replicas in turn, and the OTLP backend that they have to reach."""
import http.server
import itertools
import json
import re
import threading
import urllib.request
from collections import Counter

from node import REPLICAS_MAX, address


class Traffic(http.server.ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Backend)
        self.acknowledged: set[int] = set()
        self.received: Counter[int] = Counter()
        self.is_backend_up = False
        self.stop = threading.Event()
        self.sender = threading.Thread(target=self.send, daemon=True)
        self.sender.start()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def send(self) -> None:
        for number in itertools.count():
            if self.stop.wait(0.02):
                return
            body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": f"line {number};"}}]}]}]})
            request = urllib.request.Request(f"http://{address(number % REPLICAS_MAX)}:4318/v1/logs", body.encode(), {"Content-Type": "application/json"})
            try:
                urllib.request.urlopen(request, timeout=10).close()
            except OSError:
                continue
            self.acknowledged.add(number)


class Backend(http.server.BaseHTTPRequestHandler):
    server: Traffic

    def do_POST(self) -> None:
        body, is_up = self.rfile.read(int(self.headers["Content-Length"])), self.server.is_backend_up
        if is_up:
            self.server.received.update(map(int, re.findall(rb"line (\d+);", body)))
        self.send_response(200 if is_up else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass
