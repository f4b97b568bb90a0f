"""`make bench-probe`: measures the probe's CPU and memory, and checks that its table shrinks after short processes."""

import argparse
import contextlib
import os
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from .node import Node, until
from .pods import attribution, two_pods
from .programs import HERE, build, programs
from .stacks import INCOMPLETE, count

BPF_STATS = Path("/proc/sys/kernel/bpf_stats_enabled")
MEMORY_INTERVAL_S = 20


def cost(node: Node, seconds: int) -> str:
    def used() -> tuple[float, float]:
        return node.usage()[0], node.report()["bpf_ns"] / 1e9

    before, end, mib, cores = used(), time.monotonic() + seconds, [], os.cpu_count() or 1
    # This is the measurement window.
    while (remaining := end - time.monotonic()) > 0:
        time.sleep(min(remaining, MEMORY_INTERVAL_S))
        mib.append(node.usage()[1])
    probe, bpf = ((now - then) / seconds / cores for now, then in zip(used(), before))
    memory = f"{statistics.median(mib):.0f} MiB (at most {max(mib):.0f})"
    return f"probe {probe:.2%} and BPF {bpf:.2%} of {cores} cores, {memory}, lost {node.counts('lost')}"


def mixed(node: Node, directory: Path, seconds: int, names: str) -> None:
    chosen = [program for program in programs(directory) if re.search(names, program[0])]
    processes = [node.enter_context(node.run(*command)) for _, command, *_ in chosen]
    until("the first window", lambda: node.stacks(processes[0].child.pid))
    since = time.time()
    print(f"{len(chosen)} busy programs, {seconds} s: {cost(node, seconds)}")
    for (name, _, _, pattern), process in zip(chosen, processes):
        stacks = node.stacks(process.child.pid, since)
        complete, expected = 1 - count(stacks, INCOMPLETE) / count(stacks), count(stacks, pattern) / count(stacks)
        print(f"  {name}: {count(stacks)} samples, {complete:.2%} complete, {expected:.2%} with the expected calls")


def churn(node: Node, directory: Path, seconds: int) -> None:
    def table() -> dict[str, int]:
        return {key: node.report()[key] for key in ("rows_used", "processes")}

    def forks() -> int:
        return int(re.findall(r"processes (\d+)", Path("/proc/stat").read_text())[0])

    # The probe needs some time to load the tables of running programs, and does not report when it has finished.
    time.sleep(20)
    before, forks_before = table(), forks()
    compile_forever = f"while :; do gcc -O2 -o /dev/null {HERE}/chain.c; sleep 1; done"
    # The two pods start 50,000 processes per minute.
    with two_pods(node, directory, 2400, 0), node.run("sh", "-c", compile_forever):
        figures = cost(node, seconds)
        print(f"compiling, {seconds} s: {figures}; {(forks() - forks_before) * 60 // seconds} processes per minute")
        during = table()
        print(f"  samples by pod: {attribution(node)}")
    # The probe keeps rows for a minute after their last process has exited.
    time.sleep(75)
    print(f"  before {before}, during {during}, after {table()}, refused {node.counts('files_refused')}")


def off_cpu(node: Node, _: Path, seconds: int) -> None:
    with node.run("/usr/bin/python3", HERE / "sleep.py") as process:
        print(f"off-CPU, {seconds} s: {cost(node, seconds)}")
        stacks = node.stacks(process.child.pid, 0, "off_cpu")
    print(f"  the function that sleeps 25 % of the time has {count(stacks, 'short_wait') / count(stacks, '_wait'):.1%}")


LANES: dict[str, Callable[[Node, Path, int], None]] = {
    "runtimes": partial(mixed, names=r"^Go(,| with C)|^/usr/bin/(python3|java|node)$"),
    "native": partial(mixed, names=r"^(C|C\+\+|Rust)$"),
    "off-cpu": off_cpu,
    "churn": churn,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--lanes", nargs="+", choices=LANES, default=LANES)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        stack.callback(BPF_STATS.write_text, BPF_STATS.read_text())
        BPF_STATS.write_text("1")
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        build(directory)
        for lane in options.lanes:
            with Node(options.binaries, *(["--off-cpu-ms=10"] if lane == "off-cpu" else [])) as node:
                until("the probe's first status", node.report)
                LANES[lane](node, directory, options.seconds)


if __name__ == "__main__":
    main()
