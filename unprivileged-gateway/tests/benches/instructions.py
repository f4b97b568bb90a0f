#!/usr/bin/env python3
"""Fails if a log record takes a fifth more instructions than are recorded here.

Callgrind counts them, which needs no hardware counter and does not depend on the machine's load. The counts are those
of the `ci` profile on x86-64. Another compiler version changes them by a few per cent.
"""

import platform
import sys
import tempfile
from pathlib import Path

from testkit.process import output

# These are the instructions per record of two functions in the example `transcode_bench`.
RECORDED = {"validate": 2893, "transcode": 6303}
ALLOWED = 1.2
# The example runs two warm-up rounds and one more, each with 8 requests of 1,000 records.
RECORDS = 3 * 8 * 1000


def count(program: Path, function: str) -> float:
    with tempfile.NamedTemporaryFile("r") as profile:
        flags = f"--callgrind-out-file={profile.name}", f"--toggle-collect=transcode_bench::{function}"
        output("valgrind", "-q", "--tool=callgrind", *flags, program, 1)
        return next(int(line.split()[1]) for line in profile if line.startswith("summary:")) / RECORDS


def main() -> int:
    if platform.machine() != "x86_64":
        print("SKIP instructions: they are recorded for x86-64 only")
        return 0
    failed = 0
    for function, recorded in RECORDED.items():
        counted = count(Path(sys.argv[1]) / "examples/transcode_bench", function)
        # A much lower count means that work has moved out of the function, or that RECORDED is out of date.
        is_ok = recorded / 2 <= counted <= recorded * ALLOWED
        failed += not is_ok
        advice = "ok" if is_ok else f"FAILED; if that is intended, change RECORDED in {__file__}"
        print(f"{function}: {counted:.0f} instructions per record, recorded {recorded} ... {advice}")
    return failed


if __name__ == "__main__":
    sys.exit(main())
