"""Finds the files that a build reads, so that a test can compare them with nix/source.toml without building in Nix."""

import json
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from host import ROOT
from testkit.process import output

LISTS: dict[str, list[str]] = tomllib.loads((ROOT / "nix/source.toml").read_text())
# `make test-slow` has run this build, so cargo only prints its results.
BUILD = "cargo test --locked --workspace --profile ci --no-run --tests --message-format json"


def tracked(*paths: str) -> set[str]:
    return set(output("git", "ls-files", "-z", "--", *paths, cwd=ROOT).split("\0")[:-1])


def listed(purpose: str) -> set[str]:
    return tracked(*LISTS["programs"], *LISTS[purpose]) - tracked(*LISTS["excluded"])


def read_by_builds() -> dict[str, set[str]]:
    """Returns the repository's files that the programs are built from, and those that the checks read."""
    paths: dict[str, set[Path]] = {"programs": set(), "checks": set(opened_by_unit_tests())}
    directories = {}
    for message in map(json.loads, output(*BUILD.split(), cwd=ROOT).splitlines()):
        if not message.get("package_id", "").startswith("path+"):
            continue

        if message["reason"] == "compiler-artifact":
            manifest = Path(message["manifest_path"])
            directories[message["package_id"]] = manifest.parent
            paths["programs"] |= {manifest, Path(message["target"]["src_path"])}
            paths["checks" if message["profile"]["test"] else "programs"].update(compiled(message["filenames"][0]))
        elif message["reason"] == "build-script-executed":
            printed = (Path(message["out_dir"]).parent / "run/stdout").read_text()
            watched = re.findall(r"rerun-if-changed=(.+)", printed)
            paths["programs"].update(directories[message["package_id"]] / path for path in watched)

    return {purpose: tracked(*within_repository(found)) for purpose, found in paths.items()}


def within_repository(paths: set[Path]) -> set[str]:
    return {str(path.relative_to(ROOT)) for path in map(Path.resolve, paths) if ROOT in path.parents}


def compiled(artifact: str) -> list[Path]:
    """Returns the inputs of an artifact, which the compiler lists beside it. A program is a link to that artifact."""
    path = Path(artifact)
    if path.parent.name != "out":
        others = path.parent.glob(f"build/*/*/out/{path.name.replace('-', '_')}")
        path = next(other for other in others if other.samefile(path))

    rules = path.with_name(path.stem.removeprefix("lib") + ".d").read_text()
    return [ROOT / name.replace("\\ ", " ") for name in re.findall(r"^([^#\n].*):$", rules, re.M)]


def opened_by_unit_tests() -> Iterator[Path]:
    """Yields the paths that are written relative to a crate's directory."""
    for file in tracked("*/src/*.rs"):
        for path in re.findall(r'"CARGO_MANIFEST_DIR"\)[^;"]*"/?([^"]+)"', (ROOT / file).read_text()):
            yield ROOT / file.partition("/src/")[0] / path
