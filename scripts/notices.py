#!/usr/bin/env python3
"""Prints the licences of the crates that are linked into the programs. Usage: notices.py PROGRAM...

Most licences require their text to accompany a binary, and the MPL requires the place of the sources. The texts are
those that each crate publishes, including the ones of the C libraries within it. The web UI carries its own notices.
"""

import re
import sys
from collections import defaultdict
from pathlib import Path

from crates import Crates

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.(rs|c|h|py)$)", re.IGNORECASE)
RULE = "=" * 79


def licence_texts(directory: Path) -> set[str]:
    files = [path for path in directory.rglob("*") if LICENCE_FILE.match(path.name) and path.is_file()]
    return {path.read_text(encoding="utf-8", errors="replace").strip() for path in files}


def main(programs: list[str]) -> None:
    crates = Crates(programs)
    users: dict[str, list[str]] = defaultdict(list)
    print("Bulkhead contains the following crates. Each is listed with its licence and the place of its sources.\n")
    for id in sorted(crates.linked - crates.own):
        package = crates.packages[id]
        name = f"{package['name']} {package['version']}"
        print(f"{name}: {crates.licence(id) or 'see its text below'}, {package['repository'] or 'no repository'}")
        for text in sorted(licence_texts(Path(package["manifest_path"]).parent)):
            users[text].append(name)
    for text, names in users.items():
        print(f"\n{RULE}", *names, RULE, "", text, sep="\n")


main(sys.argv[1:])
