#!/usr/bin/env python3
"""Profiles a program of each language with the built probe and gateway. Guarantees whole stacks with the right names, in the order of the calls,
and that a program which lies about its runtime or its map file harms no other."""

import argparse
import json
import os
import re
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from node import Node, running, until
from pods import attribution, cgroup_root, two_pods
from programs import HERE, NATIVE, build, programs

INCOMPLETE = r"\[(truncated|python|java|javascript|php|ruby|unknown)"
# A few hundred samples cannot tell 99 % from 100 %; `make bench-probe` takes more.
SHARE_MIN = 0.9


def count(stacks, pattern=""):
    return sum(samples for stack, samples in stacks if re.search(pattern, stack))


def measure(node, process, pattern, samples, kind="cpu"):
    """Stacks from the second window after the first right one."""
    # On an emulated machine a parser needs a processor to itself to keep its time limit.
    os.setpriority(os.PRIO_PROCESS, process.pid, 19)

    def has(least, since):
        assert process.poll() is None, f"{process.args} has ended"
        stacks = node.stacks(process.pid, since, kind)
        assert kind != "cpu" or count(stacks, pattern) or count(stacks) < 2000, (
            f"never {pattern}, but {max(stacks, key=lambda found: found[1])}"
        )
        return count(stacks, pattern) >= least and stacks

    until(pattern, lambda: has(1, 0))
    since = time.time() + 1
    return until(f"{samples} samples of {pattern}", lambda: has(samples, since))


def language(node, command, pattern, samples):
    with running(command) as process:
        stacks = measure(node, process, pattern, samples)
    for left in (f"/tmp/perf-{process.pid}.map", f"/tmp/jit-{process.pid}.dump"):
        Path(left).unlink(missing_ok=True)
    whole = 1 - count(stacks, INCOMPLETE) / count(stacks)
    # Compilers and collectors have threads of their own.
    own = [
        (stack, samples)
        for stack, samples in stacks
        if not re.search(r"Thread::call_run|PlatformWorkerThread|runtime\.(mstart|mcall)", stack)
    ]
    right = count(own, pattern) / count(own)
    figures = f"{count(stacks)} samples, {whole:.2%} whole and named, {right:.2%} with the expected calls"
    wrong = sorted(
        (
            (samples, stack)
            for stack, samples in stacks
            if re.search(INCOMPLETE, stack) or not re.search(pattern, stack)
        ),
        reverse=True,
    )
    assert min(whole, right) >= SHARE_MIN, f"{figures}: {wrong[:2]}"
    return figures


def liar(node, folder):
    with running([folder / "liar"]) as process:
        measure(node, process, r"^\[truncated: depth];\[python];", 10)
    until("a count of each lie", lambda: {"too_deep", "bad_frame", "bad_name"} <= node.counts("runtime_faults").keys())
    return str(node.counts("runtime_faults"))


def map_files(node, folder):
    huge, outside, good = (folder / name for name in ("huge", "outside", "good"))
    for path in (huge, outside):
        path.write_text("10000000 6 wrong\n")
    os.truncate(huge, 10 << 30)
    good.write_text("10000000 6 wrong\n10000000 6 void [App] Cart::Add()\n")
    for target in (None, huge, f"/proc/{os.getpid()}/root{outside}", good):
        before = node.counts("files_refused").get("executable_perf_map", 0)
        with running([folder / "jit"]) as process:
            path = Path(f"/tmp/perf-{process.pid}.map")
            path.unlink(missing_ok=True)
            try:
                path.symlink_to(target) if target else os.mkfifo(path)
                measure(node, process, r"main;void \[App] Cart::Add\(\)" if target == good else r"main;\[jit]", 10)
            finally:
                path.unlink()
        if target != good:
            until(
                f"a refusal of {target}",
                lambda before=before: node.counts("files_refused").get("executable_perf_map", 0) > before,
            )
    return "a pipe, 10 GiB and a link out of the root are refused"


def off_cpu(node):
    with running(["/usr/bin/python3", HERE / "sleep.py"]) as process:
        measure(node, process, "long_wait.*nanosleep", 10_000, "off_cpu")
        until("the other function", lambda: count(node.stacks(process.pid, 0, "off_cpu"), "short_wait.*nanosleep"))
    return "both sleeping functions are named"


