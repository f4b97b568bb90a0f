#!/usr/bin/env python3
"""Checks the .deb, the SBOM and the Dockerfile without installing or compiling anything. Usage: check.py BIN_DIR

It checks the package's files and permissions, the files that the units refer to, the units' exposure scores, and that
the base image has the libraries that the programs in BIN_DIR need. `installed.py` starts the package under a real
systemd, and `images.sh` runs the Dockerfile.
"""

import gzip
import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from testkit import nodes

ROOT = Path(__file__).resolve().parent.parent
BIN = Path(sys.argv[1]).resolve()
# Libraries of gcr.io/distroless/cc-debian13, and the newest glibc symbols that Debian 13 has.
BASE = {
    "libc.so.6",
    "libm.so.6",
    "libgcc_s.so.1",
    "libssl.so.3",
    "libcrypto.so.3",
    "ld-linux-x86-64.so.2",
    "ld-linux-aarch64.so.1",
}
GLIBC = (2, 41)
# The maximum scores of `systemd-analyze security`, in tenths.
EXPOSURE = {"bulkhead-gateway.service": 16, "bulkhead-probe.service": 16}
PACKAGED = """
etc/bulkhead/gateway.yaml etc/bulkhead/probe.yaml usr/bin/gateway usr/bin/probe
usr/lib/systemd/system/bulkhead-gateway.service usr/lib/systemd/system/bulkhead-probe.service
usr/lib/systemd/system/bulkhead-probe.socket usr/lib/systemd/system/bulkhead-probe-containers.service
usr/lib/sysctl.d/60-bulkhead.conf usr/lib/sysusers.d/bulkhead.conf
usr/share/doc/bulkhead/changelog.gz usr/share/doc/bulkhead/copyright usr/share/doc/bulkhead/NOTICES.gz
usr/share/bash-completion/completions/gateway usr/share/fish/vendor_completions.d/gateway.fish
usr/share/zsh/vendor-completions/_gateway
usr/share/bash-completion/completions/probe usr/share/fish/vendor_completions.d/probe.fish
usr/share/zsh/vendor-completions/_probe
""".split()
MANUAL = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md", "helm/bulkhead/README.md"]
MANUAL += ["CHANGELOG.md", "LICENSE", "nix/README.md", "unprivileged-gateway/convert/src/verified_connections.txt"]
for directory in ["docs", "helm/bulkhead/files/rules", "helm/bulkhead/files/dashboards"]:
    MANUAL += [str(path.relative_to(ROOT)) for path in (ROOT / directory).rglob("*") if path.is_file()]
# These pages are read in a clone, so they may link to its sources.
FOR_CONTRIBUTORS = ("ARCHITECTURE.md", "CONTRIBUTING.md", "docs/adr/", "docs/internals/", "nix/README.md")
PACKAGED += [f"usr/share/doc/bulkhead/{path}" for path in MANUAL]
errors = []


def check(condition, message):
    if not condition:
        errors.append(message)


