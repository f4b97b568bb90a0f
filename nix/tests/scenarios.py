"""Converts the scenarios' NixOS nodes into lists of files, links and programs for a Debian guest.

The lists are committed in vm-tests/runner/nodes.json, so that `make vm` does not need Nix, and a test compares them
with the modules. They cover only units and files, not the NixOS firewall or activation scripts.
"""

import json
import os
import pathlib
import re


def evaluated(nix):
    """Returns the description of each node, by scenario and node name."""
    checks = "bulkhead.checks.${builtins.currentSystem}"
    scenarios = nix.value(
        f'lib.mapAttrs (_: c: c.nodes) (lib.filterAttrs (name: _: lib.hasPrefix "vm-" name) ({checks}))'
    )
    needed = {d for nodes in scenarios.values() for node in nodes.values() for d in node["derivations"]}
    nix.build(sorted(needed))
    return {
        scenario.removeprefix("vm-"): {name: described(nix, node["description"]) for name, node in nodes.items()}
        for scenario, nodes in scenarios.items()
    }


def described(nix, output):
    files = {f"/etc/systemd/system/{name}": text for name, text in output["units"].items()}
    links = {
        f"/etc/systemd/system/{target}.wants/{name}": f"../{name}"
        for name, targets in output["wantedBy"].items()
        for target in targets
    }
    links |= {f"/etc/{name}": source for name, source in output["etc"].items()}
    files["/etc/sysusers.d/nixos.conf"] = "".join(f"g {group} -\n" for group in output["groups"]) + "".join(
        f"u {user} -:{group}\n" for user, group in output["users"].items()
    )
    files["/etc/sysctl.d/60-nixos.conf"] = "".join(f"{key} = {value}\n" for key, value in output["sysctl"].items())
    programs = {}
    # On NixOS, the system packages are on a login shell's PATH.
    for package in output["packages"]:
        for program in (pathlib.Path(package) / "bin").glob("*") if not os.path.islink(package) else []:
            programs[f"/usr/local/bin/{program.name}"] = program.name
    unscanned = [json.dumps([files, links])]
    seen = set()
    while unscanned:
        for path in set(re.findall(re.escape(str(nix.store)) + r"/[0-9a-z]{32}-[\w.+-]+", unscanned.pop())) - seen:
            seen.add(path)
            if os.path.islink(path):
                links[path] = os.readlink(path)
            elif os.path.isdir(path):
                programs |= {f"{path}/bin/{name}": name for name in os.listdir(f"{path}/bin")}
            else:
                files[path] = pathlib.Path(path).read_text()
                unscanned.append(files[path])
    plain = {nix.plain(path): nix.plain(text).splitlines() for path, text in files.items() if text}
    assert len(plain) == len([f for f in files.values() if f]), "two files of one node have the same name"
    return {
        "memory": output["memory"],
        "files": plain,
        "links": {nix.plain(path): nix.plain(target) for path, target in links.items()},
        "programs": {nix.plain(path): name for path, name in programs.items()},
        "refused": output["refused"],
    }
