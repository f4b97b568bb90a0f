"""Reads the CPU time, memory and disk writes of a process, and the load of the machine, from /proc."""

import os
import re
import time
import zlib
from contextlib import suppress
from pathlib import Path

from testkit.checks import expect
from testkit.process import Process, cpu_seconds

from .stage import Row


def scheduled_seconds(process: Process) -> float:
    """Returns the CPU time of the live threads by the scheduler's clock, which is more precise than ticks."""
    nanoseconds = 0
    for task in Path(f"/proc/{process.child.pid}/task").iterdir():
        with suppress(OSError):
            nanoseconds += int((task / "schedstat").read_text().split()[0])
    return nanoseconds / 1e9


def memory(process: Process) -> dict[str, float]:
    """Returns VmHWM, VmRSS, RssAnon and RssFile in MiB."""
    status = Path(f"/proc/{process.expect_running().child.pid}/status").read_text()
    sizes = re.findall(r"(VmHWM|VmRSS|RssAnon|RssFile):\s+(\d+)", status)
    return {name: round(int(kib) / 1024, 1) for name, kib in sizes}


def reset_peak(process: Process) -> bool:
    with suppress(OSError):
        return bool(Path(f"/proc/{process.child.pid}/clear_refs").write_text("5"))
    return False


def written_bytes(process: Process) -> int:
    """Returns 0 if the kernel does not account for I/O."""
    with suppress(OSError):
        return int(Path(f"/proc/{process.child.pid}/io").read_text().partition("\nwrite_bytes:")[2].split()[0])
    return 0


def machine_busy() -> float:
    """Returns the CPU seconds that all cores have used since boot."""
    ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
    return (sum(ticks) - ticks[3] - ticks[4]) / os.sysconf("SC_CLK_TCK")


def calibrate(core: int) -> float:
    """Returns the seconds that a fixed amount of checksum and copy work takes on one core."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    block, started = bytes(range(256)) * 4096, time.thread_time()
    for _ in range(150):
        zlib.crc32(block)
        bytearray(block)
    seconds = time.thread_time() - started
    os.sched_setaffinity(0, allowed)
    return seconds


class Meter:
    """Measures a process from now until `read`. CPU time outside of it, this script and `helpers` is foreign load."""

    def __init__(self, process: Process, *helpers: Process) -> None:
        self.process, self.helpers, self.peak_reset = process, helpers, reset_peak(process)
        self.before = self.counters()

    def counters(self) -> list[float]:
        process = self.process.expect_running()
        helpers = sum(scheduled_seconds(helper) for helper in self.helpers if helper.child.poll() is None)
        others = machine_busy() - helpers - sum(os.times()[:4])
        own = [scheduled_seconds(process), *cpu_seconds(process.child.pid), written_bytes(process)]
        return [time.monotonic(), others, *own]

    def read(self) -> Row:
        seconds, others, used, user, system, disk = (now - then for now, then in zip(self.counters(), self.before))
        # The scheduler's clock lacks the time of threads that have exited.
        if used < 0.9 * (user + system):
            used = user + system
        expect(used > 0, "the measured process used no CPU, so another process must have done the work")
        return {
            "cpu_s": used,
            "user_s": user,
            "system_s": system,
            "seconds": seconds,
            "foreign_load": round(max((others - used) / seconds, 0), 3),
            "peak_reset": self.peak_reset,
            "disk_bytes": disk,
            **memory(self.process),
        }
