"""Serves three requests of its own with Flask's development server, of which one fails."""

import http.client
import os
import threading
import time

from flask import Flask
from werkzeug.serving import WSGIRequestHandler, make_server

app = Flask("shop")


def announce(event: str) -> None:
    with open("events", "a") as events:
        print(time.time_ns() // 1_000_000, os.path.getsize("log"), event, file=events)


class Handler(WSGIRequestHandler):  # type: ignore[misc]
    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        announce("none timed")
        super().log_request(code, size)


def health() -> str:
    return "ok"


def pay() -> str:
    announce("error timed")
    raise ValueError("no such card")


app.add_url_rule("/healthz", view_func=health)
app.add_url_rule("/pay", view_func=pay)
server = make_server("127.0.0.1", 0, app, request_handler=Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
for path in ("/healthz", "/pay", "/healthz?again"):
    connection = http.client.HTTPConnection("127.0.0.1", server.port)
    connection.request("GET", path)
    connection.getresponse().read()
