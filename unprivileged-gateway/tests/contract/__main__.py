"""Checks that the current programs keep the interface of earlier releases and open their data. See README.md."""

import argparse
import json
import os
import re
import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from interface import HERE, accepted_examples, current_entries, is_hidden
from served import FIELD
from storage import check_archive
from testkit.checks import Test, expect, run_tests

RELEASES = sorted(path.parent for path in HERE.absolute().glob("*/http.txt"))
# Each list holds the entries that begin with these words.
LISTS = {
    "command-line": ("verb", "flag", "variable"),
    "configuration": ("key", "word", "default", "accepted"),
    "exit-codes": ("exit",),
    "http": ("http", FIELD),
    "metrics": ("metric",),
}


def recorded(*releases: Path) -> set[str]:
    return {line for release in releases for path in release.glob("*.txt") for line in path.read_text().splitlines()}


def check_interface(bin_dir: Path, directory: Path) -> None:
    current = current_entries(bin_dir, directory, recorded(*RELEASES))
    missing: list[str] = []
    for release in RELEASES:
        absent = recorded(release) - current - set(accepted_examples(bin_dir / "gateway", release))
        missing += [f"{release.name}: {entry}" for entry in sorted(absent) if not is_hidden(bin_dir, entry)]
    expect(not missing, "\n    ".join(["these entries of earlier releases are missing:", *missing]))


def record(bin_dir: Path, directory: Path, release: Path) -> None:
    added = current_entries(bin_dir, directory, recorded(*RELEASES)) - recorded(*set(RELEASES) - {release})
    added.update(accepted_examples(bin_dir / "gateway", release))
    release.mkdir(exist_ok=True)
    for name, words in LISTS.items():
        (release / f"{name}.txt").write_text(
            "".join(f"{entry}\n" for entry in sorted(added) if entry.startswith(words))
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin_dir", type=lambda path: Path(path).absolute(), help="directory of gateway and probe")
    parser.add_argument("pattern", nargs="?", default="", help="run only the tests that match this regular expression")
    parser.add_argument("--record", metavar="VERSION", help="record the interface of these programs")
    options = parser.parse_args()
    with TemporaryDirectory(prefix="bulkhead-contract-", dir="/var/tmp") as scratch:
        # The probe's user has to reach its files.
        os.chmod(scratch, 0o755)
        if options.record:
            record(options.bin_dir, Path(scratch), HERE.absolute() / options.record)
            return 0
        tests: dict[str, Test] = {"interface": partial(check_interface, options.bin_dir, Path(scratch))}
        for manifests in sorted(HERE.glob("*/storage/manifest.json")):
            for name, manifest in json.loads(manifests.read_text()).items():
                title = f"{manifests.parents[1].name}-{name}"
                archive = manifests.with_name(f"{name}.tar.zst")
                tests[title] = partial(check_archive, archive, manifest, options.bin_dir, Path(scratch, title))
        return run_tests({name: test for name, test in tests.items() if re.search(options.pattern, name)}, jobs=4)


if __name__ == "__main__":
    sys.exit(main())
