#!/usr/bin/env python3
"""Fails if the top-level modules of a crate depend on each other in a cycle.

A module includes its submodules, which may use each other freely. A name that the crate's root re-exports counts as a
use of the module that defines it. Test code may use any module. Arguments restrict the check to the crates in
directories of these names.

The modules within each of `DIRECTORIES` are checked in the same way, and must use nothing that its `mod.rs` defines.
"""

import re
import sys
from collections import deque
from pathlib import Path

from rust_source import ROOT, blank, code_of, end_of_group, files, line_of

DIRECTORIES = [
    "privileged-probe/src/pod_log",
    "unprivileged-gateway/cluster/peers/src/edge/receive",
    "unprivileged-gateway/sources/receive/src/probe",
]
TEST_ONLY = re.compile(r"#\[cfg\((?:any\()?test\b[^\]]*\][^;{]*[;{]")
# For each module, the modules that it uses, each with the first place of use.
Graph = dict[str, dict[str, str]]


def without_tests(code: str) -> str:
    while found := TEST_ONLY.search(code):
        end = found.end() if found.group().endswith(";") else end_of_group(code, found.end() - 1)
        code = code[: found.start()] + blank(code[found.start() : end]) + code[end:]
    return code


def first_segments(code: str, start: int) -> list[str]:
    """Returns the first segment of the path at `start`, or of each path in the braces there."""
    if code[start] != "{":
        return re.findall(r"^\w+", code[start : start + 100])
    inner = code[start + 1 : end_of_group(code, start) - 1]
    while "{" in inner:
        inner = re.sub(r"\{[^{}]*\}", "", inner)
    return re.findall(r"(?:^|,)\s*(\w+)", inner)


def owners_of_names(root_code: str) -> dict[str, str]:
    """Maps each module of the root, and each name that the root imports from one, to that module."""
    modules = re.findall(r"\bmod (\w+);", root_code)
    owners = {}
    for module, names in re.findall(r"\buse (?:crate::|self::)?(\w+)::([^;]*);", root_code):
        if module in modules:
            owners.update(dict.fromkeys(re.findall(r"(\w+)\s*(?:[,}]|$)", names), module))
    owners.update({module: module for module in modules})
    return owners


def is_test_file(path: Path) -> bool:
    return any(re.fullmatch(r"(\w+_)?(tests|testing)", part) for part in path.with_suffix("").parts)


def crate_of(root_file: Path) -> Path:
    return next(directory.parent for directory in root_file.parents if directory.name == "src")


def graph_of(root_file: Path, sources: list[Path]) -> Graph:
    owners = owners_of_names(without_tests(code_of(root_file.read_text())))
    graph: Graph = {module: {} for module in owners.values()}
    root_path = "::".join(["crate", *root_file.parent.relative_to(crate_of(root_file) / "src").parts])
    is_directory = root_file.name == "mod.rs"
    if is_directory:
        graph["mod.rs"] = dict.fromkeys(graph, str(root_file.relative_to(ROOT)))

    for source in sources:
        if not source.is_relative_to(root_file.parent):
            continue
        path = source.relative_to(root_file.parent)
        module = path.parts[0].removesuffix(".rs")
        if module not in graph or is_test_file(path):
            continue
        depth = len(path.parts) - (path.name == "mod.rs")
        code = without_tests(code_of(source.read_text()))
        for found in re.finditer(rf"(?<![\w:])(?<!\(in )(?:{root_path}::|(?:super::){{{depth}}})", code):
            for name in first_segments(code, found.end()):
                used = owners.get(name, "mod.rs" if is_directory and name != "super" else module)
                if used != module:
                    graph[module].setdefault(used, f"{source.relative_to(ROOT)}:{line_of(code, found.start())}")
    return graph


def shortest_cycle(graph: Graph, start: str) -> list[str] | None:
    paths = deque([[start]])
    seen = set()
    while paths:
        path = paths.popleft()
        for used in graph[path[-1]]:
            if used == start:
                return path
            if used not in seen:
                seen.add(used)
                paths.append([*path, used])
    return None


def cycles_of(graph: Graph) -> list[list[str]]:
    """Returns the shortest cycle through each module, each cycle once."""
    cycles: dict[frozenset[str], list[str]] = {}
    for module in graph:
        if cycle := shortest_cycle(graph, module):
            cycles.setdefault(frozenset(cycle), cycle)
    return list(cycles.values())


def main() -> int:
    sources = files()
    roots = [source for source in sources if source.name in ("lib.rs", "main.rs") and source.parent.name == "src"]
    count = 0
    for root_file in roots + [ROOT / directory / "mod.rs" for directory in DIRECTORIES]:
        crate = crate_of(root_file).name
        if sys.argv[1:] and crate not in sys.argv[1:]:
            continue
        graph = graph_of(root_file, sources)
        for cycle in cycles_of(graph):
            count += 1
            print(f"{crate}: these modules form a cycle; move what they share into a module below them")
            for module, used in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
                print(f"    {graph[module][used]}: {module} uses {used}")
    print(f"{count} cycles between the modules of {len(roots)} crates and {len(DIRECTORIES)} directories")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
