"""Tests that steps.sh and summary.py let no failure and no unlisted skip pass, and that a run can be continued."""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from testkit.checks import expect_equal
from testkit.process import output, run

ROOT = Path(__file__).resolve().parent.parent


def two_tests(first: str) -> str:
    """Returns a command that lets pytest run a test with this body, and one that passes."""
    source = f"import pytest\ndef test_first(): {first}\ndef test_second(): pass"
    options = "-q -o junit_logging=system-out -p no:xdist --junit-xml=$JUNIT"
    return f"cd $RESULTS && echo '{source}' >test_two.py && {sys.executable} -m pytest {options}"


CASES = {
    "passing tests": (two_tests("pass"), 0, "2 passed, 0 failed, 0 skipped"),
    "a failing test": (two_tests("assert 0"), 1, "1 passed, 1 failed, 0 skipped"),
    "a listed skip": (two_tests('pytest.skip("known: no: disk")'), 0, "1 passed, 0 failed, 1 skipped"),
    "an unlisted skip": (two_tests('pytest.skip("known")'), 1, "1 passed, 1 failed, 0 skipped"),
    "a printed skip": (two_tests('print("SKIP known too: why")'), 1, "1 passed, 1 failed, 0 skipped"),
    "a skip of a script": ("echo 'SKIP known: why'", 0, "0 passed, 0 failed, 1 skipped"),
    "a run within a step": ("begin_steps inner; step a true; end_steps", 0, "0 passed, 0 failed, 0 skipped"),
    "a failure within a step": ("begin_steps inner; step a false; end_steps", 1, "0 passed, 1 failed, 0 skipped"),
    "a step that exits": ("exit 3", 1, "0 passed, 1 failed, 0 skipped"),
    "a step that is killed": ("kill -9 $BASHPID", 1, "0 passed, 1 failed, 0 skipped"),
}


@pytest.mark.parametrize(("command", "code", "closing_line"), CASES.values(), ids=CASES)
def test_the_summary(command, code, closing_line):
    with TemporaryDirectory() as directory:
        Path(directory, "skips.toml").write_text('[[skip]]\nreason = "why"\nnames = ["known"]\n')
        script = """
            ROOT=$0 CARGO_TARGET_DIR=$1 JUNIT=
            . "$ROOT/scripts/lib.sh" && . "$ROOT/scripts/steps.sh"
            begin_steps trial; step first eval "$2"; step second true
            end_steps && python3 -B "$ROOT/scripts/summary.py" --allowed-skips "$1/skips.toml" "$RESULTS"
        """
        result = run("bash", "-c", script, ROOT, directory, command)
    expect_equal("the result", (result.returncode, result.stdout.splitlines()[-1]), (code, closing_line))


def test_a_step_has_passed_only_on_its_own_tree():
    script = """
        set -o pipefail
        ROOT=$0 CARGO_TARGET_DIR=$PWD/target JUNIT=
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
