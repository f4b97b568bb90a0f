#!/usr/bin/env python3
"""Reports the results that steps.sh has written: failures, the slowest tests, skips, and the totals.

A test that prints `SKIP name: reason` counts as skipped and not as passed, even if only a part of it did not run. A
Rust test with `#[ignore = "slow"]` is not a skip, because `make test-slow` runs it.
"""

import re
import sys
import tomllib
from argparse import ArgumentParser
from dataclasses import dataclass
from pathlib import Path

SLOWEST_SHOWN = 10
FAILURE_LINES_SHOWN = 150
# These lines say nothing about a failure. A scenario may wait for minutes in the queue.
PROGRESS = r"\.\.\. (ok|ignored)\b|^TIME |has been running for over 60 seconds$"
SLOW = "slow"


@dataclass(frozen=True, order=True)
class Skip:
    name: str
    reason: str
    # The Rust test that has printed the line, if any.
    test: str


class Step:
    def __init__(self, file: Path) -> None:
        outcome, _, self.name = file.read_text().strip().split(" ", 2)
        self.is_ok = outcome == "ok"
        self.output = file.with_suffix(".log").read_text(errors="replace")

        lines = re.findall(r"^ *SKIP (.+?)(?:: (.*?))?(?: \[in (\S*)\])?$", self.output, re.M)
        ignored = re.findall(r"^test (\S+) \.\.\. ignored,? ?(.*)$", self.output, re.M)
        self.skips = {Skip(*parts) for parts in lines}
        self.skips |= {Skip(name, reason, "") for name, reason in ignored if reason != SLOW}
        self.slow_tests = [name for name, reason in ignored if reason == SLOW]
        # A step may be a whole suite, which ends with its own totals.
        totals = re.findall(r"^(\d+) passed, (\d+) failed(?:, \d+ skipped)?$", self.output, re.M)
        self.totals = totals[-1] if totals else None

    def passed(self) -> int:
        if self.totals:
            return int(self.totals[0])
        # Rust's runner counts a test as passed if it returns early.
        skipping = {skip.test for skip in self.skips} & set(re.findall(r"test (\S+) \.\.\. (?!FAILED)", self.output))
        # A runner with a single thread prints the result of a test directly after its skip.
        skipping.update(re.findall(r"\[in main\]\ntest (.+) \.\.\. ok$", self.output, re.M))
        return self._sum(r"^test result: .*?(\d+) passed") + self._sum(r"^ℹ pass (\d+)") - len(skipping)

    def failed(self) -> int:
        reported = self._sum(r"^test result: .*?(\d+) failed") + self._sum(r"^ℹ fail (\d+)")
        if self.totals:
            reported = int(self.totals[1])
        return reported if self.is_ok else max(reported, 1)

    def test_times(self) -> list[tuple[float, str]]:
        """A scenario prints its own time, which replaces that of the runner."""
        times = dict(re.findall(r"^test (\S+) \.\.\. \w+ <([\d.]+)s>", self.output, re.M))
        times.update(re.findall(r"^TIME (\S+) ([\d.]+)$", self.output, re.M))
        return [(float(seconds), f"{self.name}: {test}") for test, seconds in times.items()]

    def failure(self) -> str:
        lines = [line for line in self.output.splitlines() if line and not re.search(PROGRESS, line)]
        return "\n".join(lines[-FAILURE_LINES_SHOWN:])

    def _sum(self, pattern: str) -> int:
        return sum(map(int, re.findall(pattern, self.output, re.M)))


def unlisted(skips: set[Skip], allowed: Path) -> set[Skip]:
    groups = tomllib.loads(allowed.read_text())["skip"]
    names = {name for group in groups if group["reason"] for name in group["names"]}
    return {skip for skip in skips if skip.name not in names}


def section(title: str, lines: list[str]) -> None:
    if lines:
        print(f"\n== {title}", *lines, sep="\n")


def main() -> int:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path, nargs="+", help="a directory with the files of the steps")
    parser.add_argument("--allowed-skips", type=Path, help="fail on a skip that this file does not list")
    parser.add_argument("--left-out", nargs="+", metavar="STEP", help="name these steps, and count the slow tests")
    options = parser.parse_args()
    for directory in options.results:
        if not any(directory.glob("*.step")):
            parser.error(f"{directory} has no results; the output above says why no step has run")
    steps = [Step(file) for directory in options.results for file in sorted(directory.glob("*.step"))]

    times = sorted((time for step in steps for time in step.test_times()), reverse=True)
    section("the slowest tests", [f"{seconds:5.0f} s  {name}" for seconds, name in times[:SLOWEST_SHOWN]])

    skips = {skip for step in steps for skip in step.skips}
    section("skipped", sorted({f"SKIP {skip.name}: {skip.reason}" for skip in skips}))
    refused = unlisted(skips, options.allowed_skips) if options.allowed_skips else set()
    section(f"FAILED: let these run, or list them in {options.allowed_skips}", sorted({it.name for it in refused}))

    if options.left_out:
        count = sum(len(step.slow_tests) for step in steps)
        advice = f"`make test-slow` runs {count} slow Rust tests, and the tests that need further tools."
        section("left out", [advice, f"STEP=NAME selects one of: {' '.join(options.left_out)}"])

    for step in steps:
        if step.failed():
            section(f"FAILED: {step.name}", [step.failure()])

    failed = sum(step.failed() for step in steps) + len(refused)
    print(f"\n{sum(step.passed() for step in steps)} passed, {failed} failed, {len(skips - refused)} skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
