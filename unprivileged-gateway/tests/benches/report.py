"""Formats the results as Markdown tables that compare the systems.

`loadgen report` has another job: it charts one collector at rising rates, and is shipped to users.
"""

import hashlib
import os
import platform
from argparse import Namespace
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from shutil import which
from statistics import median

from testkit.process import run

from . import archiving, cluster_loads, edge, log_metrics, sampling, spans, topics
from .lanes import LOADS
from .records import WORKS
from .routing import ROUTES
from .stage import LOAD_CORE, SUT_CORE, Row, System

ROOT = Path(__file__).resolve().parents[3]
OUT = ROOT / "target" / "bench"
ACKED = {"acked": "{acked:,}", "lost": "{lost}", "duplicated": "{duplicated}"}
PROBLEMS = {"scenario": "{lane}", "system": "{system}", "round": "{round}", "reason": "{why}"}
THROUGHPUT = {
    "system": "{system}",
    "when acknowledged": "{durability}",
    "CPU-s/M": "{cpu_s_per_m:.3f} ({min_cost:.3f}-{max_cost:.3f})",
    "bulkhead / system": "{ratio} {ratio_range}",
    "records/s per core": "{per_core:,.0f}",
    "idle, peak MiB (anon)": "{idle_mib:.0f}, {VmHWM:.0f} ({RssAnon:.0f})",
    "acked/s": "{acked_per_s:,.0f}",
    "delivered/s": "{delivered_per_s:,.0f}",
    "ack p99 ms": "{ack_p99_ms:.1f}",
    "bytes per line: disk / sent": "{disk_per_line:.0f} / {wire_bytes_per_line:.0f}",
    "KiB per request to the backend": "{kib_per_request:,.0f}",
}
CLUSTER = {
    "load": "{load}",
    "system": "{system}",
    "CPU-s/M": "{cpu_s_per_m:.2f} ({min_cost:.2f}-{max_cost:.2f})",
    "bulkhead / system": "{ratio} {ratio_range}",
    "peak MiB (anon)": "{VmHWM:.0f} ({RssAnon:.0f})",
    "mapped MiB": "{RssFile:.0f}",
    "working set MiB (after a reclaim)": "{working_set_mib:.0f} ({reclaimed_mib:.0f})",
    "MiB at the start": "{idle_mib:.0f}",
    "bytes sent per record": "{wire_bytes_per_line:.0f}",
    "ack p50 / p99 ms": "{ack_p50_ms:.1f} / {ack_p99_ms:.1f}",
    "lost": "{lost:.0f}",
}
ARCHIVE = {
    **{title: CLUSTER[title] for title in ("load", "system", "CPU-s/M", "bulkhead / system")},
    "bytes stored per record": "{stored_per_record:.1f}",
    "objects": "{objects:.0f}",
    "MiB at the end of the load, and peak": "{before_mib:.0f}, {VmHWM:.0f}",
}
TOPICS = {
    "side": "{side}",
    **{title: CLUSTER[title] for title in ("load", "system", "CPU-s/M", "bulkhead / system", "peak MiB (anon)")},
    "bytes in the topic per record": "{stored_per_record:.1f}",
}
WAITING = {
    "system": "{system}",
    "requests/s": "{acked_per_s:,.0f} ({min_rate:,.0f}-{max_rate:,.0f})",
    **{title: CLUSTER[title] for title in ("ack p50 / p99 ms", "CPU-s/M", "peak MiB (anon)", "lost")},
}
POD_LOGS = {
    "system": "{system}",
    "rotation MiB": "{rotate_mib:.0f}",
    "lines": "{lines:,.0f}",
    "written/s": "{written_per_s:,.0f}",
    "delivered/s": "{delivered_per_s:,.0f}",
    "CPU-s/M": "{cpu_s_per_m:.2f} ({min_cost:.2f}-{max_cost:.2f})",
    "share of the core": "{core_share:.0%}",
    "peak MiB": "{peak_mib:.0f}",
}
RECORDS = {
    "lines": "{input}",
    "work": "{work}",
    "system": "{system}",
    "lines/s": "{records_per_s:,.0f}",
    "CPU-s/M": "{cpu_s_per_m:.2f} ({min_cost:.2f}-{max_cost:.2f})",
    "CPU relative to bulkhead without rules": "{ratio}",
    "peak MiB": "{peak_mib:.0f}",
}
ARRIVAL = {
    "records/s": "{records_per_s:,.0f}",
    "CPU-s/M": "{cpu_s_per_m:.2f} ({min_cost:.2f}-{max_cost:.2f})",
    "peak MiB": "{peak_mib:.0f}",
    "generator and backend, share of their core": "{load_share:.0%}",
}
LISTENERS = {"system": "{system}", "queue": "{durability}", **ARRIVAL, "bulkhead / system": "{ratio}"}
WHERE = {"input": "{input}", "destination": "{work}", **ARRIVAL, "CPU relative to no `where`": "{ratio}"}
LOG_METRICS = {"work": "{work}", **ARRIVAL, "CPU relative to no rules": "{ratio}"}
SPANS = {
    "system": "{system}",
    "work": "{work}",
    "CPU-s/M": "{cpu_s_per_m:.3f} ({min_cost:.3f}-{max_cost:.3f})",
    "CPU relative to bulkhead without rules": "{ratio}",
    "peak MiB": "{VmHWM:.0f}",
}
SAMPLING = {**SPANS, "spans sent": "{share:.1%}"}
CORES = {
    "system": "{system}",
    "work": "{work}",
    "cores": "{cores:.0f}",
    "records/s": "{records_per_s:,.0f}",
    "CPU-s/M": "{cpu_s_per_m:.2f}",
    "peak MiB": "{VmHWM:.0f}",
}
SEARCH_TABLES = {
    "timings": (
        "Searching {search_gib:g} GiB of logs with a cold cache",
        {"query": "{query}", "system": "{system}", "seconds": "{seconds:.3f}", "lines": "{found:,}"},
    ),
    "costs": ("Cost of the search index", {"load": "{load}", "CPU": "{cpu:.1%}", "disk": "{disk:.1%}"}),
    "latencies": (
        "Acknowledgements at 50,000 records/s during searches",
        {"searches": "{searches}", "ack p50 / p99 / max ms": "{ack_p50_ms:.1f} / {ack_p99_ms:.1f} / {ack_max_ms:.1f}"}
        | {"peak MiB": "{VmHWM:.0f}"},
    ),
}
SCRAPING = {
    "system": "{system}",
    "targets x series": "{targets:,} x {series}",
    "CPU-s/M samples": "{cpu_s_per_m:.2f}",
    "share of a core": "{core_share:.1%}",
    "resident MiB (peak)": "{rss_mib:.0f} ({VmHWM:.0f})",
    "CPU, memory relative to bulkhead": "{ratio}",
    "scrape delay p50 / p99 / max ms": "{late_p50_ms:.0f} / {late_p99_ms:.0f} / {late_max_ms:.0f}",
}
FAR = {
    "protocol": "{protocol}",
    "controller": "{controller}",
    "log records/s": "{bound}{records_per_s:,.0f}",
    "span stored at the core, p50 / p99 ms": "{stored_p50_ms:.0f} / {stored_p99_ms:.0f}",
    "span delivered, p50 / p99 ms": "{delivered_p50_ms:.0f} / {delivered_p99_ms:.0f}",
    "rate and both p99 relative to TCP": "{ratio}",
    "competing transfer Mbit/s": "{competing_mbit:.1f}",
}
# These scenarios print their rows as they are. Each has a title, and a format for each column.
PLAIN_TABLES = {
    "stall": (
        "Sink stalled for {stall} s, 20,000 records/s, 100 per request",
        {"system": "{system}", "peak MiB": "{VmHWM}", "refused requests": "{refused_calls}", **ACKED}
        | {"ack p50 / p99 / max ms": "{ack_p50_ms:.1f} / {ack_p99_ms:.1f} / {ack_max_ms:.1f}"},
    ),
    "small-disk": (
        "`storage.max` {small_max}, sink stalled, 20,000 records/s, 100 per request",
        {"refused requests": "{refused_calls} {codes}", "with RetryInfo": "{refused_with_retry}"}
        | {"slowest refusal ms": "{refused_max_ms:.1f}", **ACKED, "peak MiB": "{VmHWM}"},
    ),
    "search": (
        "Resources of the searched systems",
        {"system": "{system}", "bytes on disk": "{bytes:,}", "peak MiB while searching": "{peak_mib:.0f}"},
    ),
    "kill": ("`kill -9` at saturation", {"system": "{system}", **ACKED, "ready again after s": "{ready_s}"}),
    "kill-in-outage": ("`kill -9` while the backend is down, 20,000 records/s", {"system": "{system}", **ACKED}),
    "backlog": (
        "Draining a backlog while 10,000 records/s arrive",
        {"records": "{records:,}", "seconds": "{seconds:.0f}", "multiple of the intake": "{multiple:.0f}"}
        | {"peak MiB": "{VmHWM:.0f}", "ack p99 ms": "{ack_p99_ms:.0f}"},
    ),
    "archive-directory": (
        "Writing an object each second to a directory",
        {"load": "{load}", "CPU-s/M": "{cpu_s_per_m:.2f}", "peak MiB": "{VmHWM:.0f}"},
    ),
    "archive-backlog": (
        "Draining a backlog into an archive",
        {"GiB": "{gib:.1f}", "records": "{records:,}", "seconds": "{seconds:.0f}", "CPU-s": "{cpu_s:.0f}"}
        | {"largest object MiB": "{largest_mib:.0f}", "idle, peak MiB": "{before_mib:.0f}, {VmHWM:.0f}"},
    ),
    "archive-search": (
        "Finding one trace in 30 days of an archive, on one core",
        {"lines": "{lines:,}", "objects": "{objects:,}", "MiB": "{mib:,.0f}", "share that is read": "{share:.2%}"}
        | {"seconds": "{seconds:.2f}", "DuckDB's seconds": "{duckdb_s:.2f}", "peak MiB": "{VmHWM:.0f}"},
    ),
    "hop": (
        "Edge to core over QUIC, from disk to disk",
        {"records per request": "{batch:,}", "CPU-s/M": "{cpu_s_per_m:.3f}", "edge + core": "{edge:.3f} + {core:.3f}"}
        | {"records/s": "{records_per_s:,.0f}", "WAL bytes per record": "{bytes_per_record:.0f}"},
    ),
}


