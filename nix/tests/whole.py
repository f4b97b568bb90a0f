"""Evaluates the flake with a whole nixpkgs. Nothing is built, so no binary cache is needed."""

import re
from pathlib import Path

from evaluator import Evaluator, system
from testkit.net import Json

# The same facts as `export.nix` of the stub gives, from the options of the real NixOS.
NODES = """
lib.mapAttrs (_: check: lib.mapAttrs (_: node: {
  units = lib.mapAttrs (_: unit: unit.text) (
    lib.filterAttrs (name: _: lib.match "bulkhead-.*|(backends|targets)[.]service" name != null) node.systemd.units);
  firewall = { inherit (node.networking.firewall) allowedTCPPorts allowedUDPPorts; };
  checks = lib.filter (lib.hasPrefix "bulkhead-") (map lib.getName node.system.checks);
}) check.nodes) (lib.filterAttrs (name: _: lib.hasPrefix "vm-" name) bulkhead.checks.${builtins.currentSystem})
"""
STUB_NODES = """
lib.mapAttrs (_: check: lib.mapAttrs (_: node: node.description) check.nodes)
  (lib.filterAttrs (name: _: lib.hasPrefix "vm-" name) bulkhead.checks.${builtins.currentSystem})
"""
# NixOS adds these lines for its activation, its search path, its locales and its time zones.
ADDED_BY_NIXOS = re.compile(r'$|\[Install]|WantedBy=|X-|Environment="(PATH|LOCALE_ARCHIVE|TZDIR)=')
STORE_PATH = re.compile(r"/nix/store/([a-z.-]*[a-z])[-.\d]*")


class WholeNixpkgs:
    def __init__(self, nix: Evaluator, directory: Path) -> None:
        self.nix = nix
        self.directory = directory

    def check_flake(self) -> None:
        override = ["--override-input", "nixpkgs", f"path:{self.directory}", "--no-write-lock-file"]
        self.nix.run("flake", "check", "--no-build", *override)

    def value(self, expression: str) -> Json:
        return self.nix.value(expression, self.directory)

    def of_system(self, settings: str, expression: str) -> Json:
        """Evaluates an expression that may use the `config` and the `pkgs` of a system with the default module."""
        return self.value(f"with {system(settings)}; {expression}")

    def nodes(self) -> tuple[dict[str, Json], dict[str, Json]]:
        """Returns comparable descriptions of the scenarios' nodes, from NixOS and from the stub."""
        return self._comparable(self.value(NODES)), self._comparable(self.nix.value(STUB_NODES))

    def _comparable(self, scenarios: Json) -> dict[str, Json]:
        found = {}
        for scenario, nodes in scenarios.items():
            for name, node in nodes.items():
                prefix = f"{scenario}, {name}"
                found[f"{prefix}, firewall"] = node["firewall"]
                found[f"{prefix}, checks"] = sorted(self.nix.plain(it).split("/")[-1] for it in node["checks"])
                found |= {f"{prefix}, {unit}": self._directives(text) for unit, text in node["units"].items()}
        return found

    def _directives(self, unit: str) -> list[str]:
        """Returns the lines of a unit, without the versions of packages. Those of one directive keep their order."""
        lines = STORE_PATH.sub(r"/nix/store/\1", self.nix.plain(unit)).splitlines()
        return sorted((line for line in lines if not ADDED_BY_NIXOS.match(line)), key=lambda line: line.split("=")[0])
