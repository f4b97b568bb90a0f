#!/usr/bin/env python3
"""`make bench`: what a million log records cost, durable and delivered, beside the least they can cost.

Every system gets core 0, generator and sink share core 1; systems take turns, round by round, so that a busy hour hits all alike.
CPU is counted from before the load until the backlog is drained and divided by records *unique at the sink*: a system that
accepts faster than it delivers cannot hide work. A round that breaks a validity gate gives no number. Opponents come from
BENCH_ALLOY, BENCH_OTELCOL and BENCH_ROTEL (paths of binaries); without them the row says `not measured`, never an old number.

Limitation: loopback receive work partly runs on the sender's core, for everyone alike; two cores are the whole machine, so other
work on it shows up as discarded rounds.
"""

import argparse
import json
import os
import pathlib
import statistics
import sys
import time

from far import far
from hop import hop
from lanes import LOADS, backlog, kill_gate, parse, small_disk, stall, throughput
from pod_logs import Node, pod_logs
from reading import calibrate
from report import OUT, ROOT, machine, markdown
from scraping import Testbed, scrapers, scraping
from stage import SUT_CORE, VARIANTS, Invalid, Stage, systems

# A window is discarded above these limits.
DRIFT_MAX = 0.05
FOREIGN_LOAD_MAX = 0.3
LANES = [*LOADS, "kill", "backlog", "pod-logs", "stall", "small-disk", "parse", "scrape", "hop", "far"]


