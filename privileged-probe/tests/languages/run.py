#!/usr/bin/env python3
"""Profiles a program in each language with the built probe and gateway.

The stacks must be complete, with the right names in the order of the calls. A program with forged runtime structures or
a hostile map file must not affect the others.
"""

import argparse
import os
import re
import shutil
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any

import situations
from node import Node, until
from pods import attribution, cgroup_root, two_pods
from programs import HERE, JAVA, NATIVE, build, programs, runtimes
from reclaim import evict_files
from stacks import INCOMPLETE, SHARE_MIN, check, count, measure
from testkit.checks import Skipped, Test, run_tests
from testkit.process import Process


def language(node: Node, command: list[Any], pattern: str, samples: int) -> str:
    with node.run(*command) as process:
        stacks = measure(node, process, pattern, samples)
    for leftover in (f"/tmp/perf-{process.child.pid}.map", f"/tmp/jit-{process.child.pid}.dump"):
        Path(leftover).unlink(missing_ok=True)
    return check(stacks, pattern)


def liar(node: Node, directory: Path) -> str:
    with node.run(directory / "liar") as process:
        measure(node, process, r"^\[truncated: depth];\[python];", 10)
    until(
        "each fault to be counted",
        lambda: {"too_deep", "bad_frame", "bad_name"} <= node.counts("runtime_faults").keys(),
    )
    return str(node.counts("runtime_faults"))


def map_files(node: Node, directory: Path) -> str:
    huge, outside, good = (directory / name for name in ("huge", "outside", "good"))
    for path in (huge, outside):
        path.write_text("10000000 6 wrong\n")
    os.truncate(huge, 10 << 30)
    good.write_text("10000000 6 wrong\n10000000 6 void [App] Cart::Add()\n")

    def refused() -> int:
        return node.counts("files_refused").get("executable_perf_map", 0)

    for target in (None, huge, f"/proc/{os.getpid()}/root{outside}", good):
        before = refused()
        with node.run(directory / "jit") as process:
            path = Path(f"/tmp/perf-{process.child.pid}.map")
            path.unlink(missing_ok=True)
            try:
                path.symlink_to(target) if target else os.mkfifo(path)
                measure(node, process, r"main;void \[App] Cart::Add\(\)" if target == good else r"main;\[jit]", 10)
            finally:
                path.unlink()
        if target != good:
            until(f"the probe to refuse {target}", lambda: refused() > before)
    return "a pipe, 10 GiB and a link out of the root are refused"


def off_cpu(node: Node) -> str:
    with node.run("/usr/bin/python3", HERE / "sleep.py") as process:
        measure(node, process, "long_wait.*nanosleep", 10_000, "off_cpu")
        until(
            "the other function", lambda: count(node.stacks(process.child.pid, 0, "off_cpu"), "short_wait.*nanosleep")
        )
    return "both sleeping functions are named"


def sender(node: Node) -> str:
    def service() -> Any:
        rows = node.gateway.get("/api/v1/services").json()["services"]
        return next((row for row in rows if row["name"] == "orders" and len(row["instances"]) == 2), None)

    with node.run("/usr/bin/python3", HERE / "sender.py", node.gateway.otlp_url.removeprefix("http://")):
        row = until("both workers to be matched", service)
        until("the hot function", lambda: "burn" in node.gateway.command("profile", "--service", "orders").stdout)
    assert row["cores"] > 0, row
    traces = node.gateway.get("/api/v1/traces?service=orders&limit=1000").json()["traces"]
    span = node.gateway.get(f"/api/v1/traces/{traces[-1]['trace_id']}").json()["spans"][0]
    assert span["instance"] == {"pid": int(span["name"])}, span
    return f"the service has {row['instances']}, and its first span has its own worker"


def closed_directory(node: Node, directory: Path) -> str:
    """A library below a closed directory is named if the process runs near it, or once the directory is opened."""
    home = directory / "home"
    for name in ("near", "far", "near/work"):
        (home / "projects" / name).mkdir(parents=True)
    home.chmod(0o700)

    def start(project: str, cwd: Path) -> Process:
        libraries = Path(shutil.copy(directory / "libchain.so", home / "projects" / project)).parent
        return node.run("sh", "-c", f"cd {cwd} && LD_LIBRARY_PATH={libraries} exec {directory}/library")

    def closed() -> list[str]:
        return [entry["path"] for entry in node.report().get("closed_paths", []) if str(directory) in entry["path"]]

    with start("near", home / "projects/near/work") as process:
        measure(node, process, NATIVE, 10)
        assert not closed(), closed()
    with start("far", home) as process:
        assert until("the closed directory", closed) == [str(home)]
        assert str(home) in node.probe.log.read_text()
        until("the profile to explain it", lambda: str(home) in node.explanations(process.child.pid, "no_access"))
        home.chmod(0o711)
        until("the names", lambda: count(node.stacks(process.child.pid), NATIVE))
        until("the directory to be no longer reported", lambda: not closed())
    return "the directory is reported, and names follow when it is opened"