def run(*command):
    result = subprocess.run(
        [str(word) for word in command], cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    return result.returncode == 0, result.stdout.strip()


def output(*command):
    ok, text = run(*command)
    if not ok:
        raise SystemExit(f"error: {' '.join(map(str, command))} failed:\n{text}")
    return text


def dockerfile():
    text = re.sub(r"\\\n", " ", (ROOT / "Dockerfile").read_text())
    admitted = [line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    for path in admitted:
        check((ROOT / path).exists(), f".dockerignore admits {path}, which does not exist")
    rust = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    check(f"FROM rust:{rust}-trixie AS" in text, f"the Dockerfile does not build with Rust {rust} on Debian 13")

    stages = {name: body for name, body in re.findall(r"^FROM \S+ AS (\S+)\n(.*?)(?=^FROM |\Z)", text, re.M | re.S)}
    for name in ["gateway", "probe", "loadgen"]:
        body = stages.get(name, "")
        program = f"/usr/bin/{name}"
        check(not re.search(r"^RUN ", body, re.M), f"the image {name} runs a command, but its base has no shell")
        check(re.search(r"^USER \d+:\d+$", body, re.M), f"the image {name} has no numeric USER")
        check(f'ENTRYPOINT [ "{program}" ]' in body, f"the image {name} does not start {program}")
        copied = re.search(rf"^COPY --from=(\S+) \S*/{name} {program}$", body, re.M)
        check(
            copied and f"--bin {name}" in stages.get(copied[1], ""),
            f"no stage builds the binary that the image {name} copies to {program}",
        )
        needed = set(re.findall(r"NEEDED.*\[(.+)\]", output("readelf", "--dynamic", "--wide", BIN / name)))
        check(needed and needed <= BASE, f"{name} needs {sorted(needed - BASE)}, which the base image lacks")
        versions = {
            tuple(map(int, v.split(".")))
            for v in re.findall(r"GLIBC_([\d.]+)", output("readelf", "--version-info", "--wide", BIN / name))
        }
        check(versions and max(versions) <= GLIBC, f"{name} needs glibc {max(versions)}, but Debian 13 has {GLIBC}")


def package(work):
    output("packaging/deb.sh", BIN, work, "-Zgzip", "-z1")
    (deb,) = work.glob("*.deb")
    root, control = work / "root", work / "control"
    output("dpkg-deb", "--extract", deb, root)
    output("dpkg-deb", "--control", deb, control)

    files = sorted(str(path.relative_to(root)) for path in root.rglob("*") if not path.is_dir())
    pages = [file for file in files if re.match("usr/share/man/(man1/gateway|man8/probe)", file)]
    check(len(pages) > 24, f"some man pages of gateway and probe are missing; found {pages}")
    files = [file for file in files if file not in pages]
    check(
        files == sorted(PACKAGED), f"missing or unexpected files in the package: {sorted(set(files) ^ set(PACKAGED))}"
    )
    for line in output("dpkg-deb", "--contents", deb).splitlines():
        mode, owner, *_, path = line.split()
        wanted = "-rwxr-xr-x" if "/bin/" in path else "-rw-r--r--"
        check(
            owner == "root/root" and (mode == wanted or mode == "drwxr-xr-x"),
            f"{path} in the package is {mode} {owner}",
        )
    kept = (control / "conffiles").read_text().split()
    check(sorted(kept) == ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/probe.yaml"], f"unexpected conffiles: {kept}")
    check(
        re.search(r"^Depends:.*\blibc6 \(>= ", (control / "control").read_text(), re.M),
        "the package does not depend on a version of libc6",
    )

    for script in ["postinst", "prerm", "postrm"]:
        ok, text = run("sh", "-n", control / script)
        check(ok, f"{script} has a syntax error: {text}")
    postinst_text = (control / "postinst").read_text()
    order = [
        postinst_text.find(words)
        for words in ["systemd-sysusers bulkhead.conf", "systemd-sysctl", "deb-systemd-invoke"]
    ]
    check(
        -1 not in order and order == sorted(order),
        "postinst starts the services before it creates their groups and applies the kernel setting",
    )
    check(
        re.search(r"deb-systemd-invoke stop bulkhead-gateway\.service", (control / "prerm").read_text()),
        "prerm does not stop the gateway",
    )
    check(
        re.search(r"= purge \]; then\n\s+rm -rf /var/lib/private/bulkhead ", (control / "postrm").read_text()),
        "postrm must delete the data only on purge",
    )
    return root


def units(root):
    # The units depend on systemd's standard targets.
    shutil.copytree(
        "/lib/systemd/system",
        root / "usr/lib/systemd/system",
        dirs_exist_ok=True,
        symlinks=True,
        ignore=shutil.ignore_patterns("bulkhead-*"),
    )
    (root / "lib").symlink_to("usr/lib")
    # `kill` comes from procps, on which the package depends.
    shutil.copy(shutil.which("kill"), root / "usr/bin/kill")
    for unit, maximum in EXPOSURE.items():
        _, text = run("systemd-analyze", "verify", "--man=no", f"--root={root}", unit)
        ours = [line for line in text.splitlines() if "bulkhead" in line]
        check(not ours, f"systemd-analyze reports errors in {unit}: {ours}")
        ok, text = run(
            "systemd-analyze",
            "security",
            "--offline=true",
            f"--threshold={maximum}",
            root / "usr/lib/systemd/system" / unit,
        )
        print(text.splitlines()[-1].lstrip("→ "))
        check(ok, f"the exposure score of {unit} exceeds {maximum / 10}")


def settings(root, work):
    gateway, file = BIN / "gateway", root / "etc/bulkhead/gateway.yaml"
    uncommented = work / "with-destinations.yaml"
    uncommented.write_text(re.sub(r"^#(?=[a-z]|  )", "", file.read_text(), flags=re.M))
    for path in [file, uncommented]:
        ok, text = run(gateway, "check", "--offline", "-c", path)
        check(ok, f"{path.name} of the package is invalid:\n{text}")
    check("\nsend:" in uncommented.read_text(), "gateway.yaml has no commented-out destinations")

    # Apart from destinations, the package must have the same configuration as `services.bulkhead.enable`.
    (node,) = nodes.load()["smoke"].values()
    module = json.loads(node["files"]["/nix/store/gateway.yaml"][-1])
    module.pop("send")
    # An upgrade keeps the package's file but applies the module's new defaults, so only the package can choose this.
    module["logs"]["parse"] = "auto"
    (work / "module.yaml").write_text(json.dumps(module | {"local_view": {}}))
    ours, theirs = (output(gateway, "config", "print", "-c", path) for path in [file, work / "module.yaml"])
    check(ours == theirs, f"gateway.yaml of the package and the NixOS module's differ:\n{ours}\n---\n{theirs}")


def sbom() -> None:
    """Compares the SBOM with the libraries whose licences the build has put into the web UI's bundle."""
    bundle = "\n".join(path.read_text() for path in (ROOT / "unprivileged-gateway/explore/ui/dist/assets").glob("*.js"))
    bundled = {name for names in re.findall(r"^/\*! (.+)$", bundle, re.M) for name in names.split(", ")}
    bill = json.loads(subprocess.check_output([sys.executable, ROOT / "scripts/sbom.py", "gateway"]))
    components = {entry["bom-ref"]: entry for entry in bill["components"]}
    listed = {ref: entry for ref, entry in components.items() if ref.startswith("pkg:npm/") and "hashes" in entry}
    names = {entry["name"] for entry in listed.values()}
    check(bundled and names == bundled, f"the SBOM lists the npm packages {names}, but the web UI has {bundled}")
    used = {ref for node in bill["dependencies"] for ref in node["dependsOn"]}
    check(used == set(components), f"the SBOM's components and dependencies differ in {used ^ set(components)}")
    unpublished = [ref for ref, entry in components.items() if "hashes" not in entry]
    misnamed = [ref for ref in unpublished if not ref.startswith("pkg:generic/")]
    check(unpublished and not misnamed, f"the SBOM names Bulkhead's own packages as published ones: {misnamed}")


def notices(root: Path) -> None:
    """Looks for a crate under the MPL, and for the copyright of a crate and of a C library within one."""
    text = gzip.decompress((root / "usr/share/doc/bulkhead/NOTICES.gz").read_bytes()).decode()
    for pattern in [r"^foca \S+: MPL-2.0, https://", "Copyright .* Tokio Contributors", "Copyright .* Meta Platforms"]:
        check(re.search(pattern, text, re.M), f"the package's notices have no line like {pattern}")


def links(root: Path) -> None:
    """Checks that the package contains every file to which the pages for operators link."""
    for name in MANUAL:
        if not name.endswith(".md") or name.startswith(FOR_CONTRIBUTORS):
            continue
        page = root / "usr/share/doc/bulkhead" / name
        for target in re.findall(r"\]\(([^):#\s]+)[)#]", page.read_text()):
            check((page.parent / target).exists(), f"{name} links to {target}, which the package lacks")


def main():
    ok, text = run("python3", "packaging/units.py")
    check(ok, text)
    profiles = tomllib.loads((ROOT / "Cargo.toml").read_text())["profile"]
    check("dist" not in profiles, "a cargo profile named dist would write into the directory of the release files")
    dockerfile()
    sbom()
    with tempfile.TemporaryDirectory() as work:
        root = package(Path(work))
        notices(root)
        links(root)
        units(root)
        settings(root, Path(work))
    for message in errors:
        print(f"error: {message}")
    subject = "the .deb, the SBOM and the Dockerfile"
    print(f"errors in {subject}: {len(errors)}" if errors else f"{subject} passed all checks")
    print(f"test result: {'FAILED' if errors else 'ok'}. {0 if errors else 1} passed; {len(errors)} failed")
    sys.exit(bool(errors))


main()
