#!/usr/bin/env python3
"""Prints a CycloneDX 1.5 SBOM of the programs. Usage: sbom.py [PROGRAM...]

The crates come from `cargo metadata` and Cargo.lock, and the npm packages in the gateway's web UI from its lock file.
Dependencies of build scripts and macros have the scope `excluded`. Features are resolved for the whole workspace, so a
crate may be listed that one program alone would not use. cargo-cyclonedx cannot replace this script, because its
references contain the absolute path of the sources, which makes `make dist-check` fail.
"""

import base64
import json
import os
import subprocess
import sys
import tomllib
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
Json = dict[str, Any]


def web_ui() -> tuple[list[Json], dict[str, list[str]]]:
    """Returns the web UI, followed by the npm packages that are bundled into it, and the dependencies of each."""
    lock = json.loads((ROOT / "unprivileged-gateway/ui/package-lock.json").read_text())
    bundled = {directory: package for directory, package in lock["packages"].items() if not package.get("dev")}

    def name(directory: str) -> str:
        return str(bundled[directory].get("name") or directory.rpartition("node_modules/")[2])

    def reference(directory: str) -> str:
        return f"pkg:npm/{quote(name(directory))}@{bundled[directory]['version']}"

    def resolve(directory: str, dependency: str) -> str:
        """Searches the package's own node_modules and then those above it, as Node.js does."""
        candidate = f"{directory}/node_modules/{dependency}".lstrip("/")
        if candidate in bundled or not directory:
            return candidate
        return resolve(directory.rpartition("/node_modules/")[0], dependency)

    components: dict[str, Json] = {}
    dependencies: dict[str, list[str]] = {}
    for directory, package in sorted(bundled.items()):
        purl = reference(directory)
        components[purl] = {
            "type": "library",
            "bom-ref": purl,
            "name": name(directory),
            "version": package["version"],
            "scope": "required",
            "purl": purl,
            "licenses": [{"expression": package["license"]}],
        }
        if digest := package.get("integrity", "").partition("sha512-")[2]:
            components[purl]["hashes"] = [{"alg": "SHA-512", "content": base64.b64decode(digest).hex()}]
        dependencies[purl] = sorted(reference(resolve(directory, used)) for used in package.get("dependencies", {}))
    return list(components.values()), dependencies


def main(programs: list[str]) -> None:
    host = subprocess.check_output(["rustc", "-vV"], text=True).partition("host:")[2].split()[0]
    command = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", host]
    metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    locked = {
        (p["name"], p["version"]): p.get("checksum")
        for p in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    }
    roots = [
        id
        for id, p in packages.items()
        if id in metadata["workspace_members"]
        and any(t["name"] in programs and "bin" in t["kind"] for t in p["targets"])
    ]
    if len(roots) != len(programs):
        raise SystemExit(f"error: at least one of {', '.join(programs)} is not a program of this workspace")

    # The first pass finds the linked crates, and the second adds those that only run during the build.
    def reach(found, kinds):
        todo = list(found)
        while todo:
            for dependency in nodes[todo.pop()]["deps"]:
                id = dependency["pkg"]
                macro = any("proc-macro" in target["kind"] for target in packages[id]["targets"])
                if (
                    id not in found
                    and kinds & {kind["kind"] for kind in dependency["dep_kinds"]}
                    and not (macro and kinds == {None})
                ):
                    found.add(id)
                    todo.append(id)
        return found

    linked = reach(set(roots), {None})
    everything = reach(set(linked), {None, "build"})

    def reference(id):
        return f"pkg:cargo/{packages[id]['name']}@{packages[id]['version']}"

    def component(id):
        package = packages[id]
        entry = {
            "type": "application" if id in roots else "library",
            "bom-ref": reference(id),
            "name": package["name"],
            "version": package["version"],
            "scope": "required" if id in linked else "excluded",
            "purl": reference(id),
        }
        if checksum := locked.get((package["name"], package["version"])):
            entry["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        if package["license"]:
            # Older crates write `MIT/Apache-2.0`, which is not a valid SPDX expression.
            entry["licenses"] = [{"expression": " ".join(package["license"].replace("/", " OR ").split())}]
        return entry

    version = packages[roots[0]]["version"]
    order = sorted(everything, key=reference)
    product = {
        "type": "application",
        "bom-ref": "bulkhead",
        "name": "bulkhead",
        "version": version,
        "licenses": [{"expression": "Apache-2.0"}],
    }
    timestamp = datetime.fromtimestamp(int(os.environ.get("SOURCE_DATE_EPOCH", "0")), UTC)
    tree = [{"ref": "bulkhead", "dependsOn": sorted(map(reference, roots))}]
    tree += [
        {
            "ref": reference(id),
            "dependsOn": sorted({reference(d["pkg"]) for d in nodes[id]["deps"] if d["pkg"] in everything}),
        }
        for id in order
    ]
    components = [component(id) for id in order]
    if "gateway" in programs:
        bundled, dependencies = web_ui()
        (gateway,) = (node for node in tree if node["ref"] == f"pkg:cargo/gateway@{version}")
        gateway["dependsOn"].append(bundled[0]["bom-ref"])
        components += bundled
        tree += [{"ref": ref, "dependsOn": used} for ref, used in dependencies.items()]
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": timestamp.strftime("%Y-%m-%dT%H:%M:%SZ"), "component": product},
        "components": components,
        "dependencies": tree,
    }
    json.dump(bill, sys.stdout, indent=1)
    print()


main(sys.argv[1:] or ["gateway", "probe", "loadgen"])
