#!/usr/bin/env python3
"""`make bench-probe`: what the probe costs beside four busy runtimes, and whether its table returns to its size after many short processes."""

import argparse
import contextlib
import os
import re
import statistics
import tempfile
import time
from functools import partial
from pathlib import Path

from node import Node, running, until
from pods import attribution, two_pods
from programs import HERE, build, programs
from run import INCOMPLETE, count

BPF_STATS = Path("/proc/sys/kernel/bpf_stats_enabled")
MEMORY_EVERY_S = 20


def cost(node, seconds):
    def used():
        return node.usage()[0], node.report()["bpf_ns"] / 1e9

    before, began, mib = used(), time.monotonic(), []
    while (left := began + seconds - time.monotonic()) > 0:
        time.sleep(min(left, MEMORY_EVERY_S))
        mib.append(node.usage()[1])
    probe, bpf = ((now - then) / seconds / os.cpu_count() for now, then in zip(used(), before, strict=True))
    return f"probe {probe:.2%} and BPF {bpf:.2%} of {os.cpu_count()} cores, {statistics.median(mib):.0f} MiB (at most {max(mib):.0f}), lost {node.counts('lost')}"


def mixed(node, folder, seconds, names):
    chosen = [program for program in programs(folder) if re.search(names, program[0])]
    with contextlib.ExitStack() as stack:
        processes = [stack.enter_context(running(command)) for _, command, *_ in chosen]
        until("the first window", lambda: node.stacks(processes[0].pid))
        since = time.time()
        print(f"{len(chosen)} busy programs, {seconds} s: {cost(node, seconds)}")
        for (name, _, _, pattern), process in zip(chosen, processes, strict=True):
            stacks = node.stacks(process.pid, since)
            print(
                f"  {name}: {count(stacks)} samples, {1 - count(stacks, INCOMPLETE) / count(stacks):.2%} whole and named, "
                f"{count(stacks, pattern) / count(stacks):.2%} with the expected calls"
            )


def churn(node, folder, seconds):
    def table():
        return {key: node.report()[key] for key in ("rows_used", "processes")}

    def forks():
        return int(re.search(r"processes (\d+)", Path("/proc/stat").read_text())[1])

    time.sleep(20)
    before, started = table(), forks()
    # 50,000 processes a minute, and the compiler's.
    with (
        two_pods(folder, 2400, 0),
        running(["sh", "-c", f"while :; do gcc -O2 -o /dev/null {HERE}/chain.c; sleep 1; done"]),
    ):
        print(
            f"compiling, {seconds} s: {cost(node, seconds)}; {(forks() - started) * 60 // seconds} processes a minute"
        )
        during = table()
        print(f"  samples by pod: {attribution(node)}")
    # Rows stay for a minute after their last process.
    time.sleep(75)
    print(f"  before {before}, during {during}, after {table()}, refused {node.counts('files_refused')}")


def off_cpu(node, _folder, seconds):
    with running(["/usr/bin/python3", HERE / "sleep.py"]) as process:
        print(f"off-CPU, {seconds} s: {cost(node, seconds)}")
        stacks = node.stacks(process.pid, 0, "off_cpu")
    print(f"  the function that sleeps 25 % of the time has {count(stacks, 'short_wait') / count(stacks, '_wait'):.1%}")


LANES = {
    "runtimes": partial(mixed, names=r"^Go|^/usr/bin/(python3|java|node)$"),
    "native": partial(mixed, names=r"^(C|C\+\+|Rust)$"),
    "off-cpu": off_cpu,
    "churn": churn,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--lanes", nargs="+", choices=LANES, default=LANES)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        stack.callback(BPF_STATS.write_text, BPF_STATS.read_text())
        BPF_STATS.write_text("1")
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        build(folder)
        for lane in options.lanes:
            with Node(options.binaries, *(["--off-cpu-ms=10"] if lane == "off-cpu" else [])) as node:
                until("a status", node.report)
                LANES[lane](node, folder, options.seconds)


if __name__ == "__main__":
    main()
