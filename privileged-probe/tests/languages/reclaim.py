"""Evicts a process's clean pages, as the kernel does with an idle process when memory is short."""

import ctypes
import os
from pathlib import Path

# Some builds of Python lack `os.pidfd_open`.
PIDFD_OPEN = 434
PROCESS_MADVISE = 440
MADV_PAGEOUT = 21


def evict_files(pid: int) -> bool:
    """Returns whether the kernel supports this, which it does since 5.10. Pages of other processes stay."""
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor = libc.syscall(PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"cannot open the process {pid}")

    is_done = False
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        if " /" in line:
            start, end = (int(address, 16) for address in line.split()[0].split("-"))
            vector = (ctypes.c_size_t * 2)(start, end - start)
            is_done |= libc.syscall(PROCESS_MADVISE, descriptor, vector, ctypes.c_size_t(1), MADV_PAGEOUT, 0) > 0
    os.close(descriptor)
    return is_done