def evicted_jvm(node: Node, directory: Path, samples: int) -> str:
    # Only pages that no other process maps are evicted, so this JVM gets its own library and archive.
    home = Path(runtimes("java")[0]).resolve().parent.parent
    for file in filter(Path.is_file, home.rglob("*")):
        copy = directory / "jvm" / file.relative_to(home)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.name in ("java", "libjvm.so", "classes.jsa"):
            with Path(shutil.copy(file, copy)).open("rb") as written:
                os.fsync(written)
        else:
            copy.symlink_to(file)
    with node.run(directory / "jvm/bin/java", "-cp", directory, "Chain") as process:
        measure(node, process, JAVA, 10)
        if not evict_files(process.child.pid):
            raise Skipped("this kernel cannot evict the pages of another process")
        since = time.time() + 1
        until("samples", lambda: count(node.stacks(process.child.pid, since)))
        since = time.time() + 1
        until("samples", lambda: count(node.stacks(process.child.pid, since)) >= samples)
        stacks = node.stacks(process.child.pid, since)
    named = 1 - count(stacks, INCOMPLETE) / count(stacks)
    assert named >= SHARE_MIN and count(stacks, JAVA), stacks
    return f"{named:.2%} of {count(stacks)} samples have their names"


def pods(node: Node, directory: Path) -> str:
    with two_pods(node, directory, 40_000, 20_000):
        until("samples in pods", lambda: attribution(node)["right"] >= 100)
    counts = attribution(node)
    assert counts["wrong"] == 0, counts
    return str(counts)


def pid_namespace(binaries: Path, directory: Path) -> str:
    """The probe runs on a node that is itself a container. It must sample only the program inside that node."""
    inside, outside = (shutil.copy(directory / "c", directory / name) for name in ("inside", "outside"))
    # The shell stays process 1, because the probe changes its user and would then not be killed with `unshare`.
    script = f'nice unshare --pid --fork {inside} & "$@"; exit'
    wrapper = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script, "sh"]
    with Node(binaries, "--window=1s", wrapper=wrapper) as node, node.run("nice", outside):

        def pids() -> dict[str, int]:
            return {one["comm"]: one["pid"] for group in node.process_groups() for one in group["processes"]}

        pid = until("the program in the pod", lambda: pids().get("inside"))
        assert pid < 100, f"{pid} is not a PID of the new namespace"
        until("complete stacks", lambda: count(node.stacks(pid), NATIVE) >= 50)
        assert "outside" not in pids(), pids()
    return f"the program in the pod has the PID {pid}, and the one outside is not sampled"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("only", nargs="?", default="", help="run only the tests that match this regular expression")
    parser.add_argument("--samples", type=int, default=150)
    parser.add_argument("--built", type=Path, help="directory with the compiled programs")
    options = parser.parse_args()
    if os.geteuid() != 0:
        print("SKIP languages: the probe needs root")
        return 0
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as scratch,
        Node(options.binaries, "--window=1s", "--off-cpu-ms=10") as node,
    ):
        features = until("the probe", lambda: node.report("hello"))["features"]
        off = {feature["name"]: feature["reason"] for feature in features if not feature["on"]}
        assert "verifier" not in str(off), off
        if "cpu" in off:
            print(f"SKIP languages: {off['cpu']}")
            return 0
        assert "off_cpu" not in off, off
        until("the probe's first status", node.report)
        directory = (options.built or Path(scratch)).absolute()
        build(directory)
        tests: dict[str, Test] = {
            "forged runtime structures": partial(liar, node, directory),
            "map files": partial(map_files, node, directory),
            "off-CPU": partial(off_cpu, node),
            "a sender without a PID": partial(sender, node),
            "a closed directory": partial(closed_directory, node, directory),
            "a node in a PID namespace": partial(pid_namespace, options.binaries, directory),
        }
        tests |= situations.tests(node, directory, options.samples)
        if (directory / "Chain.class").exists():
            tests["java with evicted pages"] = partial(evicted_jvm, node, directory, options.samples)
        else:
            print("SKIP languages, java with evicted pages: it is not installed")
        if cgroup_root():
            tests["short processes in two pods"] = partial(pods, node, directory)
        else:
            print("SKIP languages, pods: no writable cgroup2 is mounted")
        for name, command, required, pattern in programs(directory):
            if required.is_absolute() and required.exists() and command[0] not in ("java", "dotnet"):
                tests[name] = partial(language, node, command, pattern, options.samples)
            else:
                print(f"SKIP languages, {name}: it is not installed")
        code = run_tests({name: test for name, test in tests.items() if re.search(options.only, name)}, jobs=2)
        status = node.report()
        capabilities = re.findall(r"CapEff:\s+0*(\w+)", Path(f"/proc/{node.probe.child.pid}/status").read_text())[0]
        cost = status["bpf_ns"] / sum(cpu["samples"] for cpu in status["cpus"]) / 1000
        summary = f"probe: lost {node.counts('lost')}, capabilities 0x{capabilities}, disabled {sorted(off)}"
        print(summary + (f", {cost:.0f} us of BPF per sample" if cost else ""))
        if code:
            print(node.counts("files_refused"), node.counts("runtime_faults"), node.probe.log.read_text()[-2000:])
        return code


if __name__ == "__main__":
    sys.exit(main())
