"""Tests that steps.sh and summary.py let no failure and no unlisted skip pass, and that a run can be continued."""

import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import expect_equal, run_tests
from testkit.process import output, run

ROOT = Path(__file__).resolve().parent.parent
TWO_TESTS = "echo 'test a::one ... ok'; echo 'test a::two ... ok'; echo 'test result: ok. 2 passed; 0 failed'"
SKIPPING_SCRIPT = """python3 -B -c 'from testkit.checks import Skipped, run_tests
def known(): raise Skipped("why")
run_tests({"known": known, "other": str}, jobs=1)'"""
BROKEN_SCRIPT = """python3 -B -c 'from testkit.checks import run_tests
run_tests({"last": str, "broken": {}.popitem, "other": str}, jobs=1, alone=["last"])'"""
CASES = {
    "passing tests": (TWO_TESTS, 0, "2 passed, 0 failed, 0 skipped"),
    "a listed skip": (f"echo 'SKIP known: no: disk [in a::one]'; {TWO_TESTS}", 0, "1 passed, 0 failed, 1 skipped"),
    "an unlisted skip": (f"echo 'SKIP known too: why [in a::one]'; {TWO_TESTS}", 1, "1 passed, 1 failed, 0 skipped"),
    "a skip of a script": (f"echo 'SKIP known: why'; {TWO_TESTS}", 0, "2 passed, 0 failed, 1 skipped"),
    "a skip in one thread": (f"echo 'SKIP known: why [in main]'; {TWO_TESTS}", 0, "1 passed, 0 failed, 1 skipped"),
    "a skip in Python": (SKIPPING_SCRIPT, 0, "1 passed, 0 failed, 1 skipped"),
    "an exception in Python": (BROKEN_SCRIPT, 1, "2 passed, 1 failed, 0 skipped"),
    "an ignored test": (f"echo 'test a::slow ... ignored, why'; {TWO_TESTS}", 1, "2 passed, 1 failed, 0 skipped"),
    "a slow test": (f"echo 'test a::slow ... ignored, slow'; {TWO_TESTS}", 0, "2 passed, 0 failed, 0 skipped"),
    "a whole suite": (f"{TWO_TESTS}; echo '7 passed, 2 failed, 0 skipped'", 1, "7 passed, 2 failed, 0 skipped"),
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


def check_continuation():
    script = """
        set -o pipefail
        ROOT=$0 CARGO_TARGET_DIR=$PWD/target
        . "$ROOT/scripts/lib.sh" && . "$ROOT/scripts/steps.sh"
        commit() { git -c user.name=test -c user.email=test@example.com commit -q --no-gpg-sign --allow-empty -m test; }
        list() { echo "$1:" $(for name in good bad skipped killed; do has_passed $name && echo $name; done); }
        git init -q && echo target >.gitignore && git add . && commit
        {
            recorded_step good true
            recorded_step bad true && recorded_step bad false
            recorded_step skipped echo "SKIP all: why"
            recorded_step killed eval 'kill -9 $BASHPID'
        } >/dev/null
        list same
        echo >>.gitignore && list edited && git checkout -q .
        touch new && list added && rm new
        list restored
        commit && list committed
    """
    with TemporaryDirectory() as directory:
        # A hook of git sets variables that would point these commands at the project's repository.
        unset = [f"--unset={name}" for name in output("git", "rev-parse", "--local-env-vars").split()]
        passed = output("env", *unset, "bash", "-c", script, ROOT, cwd=Path(directory)).splitlines()
    expect_equal("the passed steps", passed, ["same: good", "edited:", "added:", "restored: good", "committed:"])


tests = {name: partial(check, *case) for name, case in CASES.items()}
sys.exit(run_tests({**tests, "a step has passed only on its own tree": check_continuation}, jobs=1))