def pods(node, folder):
    with two_pods(folder, 40_000, 20_000):
        until("samples in pods", lambda: attribution(node)["right"] >= 100)
    counts = attribution(node)
    assert counts["wrong"] == 0, counts
    return str(counts)


def pid_namespace(binaries, folder):
    """The probe is on a node that is itself a container. One program runs in a pod of that node, and one outside of it."""
    inside, outside = (shutil.copy(folder / "c", folder / name) for name in ("inside", "outside"))
    # The shell stays process 1, because the probe changes its user and would then not be killed with `unshare`.
    on_node = [
        "unshare",
        "--pid",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-c",
        f'nice unshare --pid --fork {inside} & "$@"; exit',
        "sh",
    ]
    with Node(binaries, "--window=1s", before=on_node) as node, running(["nice", outside]):

        def pids():
            return {
                process["comm"]: process["pid"]
                for group in json.loads(node.get("processes"))["groups"]
                for process in group["processes"]
            }

        pid = until("the program in the pod", lambda: pids().get("inside"))
        assert pid < 100, f"{pid} is not an id of the new namespace"
        until("whole stacks", lambda: count(node.stacks(pid), NATIVE) >= 50)
        assert "outside" not in pids(), pids()
    return f"the program in the pod has the id {pid}, and the one outside is not sampled"


def check(name, run, *arguments):
    try:
        print(f"test {name} ... ok: {run(*arguments)}", flush=True)
        return True
    except AssertionError as error:
        print(f"test {name} ... FAILED: {error}", flush=True)
        return False


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("only", nargs="?", default="", help="a pattern of the tests' names")
    parser.add_argument("--samples", type=int, default=150)
    parser.add_argument("--built", type=Path, help="a folder with the compiled programs")
    options = parser.parse_args()
    if os.geteuid() != 0:
        return print("SKIP languages: the probe needs root")
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as scratch,
        Node(options.binaries, "--window=1s", "--off-cpu-ms=10") as node,
    ):
        off = {
            feature["name"]: feature["reason"]
            for feature in until("the probe", lambda: node.report("hello"))["features"]
            if not feature["on"]
        }
        assert "verifier" not in str(off), off
        if "cpu" in off:
            return print(f"SKIP languages: {off['cpu']}")
        assert "off_cpu" not in off, off
        until("a status", node.report)
        folder = options.built or Path(scratch)
        build(folder)
        tests = [
            ("a program that lies", liar, node, folder),
            ("map files", map_files, node, folder),
            ("off-CPU", off_cpu, node),
        ]
        tests.append(("a node in a PID namespace", pid_namespace, options.binaries, folder))
        if cgroup_root():
            tests.append(("short processes in two pods", pods, node, folder))
        else:
            print("SKIP languages, pods: no writable cgroup2 is mounted")
        for name, command, needed, pattern in programs(folder):
            if needed.is_absolute() and needed.exists() and command[0] != "java":
                tests.append((name, language, node, command, pattern, options.samples))
            else:
                print(f"SKIP languages, {name}: it is not installed")
        with ThreadPoolExecutor(2) as pool:
            results = list(
                pool.map(lambda test: check(*test), (test for test in tests if re.search(options.only, test[0])))
            )
        status = node.report()
        held = re.search(r"CapEff:\s+0*(\w+)", Path(f"/proc/{node.probe.pid}/status").read_text())[1]
        cost = status["bpf_ns"] / sum(cpu["samples"] for cpu in status["cpus"]) / 1000
        print(
            f"probe: lost {node.counts('lost')}, capabilities 0x{held}, off {sorted(off)}"
            + (f", {cost:.0f} us of BPF a sample" if cost else "")
        )
        if not all(results):
            print(node.counts("files_refused"), node.counts("runtime_faults"), node.log()[-2000:])
        print(
            f"test result: {'ok' if all(results) else 'FAILED'}. {sum(results)} passed; {results.count(False)} failed"
        )
        return not all(results)


if __name__ == "__main__":
    sys.exit(main())
