"""The metrics lanes: thousands of targets -> the gateway, vmagent, or Prometheus as an agent -> a remote-write sink.

All read the same `file_sd` list, scrape the same process of targets (`loadgen targets`: an address and a connection each, gzip as client
libraries send it) and write to the same kind of sink, one after the other. CPU is counted over whole intervals after the first ones,
when every series is known, and divided by the samples that arrived. Lateness is checked by the targets: how much later than at its
earliest a target is scraped.

Limitation: an agent's memory grows for two hours, until its log is cut for the first time; minutes flatter it.
"""

import json
import os
import pathlib
import resource
import shutil
import time

from reading import memory
from stage import LOAD_CORE, SUT_CORE, Invalid, Meter, System, free_port, http, spawn, stop, tail, wait_port

# What a scraper adds to the series of a target: up, scrape_duration_seconds and so on.
REPORT_SERIES = {"ours": 5, "prometheus": 5, "vmagent": 6}


def scrapers(bin_dir):
    def named(variable):
        return pathlib.Path(os.environ[variable]) if os.environ.get(variable) else None

    gateway = bin_dir / "gateway"
    return [
        System("bulkhead", gateway if gateway.exists() else None, "ours", "synced"),
        System("Prometheus agent", named("BENCH_PROMETHEUS"), "prometheus", "not synced"),
        System("vmagent", named("BENCH_VMAGENT"), "vmagent", "in memory"),
    ]


class Testbed:
    """Targets, a scraper, a sink. The sizes: targets, series of each, seconds between scrapes."""

    def __init__(self, system, folder, loadgen, count, series, interval):
        self.system, self.folder, self.loadgen = system, folder, loadgen
        self.count, self.series, self.interval = count, series, interval
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        self.write_to, self.sink_control, self.targets_control, self.http = (
            free_port(),
            free_port(),
            free_port(),
            free_port(),
        )
        self.log, self.list = folder / "system.log", folder / "targets.json"
        self.sink = self.targets = self.sut = None

    def __enter__(self):
        # A connection a target, at both ends.
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        try:
            at = "127.0.0.1:{}".format
            self.sink = spawn(
                [self.loadgen, "sink", "--remote-write", at(self.write_to), "--control", at(self.sink_control)],
                LOAD_CORE,
                self.folder / "sink.log",
            )
            self.targets = spawn(
                [
                    self.loadgen,
                    "targets",
                    "--count",
                    self.count,
                    "--series",
                    self.series,
                    "--file-sd",
                    self.list,
                    "--control",
                    at(self.targets_control),
                ],
                LOAD_CORE,
                self.folder / "targets.log",
            )
            wait_port(self.sink_control, self.sink, self.folder / "sink.log")
            wait_port(self.targets_control, self.targets, self.folder / "targets.log")
            while not self.list.exists():
                time.sleep(0.02)
            self.sut = spawn(getattr(self, f"{self.system.kind}_command")(), SUT_CORE, self.log, {"GOMAXPROCS": "1"})
            wait_port(self.http, self.sut, self.log)
            return self
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_):
        for process in (self.sut, self.sink, self.targets):
            stop(process)
        shutil.rmtree(self.folder / "data", ignore_errors=True)

    def ours_command(self):
        config = self.folder / "gateway.yaml"
        config.write_text(f"""\
storage: {{ path: {self.folder}/data, max: 16GiB }}
http: {{ listen: "127.0.0.1:{self.http}", auth: none }}
scrape: {{ files: {{ nodes: {{ paths: [ {self.list} ], interval: {self.interval}s, timeout: {min(self.interval, 10)}s }} }} }}
send: {{ remote_write: {{ sink: {{ url: "http://127.0.0.1:{self.write_to}/api/v1/write" }} }} }}
""")
        return [self.system.binary, "run", "-c", config]

    def prometheus_config(self, more=""):
        config = self.folder / "prometheus.yaml"
        config.write_text(f"""\
global: {{ scrape_interval: {self.interval}s, scrape_timeout: {min(self.interval, 10)}s }}
scrape_configs: [ {{ job_name: nodes, file_sd_configs: [ {{ files: [ {self.list} ] }} ] }} ]
{more}""")
        return config

    def vmagent_command(self):
        return [
            self.system.binary,
            f"-promscrape.config={self.prometheus_config()}",
            f"-remoteWrite.tmpDataPath={self.folder}/data",
            f"-remoteWrite.url=http://127.0.0.1:{self.write_to}/api/v1/write",
            f"-httpListenAddr=127.0.0.1:{self.http}",
            "-loggerLevel=WARN",
        ]

    def prometheus_command(self):
        config = self.prometheus_config(
            f'remote_write: [ {{ url: "http://127.0.0.1:{self.write_to}/api/v1/write" }} ]\n'
        )
        return [
            self.system.binary,
            "--enable-feature=agent",
            f"--config.file={config}",
            f"--storage.agent.path={self.folder}/data",
            f"--web.listen-address=127.0.0.1:{self.http}",
            "--log.level=warn",
        ]

    def received(self):
        return json.loads(http(self.sink_control, "/series"))

    def requested(self):
        report = json.loads(http(self.targets_control, f"/report?interval_ms={self.interval * 1000}"))
        return next(iter(report.values()), {"requests": 0, "targets": 0})


