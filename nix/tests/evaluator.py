"""Runs Nix on the flake, with the real `lib` of nixpkgs and a stub of everything else, or with a whole nixpkgs.

The store and the state are in a separate directory, so neither root nor a daemon is needed and /nix is not changed.
Only the stub can build, with the compiler and the libraries of this machine.
"""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from host import ROOT, Host
from testkit.net import Json

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
SETTINGS = [
    "experimental-features = nix-command flakes",
    "allow-import-from-derivation = false",
    "build-users-group =",
    "substituters =",
    "flake-registry =",
    "warn-dirty = false",
    "connect-timeout = 10",
    "download-attempts = 1",
]
DIRECTORIES = {
    "NIX_STORE_DIR": "store",
    "NIX_STATE_DIR": "state",
    "NIX_LOG_DIR": "log",
    "NIX_CONF_DIR": "config",
    "XDG_CACHE_HOME": "cache",
    "XDG_CONFIG_HOME": "config",
}


class NixError(AssertionError):
    """A Nix command failed. The message is its standard error."""


class Unavailable(Exception):
    """This machine cannot get Nix or the library of nixpkgs."""


class Evaluator:
    def __init__(self, name: str) -> None:
        installed = subprocess.run([ROOT / "nix/tests/install.sh"], text=True, capture_output=True)
        if installed.returncode:
            raise Unavailable(f"Nix cannot be installed: {' '.join(installed.stderr.split())[-200:]}")

        self.program = installed.stdout.strip()
        self.work = TARGET / "nix" / name
        self.store = self.work / "store"
        self.nixpkgs = self.work / "nixpkgs"
        # The directory of the real nixpkgs, if more than its library is available.
        self.whole: Path | None = None
        self.work.mkdir(parents=True, exist_ok=True)
        self.variables = {key: str(self.work / directory) for key, directory in DIRECTORIES.items()}
        # By default Nix looks for remote builders by starting itself, which fails for a Nix that is only unpacked.
        self.variables["NIX_CONFIG"] = "\n".join([*SETTINGS, f"build-hook = {self.program} __build-remote"])
        self.variables["NIX_REMOTE"] = "local"

    def create_nixpkgs(self, binaries: Path | None) -> None:
        """Combines the stub, the real library and the description of this machine (see `Host` for `binaries`)."""
        library = self._library()
        self.whole = library.parent if (library.parent / "nixos/lib").is_dir() else None
        shutil.rmtree(self.nixpkgs, ignore_errors=True)
        shutil.copytree(ROOT / "nix/tests/stub", self.nixpkgs)
        shutil.copytree(library, self.nixpkgs / "lib", ignore=shutil.ignore_patterns("tests"))
        subprocess.run(["chmod", "-R", "u+w", self.nixpkgs], check=True)

        host = Host(self.work, binaries)
        (self.nixpkgs / "host.json").write_text(json.dumps(host.description()))
        self.variables["NIX_CONFIG"] += "\n" + "\n".join(host.sandbox_settings())

    def _library(self) -> Path:
        source = Path(os.environ.get("NIXPKGS_LIB") or self.fetch_locked(ROOT / "flake.lock")).resolve()
        for library in (source / "lib", source):
            if (library / "trivial.nix").exists():
                return library
        raise SystemExit(f"error: {source} has no lib/trivial.nix; set NIXPKGS_LIB to a copy of nixpkgs or of its lib")

    def fetch_locked(self, lock: Path) -> str:
        """Returns the directory of the locked nixpkgs. A wrong hash is an error, and a missing network is not."""
        locked = f"(builtins.fromJSON (builtins.readFile {lock})).nodes.nixpkgs.locked"
        try:
            path = self.run("eval", "--impure", "--raw", "--expr", f"(builtins.fetchTree {locked}).outPath")
        except NixError as error:
            if "unable to download" not in str(error):
                raise
            raise Unavailable("nixpkgs cannot be downloaded, and NIXPKGS_LIB names no copy of it or its lib") from error

        self.run("build", "--out-link", self.work / f"{lock.stem}-input", path)
        return path

    def command(self, *words: object) -> list[str]:
        return ["env", *(f"{key}={value}" for key, value in self.variables.items()), self.program, *map(str, words)]

    def run(self, *words: object, cwd: Path = ROOT) -> str:
        """Returns the standard output. A warning or a trace of the evaluation is an error."""
        result = subprocess.run(self.command(*words), cwd=cwd, text=True, capture_output=True)
        if result.returncode or re.search(r"^(evaluation warning|trace):", result.stderr, re.M):
            raise NixError(result.stderr.strip())
        return result.stdout

    def with_stub(self, name: str = "nixpkgs") -> list[str]:
        """Returns the arguments that replace an input of a flake with the stub."""
        return ["--override-input", name, f"path:{self.nixpkgs}", "--no-write-lock-file"]

    def value(self, expression: str, nixpkgs: Path | None = None) -> Json:
        """Evaluates an expression that may use `lib` and the flakes `nixpkgs`, by default the stub, and `bulkhead`."""
        directory = nixpkgs or self.nixpkgs
        scope = f"""
            nixpkgs = (import {directory}/flake.nix).outputs {{ self = nixpkgs; }} // {{ outPath = "{directory}"; }};
            inherit (nixpkgs) lib;
            bulkhead = (import {ROOT}/flake.nix).outputs {{ inherit nixpkgs; self = bulkhead; }};
        """
        return json.loads(self.run("eval", "--impure", "--json", "--expr", f"let {scope} in {expression}"))

    def option(self, settings: str, name: str) -> Json:
        """Returns an option below `services.bulkhead` of a system with the default module and these settings."""
        return self.value(f"{system(settings)}.config.services.bulkhead.{name}")

    def module(self, settings: str) -> Json:
        """Returns the description of such a system (see stub/nixos/export.nix)."""
        return self.value(f"(import {self.nixpkgs}/nixos/export.nix {{ inherit lib; }} {system(settings)}).description")

    def build_checks(self, settings: str) -> None:
        """Runs what such a system checks when it is built."""
        self.build(self.value(f"map (check: check.drvPath) {system(settings)}.config.system.checks"))

    def build(self, paths: list[str]) -> None:
        outputs = [f"{path}^*" if path.endswith(".drv") else path for path in paths]
        if outputs:
            self.run("build", "--no-link", "--print-build-logs", *outputs)

    def plain(self, text: str) -> str:
        """Removes the hashes from store paths, so that the text is the same on every machine."""
        return re.sub(re.escape(str(self.store)) + r"/[0-9a-z]{32}-", "/nix/store/", text)


def system(settings: str) -> str:
    platform = "{ nixpkgs.hostPlatform = lib.mkDefault builtins.currentSystem; }"
    return f"(lib.nixosSystem {{ modules = [ bulkhead.nixosModules.default {platform} ({settings}) ]; }})"