def machine() -> Row:
    model = Path("/proc/cpuinfo").read_text().partition("model name")[2].partition("\n")[0].strip("\t: ")
    return {
        "cpu": model or platform.machine(),
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "disk": " on ".join(run("df", "--output=fstype,source", OUT).stdout.split()[-2:]),
        "commit": run("git", "rev-parse", "--short", "HEAD", cwd=ROOT).stdout.strip() if which("git") else "",
        "python": platform.python_version(),
        "date": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
    }


def identity(system: System) -> str:
    if not system.binary:
        return "not measured"
    flag = "-v" if system.kind == "rsyslog" else "--version"
    version = run(system.binary, flag).stdout.strip().partition("\n")[0]
    return f"{version or '-'} sha256 {hashlib.sha256(system.binary.read_bytes()).hexdigest()[:16]}"


def table(title: str, columns: dict[str, str], rows: Iterable[Row]) -> list[str]:
    lines = [f"| {' | '.join(columns.values())} |".format(**row) for row in rows]
    return ["", f"## {title}", "", f"| {' | '.join(columns)} |", "|---" * len(columns) + "|", *lines] if lines else []


def medians(rows: list[Row], *keys: str) -> Iterator[tuple[Row, list[Row]]]:
    """Groups the rows by `keys`, and yields the medians of each group together with its rows."""
    groups: dict[tuple[object, ...], list[Row]] = {}
    for row in rows:
        groups.setdefault(tuple(row[key] for key in keys), []).append(row)
    for group in groups.values():
        numeric = [key for key, value in group[0].items() if isinstance(value, int | float)]
        yield group[0] | {key: median(row[key] for row in group) for key in numeric}, group


