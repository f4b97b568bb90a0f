#!/usr/bin/env python3
"""Fails if Rust code does several steps in one statement by way of a tuple. Clippy has no lint for that.

A tuple that a call returns may be destructured, and `if let` and `let ... else` may match several values at once.
"""

import re
import sys
from collections.abc import Iterator

from rust_source import ROOT, code_of, end_of_group, files, line_of

BINDING = "bind each value in a `let` of its own"
ASSIGNMENT = "assign each value in a statement of its own"
PARAMETER = "replace the tuple with separate parameters, or with a struct"


def is_tuple(code: str, start: int) -> bool:
    """Returns whether the parenthesis at `start` holds several elements."""
    end = end_of_group(code, start) - 1
    offset = start + 1
    while offset < end:
        if code[offset] == ",":
            return bool(code[offset + 1 : end].strip())
        offset = end_of_group(code, offset) if code[offset] in "([{" else offset + 1
    return False


def tuple_statements(code: str) -> Iterator[tuple[int, str]]:
    for found in re.finditer(r"(?:^|=>)\s*(let )?(\()", code, re.MULTILINE):
        target = found.start(2)
        value = re.compile(r"\s*(?::[^=;]*)?=\s*\(").match(code, end_of_group(code, target))
        if not value or not is_tuple(code, target) or not is_tuple(code, value.end() - 1):
            continue
        if re.compile(r"\s*[;,}]").match(code, end_of_group(code, value.end() - 1)):
            yield target, BINDING if found[1] else ASSIGNMENT


def tuple_parameters(code: str) -> Iterator[tuple[int, str]]:
    for found in re.finditer(r"\bfn \w+(?:<[^{;]*?>)?\(", code):
        start = found.end() - 1
        for pattern in re.finditer(r"[(,]\s*&?\([^()]*,[^()]*\):(?!:)", code[start : end_of_group(code, start)]):
            yield start + pattern.end(), PARAMETER


def main() -> int:
    count = 0
    for source in files():
        code = code_of(source.read_text())
        for offset, advice in [*tuple_statements(code), *tuple_parameters(code)]:
            count += 1
            print(f"{source.relative_to(ROOT)}:{line_of(code, offset)}: {advice}")
    print(f"{count} tuples that hide several steps")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
