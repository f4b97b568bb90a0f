"""`make bench`: measures the cost of storing and delivering records, and compares it with other collectors.

The systems take turns in each round, so that other load on the machine affects all of them alike. CPU time is counted
until the backlog is drained, and divided by the unique records at the sink, so a system cannot hide work by accepting
faster than it delivers. BENCH_ALLOY, BENCH_OTELCOL, BENCH_OTELCOL_FILELOG, BENCH_OTELCOL_SYSLOG,
BENCH_OTELCOL_SPANMETRICS, BENCH_OTELCOL_TAILSAMPLING, BENCH_OTELCOL_TRANSFORM, BENCH_OTELCOL_AWSS3,
BENCH_OTELCOL_KAFKA, BENCH_ROTEL, BENCH_PROMETHEUS, BENCH_VMAGENT, BENCH_VLAGENT, BENCH_VICTORIALOGS and BENCH_RSYSLOG
name the other programs, and BENCH_EARLIER another build of the gateway. On loopback, some of the receiver's work runs
on the sender's core, which is the same for all systems.
"""

import json
import os
import re
import signal
import statistics
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from dataclasses import replace
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import Failed, expect

from . import (
    archiving,
    cluster_loads,
    cores,
    edge,
    lanes,
    listeners,
    log_metrics,
    pages,
    pod_files,
    prepared,
    records,
    routing,
    sampling,
    searching,
    spans,
    statements,
    topics,
)
from .arrival import on_load_core
from .far import far
from .reading import calibrate
from .report import OUT, ROOT, identity, machine, markdown
from .scraping import scrapers, scraping
from .stage import EARLIER, FORWARDING, SHARED_TMP, SUT_CORE, VARIANTS, Row, Stage, System, collectors

# A round is repeated if it exceeds one of these limits.
DRIFT_MAX = 0.05
FOREIGN_LOAD_MAX = 0.3
LANES = [*lanes.LOADS, "kill", "backlog", "pod-logs", "records", "syslog", "push", "where", "spans", "ottl"]
LANES += ["sampling", "log-metrics", "cores", "stall", "small-disk", "scrape", "hop", "far", "search"]
LANES += ["pages", "edge", *cluster_loads.LOADS, "waiting", "kill-in-outage"]
LANES += [*archiving.LOADS, "archive-directory", "archive-backlog", "archive-search", *topics.WORKS]


