"""Evaluates the flake and its modules offline, against the real `lib` of nixpkgs and a stub of everything else.

The store and the state are in a separate directory, so neither root nor a daemon is needed and /nix is not changed.
Because the packages are stubs, this does not show that they build with the real nixpkgs.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Debian's Nix 2.8 lacks `readFileType`, which the current lib uses. This replacement reads the parent directory.
READ_FILE_TYPE = (
    '(path: if toString (dirOf path) == builtins.storeDir then "directory" '
    "else (builtins.readDir (dirOf path)).${baseNameOf path})"
)


class NixError(Exception):
    """A Nix command failed. The message is its standard error."""


class Evaluator:
    def __init__(self, work, lib=None, binaries=None):
        self.work = pathlib.Path(work).resolve()
        self.work.mkdir(parents=True, exist_ok=True)
        self.store = self.work / "store"
        config = [
            "experimental-features = nix-command flakes",
            "build-users-group =",
            "sandbox = false",
            "substituters =",
            "warn-dirty = false",
            "allow-import-from-derivation = false",
        ]
        directories = {
            "NIX_STORE_DIR": "store",
            "NIX_STATE_DIR": "state",
            "NIX_LOG_DIR": "log",
            "NIX_CONF_DIR": "config",
            "HOME": "home",
        }
        self.env = os.environ | {key: str(self.work / name) for key, name in directories.items()}
        self.env |= {"NIX_CONFIG": "\n".join(config) + "\n", "NIX_REMOTE": "", "BULKHEAD_BIN_DIR": str(binaries or "")}
        # The binary's modification time is an input, so that a new binary checks the configurations again.
        self.env["BULKHEAD_BIN_AGE"] = str(
            max((p.stat().st_mtime_ns for p in pathlib.Path(binaries or "/none").glob("gateway")), default=0)
        )
        (self.work / "home").mkdir(exist_ok=True)
        self.nixpkgs = self._nixpkgs(pathlib.Path(lib)) if lib else None

    def _nixpkgs(self, source):
        """Copies the real lib into the stub. `source` is nixpkgs, its lib, or a directory that contains lib."""
        source = source / "lib" if (source / "lib" / "default.nix").exists() else source
        if not (source / "trivial.nix").exists():
            raise SystemExit(
                f"error: NIXPKGS_LIB={source} does not contain lib/trivial.nix; "
                "set it to a copy of nixpkgs or of its lib"
            )
        stub = self.work / "nixpkgs"
        shutil.rmtree(stub, ignore_errors=True)
        shutil.copytree(HERE / "stub", stub)
        shutil.copytree(source, stub / "lib", symlinks=True)
        subprocess.run(["chmod", "-R", "u+w", stub], check=True)
        types = stub / "lib" / "filesystem.nix"
        types.write_text(
            types.read_text().replace("= builtins.readFileType;", f"= builtins.readFileType or {READ_FILE_TYPE};")
        )
        return stub

    def run(self, *command):
        result = subprocess.run(command, env=self.env, text=True, capture_output=True)
        if result.returncode:
            raise NixError(result.stderr.strip())
        return result.stdout

    def value(self, expression):
        """Returns the JSON value of an expression, in which `pkgs` and `lib` are in scope."""
        packages = (
            f'import {self.nixpkgs} {{ system = "x86_64-linux"; overlays = [ (import {ROOT}/nix/overlay.nix) ]; }}'
        )
        scoped = f"let pkgs = {packages}; inherit (pkgs) lib; in {expression}"
        return json.loads(self.run("nix", "eval", "--impure", "--json", "--expr", scoped))

    def flake(self, *verb):
        """Runs `nix flake VERB` on this repository, with the stub in place of nixpkgs."""
        overrides = ["--override-input", "nixpkgs", f"path:{self.nixpkgs}", "--no-write-lock-file", "--offline"]
        return self.run("nix", "flake", *verb, f"git+file://{ROOT}", *overrides)

    def module(self, settings):
        """Returns the description of a system with the modules and these settings (see stub/nixos/export.nix)."""
        return self.value(
            f"(import {self.nixpkgs}/nixos/export.nix {{ inherit lib; }} (import {self.nixpkgs}/nixos/eval-config.nix "
            f"{{ inherit lib pkgs; modules = [ {ROOT}/nixos-modules ({settings}) ]; }})).description"
        )

    def build(self, derivations):
        """Builds the derivations with this machine's tools, and returns their closure."""
        if not derivations:
            return []
        outputs = self.run("nix-store", "--realise", *derivations).split()
        return self.run("nix-store", "--query", "--requisites", *outputs).split()

    def plain(self, text):
        """Removes the hashes from store paths, so that the text is the same on every machine."""
        return re.sub(re.escape(str(self.store)) + r"/[0-9a-z]{32}-", "/nix/store/", text)
