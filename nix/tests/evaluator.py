"""Evaluates the flake and its modules without a network, against the real `lib` of nixpkgs and a stub of everything else.

Evaluation is real; packages are stubs. Store and state are in a
folder of their own, so that no root and no daemon are needed and /nix stays as it is. Limitation: what only nixpkgs' own packages can
show (that they build) is not seen here.
"""

import json
import os
import pathlib
import re
import shutil
import subprocess

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Nix 2.8, Debian's, lacks one builtin that today's lib requests; the folder above a file knows the same, if it may be read.
READ_FILE_TYPE = '(path: if toString (dirOf path) == builtins.storeDir then "directory" else (builtins.readDir (dirOf path)).${baseNameOf path})'


class Refused(Exception):
    """Nix failed; the text is its own."""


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
        folders = {
            "NIX_STORE_DIR": "store",
            "NIX_STATE_DIR": "state",
            "NIX_LOG_DIR": "log",
            "NIX_CONF_DIR": "config",
            "HOME": "home",
        }
        self.env = os.environ | {key: str(self.work / name) for key, name in folders.items()}
        self.env |= {"NIX_CONFIG": "\n".join(config) + "\n", "NIX_REMOTE": "", "BULKHEAD_BIN_DIR": str(binaries or "")}
        # What was checked by an older program is checked again.
        self.env["BULKHEAD_BIN_AGE"] = str(
            max((p.stat().st_mtime_ns for p in pathlib.Path(binaries or "/none").glob("gateway")), default=0)
        )
        (self.work / "home").mkdir(exist_ok=True)
        self.nixpkgs = self._nixpkgs(pathlib.Path(lib)) if lib else None

    def _nixpkgs(self, source):
        """The stub with the real lib in it. `source` is nixpkgs, its lib, or a folder that holds lib."""
        source = source / "lib" if (source / "lib" / "default.nix").exists() else source
        if not (source / "trivial.nix").exists():
            raise SystemExit(
                f"error: NIXPKGS_LIB={source} holds no lib of nixpkgs (lib/trivial.nix); name a copy of nixpkgs or of its lib"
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
        done = subprocess.run(command, env=self.env, text=True, capture_output=True)
        if done.returncode:
            raise Refused(done.stderr.strip())
        return done.stdout

    def value(self, expression):
        """The JSON value of an expression; `pkgs` and `lib` are at hand."""
        packages = (
            f'import {self.nixpkgs} {{ system = "x86_64-linux"; overlays = [ (import {ROOT}/nix/overlay.nix) ]; }}'
        )
        whole = f"let pkgs = {packages}; inherit (pkgs) lib; in {expression}"
        return json.loads(self.run("nix", "eval", "--impure", "--json", "--expr", whole))

    def flake(self, *verb):
        """`nix flake VERB` on this repository, with the stub in place of nixpkgs."""
        instead = ["--override-input", "nixpkgs", f"path:{self.nixpkgs}", "--no-write-lock-file", "--offline"]
        return self.run("nix", "flake", *verb, f"git+file://{ROOT}", *instead)

    def module(self, settings):
        """What a system with the modules and these settings would hold (see stub/nixos/export.nix)."""
        return self.value(
            f"(import {self.nixpkgs}/nixos/export.nix {{ inherit lib; }} (import {self.nixpkgs}/nixos/eval-config.nix "
            f"{{ inherit lib pkgs; modules = [ {ROOT}/nixos-modules ({settings}) ]; }})).said"
        )

    def build(self, derivations):
        """Builds them with this machine's tools and returns every store path that they need."""
        if not derivations:
            return []
        outputs = self.run("nix-store", "--realise", *derivations).split()
        return self.run("nix-store", "--query", "--requisites", *outputs).split()

    def plain(self, text):
        """Store paths without their hashes: the same text on every machine."""
        return re.sub(re.escape(str(self.store)) + r"/[0-9a-z]{32}-", "/nix/store/", text)