class Bench:
    def __init__(self, settings: Namespace) -> None:
        self.settings, self.loadgen = settings, settings.bin_dir / "loadgen"
        for name in ("gateway", "loadgen"):
            expect((settings.bin_dir / name).exists(), f"{settings.bin_dir} has no {name}; `make bench` builds it")
        self.collectors, self.scrapers = collectors(settings.bin_dir), scrapers(settings.bin_dir)
        if settings.systems:
            self.collectors = [system for system in self.collectors if re.fullmatch(settings.systems, system.name)]
        self.file_readers, self.receivers = (
            records.file_readers(settings.bin_dir),
            listeners.receivers(settings.bin_dir),
        )
        self.sampling_collector = sampling.otelcol(settings.bin_dir)
        self.span_collector = spans.otelcol(settings.bin_dir)
        self.ottl_collector = statements.otelcol(settings.bin_dir)
        self.s3_collector = archiving.otelcol(settings.bin_dir)
        self.kafka_collector = topics.otelcol(settings.bin_dir)
        self.victoria_logs = searching.victoria_logs(settings.bin_dir)
        self.calibrations = [calibrate(SUT_CORE) for _ in range(5)]
        self.rows: list[Row] = []
        self.invalid: list[Row] = []

    def once(self, lane: str, system: System, measure: Callable[..., Row], *arguments: object, round: int = 1) -> None:
        """Runs one round, and repeats it if the machine was busy with other work."""
        key = {"lane": lane, "system": system.name, "durability": system.durability, "round": round}
        is_long = lane in ("hop", "far", "search", "edge", "archive-backlog", "archive-search")
        retries = 0 if self.settings.short or is_long else self.settings.retries
        for attempt in range(retries + 1):
            # The previous round's writes, and the kernel's work after them, would disturb this round.
            os.sync()
            time.sleep(1)
            drift = calibrate(SUT_CORE) / statistics.median(self.calibrations) - 1
            try:
                with Stage(system, OUT / "stage" / f"{lane}-{system.kind}", self.loadgen) as stage:
                    row = measure(stage, self.settings, *arguments)
            except (Failed, OSError) as error:
                self.invalid.append(key | {"why": " ".join(str(error).split())})
                return print(f"  {lane}, {system.name}: invalid: {error}", flush=True)
            noise = [f"the calibration drifted by {drift:+.1%}"] if abs(drift) > DRIFT_MAX else []
            if row.get("foreign_load", 0) > FOREIGN_LOAD_MAX:
                noise.append(f"other processes used {row['foreign_load']:.2f} cores")
            cost = f"{row['cpu_s_per_m']:.3f} CPU-s/M" if "cpu_s_per_m" in row else "done"
            print(f"  {lane}, round {round}, {system.name}: {'; '.join([cost, *noise])}", flush=True)
            if not noise or attempt == retries:
                return self.rows.append(row | key | {"noise": noise})

    def run_records(self, root: Path) -> None:
        root.chmod(0o755)
        systems = [system for system in self.file_readers if system.binary]
        sample = pod_files.write(root / "sample", pod_files.json_event, 1000)
        events = {"JSON": pod_files.json_event, "text": pod_files.text_event}
        inputs = {name: pod_files.write(root / name, event, self.settings.events) for name, event in events.items()}
        for round, work, system in product(range(1, self.settings.rounds + 1), records.WORKS, systems):
            if system.kind == "ours" or work is records.FIELDS:
                self.once(work.name, system, records.measure, work, inputs[work.input], sample, round=round)

    def run_listener(self, lane: str) -> None:
        encode, measure = (prepared.syslog, listeners.syslog) if lane == "syslog" else (prepared.pushes, listeners.push)
        batches, systems = encode(self.settings.records), [system for system in self.receivers[lane] if system.binary]
        for round, system in product(range(1, self.settings.rounds + 1), systems):
            self.once(lane, system, measure, batches, round=round)

    def run_where(self, root: Path) -> None:
        root.chmod(0o755)
        requests, files = prepared.otlp(self.settings.records), pod_files.write_routed(root, self.settings.records)
        few_requests, few_files = requests[: prepared.VARIANTS], pod_files.write_routed(root / "sample", 1)
        for round, route in product(range(1, self.settings.rounds + 1), routing.ROUTES):
            load, sample = (requests, few_requests) if route.input == routing.OTLP else (files, few_files)
            arguments = route, load, sample if round == 1 else None
            self.once(route.name, self.collectors[0], routing.measure, *arguments, round=round)

    def run(self, lane: str) -> None:
        settings, installed = self.settings, [system for system in self.collectors if system.binary]
        products = [system for system in installed if system.name not in VARIANTS]
        gateway, rounds = products[0], range(1, settings.rounds + 1)
        builds = [system for system in products if system.kind == "ours"]
        in_cluster = [system for system in products if system.name in ("bulkhead", EARLIER, "otelcol", "rotel")]
        in_cluster += [replace(one, name=cluster_loads.WITH_SNAPPY) for one in in_cluster if one.name == "otelcol"]
        match lane:
            case _ if lane in cluster_loads.LOADS:
                for round, system in product(rounds, in_cluster):
                    self.once(lane, system, cluster_loads.measure, cluster_loads.LOADS[lane], round=round)
            case _ if lane in archiving.LOADS:
                for round, system in product(rounds, [*builds, self.s3_collector]):
                    if system.binary and system.name != FORWARDING:
                        self.once(lane, system, archiving.measure, archiving.LOADS[lane], round=round)
            case _ if lane in topics.WORKS:
                for round, system in product(rounds, [*builds, self.kafka_collector]):
                    if system.binary and system.name != FORWARDING:
                        self.once(lane, system, topics.measure, topics.WORKS[lane], round=round)
            case "archive-directory":
                for pods in archiving.LOADS.values():
                    self.once(lane, gateway, archiving.to_directory, pods)
            case "archive-backlog":
                self.once(lane, gateway, archiving.backlog)
            case "archive-search":
                with on_load_core():
                    self.once(lane, gateway, archiving.search)
            case "waiting":
                for round, system in product(rounds, [*in_cluster, replace(gateway, name=cluster_loads.NO_WINDOW)]):
                    self.once(lane, system, cluster_loads.measure_waiting, round=round)
            case "kill" | "stall":
                for system in products:
                    self.once(lane, system, lanes.kill if lane == "kill" else lanes.stall)
            case "kill-in-outage":
                for system in products:
                    self.once(lane, system, lanes.kill_in_outage)
            case "backlog" | "small-disk":
                self.once(lane, gateway, lanes.backlog if lane == "backlog" else lanes.small_disk)
            case "pod-logs":
                for round, rotate_mib, system in product(rounds, settings.rotate_mib, builds):
                    self.once(lane, system, lanes.pod_logs, rotate_mib, round=round)
            case "records" | "where":
                with TemporaryDirectory(dir=SHARED_TMP) as root, on_load_core():
                    (self.run_records if lane == "records" else self.run_where)(Path(root))
            case "syslog" | "push":
                with on_load_core():
                    self.run_listener(lane)
            case "spans":
                pairs = [*((gateway, work) for work in spans.WORKS), (self.span_collector, spans.SPAN_METRICS)]
                for round, (system, work) in product(rounds, pairs):
                    if system.binary:
                        self.once(work.name, system, spans.measure, work, round=round)
            case "sampling":
                pairs = [*((gateway, work) for work in sampling.WORKS), (self.sampling_collector, sampling.SAMPLED)]
                for round, (system, work) in product(rounds, pairs):
                    if system.binary:
                        self.once(work.name, system, sampling.measure, work, round=round)
            case "ottl":
                requests = prepared.otlp(settings.records, statements.json_record)
                with on_load_core():
                    for round, system in product(rounds, [*builds, self.ottl_collector]):
                        if system.binary:
                            self.once(lane, system, statements.measure, requests, round=round)
            case "log-metrics":
                requests = prepared.otlp(settings.records, log_metrics.request_record)
                with on_load_core():
                    for round, stages in product(rounds, log_metrics.WORKS):
                        self.once(stages.name, gateway, log_metrics.measure, stages, requests, round=round)
            case "cores":
                requests = prepared.otlp(settings.records)
                with on_load_core():
                    for round, job, count, system in product(rounds, cores.WORKS, cores.CORE_SETS, builds):
                        self.once(lane, system, cores.measure, job, count, requests, round=round)
            case "search":
                lines = searching.Lines(settings.search_gib)
                with on_load_core():
                    self.once(lane, gateway, searching.measure_gateway, lines)
                    if self.victoria_logs.binary:
                        self.once(lane, self.victoria_logs, searching.measure_victoria_logs, lines)
            case "pages":
                with on_load_core():
                    self.once(lane, gateway, pages.measure)
            case "hop":
                for batch in (1000, 100):
                    self.once(lane, gateway, lanes.hop, batch)
            case "scrape":
                for size, system in product(settings.target_sets, (one for one in self.scrapers if one.binary)):
                    self.once(lane, system, scraping, *size)
            case "far" | "edge" if os.geteuid():
                self.invalid.append({"lane": lane, "system": "all", "round": 1, "why": "network namespaces need root"})
            case "edge":
                self.once(lane, gateway, edge.measure)
            case "far":
                for round, controller in product(range(1, settings.far_rounds + 1), ("cubic", "bbr")):
                    for kind in ("hop", "otlp"):
                        self.once(lane, gateway, far, kind, controller, round, round=round)
            case _:
                if lane in ("traces", "gzip", "zstd"):
                    installed = [system for system in products if system.kind in ("ours", "otelcol")]
                for round, system in product(rounds, installed):
                    self.once(lane, system, lanes.throughput, lane, round=round)


