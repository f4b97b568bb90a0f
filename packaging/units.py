#!/usr/bin/env python3
"""The units of the .deb, which are those of the NixOS modules.

`vm-tests/runner/nodes/smoke.json` holds what the modules come to, and here only the
addresses change, from the Nix store to where Debian keeps things. Without arguments it compares, with `--write` it writes.
Limitation: what a module does beyond units, groups and kernel settings (the firewall, say) has no counterpart here.
"""

import json
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NODE = ROOT / "vm-tests/runner/nodes/smoke.json"
HERE = ROOT / "packaging/deb"
UNITS = "/etc/systemd/system/"
PLACES = {
    "/nix/store/bulkhead-gateway/bin/": "/usr/bin/",
    "/nix/store/bulkhead-probe/bin/": "/usr/bin/",
    "/nix/store/probe.yaml": "/etc/bulkhead/probe.yaml",
    "/nix/store/systemd/": "/usr/",
    "/nix/store/util-linux/": "/usr/",
}


def here(line):
    for store, debian in PLACES.items():
        line = line.replace(store, debian)
    if "/nix/store" in line:
        raise SystemExit(
            f"error: packaging/units.py does not know where Debian keeps what `{line}` names: add it to PLACES"
        )
    return line


def wanted(node):
    """File name -> text."""
    files = {}
    for path, lines in node["files"].items():
        unit = path.removeprefix(UNITS)
        if unit == path or not unit.startswith("bulkhead-"):
            continue
        lines = [here(line) for line in lines]
        # NixOS links a unit to the target that wants it; Debian's tools make the link from these lines.
        targets = re.findall(rf"{UNITS}(\S+)\.wants/{re.escape(unit)}$", "\n".join(node["links"]), re.M)
        lines += ["", "[Install]"] + [f"WantedBy={target}" for target in targets]
        files[unit] = lines
    files["sysusers.conf"] = node["files"]["/etc/sysusers.d/nixos.conf"]
    files["sysctl.conf"] = [
        line for line in node["files"]["/etc/sysctl.d/60-nixos.conf"] if "perf_event_paranoid" in line
    ]
    return {name: "\n".join(lines) + "\n" for name, lines in files.items()}


def main():
    (node,) = json.loads(NODE.read_text()).values()
    files = wanted(node)
    if len(files) != 5:
        raise SystemExit(
            f"error: {NODE.relative_to(ROOT)} has {sorted(files)}, not two services, a socket, groups and kernel settings"
        )
    stale = [name for name, text in files.items() if not (HERE / name).is_file() or (HERE / name).read_text() != text]
    if sys.argv[1:] == ["--write"]:
        for name in stale:
            (HERE / name).write_text(files[name])
            print(f"wrote packaging/deb/{name}")
    elif stale:
        raise SystemExit(
            f"error: packaging/deb/{{{','.join(stale)}}} differ from the NixOS modules: python3 packaging/units.py --write"
        )


main()