def ratios(row: Row, baselines: Iterable[Row], *keys: str) -> str:
    return ", ".join(f"{row[key] / baseline[key]:.2f}x" for baseline in baselines for key in keys)


def system_rows(rows: list[Row]) -> Iterator[Row]:
    ours = {row["round"]: row["cpu_s_per_m"] for row in rows if row["system"] == "bulkhead"}
    for row, rounds in medians(rows, "system"):
        costs = [one["cpu_s_per_m"] for one in rounds]
        relative = [ours[one["round"]] / one["cpu_s_per_m"] for one in rounds if one["round"] in ours]
        ratio = f"{median(relative):.2f}" if relative else ""
        spread = f"({min(relative):.2f}-{max(relative):.2f})" if relative and row["system"] != "bulkhead" else ""
        yield row | {"min_cost": min(costs), "max_cost": max(costs), "ratio": ratio, "ratio_range": spread}


def waiting_rows(rows: list[Row]) -> Iterator[Row]:
    for row in system_rows(rows):
        rates = [one["acked_per_s"] for one in rows if one["system"] == row["system"]]
        yield row | {"min_rate": min(rates), "max_rate": max(rates)}


def throughput_rows(rows: list[Row]) -> Iterator[Row]:
    for row in system_rows(rows):
        yield row | {"per_core": 1e6 / row["cpu_s_per_m"], "disk_per_line": row["disk_bytes"] / row["records"]}


