#!/usr/bin/env python3
"""Prints a CycloneDX 1.5 SBOM of the programs, from `cargo metadata` and Cargo.lock. Usage: sbom.py [PROGRAM...]

Dependencies of build scripts and macros have the scope `excluded`. Features are resolved for the whole workspace, so a
crate may be listed that one program alone would not use. cargo-cyclonedx cannot replace this script, because its
references contain the absolute path of the sources, which makes `make dist-check` fail.
"""

import json
import os
import subprocess
import sys
import tomllib
from datetime import UTC, datetime
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def main(programs):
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
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": timestamp.strftime("%Y-%m-%dT%H:%M:%SZ"), "component": product},
        "components": [component(id) for id in order],
        "dependencies": tree,
    }
    json.dump(bill, sys.stdout, indent=1)
    print()


main(sys.argv[1:] or ["gateway", "probe", "loadgen"])
