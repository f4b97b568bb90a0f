"""A small machine: a clock that can be advanced, a share of a core, and what a process uses of the rest."""

import os
import re
import signal
import struct
import threading
import time
from contextlib import suppress
from pathlib import Path

from testkit.process import Process, output

MIB = 1 << 20
SECOND = 1_000_000_000
# A process that has been idle may use the CPU time of this many seconds at once, as with a cgroup's period.
PERIOD_SECONDS = 0.1


class Clock:
    """The clock of the programs that are started with `wrapper`."""

    def __init__(self, directory: Path) -> None:
        library, self.file = directory / "clock.so", directory / "clock-offset"
        output("cc", "-O", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("clock.c"))
        self.file.write_bytes(bytes(8))
        self.offset = 0
        self.wrapper = ["env", f"LD_PRELOAD={library}", f"CLOCK_OFFSET_FILE={self.file}"]

    def advance(self, seconds: int) -> None:
        self.offset += seconds
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", self.offset))

    def now_ns(self) -> int:
        return time.time_ns() + self.offset * SECOND


def limit_cpu(process: Process, share: float) -> None:
    """Pauses a running process whenever it has used more than its share of a core. This needs no cgroup."""
    child = process.child
    cpu_clock = ~child.pid << 3 | 2

    def enforce() -> None:
        with suppress(OSError):
            used, paid_until = time.clock_gettime(cpu_clock), time.monotonic()
            while child.poll() is None:
                time.sleep(0.02)
                before, used = used, time.clock_gettime(cpu_clock)
                paid_until = max(paid_until, time.monotonic() - PERIOD_SECONDS) + (used - before) / share
                if (pause := paid_until - time.monotonic()) > 0:
                    child.send_signal(signal.SIGSTOP)
                    time.sleep(pause)
                    child.send_signal(signal.SIGCONT)

    threading.Thread(target=enforce, daemon=True).start()


def file_states(paths: list[Path]) -> list[os.stat_result]:
    """Omits the files that disappear meanwhile."""
    states = []
    for path in paths:
        with suppress(FileNotFoundError):
            states.append(path.stat())
    return states


def deleted_bytes(process: Process) -> int:
    """Returns the disk space of the deleted files that a process keeps open."""
    states = file_states(list(Path(f"/proc/{process.child.pid}/fd").iterdir()))
    return sum(state.st_blocks * 512 for state in states if state.st_nlink == 0)


def usage(process: Process, storage: Path) -> dict[str, float]:
    proc = Path(f"/proc/{process.child.pid}")
    status = dict(re.findall(r"(\w+):\s+(\d+)", (proc / "status").read_text()))
    files = file_states(list(storage.rglob("*")))
    return {
        "memory (MiB)": int(status["RssAnon"]) / 1024,
        "threads": int(status["Threads"]),
        "descriptors": len(list((proc / "fd").iterdir())),
        "files": len(files),
        "disk (MiB)": (sum(state.st_blocks * 512 for state in files) + deleted_bytes(process)) / MIB,
    }
