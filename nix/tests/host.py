"""Lists the programs and libraries of this machine from which the stub of nixpkgs makes its packages.

In Nix's sandbox they are mounted below /host, so that a build finds no /usr/bin. Shared libraries and headers keep
their paths, because the programs need them there. Unlike in nixpkgs, an undeclared header can therefore be included.
"""

import shutil
from pathlib import Path

from testkit.net import Json
from testkit.process import output

ROOT = Path(__file__).resolve().parents[2]
# Every build has these programs.
BASE_PROGRAMS = "bash cat chmod cp grep install ln ls mkdir rm sed sh touch"
PROGRAMS = {
    "binutils": "ar as ld ld.bfd readelf strip",
    "clang": "clang",
    "clippy": "cargo-clippy clippy-driver",
    "kubernetes-helm": "helm",
    "llvm": "llvm-strip",
    "pkg-config": "pkg-config",
    "python3": "python3",
    "rustc": "cargo rustc rustdoc",
    "rustfmt": "cargo-fmt rustfmt",
}
LIBRARIES = {"openssl": "openssl libssl libcrypto", "zlib": "zlib", "zstd": "libzstd"}
SHARED_DIRECTORIES = ["/lib", "/lib64", "/usr/include", "/usr/lib", "/usr/lib64"]


class Host:
    """With `binaries`, the packages are links to those programs. Otherwise Nix compiles them in its sandbox."""

    def __init__(self, work: Path, binaries: Path | None) -> None:
        self.work = work
        self.binaries = binaries
        self.sysroot = Path(output("rustc", "--print", "sysroot").strip()).resolve()
        self.mounted = {Path("/usr"), self.sysroot}

    def description(self) -> Json:
        """Returns the content of the stub's host.json."""
        described: Json = {"bash": self._program("bash"), "basePrograms": self._base(), "packages": self._packages()}
        if self.binaries:
            modified = max((self.binaries / name).stat().st_mtime_ns for name in ("gateway", "probe"))
            return described | {"binaries": str(self.binaries), "binariesModified": modified}

        crates = self.work / "crates"
        output("cargo", "vendor", "--locked", "--versioned-dirs", crates, cwd=ROOT)
        return described | {"crates": self._mount(crates), "gcc": self._program("gcc")}

    def sandbox_settings(self) -> list[str]:
        """Returns the lines of nix.conf that make the paths of an earlier `description` available."""
        if self.binaries:
            return ["sandbox = false"]

        paths = [f"/host{path}={path}" for path in sorted(self.mounted)]
        paths += [f"{path}={Path(path).resolve()}" for path in [*SHARED_DIRECTORIES, "/bin/sh"] if Path(path).exists()]
        return ["sandbox = true", "sandbox-fallback = false", f"sandbox-paths = {' '.join(paths)}"]

    def _mount(self, path: Path) -> str:
        """Returns the path at which a build finds a file of this machine."""
        if self.binaries:
            return str(path)
        if not any(path.is_relative_to(directory) for directory in self.mounted):
            self.mounted.add(path)
        return f"/host{path}"

    def _program(self, name: str) -> str:
        # The PATH may begin with the proxies of rustup or pyenv, which need a home directory.
        found = shutil.which(name, path=f"{self.sysroot}/bin:/usr/bin") or shutil.which(name)
        return self._mount(Path(found).resolve()) if found else f"/missing/{name}"

    def _base(self) -> str:
        directory = self.work / "base"
        directory.mkdir(exist_ok=True)
        for name in BASE_PROGRAMS.split():
            (directory / name).unlink(missing_ok=True)
            (directory / name).symlink_to(self._program(name))
        return self._mount(directory)

    def _packages(self) -> Json:
        links = {
            package: {f"bin/{name}": self._program(name) for name in names.split()}
            for package, names in PROGRAMS.items()
        }
        directory = output("pkg-config", "--variable=pcfiledir", "openssl").strip()
        for package, names in LIBRARIES.items():
            links[package] = {f"lib/pkgconfig/{name}.pc": f"{directory}/{name}.pc" for name in names.split()}

        versions = {"rustc": output("rustc", "--version").split()[1]}
        return {package: {"links": links[package], "version": versions.get(package, "0")} for package in links}