def parse_arguments() -> Namespace:
    # `make bench ROUNDS=1 SECONDS_A_LANE=5` passes its settings through the environment.
    seconds = os.environ.get("SECONDS_A_LANE")
    parser = ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--short", action="store_true", help="run a smoke test of the benchmark, whose figures are meaningless")
    add("--lanes", default=LANES, type=lambda text: text.split(","), help=f"scenarios to run: {','.join(LANES)}")
    add("--systems", help="regular expression for the collectors of OTLP to measure; it must match `bulkhead`")
    add("--rounds", type=int, default=int(os.environ.get("ROUNDS", 5)))
    add("--window", type=float, default=float(seconds or 30), help="seconds of each measurement")
    add("--warmup", type=float, default=5, help="seconds of load before each measurement")
    add("--retries", type=int, default=2, help="maximum number of repetitions of a round on a busy machine")
    add("--batch", type=int, default=1000, help="records per request in `saturation`")
    add("--outage", type=int, default=3600, help="seconds of backlog in `backlog`; an hour takes 6 GB")
    add("--line-rate", type=int, default=700_000, help="lines per second in `pod-logs`")
    add("--rotate-mib", type=int, nargs="+", default=[10, 50], help="sizes at which `pod-logs` rotates its files")
    add("--pod-dir", default=SHARED_TMP, help="directory for the files of `pod-logs`; /dev/shm spares the WAL's disk")
    add("--events", type=int, default=1_500_000, help="log events that each system reads in `records`")
    add("--records", type=int, default=800_000, help="records of each round in `syslog`, `push`, `where`, `ottl`")
    add("--search-gib", type=float, default=8, help="size of the WAL in `search`")
    add("--archive-gib", type=float, default=4, help="size of the backlog in `archive-backlog`")
    add("--archive-lines", type=int, default=10_000_000, help="lines in `archive-search`, a multiple of 2,000")
    add("--stall", type=float, default=float(seconds or 60), help="seconds for which the sink stalls in `stall`")
    add("--small", type=float, default=float(seconds or 20), help="seconds of load in `small-disk`")
    add("--small-max", default="16MiB", help="storage.max in `small-disk`")
    add("--interval", type=int, default=30, help="scrape interval in seconds")
    add("--intervals", type=int, default=3, help="number of scrape intervals to measure")
    add("--far-rounds", type=int, default=3)
    add("--rtt", type=float, default=50, help="round-trip time in `far`, in milliseconds")
    add("--loss", type=float, default=0.01, help="fraction of packets that `far` loses in each direction")
    add("--rate", type=float, default=100, help="bandwidth in `far`, in Mbit/s")
    add("--fill", type=float, default=100_000, help="log records per second that are sent in `far`")
    add("--beside", action="store_true", help="run a competing TCP transfer with CUBIC in `far`")
    add("--settle", type=float, default=5, help="seconds before the measurement begins in `far`")
    add("--edge-warmup", type=int, default=40, help="seconds before the measurement begins in `edge`")
    add("--edge-window", type=int, default=180, help=f"seconds to measure in `edge`, a multiple of {edge.PERIOD_S}")
    add("--bin-dir", type=lambda path: Path(path).absolute(), default=ROOT / "target" / "release")
    settings = parser.parse_args()
    if unknown := set(settings.lanes) - set(LANES):
        parser.error(f"unknown scenario {', '.join(unknown)}; choose from {', '.join(LANES)}")
    if settings.edge_window <= 0 or settings.edge_window % edge.PERIOD_S:
        parser.error(f"--edge-window must be a positive multiple of {edge.PERIOD_S}")
    # Each set has a number of targets and a number of series per target.
    settings.target_sets = [(2_000, 500), (10_000, 100)]
    if settings.short:
        settings.rounds, settings.window, settings.warmup, settings.stall, settings.small = 1, 3, 1, 5, 6
        settings.target_sets, settings.interval, settings.intervals = [(100, 50)], 2, 2
        settings.far_rounds, settings.outage, settings.events, settings.records = 1, 10, 50_000, 50_000
        settings.search_gib, settings.edge_warmup, settings.edge_window = 0.25, 5, edge.PERIOD_S
        settings.archive_gib, settings.archive_lines = 0.1, 100_000
    return settings


