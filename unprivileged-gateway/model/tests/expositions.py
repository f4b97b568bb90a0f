#!/usr/bin/env python3
"""Queries a real Prometheus for its verdict on every body of expositions.txt, and writes it into the third column.

    expositions.py /path/to/prometheus

Each body is served as a target of its own and scraped; the verdict is `bad` (up 0), or the number of samples scraped and the series that
the query API then shows. Columns, between tabs: form, body (with \\n \\t \\r \\\\ \\xNN), Prometheus' verdict, and where this program
differs on purpose its own verdict and the reason. Limitation: samples with old times are scraped but not shown.
"""

import http.server
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request

TABLE = pathlib.Path(__file__).with_suffix(".txt")
TYPES = {
    "text": "text/plain; version=0.0.4",
    "openmetrics": "application/openmetrics-text; version=1.0.0; charset=utf-8",
}
REPORT = {
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
}
ESCAPES = {b"n": b"\n", b"t": b"\t", b"r": b"\r", b"\\": b"\\"}


def body(text):
    plain = lambda m: ESCAPES.get(m[1]) or bytes([int(m[1][1:], 16)])
    return re.sub(rb"\\([ntr\\]|x[0-9a-f]{2})", plain, text.encode())


def serve(rows):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            form, text = rows[int(self.path[1:])][:2]
            self.send_response(200)
            self.send_header("Content-Type", TYPES[form])
            self.end_headers()
            self.wfile.write(body(text))

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def fetch(port, what, **parameters):
    url = f"http://127.0.0.1:{port}/api/v1/{what}?" + urllib.parse.urlencode(parameters)
    return json.load(urllib.request.urlopen(url))["data"]


def verdicts(port, count):
    """Waits for every target's first scrape, then one interval more, so that its series are there."""
    while True:
        time.sleep(1)
        try:
            if len(fetch(port, "query", query="up")["result"]) == count:
                break
        except OSError:
            pass
    time.sleep(2)
    by_job = lambda name: {r["metric"]["job"]: r["value"][1] for r in fetch(port, "query", query=name)["result"]}
    up, scraped, series = by_job("up"), by_job("scrape_samples_scraped"), {}
    for row in fetch(port, "query", query='{job!=""}')["result"]:
        labels = row["metric"]
        job, name = labels.pop("job"), labels.pop("__name__", "")
        labels.pop("instance", None)
        if name not in REPORT:
            shown = ",".join(f"{key}={json.dumps(value)}" for key, value in sorted(labels.items()))
            series.setdefault(job, []).append(f"{name}{{{shown}}} {row['value'][1]}")
    for index in range(count):
        job = str(index)
        yield (
            "bad" if up[job] == "0" else " ".join([f"{scraped[job]}:", "; ".join(sorted(series.get(job, [])))]).strip()
        )


def main():
    lines = TABLE.read_text().splitlines()
    places = [at for at, line in enumerate(lines) if line and not line.startswith("#")]
    rows = [lines[at].split("\t") for at in places]
    targets = [f"127.0.0.1:{serve(rows)}"]
    jobs = [
        {"job_name": str(i), "metrics_path": f"/{i}", "static_configs": [{"targets": targets}]}
        for i in range(len(rows))
    ]
    with tempfile.TemporaryDirectory() as folder:
        config = os.path.join(folder, "prometheus.yml")
        pathlib.Path(config).write_text(
            json.dumps({"global": {"scrape_interval": "2s", "scrape_timeout": "1s"}, "scrape_configs": jobs})
        )
        port = 19090
        flags = [
            f"--config.file={config}",
            f"--storage.tsdb.path={folder}/data",
            f"--web.listen-address=127.0.0.1:{port}",
            "--log.level=error",
        ]
        prometheus = subprocess.Popen([sys.argv[1], *flags], stderr=subprocess.DEVNULL)
        try:
            for at, row, verdict in zip(places, rows, verdicts(port, len(rows))):
                lines[at] = "\t".join([*row[:2], verdict, *row[3:]])
        finally:
            prometheus.terminate()
            prometheus.wait()
    TABLE.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
