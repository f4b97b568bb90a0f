"""Finds the crates that programs of the workspace are built from, with `cargo metadata`.

Features are resolved for the whole workspace, so a crate may be listed that one program alone would not use.
"""

import json
import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
Json = dict[str, Any]


class Crates:
    """The crates of some programs for this machine's platform. A crate is identified by its package ID."""

    def __init__(self, programs: list[str]) -> None:
        host = subprocess.check_output(["rustc", "-vV"], text=True).partition("host:")[2].split()[0]
        command = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", host]
        metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
        self.packages: dict[str, Json] = {package["id"]: package for package in metadata["packages"]}
        self.dependencies: dict[str, list[Json]] = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
        self.own: set[str] = set(metadata["workspace_members"])
        self.roots = [id for id in sorted(self.own) if any(name in programs for name in self._targets(id, "bin"))]
        if len(self.roots) != len(programs):
            raise SystemExit(f"error: at least one of {', '.join(programs)} is not a program of this workspace")
        self.linked = self._reach(with_build=False)
        # These include the crates that only run during the build.
        self.used = self._reach(with_build=True)

    def licence(self, id: str) -> str:
        """Returns an SPDX expression, or an empty text. Older crates write `MIT/Apache-2.0`, which is not valid."""
        written = self.packages[id]["license"] or ""
        return " ".join(written.replace("/", " OR ").split())

    def _targets(self, id: str, kind: str) -> list[str]:
        return [target["name"] for target in self.packages[id]["targets"] if kind in target["kind"]]

    def _reach(self, with_build: bool) -> set[str]:
        found = set(self.roots)
        unvisited = list(found)
        while unvisited:
            for dependency in self.dependencies[unvisited.pop()]:
                id = dependency["pkg"]
                kinds = {kind["kind"] for kind in dependency["dep_kinds"]} - {"dev"}
                is_linked = None in kinds and not self._targets(id, "proc-macro")
                if id not in found and (is_linked or with_build and kinds):
                    found.add(id)
                    unvisited.append(id)
        return found
