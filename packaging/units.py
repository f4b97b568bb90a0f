#!/usr/bin/env python3
"""Derives the units of the .deb from the NixOS modules. Checks them by default, and writes them with `--write`.

It reads the evaluated modules from the node of the scenario `smoke`, and replaces Nix store paths with Debian's.
Only units, groups and kernel settings are converted; the firewall, for example, is not.
"""

import re
import sys
from pathlib import Path

from testkit import nodes

ROOT = Path(__file__).resolve().parent.parent
HERE = ROOT / "packaging/deb"
UNITS = "/etc/systemd/system/"
DEBIAN_PATHS = {
    "/nix/store/bulkhead-gateway/bin/": "/usr/bin/",
    "/nix/store/bulkhead-probe/bin/": "/usr/bin/",
    "/nix/store/probe.yaml": "/etc/bulkhead/probe.yaml",
    "/nix/store/systemd/": "/usr/",
}


def with_debian_paths(line):
    for store, debian in DEBIAN_PATHS.items():
        line = line.replace(store, debian)
    if "/nix/store" in line:
        raise SystemExit(
            f"error: `{line}` has a store path with no Debian equivalent: add it to DEBIAN_PATHS in packaging/units.py"
        )
    return line


def wanted(node):
    """Returns the text of each generated file, by name."""
    files = {}
    for path, lines in node["files"].items():
        unit = path.removeprefix(UNITS)
        if unit == path or not unit.startswith("bulkhead-"):
            continue
        lines = [with_debian_paths(line) for line in lines]
        # NixOS links a unit to the target that wants it; Debian's tools create the link from these lines.
        targets = re.findall(rf"{UNITS}(\S+)\.wants/{re.escape(unit)}$", "\n".join(node["links"]), re.M)
        if targets:
            lines += ["", "[Install]"] + [f"WantedBy={target}" for target in targets]
        files[unit] = lines
    files["sysusers.conf"] = node["files"]["/etc/sysusers.d/nixos.conf"]
    files["sysctl.conf"] = [
        line for line in node["files"]["/etc/sysctl.d/60-nixos.conf"] if "perf_event_paranoid" in line
    ]
    return {name: "\n".join(lines) + "\n" for name, lines in files.items()}


def main():
    (node,) = nodes.load()["smoke"].values()
    files = wanted(node)
    if len(files) != 6:
        raise SystemExit(
            f"error: the scenario `smoke` has {sorted(files)}; "
            "expected three services, a socket, groups and kernel settings"
        )
    stale = [name for name, text in files.items() if not (HERE / name).is_file() or (HERE / name).read_text() != text]
    if sys.argv[1:] == ["--write"]:
        for name in stale:
            (HERE / name).write_text(files[name])
            print(f"wrote packaging/deb/{name}")
    elif stale:
        raise SystemExit(f"error: packaging/deb/{{{','.join(stale)}}} differ from the NixOS modules: run `make nodes`")


main()
