"""Tests that steps.sh and summary.py let no failure and no unlisted skip pass."""

import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import expect_equal, run_tests
from testkit.process import run

ROOT = Path(__file__).resolve().parent.parent
TWO_TESTS = "echo 'test a::one ... ok'; echo 'test a::two ... ok'; echo 'test result: ok. 2 passed; 0 failed'"
SKIPPING_SCRIPT = """python3 -B -c 'from testkit.checks import Skipped, run_tests
def known(): raise Skipped("why")
run_tests({"known": known, "other": str}, jobs=1)'"""
CASES = {
    "passing tests": (TWO_TESTS, 0, "2 passed, 0 failed, 0 skipped"),
    "a listed skip": (f"echo 'SKIP known: no: disk [in a::one]'; {TWO_TESTS}", 0, "1 passed, 0 failed, 1 skipped"),
    "an unlisted skip": (f"echo 'SKIP known too: why [in a::one]'; {TWO_TESTS}", 1, "1 passed, 1 failed, 0 skipped"),
    "a skip of a script": (f"echo 'SKIP known: why'; {TWO_TESTS}", 0, "2 passed, 0 failed, 1 skipped"),
    "a skip in one thread": (f"echo 'SKIP known: why [in main]'; {TWO_TESTS}", 0, "1 passed, 0 failed, 1 skipped"),
    "a skip in Python": (SKIPPING_SCRIPT, 0, "1 passed, 0 failed, 1 skipped"),
    "an ignored test": (f"echo 'test a::slow ... ignored, why'; {TWO_TESTS}", 1, "2 passed, 1 failed, 0 skipped"),
    "a step that exits": ("exit 3", 1, "0 passed, 1 failed, 0 skipped"),
    "a step that is killed": ("kill -9 $BASHPID", 1, "0 passed, 1 failed, 0 skipped"),
}


def check(command, code, closing_line):
    with TemporaryDirectory() as directory:
        Path(directory, "skips.toml").write_text('[[skip]]\nreason = "why"\nnames = ["known"]\n')
        script = """
            ROOT=$0 CARGO_TARGET_DIR=$1 PLACES=1
            . "$ROOT/scripts/lib.sh" && . "$ROOT/scripts/steps.sh"
            begin_steps trial; enqueue first eval "$2"; enqueue second true
            end_steps && python3 -B "$ROOT/scripts/summary.py" --allowed-skips "$1/skips.toml" "$RESULTS"
        """
        result = run("bash", "-c", script, ROOT, directory, command)
    expect_equal("the result", (result.returncode, result.stdout.splitlines()[-1]), (code, closing_line))


sys.exit(run_tests({name: partial(check, *case) for name, case in CASES.items()}, jobs=1))
