"""Profiles a program in each language with the built probe and gateway.

The stacks must be complete, with the right names in the order of the calls. A program with forged runtime structures or
a hostile map file must not affect the others. BULKHEAD_BUILT may name a directory with the compiled programs.

The guests of kernels.sh have no pytest, so these tests use only `unittest`. pytest runs them too.
"""

import os
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest import SkipTest, TestCase

from testkit.process import Process

from . import situations
from .node import Node, until
from .pods import attribution, cgroup_root, two_pods
from .programs import HERE, JAVA, NATIVE, build, programs, runtimes
from .reclaim import evict_files
from .stacks import INCOMPLETE, SAMPLES, SHARE_MIN, check, count, measure


def binaries() -> Path:
    return Path(os.environ["BULKHEAD_BIN_DIR"])


def disabled_features(node: Node) -> dict[str, str]:
    features = until("the probe", lambda: node.report("hello"))["features"]
    return {feature["name"]: feature["reason"] for feature in features if not feature["on"]}


def program(node: Node, directory: Path, name: str) -> str:
    _, command, required, pattern = next(one for one in programs(directory) if one[0] == name)
    if not (required.is_absolute() and required.exists()) or command[0] in ("java", "dotnet"):
        raise SkipTest("it is not installed")

    with node.run(*command) as process:
        stacks = measure(node, process, pattern, SAMPLES)
    for leftover in (f"/tmp/perf-{process.child.pid}.map", f"/tmp/jit-{process.child.pid}.dump"):
        Path(leftover).unlink(missing_ok=True)
    return check(stacks, pattern)


def forged_runtime_structures(node: Node, directory: Path) -> str:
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


def off_cpu(node: Node, _: Path) -> str:
    with node.run("/usr/bin/python3", HERE / "sleep.py") as process:
        measure(node, process, "long_wait.*nanosleep", 10_000, "off_cpu")
        until(
            "the other function", lambda: count(node.stacks(process.child.pid, 0, "off_cpu"), "short_wait.*nanosleep")
        )
    return "both sleeping functions are named"


def sender_without_a_pid(node: Node, _: Path) -> str:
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


def java_with_evicted_pages(node: Node, directory: Path) -> str:
    if not (directory / "Chain.class").exists():
        raise SkipTest("Java is not installed")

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
            raise SkipTest("this kernel cannot evict the pages of another process")
        since = time.time() + 1
        until("samples", lambda: count(node.stacks(process.child.pid, since)))
        since = time.time() + 1
        until("samples", lambda: count(node.stacks(process.child.pid, since)) >= SAMPLES)
        stacks = node.stacks(process.child.pid, since)
    named = 1 - count(stacks, INCOMPLETE) / count(stacks)
    assert named >= SHARE_MIN and count(stacks, JAVA), stacks
    return f"{named:.2%} of {count(stacks)} samples have their names"


def short_processes_in_two_pods(node: Node, directory: Path) -> str:
    if not cgroup_root():
        raise SkipTest("no writable cgroup2 is mounted")

    with two_pods(node, directory, 40_000, 20_000):
        until("samples in pods", lambda: attribution(node)["right"] >= 100)
    counts = attribution(node)
    assert counts["wrong"] == 0, counts
    return str(counts)


def pid_namespace(_: Node, directory: Path) -> str:
    """The probe runs on a node that is itself a container. It must sample only the program inside that node."""
    inside, outside = (shutil.copy(directory / "c", directory / name) for name in ("inside", "outside"))
    # The shell stays process 1, because the probe changes its user and would then not be killed with `unshare`.
    script = f'nice unshare --pid --fork {inside} & "$@"; exit'
    wrapper = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script, "sh"]
    with Node(binaries(), "--window=1s", wrapper=wrapper) as node, node.run("nice", outside):

        def pids() -> dict[str, int]:
            return {one["comm"]: one["pid"] for group in node.process_groups() for one in group["processes"]}

        pid = until("the program in the pod", lambda: pids().get("inside"))
        assert pid < 100, f"{pid} is not a PID of the new namespace"
        until("complete stacks", lambda: count(node.stacks(pid), NATIVE) >= 50)
        assert "outside" not in pids(), pids()
    return f"the program in the pod has the PID {pid}, and the one outside is not sampled"


class Profiles(TestCase):
    """All tests share one node, so those of hostile programs come before `test_program` in the alphabet."""

    node: Node
    directory: Path

    @classmethod
    def setUpClass(cls) -> None:
        if os.geteuid() != 0:
            raise SkipTest("the probe needs root")
        scratch = cls.enterClassContext(TemporaryDirectory(dir="/var/tmp"))
        cls.directory = Path(os.environ.get("BULKHEAD_BUILT", scratch)).absolute()
        cls.node = cls.enterClassContext(Node(binaries(), "--window=1s", "--off-cpu-ms=10"))

        off = disabled_features(cls.node)
        assert "verifier" not in str(off), off
        if "cpu" in off:
            raise SkipTest(off["cpu"])
        assert "off_cpu" not in off, off
        until("the probe's first status", cls.node.report)
        build(cls.directory)

    @classmethod
    def tearDownClass(cls) -> None:
        node, status = cls.node, cls.node.report()
        capabilities = re.findall(r"CapEff:\s+0*(\w+)", Path(f"/proc/{node.probe.child.pid}/status").read_text())[0]
        print(
            f"probe: lost {node.counts('lost')}, capabilities 0x{capabilities}, disabled {[*disabled_features(node)]}"
        )
        if status["bpf_ns"]:
            print(f"{status['bpf_ns'] / sum(cpu['samples'] for cpu in status['cpus']) / 1000:.0f} us of BPF per sample")


def add_test(case: Callable[..., str], *arguments: str) -> None:
    """Adds a test that calls the function with the node and the directory, and prints the figures that it returns."""

    def test(self: Profiles) -> None:
        try:
            print(case(self.node, self.directory, *arguments))
        except AssertionError as error:
            counts = [self.node.counts(name) for name in ("files_refused", "runtime_faults")]
            error.add_note(f"{counts}\n{self.node.probe.log.read_text()[-2000:]}")
            raise

    setattr(Profiles, f"test_{case.__name__}" + "".join(f"[{argument}]" for argument in arguments), test)


for case in (
    forged_runtime_structures,
    map_files,
    off_cpu,
    sender_without_a_pid,
    closed_directory,
    java_with_evicted_pages,
    short_processes_in_two_pods,
    pid_namespace,
    situations.upgraded_library,
    situations.library_deleted_before_the_first_sample,
    situations.forks,
    situations.debug_file,
    situations.nginx_with_tls,
):
    add_test(case)
add_test(situations.dotnet_without_names, runtimes("dotnet")[0])
for dotnet in runtimes("dotnet"):
    add_test(situations.asp_net, dotnet)
for name, *_ in programs(Path()):
    add_test(program, name)
