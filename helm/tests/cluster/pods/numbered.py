"""Calls a function with the next number 20 times per second until `POST /stop`. `GET /state` returns the count."""

import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer


def serve(write: Callable[[int], None]) -> None:
    stop = threading.Event()
    state = {"written": 0}

    def run() -> None:
        while not stop.wait(0.05):
            write(state["written"])
            state["written"] += 1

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
