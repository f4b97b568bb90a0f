"""Measures how long other records are delayed when Loki does not accept one record in 10,000.

A relay in front of Loki records the time of each accepted push. In the case `refused`, the bad line is too old and Loki
returns 400. In the case `unclear`, the relay returns 500 for every push with the marked line, as Loki does for some
names and sizes. The delay for a bad record is the longest gap between accepted pushes until the next bad record. The
case `none` is the baseline.
"""

import argparse
import statistics
import time
from itertools import pairwise
from pathlib import Path

from testkit.messages import unsnappy
from testkit.net import HttpServer, Request, Response, request
from testkit.programs import Gateway

from .records import HOUR, Line, accept, logs, now
from .servers import MEASURED, Loki, UnlimitedLoki

MARK, ONE_IN = "marked-as-bad", 10_000


class Relay(HttpServer):
    """Forwards pushes to Loki."""

    def __init__(self, loki: Loki, rejects_mark: bool) -> None:
        super().__init__(self.forward)
        self.loki, self.rejects_mark = loki, rejects_mark
        self.arrivals: list[float] = []

    def forward(self, push: Request) -> Response:
        if self.rejects_mark and MARK.encode() in unsnappy(push.body):
            return Response(500, b"rpc error: code = Unknown desc = the relay rejects this line\n")
        headers = {name: value for name, value in push.headers.items() if name.lower() != "host"}
        response = request(self.loki.push_url(), push.body, headers)
        # With 400, Loki has stored the valid lines.
        if response.status in (204, 400):
            self.arrivals.append(time.monotonic())
        return response

    def longest_gap(self, begin: float, end: float) -> float:
        """Returns the longest gap between accepted pushes that overlaps the interval. An open gap counts until now."""
        times = [*self.arrivals, time.monotonic()]
        return max(after - before for before, after in pairwise(times) if after > begin and before < end)


def load(gateway: Gateway, seconds: int, rate: int, bad: Line | None) -> list[float]:
    """Sends requests of 100 lines from 10 services. Returns the times of the bad records, followed by the end time."""
    started, marks = time.monotonic(), []
    for n in range(0, seconds * rate, 100):
        # The sleep keeps the rate constant.
        time.sleep(max(0.0, started + n / rate - time.monotonic()))
        lines = [Line(f"order {n + i} was served in {i * 7 % 90} ms") for i in range(100)]
        if bad and n % ONE_IN == 0:
            lines[50] = Line(bad.body, at=now() - 30 * 24 * HOUR if bad.at == 0 else now())
            marks.append(time.monotonic())
        accept(gateway, "logs", logs(f"shop-{n // 100 % 10}", lines))
    return [*marks, time.monotonic()]


def main(program: Path, gateway: Path, directory: Path, arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(prog="standstill", description=__doc__)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--rate", type=int, default=5_000, help="lines per second")
    parser.add_argument("--also", type=Path, action="append", default=[], help="another gateway to compare with")
    options = parser.parse_args(arguments)
    row = "{:12}{:14}{:>9}{:>10}{:>9}{:>15}".format
    with UnlimitedLoki(program, directory / "loki").start() as loki:
        loki.wait_ready()
        print(row("gateway", "bad records", "count", "median s", "max s", "final backlog"))
        for number, executable in enumerate([gateway, *options.also]):
            for kind, bad in (("none", None), ("refused", Line("too old", at=0)), ("unclear", Line(MARK))):
                relay = Relay(loki, kind == "unclear")
                send = {"loki": {"l": {"url": f"http://{relay.address}/loki/api/v1/push", "tenant": MEASURED}}}
                with relay, Gateway(executable, directory / f"gateway-{number}-{kind}", send=send).start() as process:
                    load(process.wait_ready(), 3, options.rate, None)
                    started = time.monotonic()
                    marks = load(process, options.seconds, options.rate, bad)
                    if bad is None:
                        marks = [started + n for n in range(options.seconds)]
                    gaps = [relay.longest_gap(*pair) for pair in pairwise(marks)]
                    figures = len(gaps), f"{statistics.median(gaps):.2f}", f"{max(gaps):.2f}"
                    name = f"other {number}" if number else "this"
                    print(row(name, kind, *figures, process.counts("loki/l")[2]), flush=True)
