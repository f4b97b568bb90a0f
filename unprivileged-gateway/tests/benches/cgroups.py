"""Measures the working set of a program as the kubelet does: the memory of its cgroup without inactive file pages.

A cgroup is charged only for the pages that it reads first, so the program's executable is evicted from the page cache
before the start. Limitation: shared libraries stay charged to others.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Self

V1, V2 = Path("/sys/fs/cgroup/memory"), Path("/sys/fs/cgroup")
# `reclaim` asks for this fraction of the inactive file pages.
RECLAIMED_DIVISOR = 2


class MemoryCgroup:
    """A cgroup for the time of a `with` block. Without the permission to create one, it measures nothing."""

    def __init__(self, executable: Path) -> None:
        self.executable = executable
        self.is_v1 = (V1 / "memory.stat").exists()
        self.directory = (V1 if self.is_v1 else V2) / f"bulkhead-bench-{os.getpid()}"
        self.usage = self.directory / ("memory.usage_in_bytes" if self.is_v1 else "memory.current")

    def __enter__(self) -> Self:
        with suppress(OSError):
            self.directory.mkdir()
        with self.executable.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self.directory.rmdir()

    def wrapper(self) -> list[str]:
        """Returns the words before a command that start it in the cgroup."""
        if not self.usage.exists():
            return []
        return ["sh", "-c", f'echo $$ > {self.directory}/cgroup.procs && exec "$@"', "sh"]

    def working_set_mib(self) -> float:
        """Returns NaN if there is no cgroup."""
        if not self.usage.exists():
            return float("nan")
        return (int(self.usage.read_text()) - self.inactive_file_bytes()) / (1 << 20)

    def inactive_file_bytes(self) -> int:
        stats = dict(line.split() for line in (self.directory / "memory.stat").read_text().splitlines())
        return int(stats["inactive_file"])

    def reclaim(self) -> None:
        """Makes the kernel look for pages to reclaim, as it does when a node's page cache has filled its memory.

        Until then, all code counts as inactive. The kernel activates the code that it finds to be mapped and accessed.
        """
        if not self.usage.exists():
            return
        amount = self.inactive_file_bytes() // RECLAIMED_DIVISOR
        # The write fails if the kernel reclaims less, for which it has looked at all pages.
        with suppress(OSError):
            if not self.is_v1:
                (self.directory / "memory.reclaim").write_text(str(amount))
                return
            limit = self.directory / "memory.limit_in_bytes"
            limit.write_text(str(int(self.usage.read_text()) - amount))
            limit.write_text("-1")
