#!/usr/bin/env python3
"""Joins the reports of nextest, pytest and Node.js that steps.sh has kept: failures, skips, and the totals.

nextest cannot skip a test that has begun, and no runner can skip a part of one. Such a test, or a step, prints
`SKIP name: reason`, and does not count as passed.
"""

import re
import sys
import tomllib
from argparse import ArgumentParser
from pathlib import Path
from xml.etree import ElementTree

SLOWEST_SHOWN = 10


def printed_skips(output: str) -> dict[str, str]:
    return dict(re.findall(r"^ *SKIP (.+?)(?:: (.*))?$", output, re.M))


def skips_of(test: ElementTree.Element) -> dict[str, str]:
    skips = printed_skips(test.findtext("system-out", ""))
    for skipped in test.findall("skipped"):
        # Tests that share a reason are listed once if their message has the form `name: reason`.
        name, _, reason = skipped.get("message", "").partition(": ")
        skips |= {name: reason} if reason else {test.attrib["name"]: name}
    return skips


def has_failed(test: ElementTree.Element) -> bool:
    return any(child.tag in ("failure", "error") for child in test)


def title(test: ElementTree.Element) -> str:
    return f"{test.get('classname')} {test.get('name')}"


def section(heading: str, lines: list[str]) -> None:
    if lines:
        print(f"\n== {heading}", *lines, sep="\n")


def main() -> int:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path, nargs="+", help="a directory with the files of the steps")
    parser.add_argument("--allowed-skips", type=Path, help="fail on a skip that this file does not list")
    options = parser.parse_args()

    tests: list[ElementTree.Element] = []
    failures: list[str] = []
    skips: dict[str, str] = {}
    for directory in options.results:
        if not (logs := sorted(directory.glob("*.log"))):
            failures.append(f"{directory} has no results; the output above says why no step has run")
        for log in logs:
            reports = [*directory.glob(f"{log.stem}.xml"), *directory.glob(f"{log.stem}-alone.xml")]
            own = [test for report in reports for test in ElementTree.parse(report).iter("testcase")]
            failed = [title(test) for test in own if has_failed(test)]
            if not failed and log.with_suffix(".failed").exists():
                failed = [f"the step {log.stem}; see {log}"]
            tests += own
            failures += failed
            skips |= printed_skips(log.read_text(errors="replace"))
    for test in tests:
        skips |= skips_of(test)

    if options.allowed_skips:
        groups = tomllib.loads(options.allowed_skips.read_text())["skip"]
        for name in sorted(skips.keys() - {name for group in groups if group["reason"] for name in group["names"]}):
            failures.append(f"let `{name}` run, or list it in {options.allowed_skips}: {skips.pop(name)}")

    slowest = sorted(((float(test.get("time", 0)), title(test)) for test in tests), reverse=True)[:SLOWEST_SHOWN]
    section("the slowest tests", [f"{seconds:5.0f} s  {name}" for seconds, name in slowest])
    section("skipped", [f"SKIP {name}: {reason}" for name, reason in sorted(skips.items())])
    section("FAILED", failures)
    passed = sum(not has_failed(test) and not skips_of(test) for test in tests)
    print(f"\n{passed} passed, {len(failures)} failed, {len(skips)} skipped")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