def work_rows(rows: list[Row], plain_lanes: list[str]) -> Iterator[Row]:
    """Compares each row with the one of `plain_lanes` that has the same input."""
    plain = {(row["input"], row["round"]): row["cpu_s_per_m"] for row in rows if row["lane"] in plain_lanes}
    for row, rounds in medians(rows, "lane", "system"):
        costs = {(one["input"], one["round"]): one["cpu_s_per_m"] for one in rounds}
        relative = [cost / plain[key] for key, cost in costs.items() if key in plain]
        ratio = f"{median(relative):.2f}" if relative else ""
        yield row | {"min_cost": min(costs.values()), "max_cost": max(costs.values()), "ratio": ratio}


def scraping_rows(rows: list[Row]) -> Iterator[Row]:
    for row in rows:
        ours = (one for one in rows if (one["system"], one["targets"]) == ("bulkhead", row["targets"]))
        yield row | {"ratio": ratios(row, ours, "cpu_s_per_m", "rss_mib")}


def far_rows(rows: list[Row]) -> Iterator[Row]:
    groups = list(medians(rows, "controller", "kind"))
    for row, rounds in groups:
        tcp = (one for one, _ in groups if (one["kind"], one["controller"]) == ("otlp", row["controller"]))
        yield row | {
            "protocol": "edge protocol over QUIC" if row["kind"] == "hop" else "OTLP/gRPC over TCP",
            "bound": "at least " if any(one["is_lower_bound"] for one in rounds) else "",
            "ratio": ratios(row, tcp, "records_per_s", "stored_p99_ms", "delivered_p99_ms"),
        }


def edge_table(row: Row, seconds: int) -> list[str]:
    """Has a column for each system. The reasons for missing figures follow the table."""
    systems: dict[str, Row] = row["figures"]
    reasons: dict[str, int] = {}

    def cell(figures: Row, key: str) -> str:
        if isinstance(value := figures[key], str):
            return f"not measured ({reasons.setdefault(' '.join(value.split()), len(reasons) + 1)})"
        parts = figures["wake_ups"] if key == "wake_ups_per_s" else []
        detail = f" ({' + '.join(f'{part:.1f}' for part in parts)})" if len(parts) > 1 else ""
        return f"{value:.{2 if key.endswith('_per_day') else 1}f}{detail}"

    columns = {"figure": "{figure}", **{system: f"{{cells[{index}]}}" for index, system in enumerate(systems)}}
    rows = [
        {"figure": title, "cells": [cell(figures, key) for figures in systems.values()]}
        for key, title in edge.FIGURES.items()
    ]
    ours = systems["bulkhead"]
    load = f"{edge.LINES_PER_S} lines of {ours['line_bytes']:.0f} bytes a second"
    load += f", and {ours['series']:.0f} series every {edge.SCRAPE_INTERVAL_S} s"
    return [
        *table(f"A small box with {load}", columns, rows),
        "",
        f"All boxes ran at the same time on both cores, for {seconds} s. All {row['lines']:,} lines arrived once.",
        "The wake-ups in parentheses are those of the gateway and of the probe.",
        "",
        *(f"{number}. Not measured, because {reason}." for reason, number in reasons.items()),
    ]


