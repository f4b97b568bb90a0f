"""How long other records wait at the gateway because of one that Loki does not take: one in 10,000, under load.

A relay in front of Loki notes when a push was accepted. `refused`: a line that is too old, to which Loki answers 400. `unclear`: to a push
with the marked line the relay answers 500 each time, as Loki does to some names and sizes. The figure for one bad record is the longest
time without an accepted push from it to the next one. Without bad records the same is measured first, as a floor.
"""

import argparse
import statistics
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from pathlib import Path
from typing import Self

from harness import ENVIRONMENT, Gateway, call
from records import HOUR, Line, logs, now
from servers import Loki
from wire import Snappy

TENANT, MARK, ONE_IN = "standstill", "marked-as-bad", 10_000


class Relay:
    """Passes pushes on to Loki."""

    def __init__(self, loki: Loki, snappy: Snappy, fails: bool) -> None:
        self.arrivals: list[float] = []
        relay = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if fails and MARK.encode() in snappy.uncompress(body):
                    status, output = 500, b"rpc error: code = Unknown desc = the relay does not take this line\n"
                else:
                    headers = {
                        name: value
                        for name, value in self.headers.items()
                        if name.lower() not in ("host", "content-length")
                    }
                    answer = call(loki.port, self.path, body, headers)
                    status, output = answer.status, answer.body
                if status in (204, 400):  # with 400 Loki stores what it does not refuse
                    relay.arrivals.append(time.monotonic())
                self.send_response(status)
                if status != 204:
                    self.send_header("Content-Length", str(len(output)))
                self.end_headers()
                if status != 204:
                    self.wfile.write(output)

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def url(self) -> str:
        return f"http://127.0.0.1:{self.server.server_port}/loki/api/v1/push"

    def longest_gap(self, begin: float, end: float) -> float:
        """The longest time without an accepted push that touches the time between two moments; up to now if it has not ended."""
        marks = [*self.arrivals, time.monotonic()]
        return max(after - before for before, after in pairwise(marks) if after > begin and before < end)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.server.shutdown()
        self.server.server_close()


def load(gateway: Gateway, seconds: int, rate: int, bad: Line | None) -> list[float]:
    """Requests of 100 lines of 10 programs. Gives the times of bad records, and of the end."""
    begun, marks = time.monotonic(), []
    for n in range(0, seconds * rate, 100):
        time.sleep(max(0.0, begun + n / rate - time.monotonic()))
        lines = [Line(f"order {n + i} was served in {i * 7 % 90} ms") for i in range(100)]
        if bad and n % ONE_IN == 0:
            lines[50] = Line(bad.body, at=now() - 30 * 24 * HOUR if bad.at == 0 else now())
            marks.append(time.monotonic())
        gateway.accept("logs", logs(f"shop-{n // 100 % 10}", lines))
    return [*marks, time.monotonic()]


def main(program: Path, gateway: Path, folder: Path, arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="standstill", description=__doc__)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--rate", type=int, default=5_000, help="lines a second")
    parser.add_argument("--also", type=Path, action="append", default=[], help="another gateway to compare with")
    options = parser.parse_args(arguments)
    snappy = Snappy(ENVIRONMENT.get("BULKHEAD_LIBSNAPPY", ""))
    with Loki(program, folder / "loki") as loki:
        loki.limits[TENANT] = {
            "ingestion_rate_mb": 100,
            "ingestion_burst_size_mb": 200,
            "per_stream_rate_limit": "100MB",
        }
        loki.start().wait_ready()
        print(
            f"{'gateway':12}{'bad records':14}{'how many':>9}{'median s':>10}{'worst s':>9}{'waiting at the end':>20}"
        )
        for number, executable in enumerate([gateway, *options.also]):
            for kind, bad in (("none", None), ("refused", Line("too old", at=0)), ("unclear", Line(MARK))):
                with Relay(loki, snappy, kind == "unclear") as relay:
                    send = {"loki": {"l": {"url": relay.url(), "tenant": TENANT}}}
                    with Gateway(executable, folder / f"gateway-{number}-{kind}", send) as process:
                        process.start().wait_ready()
                        load(process, 3, options.rate, None)
                        begun = time.monotonic()
                        marks = load(process, options.seconds, options.rate, bad)
                        if bad is None:
                            marks = [begun + n for n in range(options.seconds)]
                        gaps = [relay.longest_gap(*pair) for pair in pairwise(marks)]
                        name = "this" if number == 0 else f"other {number}"
                        waiting = process.counts("loki/l")[2]
                        print(
                            f"{name:12}{kind:14}{len(gaps):9}{statistics.median(gaps):10.2f}{max(gaps):9.2f}{waiting:20}",
                            flush=True,
                        )