class Bench:
    def __init__(self, settings, bin_dir):
        self.settings, self.bin_dir = settings, bin_dir
        self.loadgen = bin_dir / "loadgen"
        if not self.loadgen.exists():
            sys.exit(f"{self.loadgen} is missing: cargo build --release -p loadgen -p floor-twin -p gateway")
        self.systems, self.scrapers = systems(bin_dir), scrapers(bin_dir)
        self.calibrations = [calibrate(SUT_CORE) for _ in range(5)]
        self.rows, self.invalid = [], []

    def once(self, lane, system, round_, kind=Stage, name=None, arguments=(), **stage):
        """One round of one system; discarded and repeated when the machine was not quiet."""
        name = name or lane.__name__
        for attempt in range(self.settings.retries + 1):
            # What the round before left to be written would be this round's noise.
            os.sync()
            time.sleep(1)
            drift = calibrate(SUT_CORE) / statistics.median(self.calibrations) - 1
            try:
                with kind(system, OUT / "stage" / f"{name}-{system.kind}", self.loadgen, **stage) as on:
                    result = lane(on, self.settings, *arguments)
            except (Invalid, OSError) as why:
                self.invalid.append({"lane": name, "system": system.name, "round": round_, "why": str(why)})
                print(f"  {system.name}: no number: {why}", flush=True)
                return None
            noise = []
            if abs(drift) > DRIFT_MAX:
                noise.append(f"calibrator drifted {drift:+.1%}")
            if result.get("foreign_load", 0) > FOREIGN_LOAD_MAX:
                noise.append(f"foreign load {result['foreign_load']:.2f}")
            if noise and attempt < self.settings.retries and not self.settings.short:
                print(f"  {system.name}: discarded ({', '.join(noise)})", flush=True)
                continue
            row = {"lane": name, "system": system.name, "round": round_, "noise": noise, **result}
            self.rows.append(row)
            return row
        return None

    def present(self, *kinds):
        return [s for s in self.systems if s.binary and (not kinds or s.kind in kinds and s.name not in VARIANTS)]

    def run(self):
        lanes = self.settings.lanes
        for name in filter(LOADS.get, lanes):
            self.compare(name)
        if "kill" in lanes:
            for system in self.present("ours", "alloy", "otelcol", "rotel"):
                self.once(kill_gate, system, 0)
        for system in self.present("ours"):
            if "backlog" in lanes:
                self.once(backlog, system, 0)
            if "pod-logs" in lanes:
                for rotate_mib in (10, 50):
                    self.once(pod_logs, system, 0, Node, arguments=[rotate_mib])
        if "stall" in lanes:
            for system in self.present("ours", "alloy", "otelcol", "rotel"):
                self.once(stall, system, 0)
        if "small-disk" in lanes:
            for system in self.present("ours"):
                self.once(small_disk, system, 0, storage_max=self.settings.small_max)
        if "parse" in lanes:
            self.rows.append({"lane": "parse", "system": "bulkhead", "round": 0, **parse(self.bin_dir, self.settings)})
        if "hop" in lanes and self.present("ours"):
            for batch in (1000, 100):
                records = 20_000 if self.settings.short else 2_000_000
                try:
                    row = hop(self.bin_dir / "gateway", self.loadgen, OUT / "stage" / "hop", records, batch)
                    self.rows.append({"lane": "hop", "system": "bulkhead", "round": 0, **row})
                    print(f"  hop, {batch} a request: {row['cpu_s_per_m']:.3f} CPU-s/M", flush=True)
                except (Invalid, OSError) as why:
                    self.invalid.append({"lane": "hop", "system": "bulkhead", "round": 0, "why": str(why)})
        if "far" in lanes and self.present("ours"):
            self.slow_links()
        if "scrape" in lanes:
            for count, series in self.settings.target_sets:
                for system in [s for s in self.scrapers if s.binary]:
                    row = self.once(
                        scraping, system, 0, Testbed, count=count, series=series, interval=self.settings.interval
                    )
                    if row:
                        print(
                            f"  {count:,} x {series} {system.name}: {row['cpu_s_per_m']:.2f} CPU-s/M samples, {row['rss_mib']:.0f} MiB,"
                            f" late p99 {row['late_p99_ms']:.0f} ms",
                            flush=True,
                        )

    def compare(self, name):
        _, arguments, otlp_out = LOADS[name]
        kinds = ["ours", "otelcol"] if "--compression" in arguments else []
        for round_ in range(self.settings.rounds):
            for system in self.present(*kinds):
                if row := self.once(
                    throughput,
                    system,
                    round_,
                    name=name,
                    arguments=[arguments.format(batch=self.settings.batch)],
                    otlp_out=otlp_out,
                ):
                    print(
                        f"  {name}, round {round_ + 1}, {system.name}: {row['cpu_s_per_m']:.3f} CPU-s/M, peak {row['VmHWM']} MiB"
                        f" {'; '.join(row['noise'])}",
                        flush=True,
                    )

    def slow_links(self):
        if os.geteuid():
            self.invalid.append(
                {"lane": "far", "system": "all", "round": 0, "why": "not measured: network namespaces need root"}
            )
            return
        for round_ in range(self.settings.far_rounds):
            for controller in ("cubic", "bbr"):
                for kind in ("hop", "otlp"):
                    try:
                        row = far(
                            self.bin_dir / "gateway",
                            self.loadgen,
                            OUT / "stage" / "far",
                            kind,
                            controller,
                            self.settings,
                            round_ + 1,
                        )
                        self.rows.append({"lane": "far", "system": "bulkhead", "round": round_, **row})
                        print(
                            f"  far, {kind} with {controller}: {row['records_per_s']:,.0f} records/s, a span takes"
                            f" {row['span_p50_ms']:.0f} / {row['span_p99_ms']:.0f} ms",
                            flush=True,
                        )
                    except (Invalid, OSError) as why:
                        self.invalid.append(
                            {
                                "lane": "far",
                                "system": "bulkhead",
                                "round": round_,
                                "why": f"{kind}, {controller}: {why}",
                            }
                        )