def markdown(info: Row, settings: Namespace, rows: list[Row], invalid: list[Row], versions: dict[str, str]) -> str:
    def rows_of(lane: str) -> list[Row]:
        return [row for row in rows if row["lane"] == lane]

    lines = [
        f"# Benchmark of {info['date']}\n",
        "{cpu}, {cores} cores, Linux {kernel}, {disk}; commit {commit}.".format(**info),
        f"The system runs on core {SUT_CORE}, and the generator and the sink on core {LOAD_CORE}.",
        f"Figures are the median (min-max) of {settings.rounds} interleaved rounds of {settings.window} s.",
    ]
    if settings.short:
        lines += ["", "**This was a smoke test of the benchmark. Its figures are meaningless.**"]
    for lane, (title, *_) in LOADS.items():
        lines += table(title.format(batch=settings.batch), THROUGHPUT, throughput_rows(rows_of(lane)))
    by_load = [row for lane in cluster_loads.LOADS for row in system_rows(rows_of(lane))]
    lines += table("Pods with Java agents, and the chart's settings", CLUSTER, by_load)
    costs = {row["lane"]: row["cpu_s_per_m"] for row in by_load if row["system"] == "bulkhead"}
    if {"pods", "pods-2000"} <= costs.keys():
        growth = costs["pods-2000"] / costs["pods"]
        lines += ["", f"With 2,000 pods, a record costs bulkhead {growth:.2f} times as much as with 200."]
    lines += table("Writing to S3", ARCHIVE, (row for lane in archiving.LOADS for row in system_rows(rows_of(lane))))
    lines += table("Kafka", TOPICS, (row for lane in topics.WORKS for row in system_rows(rows_of(lane))))
    lines += table(cluster_loads.WAITING.title, WAITING, waiting_rows(rows_of("waiting")))
    for lane, (title, columns) in PLAIN_TABLES.items():
        lines += table(title.format(**vars(settings)), columns, rows_of(lane))
    by_size = (row for _, rounds in medians(rows_of("pod-logs"), "rotate_mib") for row in system_rows(rounds))
    lines += table(f"Pod logs in {settings.pod_dir}, with the probe and the gateway on one core", POD_LOGS, by_size)
    title = f"Parsing and joining {settings.events:,} events of pods on one core"
    parsed = [row for work in WORKS for row in rows_of(work.name)]
    lines += table(title, RECORDS, work_rows(parsed, [work.name for work in WORKS if not work.parse]))
    lines += table("Syslog over TCP", LISTENERS, system_rows(rows_of("syslog")))
    lines += table("Loki pushes as input", LISTENERS, system_rows(rows_of("push")))
    lines += table("Five statements of OTTL", LISTENERS, system_rows(rows_of("ottl")))
    routed = [row for route in ROUTES for row in rows_of(route.name)]
    lines += table("`where` and tenants", WHERE, work_rows(routed, [route.name for route in ROUTES if not route.keys]))
    counted = [row for work in spans.WORKS for row in rows_of(work.name)]
    lines += table(f"Span metrics, {spans.INPUT}", SPANS, work_rows(counted, [spans.PLAIN.name]))
    sampled = [row for work in sampling.WORKS for row in rows_of(work.name)]
    lines += table(f"Tail sampling, {spans.INPUT}", SAMPLING, work_rows(sampled, [sampling.PLAIN.name]))
    measured = [row for work in log_metrics.WORKS for row in rows_of(work.name)]
    lines += table("Metrics from logs", LOG_METRICS, work_rows(measured, [log_metrics.PLAIN.name]))
    by_cores = (row for row, _ in medians(rows_of("cores"), "system", "work", "cores"))
    lines += table("One core and two, with one sender", CORES, by_cores)
    for key, (title, columns) in SEARCH_TABLES.items():
        searched = [part for row in rows_of("search") for part in row.get(key, [])]
        lines += table(title.format(**vars(settings)), columns, searched)
    pages = [page for row in rows_of("pages") for page in row["pages"]]
    lines += table("The web UI at 50,000 lines/s", {"page": "{page}", "seconds": "{seconds:.3f}"}, pages)
    lines += table(f"Scraping every {settings.interval} s", SCRAPING, scraping_rows(rows_of("scrape")))
    link = f"{settings.rtt:g} ms round trip, {settings.loss:.1%} packet loss and {settings.rate:g} Mbit/s"
    lines += table(f"Edge to core with {link}", FAR, far_rows(rows_of("far")))
    if directions := [direction for row in rows_of("far") for direction in row["link"].values()]:
        ceiling, late_us = min(one["ceiling"] for one in directions), max(one["late_p99_us"] for one in directions)
        lines += ["", f"The link emulation could carry {ceiling:,} packets/s, and its p99 delay was {late_us} us."]
    for row in rows_of("edge"):
        lines += edge_table(row, settings.edge_window)
    noisy = [row | {"why": ", ".join(row["noise"])} for row in rows if row.get("noise")]
    lines += table("Rounds that were kept despite noise", PROBLEMS, noisy) + table("Invalid rounds", PROBLEMS, invalid)
    return "\n".join([*lines, "", "## Binaries", "", *(f"- {name}: {text}" for name, text in versions.items()), ""])
