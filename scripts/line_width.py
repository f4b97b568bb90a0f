#!/usr/bin/env python3
"""Checks the width of the lines that formatters do not wrap. Usage: line_width.py [PATH...]"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

WIDTH = 120
SUFFIXES = ".c .h .md .mjs .nix .py .rs .sh .toml .tpl .ts .yaml .yml".split()

# These files are generated, or hold what other programs and earlier releases wrote.
EXEMPT = re.compile(r"/(dist|golden|contract/[0-9.]+)/|convert/tests/.*\.(report\.md|gateway\.yaml)$")

STRING = r'"(?:\\.|[^"\\])*"'
RAW_STRING = r'\bb?r(?P<hashes>#*)".*?"(?P=hashes)'
COMMENT = r"//[^\n]*(?:\n *//[^\n]*)*|/\*.*?\*/"
RUST_TOKEN = rf"{COMMENT}|{RAW_STRING}|'\\?.'|{STRING}"


def blank(found: re.Match[str]) -> str:
    """Replaces a match with spaces, so that offsets and line numbers stay valid."""
    return re.sub(r"[^\n]", " ", found[0])


def long_lines(text: str, suffix: str) -> Iterator[tuple[int, str]]:
    """Skips what cannot be wrapped: tables, program output, raw test data, YAML values and single long words."""
    if suffix == ".md":
        text = re.sub(r"(?ms)^ *```.*?^ *```|^( *\||    )[^\n]*", blank, text)
    elif suffix == ".rs":
        text = re.sub(RUST_TOKEN, lambda t: t[0] if t["hashes"] is None else blank(t), text, flags=re.DOTALL)
    elif suffix in (".yaml", ".yml", ".tpl", ".toml"):
        text = re.sub(r"(?m)^(?! *#).*", blank, text)
    for number, line in enumerate(map(str.rstrip, text.split("\n")), 1):
        if len(line) > WIDTH and not re.search(r"\S{90}", line):
            yield number, f"the line has {len(line)} columns; the maximum is {WIDTH}"


def main() -> int:
    problems: list[str] = []
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *sys.argv[1:]]
    for path in map(Path, subprocess.check_output(listing, text=True).splitlines()):
        if path.suffix not in SUFFIXES or EXEMPT.search(str(path)) or not path.is_file():
            continue
        text = path.read_text(errors="replace")
        problems += [f"{path}:{number}: {problem}" for number, problem in long_lines(text, path.suffix)]

    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
