"""Measures the gateway, vmagent and a Prometheus agent while they scrape thousands of targets into a sink.

All read the same `file_sd` list of `loadgen targets`, which gives each target its own address and compresses with gzip.
CPU time is measured over whole intervals once every series is known, and divided by the samples that arrived. The
targets measure how late they are scraped. A Prometheus agent's memory grows until its WAL is truncated after two hours,
so a run of minutes underestimates it.
"""

import resource
import statistics
import time
from argparse import Namespace
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json, free_port
from testkit.process import Server
from testkit.programs import write_json

from .reading import Meter, memory
from .stage import FORWARDING, LOAD_CORE, Row, Stage, System, installed

# Each scraper adds this many series, such as `up`, to those of a target.
REPORT_SERIES = {"ours": 5, "prometheus": 5, "vmagent": 7}


def scrapers(bin_dir: Path) -> list[System]:
    return [
        System("bulkhead", installed(bin_dir, "gateway"), "ours", "synced"),
        System(FORWARDING, installed(bin_dir, "gateway"), "ours", "synced"),
        System("Prometheus agent", installed(bin_dir, "BENCH_PROMETHEUS"), "prometheus", "not synced"),
        System("vmagent", installed(bin_dir, "BENCH_VMAGENT"), "vmagent", "in memory"),
    ]


def scraper(stage: Stage, targets: Path, interval_s: int) -> Server:
    interval, timeout, url = f"{interval_s}s", f"{min(interval_s, 10)}s", stage.sink.remote_write_url
    if stage.system.kind == "ours":
        scrape = {"files": {"nodes": {"paths": [targets], "interval": interval, "timeout": timeout}}}
        return stage.gateway(receive=None, scrape=scrape, send={"remote_write": {"sink": {"url": url}}})
    job = {"job_name": "nodes", "file_sd_configs": [{"files": [targets]}]}
    config: Json = {"global": {"scrape_interval": interval, "scrape_timeout": timeout}, "scrape_configs": [job]}
    port = free_port()
    if stage.system.kind == "vmagent":
        flags = f"-promscrape.config=scrape.yaml -remoteWrite.tmpDataPath=data -remoteWrite.url={url}"
        flags += f" -httpListenAddr=127.0.0.1:{port} -loggerLevel=WARN"
        # The sink requires remote write as it is specified: with snappy, and with sorted labels.
        flags += " -remoteWrite.forcePromProto -sortLabels"
    else:
        config["remote_write"] = [{"url": url}]
        flags = "--agent --config.file=scrape.yaml --storage.agent.path=data"
        flags += f" --web.listen-address=127.0.0.1:{port} --log.level=warn"
    write_json(stage.directory / "scrape.yaml", config)
    return Server(stage.binary, stage.directory, *flags.split(), port=port)


def scraping(stage: Stage, settings: Namespace, count: int, series: int) -> Row:
    # Each target needs a connection at both ends.
    maximum = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (maximum, maximum))
    sink, port, file, interval = stage.start_sink(), free_port(), stage.directory / "targets.json", settings.interval
    flags = f"targets --count {count} --series {series} --file-sd {file.name} --control 127.0.0.1:{port}".split()
    targets = stage.start(Server(stage.loadgen, stage.directory, *flags, port=port), LOAD_CORE).wait_ready()
    wait_for("the list of targets", file.exists)
    stage.start_sut(scraper(stage, file, interval))
    expected = count * (series + REPORT_SERIES[stage.system.kind])

    def has_all_series() -> bool:
        stage.sut.expect_running()
        return bool(sink.get("/series").json()["series"] >= expected)

    wait_for(f"{expected:,} series", has_all_series, 4 * interval + 30, interval=0.5)
    # One interval is skipped, so that the burst of new series is not measured.
    time.sleep(interval)
    targets.post("/reset")
    before, meter, resident = sink.get("/series").json(), Meter(stage.sut, sink, targets), []
    # This is the measurement window, in which memory is sampled twice per second.
    for _ in range(settings.intervals * interval * 2):
        time.sleep(0.5)
        resident.append(memory(stage.sut)["VmRSS"])
    measured, after = meter.read(), sink.get("/series").json()
    samples, due = after["samples"] - before["samples"], round(expected * measured["seconds"] / interval)
    expect(0.95 * due <= samples <= 1.05 * due, f"{samples:,} samples arrived, but {due:,} were expected")
    expect_equal(
        "the numbers of series and conflicting samples", (after["series"], after["conflicting"]), (expected, 0)
    )
    scrapes: Row = next(iter(targets.get("/report", {"interval_ms": interval * 1000}).json().values()))
    return {
        **measured,
        **{key: scrapes[key] for key in ("requests", "late_p50_ms", "late_p99_ms", "late_max_ms")},
        "samples": samples,
        "cpu_s_per_m": measured["cpu_s"] / samples * 1e6,
        "core_share": measured["cpu_s"] / measured["seconds"],
        "rss_mib": statistics.median_high(resident),
        "targets": count,
        "series": series,
    }
