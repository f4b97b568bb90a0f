#!/usr/bin/env python3
"""Fails when a log record takes a fifth more instructions than recorded here.

Callgrind counts them, which needs no hardware counter and does not depend on the machine's load. The counts are those of the `ci` profile on
x86-64; another compiler moves them by some per cent.
"""

import platform
import subprocess
import sys
import tempfile
from pathlib import Path

# Functions of the example `transcode_bench`, and their instructions a record.
RECORDED = {"validate": 4221, "transcode": 6983}
ALLOWED = 1.2
# One round and two of warm-up, of 8 requests with 1,000 records.
RECORDS = 3 * 8 * 1000


def count(program: Path, function: str) -> float:
    with tempfile.NamedTemporaryFile("r") as profile:
        subprocess.run(
            [
                "valgrind",
                "-q",
                "--tool=callgrind",
                f"--callgrind-out-file={profile.name}",
                f"--toggle-collect=transcode_bench::{function}",
                program,
                "1",
            ],
            check=True,
            stdout=subprocess.DEVNULL,
        )
        return next(int(line.split()[1]) for line in profile if line.startswith("summary:")) / RECORDS


def main() -> int:
    if platform.machine() != "x86_64":
        print("SKIP instructions: they are recorded for x86-64 only")
        return 0
    failed = 0
    for function, recorded in RECORDED.items():
        counted = count(Path(sys.argv[1]) / "examples/transcode_bench", function)
        # Far fewer means that the work has moved out of the function, or that the record is too generous.
        is_ok = recorded / 2 <= counted <= recorded * ALLOWED
        failed += not is_ok
        advice = "ok" if is_ok else f"FAILED; if that is intended, change RECORDED in {__file__}"
        print(f"{function}: {counted:.0f} instructions a record, recorded {recorded} ... {advice}")
    return failed


if __name__ == "__main__":
    sys.exit(main())