def scraping(testbed, settings):
    """Whole intervals, once every series is known and the first crowd has passed."""
    intervals, wanted = settings.intervals, testbed.count * (testbed.series + REPORT_SERIES[testbed.system.kind])
    end = time.monotonic() + 4 * testbed.interval + 30
    while testbed.received()["series"] < wanted:
        if time.monotonic() > end or testbed.sut.poll() is not None:
            raise Invalid(f"{testbed.received()['series']:,} of {wanted:,} series arrived: {tail(testbed.log)}")
        time.sleep(0.5)
    time.sleep(testbed.interval)
    http(testbed.targets_control, "/reset", b"")
    before, meter = testbed.received(), Meter(testbed, [testbed.sink, testbed.targets])
    resident = []
    for _ in range(intervals * testbed.interval * 2):
        time.sleep(0.5)
        resident.append(memory(testbed.sut.pid)["VmRSS"])
    measured, after, requested = meter.read(), testbed.received(), testbed.requested()
    samples = after["samples"] - before["samples"]
    due = round(wanted * measured["seconds"] / testbed.interval)
    if not 0.95 * due <= samples <= 1.05 * due:
        raise Invalid(f"{samples:,} samples arrived where {due:,} were due")
    if after["conflicting"] or after["series"] != wanted:
        raise Invalid(f"{after['conflicting']} samples conflict, {after['series']:,} series instead of {wanted:,}")
    return {
        **measured,
        "samples": samples,
        "scrapes": requested["requests"],
        "cpu_s_per_m": measured["cpu_s"] / samples * 1e6,
        "core_share": measured["cpu_s"] / measured["seconds"],
        "rss_mib": sorted(resident)[len(resident) // 2],
        "late_p50_ms": requested["late_p50_ms"],
        "late_p99_ms": requested["late_p99_ms"],
        "late_max_ms": requested["late_max_ms"],
        "targets": testbed.count,
        "series": testbed.series,
        "interval": testbed.interval,
    }


def table(rows):
    """Markdown lines: a table a setup, each system beside ours of the same setup."""
    lines = []
    for size in sorted({(r["targets"], r["series"], r["interval"]) for r in rows}):
        here = [r for r in rows if (r["targets"], r["series"], r["interval"]) == size]
        ours = next((r for r in here if r["system"] == "bulkhead"), None)
        lines += [
            "",
            f"## {size[0]:,} targets x {size[1]} series every {size[2]} s -> remote write",
            "",
            "| system | CPU-s a million samples | share of a core | resident MiB (peak) | CPU, memory to bulkhead |"
            " scrape late p50 / p99 / max ms |",
            "|---|---|---|---|---|---|",
        ]
        for r in here:
            ratio = (
                f"{r['cpu_s_per_m'] / ours['cpu_s_per_m']:.1f}x, {r['rss_mib'] / ours['rss_mib']:.1f}x" if ours else ""
            )
            lines.append(
                f"| {r['system']} | {r['cpu_s_per_m']:.2f} | {r['core_share']:.1%} | {r['rss_mib']:.0f} ({r['VmHWM']:.0f}) |"
                f" {ratio} | {r['late_p50_ms']:.0f} / {r['late_p99_ms']:.0f} / {r['late_max_ms']:.0f} |"
            )
    return lines
