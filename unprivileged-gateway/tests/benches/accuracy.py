"""Runs `parse: auto` over logs whose right values are known, and counts the right, unknown and wrong values.

    accuracy.py GATEWAY DIRECTORY...

A directory holds files `NAME.log`, each with a file `NAME.expected`. That has an object of JSON for each line that
begins a record: `line` is its number from 1, and `time` and `level` are optional. A time is `2026-03-01T10:00:00` in
UTC, or `03-01T10:00:00` if the line has no year. The level is empty if the line has none. A file `zone` names the zone
of times that state none. `accuracy_sources.py` makes such directories from public collections.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]
VERDICTS = ("right", "unknown", "wrong")
# The two highest levels are not told apart by all collections.
SAME_LEVEL = {"critical": "fatal"}


def parsed(gateway: Path, log: Path, zone: str) -> dict[int, Json]:
    command = [str(gateway), "parse", "--format", "json", str(log)]
    output = subprocess.run(command, env={**os.environ, "TZ": zone}, capture_output=True, check=True).stdout
    return {record["line_number"]: record for record in reversed(json.loads(output)["records"])}


def verdicts(values: Json, record: Json | None) -> Iterator[tuple[str, str, str]]:
    """Yields the kind of each value, the verdict, and what was found."""
    yield "records", "right" if record else "wrong", "joined to the record before"
    if "time" in values:
        is_read = record and record["time_from"] not in ("the record before", "the moment of reading")
        found = record["time"][:19] if record and is_read else ""
        yield "times", "unknown" if not found else "right" if found.endswith(values["time"]) else "wrong", found
    if "level" in values:
        found = record and record["level"] or ""
        is_equal = SAME_LEVEL.get(found, found) == SAME_LEVEL.get(values["level"], values["level"])
        # A line without a level counts only if it gets one.
        if found or values["level"]:
            yield "levels", "right" if is_equal else "wrong" if found else "unknown", found


def measure(gateway: Path, directory: Path, shown: list[str]) -> Counter[tuple[str, str]]:
    zone = (directory / "zone").read_text().strip() if (directory / "zone").exists() else "UTC"
    counts: Counter[tuple[str, str]] = Counter()
    for log in sorted(directory.glob("*.log")):
        records = parsed(gateway, log, zone)
        lines = log.read_text(errors="replace").split("\n")
        for values in map(json.loads, log.with_suffix(".expected").read_text().splitlines()):
            for kind, verdict, found in verdicts(values, records.get(values["line"])):
                counts[kind, verdict] += 1
                if verdict in shown:
                    print(f"{verdict} {kind} {log.name} {values} {found}: {lines[values['line'] - 1][:200]!r}")
    return counts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("gateway", type=Path)
    parser.add_argument("directories", type=Path, nargs="+")
    parser.add_argument("--show", action="append", choices=VERDICTS, default=[], help="print the lines with a verdict")
    settings = parser.parse_args()
    results = {directory: measure(settings.gateway, directory, settings.show) for directory in settings.directories}
    print("| directory | values | right | unknown | wrong |\n|---|---|---|---|---|")
    for directory, counts in results.items():
        if not counts:
            sys.exit(f"{directory} has no file NAME.log with expected values")
        for kind in dict.fromkeys(kind for kind, _ in counts):
            print(f"| {directory.name} | {kind} | " + " | ".join(f"{counts[kind, one]:,}" for one in VERDICTS) + " |")
    return int(any(verdict == "wrong" for counts in results.values() for _, verdict in counts))


if __name__ == "__main__":
    sys.exit(main())
