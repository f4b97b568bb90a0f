"""Stands in for a pod of Alloy. It has only the metric of a queue, whose size `POST /N` on port 8080 sets."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    size = 0

    def do_GET(self) -> None:
        page = f'alloy_build_info 1\notelcol_exporter_queue_size{{exporter="otlp/tempo"}} {Handler.size}\n'
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(page.encode())

    def do_POST(self) -> None:
        Handler.size = int(self.path.removeprefix("/"))
        self.do_GET()


threading.Thread(target=ThreadingHTTPServer(("", 12345), Handler).serve_forever, daemon=True).start()
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