def settings_of(arguments):
    # `make bench ROUNDS=1 SECONDS_A_LANE=5` reaches this script through the environment.
    seconds = os.environ.get("SECONDS_A_LANE")
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument(
        "--short", action="store_true", help="seconds instead of minutes; proves the benchmark runs, measures nothing"
    )
    parser.add_argument("--lanes", default=LANES, type=lambda t: t.split(","), help=",".join(LANES))
    parser.add_argument("--rounds", type=int, default=int(os.environ.get("ROUNDS", 5)))
    parser.add_argument("--window", type=float, default=float(seconds or 30))
    parser.add_argument("--warmup", type=float, default=5)
    parser.add_argument("--retries", type=int, default=2, help="of a round in which the machine was not quiet")
    parser.add_argument("--batch", type=int, default=1000, help="records a request in the lane `saturation`")
    parser.add_argument("--outage", type=int, default=3600, help="seconds of backlog; an hour takes 6 GB")
    parser.add_argument("--line-rate", type=int, default=700_000, help="lines a second that the pods write")
    parser.add_argument("--stall", type=float, default=float(seconds or 60), help="seconds the sink stalls")
    parser.add_argument("--small", type=float, default=float(seconds or 20), help="seconds of the small-disk lane")
    parser.add_argument("--small-max", default="16MiB", help="storage.max of the small-disk lane")
    parser.add_argument("--interval", type=int, default=30, help="seconds between two scrapes of a target")
    parser.add_argument("--intervals", type=int, default=3, help="scrapes of each target that are measured")
    parser.add_argument("--far-rounds", type=int, default=3)
    parser.add_argument("--rtt", type=float, default=50, help="milliseconds there and back on the far link")
    parser.add_argument("--loss", type=float, default=0.01, help="share of packets lost there, each way")
    parser.add_argument("--rate", type=float, default=100, help="Mbit/s it takes at most")
    parser.add_argument("--fill", type=float, default=100_000, help="log records a second that want to travel it")
    parser.add_argument(
        "--beside", action="store_true", help="a TCP transfer with CUBIC goes the same way; how much does it get?"
    )
    parser.add_argument("--settle", type=float, default=5, help="seconds before counting begins there")
    parser.add_argument("--bin-dir", type=pathlib.Path, default=ROOT / "target" / "release")
    settings = parser.parse_args(arguments)
    if unknown := set(settings.lanes) - set(LANES):
        parser.error(f"no lane {', '.join(unknown)}; there are {', '.join(LANES)}")
    # (targets, series of each), as in the goals.
    settings.target_sets = [(2_000, 500), (10_000, 100)]
    if settings.short:
        settings.rounds, settings.window, settings.warmup, settings.stall, settings.small = 1, 3, 1, 5, 6
        settings.target_sets, settings.interval, settings.intervals = [(100, 50)], 2, 2
        settings.far_rounds, settings.outage = 1, 10
    return settings


def main():
    settings = settings_of(sys.argv[1:])
    if len(os.sched_getaffinity(0)) < 2:
        sys.exit("the benchmark needs two cores: one for the system, one for generator and sink")
    OUT.mkdir(parents=True, exist_ok=True)
    info = machine()
    bench = Bench(settings, settings.bin_dir)
    print(", ".join(f"{s.name}: {'yes' if s.binary else 'not measured'}" for s in bench.systems), flush=True)
    bench.run()
    name = f"bench-{info['date'].replace(':', '').replace('+0000', 'Z')}"
    text = markdown(bench, info)
    settings.bin_dir = str(settings.bin_dir)
    data = {
        "machine": info,
        "settings": vars(settings),
        "systems": {s.name: s.identity() for s in bench.systems + bench.scrapers},
        "calibrations_s": bench.calibrations,
        "rows": bench.rows,
        "invalid": bench.invalid,
    }
    (OUT / f"{name}.json").write_text(json.dumps(data, indent=1))
    (OUT / f"{name}.md").write_text(text)
    (OUT / "latest.md").write_text(text)
    print(f"\n{text}\nwritten: target/bench/{name}.md and .json")
    ours = [s for s in bench.systems if s.kind == "ours" and s.binary]
    return 1 if any(i["system"] == "bulkhead" for i in bench.invalid) or not ours else 0


if __name__ == "__main__":
    sys.exit(main())
