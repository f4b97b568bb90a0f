"""Runs the built probe and gateway on this kernel, and queries the stacks that they report."""

import re
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

from testkit.checks import expect, wait_for
from testkit.net import Json, request
from testkit.process import Process, cpu_seconds
from testkit.programs import Gateway, Probe

T = TypeVar("T")
# Each folded stack is paired with its number of samples.
Stacks = list[tuple[str, int]]


def until(what: str, poll: Callable[[], T | None]) -> T:
    """Emulated machines are slow, so the timeout is long and polling leaves most of the CPU to the programs."""
    return wait_for(what, poll, 240, interval=0.5, idle_factor=4, retry_on=())


class Node(ExitStack):
    def __init__(self, binaries: Path, *flags: str, wrapper: Sequence[str] = ()) -> None:
        super().__init__()
        with ExitStack() as stack:
            self.directory, self.numbers = Path(stack.enter_context(TemporaryDirectory(dir="/var/tmp"))), count()
            probe = Probe(binaries / "probe", self.directory, "--no-logs", *flags)
            sections = {"probe": {"socket": probe.socket}, "profiles": {"cpu": {}}, "local_view": {}}
            self.probe = stack.enter_context(probe).start(*wrapper)
            self.gateway = stack.enter_context(Gateway(binaries / "gateway", self.directory, **sections))
            self.gateway.start().wait_ready()
            self.push(stack.pop_all())

    def run(self, program: Path | str, *arguments: object) -> Process:
        return Process(program, self.directory, *arguments, name=f"{Path(program).name}-{next(self.numbers)}").start()

    def report(self, part: str = "status") -> Json:
        self.probe.expect_running()
        return self.gateway.get("/api/v1/probe").json()[part]

    def counts(self, name: str) -> dict[str, int]:
        return {entry["name"]: entry["value"] for entry in self.report().get(name, []) if entry["value"]}

    def process_groups(self) -> Json:
        return self.gateway.get("/api/v1/processes").json()["groups"]

    def explanations(self, pid: int, reason: str) -> str:
        """Returns what the profile of a process says about one reason for which it is incomplete."""
        parts = self.gateway.get(f"/api/v1/profile?pid={pid}").json().get("incomplete", [])
        return " ".join(f"{part['cause']} {part['remedy']}" for part in parts if part["reason"] == reason)

    def stacks(self, process: int | str, since: float = 0, kind: str = "cpu") -> Stacks:
        """Returns the stacks of the process with a PID, or of all processes with a name."""
        selection = f"pid={process}" if isinstance(process, int) else f"service={process}"
        query = f"format=folded&lines=1&{selection}&from_ms={int(since * 1000)}&kind={kind}"
        response = request(self.gateway.url(f"/api/v1/profile?{query}"))
        expect(response.status in (200, 404), response.text())
        lines = response.text().splitlines() if response.status == 200 else []
        return [(stack, int(samples)) for stack, _, samples in (line.rpartition(" ") for line in lines)]

    def usage(self) -> tuple[float, float]:
        """Returns the CPU seconds and the MiB of the probe and its parsers, including the kernel's BPF maps."""
        pid, seconds = self.probe.child.pid, 0.0
        maps: dict[str, int] = {}
        for info in Path(f"/proc/{pid}/fdinfo").iterdir():
            with suppress(OSError):
                sizes = re.findall(r"memlock:\s+(\d+)\nmap_id:\s+(\d+)", info.read_text())
                maps |= {id: int(size) for size, id in sizes}
        mib = sum(maps.values()) / 2**20
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                parent = (process / "stat").read_text().rpartition(")")[2].split()[1]
                if str(pid) in (process.name, parent):
                    seconds += sum(cpu_seconds(int(process.name)))
                    mappings = re.findall(r"(.*)\nSize:(?s:.*?)\nPss: +(\d+)", (process / "smaps").read_text())
                    mib += sum(int(kib) for name, kib in mappings if "bpf-map" not in name) / 1024
        return seconds, mib
