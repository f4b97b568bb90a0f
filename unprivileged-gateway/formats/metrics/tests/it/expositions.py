#!/usr/bin/env python3
r"""Has a real Prometheus scrape every body of expositions.txt, and writes the results into the third column.

Usage: PYTHONPATH=scripts unprivileged-gateway/formats/metrics/tests/it/expositions.py PROMETHEUS

The columns are separated by tabs: the format, the body (with the escapes \n \t \r \\ \xNN) and Prometheus' result. If
the gateway differs on purpose, its result and the reason follow. A result is `bad` if the target is down, and otherwise
the number of scraped samples and the series that a query returns. Samples with old timestamps are only counted.
"""

import json
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from testkit.checks import wait_equal
from testkit.net import HttpServer, Request, Response
from testkit.programs import Prometheus

TABLE = Path(__file__).with_suffix(".txt")
TYPES = {
    "text": "text/plain; version=0.0.4",
    "openmetrics": "application/openmetrics-text; version=1.0.0; charset=utf-8",
}
REPORT = re.compile("up|scrape_(duration_seconds|samples_scraped|samples_post_metric_relabeling|series_added)")
ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"\\": b"\\"}


def unescape(text: str) -> bytes:
    return re.sub(
        rb"\\([ntr\\]|x[0-9a-f]{2})", lambda m: ESCAPES.get(m[1]) or bytes([int(m[1][1:], 16)]), text.encode()
    )


def results(prometheus: Prometheus, count: int) -> Iterator[str]:
    # The samples of a scrape are committed together with its `up`.
    wait_equal("the number of scraped targets", lambda: len(prometheus.query("up")), count)
    up, scraped = (
        {row["metric"]["job"]: row["value"][1] for row in prometheus.query(name)}
        for name in ("up", "scrape_samples_scraped")
    )
    series: dict[str, list[str]] = {job: [] for job in up}
    for row in prometheus.query('{job!=""}'):
        labels = row["metric"]
        job, name = labels.pop("job"), labels.pop("__name__", "")
        labels.pop("instance", None)
        if not REPORT.fullmatch(name):
            shown = ",".join(f"{key}={json.dumps(value)}" for key, value in sorted(labels.items()))
            series[job].append(f"{name}{{{shown}}} {row['value'][1]}")
    for job in map(str, range(count)):
        yield "bad" if up[job] == "0" else f"{scraped[job]}: {'; '.join(sorted(series[job]))}".strip()


def main() -> None:
    lines = [line.split("\t") for line in TABLE.read_text().splitlines()]
    rows = [row for row in lines if row[0] and not row[0].startswith("#")]

    def respond(request: Request) -> Response:
        format, body = rows[int(request.path[1:])][:2]
        return Response(200, unescape(body), TYPES[format])

    with HttpServer(respond) as target, tempfile.TemporaryDirectory() as directory:
        targets = {"static_configs": [{"targets": [target.address]}]}
        jobs = [{"job_name": str(number), "metrics_path": f"/{number}", **targets} for number in range(len(rows))]
        config = {"global": {"scrape_interval": "2s", "scrape_timeout": "2s"}, "scrape_configs": jobs}
        with Prometheus(Path(sys.argv[1]), Path(directory), config=config).start() as prometheus:
            for row, result in zip(rows, results(prometheus.wait_ready(), len(rows))):
                row[2:3] = [result]
    TABLE.write_text("".join("\t".join(row) + "\n" for row in lines))


if __name__ == "__main__":
    main()