def main() -> int:
    settings = parse_arguments()
    expect(len(os.sched_getaffinity(0)) >= 2, "two cores are needed: one for the system, and one for the load")
    OUT.mkdir(parents=True, exist_ok=True)
    info, bench = machine(), Bench(settings)
    systems = [
        *bench.collectors,
        *bench.scrapers,
        *bench.file_readers,
        *bench.receivers["syslog"],
        bench.span_collector,
        bench.ottl_collector,
        bench.s3_collector,
        bench.kafka_collector,
        bench.victoria_logs,
    ]
    versions = {name: identity(system) for name, system in {system.name: system for system in systems}.items()}
    for lane in settings.lanes:
        bench.run(lane)
    name, text = f"bench-{info['date'].replace(':', '')}", markdown(info, settings, bench.rows, bench.invalid, versions)
    data = {"machine": info, "settings": vars(settings), "systems": versions, "calibrations_s": bench.calibrations}
    data |= {"rows": bench.rows, "invalid": bench.invalid}
    (OUT / f"{name}.json").write_text(json.dumps(data, indent=1, default=str))
    (OUT / f"{name}.md").write_text(text)
    (OUT / "latest.md").write_text(text)
    print(f"\n{text}\nThe results are in target/bench/{name}.md and .json.")
    return any(row["system"] == "bulkhead" for row in bench.invalid)


if __name__ == "__main__":
    # Exiting by an exception removes the round's files, which can hold gigabytes of memory in /dev/shm.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"error: {failure}")
