#!/usr/bin/env python3
"""Prints a CycloneDX 1.5 SBOM of the programs. Usage: sbom.py [PROGRAM...]

The crates come from `cargo metadata` and Cargo.lock, and the npm packages in the gateway's web UI from its lock file.
Dependencies of build scripts and macros have the scope `excluded`. cargo-cyclonedx cannot replace this script,
because its references contain the absolute path of the sources, which makes `make dist-check` fail.
"""

import base64
import json
import os
import sys
import tomllib
from datetime import UTC, datetime
from urllib.parse import quote

from crates import ROOT, Crates, Json

# Scanners would take `pkg:cargo/config` for the unrelated crate that is published with that name.
OWN = "pkg:generic/bulkhead"


def web_ui() -> tuple[list[Json], dict[str, list[str]]]:
    """Returns the web UI, followed by the npm packages that are bundled into it, and the dependencies of each."""
    lock = json.loads((ROOT / "unprivileged-gateway/explore/ui/package-lock.json").read_text())
    bundled = {directory: package for directory, package in lock["packages"].items() if not package.get("dev")}

    def name(directory: str) -> str:
        return str(bundled[directory].get("name") or directory.rpartition("node_modules/")[2])

    def reference(directory: str) -> str:
        return f"{'pkg:npm' if directory else OWN}/{quote(name(directory))}@{bundled[directory]['version']}"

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
    crates = Crates(programs)
    packages, roots = crates.packages, crates.roots
    locked = {
        (p["name"], p["version"]): p.get("checksum")
        for p in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    }

    def reference(id: str) -> str:
        return f"{OWN if id in crates.own else 'pkg:cargo'}/{packages[id]['name']}@{packages[id]['version']}"

    def component(id: str) -> Json:
        package = packages[id]
        entry = {
            "type": "application" if id in roots else "library",
            "bom-ref": reference(id),
            "name": package["name"],
            "version": package["version"],
            "scope": "required" if id in crates.linked else "excluded",
            "purl": reference(id),
        }
        if checksum := locked.get((package["name"], package["version"])):
            entry["hashes"] = [{"alg": "SHA-256", "content": checksum}]
        if licence := crates.licence(id):
            entry["licenses"] = [{"expression": licence}]
        return entry

    version = packages[roots[0]]["version"]
    order = sorted(crates.used, key=reference)
    product = {
        "type": "application",
        "bom-ref": "bulkhead",
        "name": "bulkhead",
        "version": version,
        "licenses": [{"expression": "Apache-2.0"}],
    }
    timestamp = datetime.fromtimestamp(int(os.environ.get("SOURCE_DATE_EPOCH", "0")), UTC)
    tree: list[Json] = [{"ref": "bulkhead", "dependsOn": sorted(map(reference, roots))}]
    tree += [
        {
            "ref": reference(id),
            "dependsOn": sorted({reference(d["pkg"]) for d in crates.dependencies[id] if d["pkg"] in crates.used}),
        }
        for id in order
    ]
    components = [component(id) for id in order]
    if "gateway" in programs:
        bundled, dependencies = web_ui()
        (gateway,) = (node for node in tree if node["ref"] == f"{OWN}/gateway@{version}")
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
