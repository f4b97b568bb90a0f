"""Serves large pages of metrics on port 8080. Each path has its own series, and `scrape_number` counts its scrapes."""

import base64
import os
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# The labels cannot be compressed, so that few series fill a WAL.
PADDING = "".join(f'padding{{noise="{base64.b64encode(os.urandom(750)).decode()}"}} 1\n' for _ in range(300))
scrapes: Counter[str] = Counter()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        scrapes[self.path] += 1
        body = f"scrape_number {scrapes[self.path]}\n{PADDING}".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
