#!/usr/bin/env python3
"""check.py BIN_DIR: the .deb made of the programs in BIN_DIR, and the Dockerfile, checked without installing or building anything.

Inspects without installing: what is in the package, who may write it, whether each file that a
unit names is there, how tight the units are, whether the programs find their libraries in the image's base. `installed.py` lets a
real systemd start them; `images.sh` does what the Dockerfile says.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BIN = Path(sys.argv[1]).resolve()
# Libraries of gcr.io/distroless/cc-debian12, and the newest glibc symbols that Debian 12 has.
BASE = {
    "libc.so.6",
    "libm.so.6",
    "libgcc_s.so.1",
    "libssl.so.3",
    "libcrypto.so.3",
    "ld-linux-x86-64.so.2",
    "ld-linux-aarch64.so.1",
}
GLIBC = (2, 36)
# What `systemd-analyze security` may report at most, in tenths.
EXPOSURE = {"bulkhead-gateway.service": 13, "bulkhead-probe.service": 16}
PACKAGED = """
etc/bulkhead/gateway.yaml etc/bulkhead/probe.yaml usr/bin/gateway usr/bin/probe
usr/lib/systemd/system/bulkhead-gateway.service usr/lib/systemd/system/bulkhead-probe.service usr/lib/systemd/system/bulkhead-probe.socket
usr/lib/sysctl.d/60-bulkhead.conf usr/lib/sysusers.d/bulkhead.conf
usr/share/doc/bulkhead/README.md usr/share/doc/bulkhead/changelog.gz usr/share/doc/bulkhead/copyright
usr/share/bash-completion/completions/gateway usr/share/fish/vendor_completions.d/gateway.fish usr/share/zsh/vendor-completions/_gateway
usr/share/bash-completion/completions/probe usr/share/fish/vendor_completions.d/probe.fish usr/share/zsh/vendor-completions/_probe
""".split()
wrong = []


def check(holds, what):
    if not holds:
        wrong.append(what)


def run(*command):
    done = subprocess.run(
        [str(word) for word in command], cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    return done.returncode == 0, done.stdout.strip()


def output(*command):
    fine, text = run(*command)
    if not fine:
        raise SystemExit(f"error: {' '.join(map(str, command))} failed:\n{text}")
    return text


def dockerfile():
    text = re.sub(r"\\\n", " ", (ROOT / "Dockerfile").read_text())
    listed = re.findall(r"^\s+\.\./(\S+)$", (ROOT / "nix/source.nix").read_text(), re.M)
    admitted = [line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    check(
        listed and sorted(admitted) == sorted(listed),
        f".dockerignore and nix/source.nix differ in {sorted(set(admitted) ^ set(listed))}",
    )
    for path in admitted:
        check((ROOT / path).exists(), f".dockerignore lets in {path}, which does not exist")
    rust = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    check(f"FROM rust:{rust}-bookworm AS" in text, f"the Dockerfile does not build with Rust {rust} on Debian 12")

    stages = {name: body for name, body in re.findall(r"^FROM \S+ AS (\S+)\n(.*?)(?=^FROM |\Z)", text, re.M | re.S)}
    for name in ["gateway", "probe"]:
        body = stages.get(name, "")
        program = f"/usr/bin/{name}"
        check(not re.search(r"^RUN ", body, re.M), f"the image {name} runs a command, and its base has no shell")
        check(re.search(r"^USER \d+:\d+$", body, re.M), f"the image {name} does not say by number who it runs as")
        check(f'ENTRYPOINT [ "{program}" ]' in body, f"the image {name} does not start {program}")
        copied = re.search(rf"^COPY --from=(\S+) /bulkhead/target/release/{name} {program}$", body, re.M)
        check(
            copied and f"--bin {name}" in stages.get(copied[1], ""),
            f"no stage builds what the image {name} copies to {program}",
        )
        needed = set(re.findall(r"NEEDED.*\[(.+)\]", output("readelf", "--dynamic", "--wide", BIN / name)))
        check(needed and needed <= BASE, f"{name} needs {sorted(needed - BASE)}, which the image's base has not")
        versions = {
            tuple(map(int, v.split(".")))
            for v in re.findall(r"GLIBC_([\d.]+)", output("readelf", "--version-info", "--wide", BIN / name))
        }
        check(versions and max(versions) <= GLIBC, f"{name} needs glibc {max(versions)}, Debian 12 has {GLIBC}")


def package(work):
    output("packaging/deb.sh", BIN, work, "-Zgzip", "-z1")
    (deb,) = work.glob("*.deb")
    root, control = work / "root", work / "control"
    output("dpkg-deb", "--extract", deb, root)
    output("dpkg-deb", "--control", deb, control)

    files = sorted(str(path.relative_to(root)) for path in root.rglob("*") if not path.is_dir())
    pages = [file for file in files if re.match("usr/share/man/(man1/gateway|man8/probe)", file)]
    check(len(pages) > 24, f"a page for each verb of gateway and probe is missing: {pages}")
    files = [file for file in files if file not in pages]
    check(files == sorted(PACKAGED), f"more or less than expected in the package: {sorted(set(files) ^ set(PACKAGED))}")
    for line in output("dpkg-deb", "--contents", deb).splitlines():
        mode, owner, *_, path = line.split()
        wanted = "-rwxr-xr-x" if "/bin/" in path else "-rw-r--r--"
        check(
            owner == "root/root" and (mode == wanted or mode == "drwxr-xr-x"),
            f"{path} in the package is {mode} {owner}",
        )
    kept = (control / "conffiles").read_text().split()
    check(sorted(kept) == ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/probe.yaml"], f"kept on an upgrade: {kept}")
    check(
        re.search(r"^Depends:.*\blibc6 \(>= ", (control / "control").read_text(), re.M),
        "the package does not say which libc6 it needs",
    )

    for script in ["postinst", "prerm", "postrm"]:
        fine, text = run("sh", "-n", control / script)
        check(fine, f"{script} is no shell script: {text}")
    begin = (control / "postinst").read_text()
    order = [
        begin.find(words)
        for words in ["systemd-sysusers bulkhead.conf", "sysctl.d/60-bulkhead.conf", "deb-systemd-invoke"]
    ]
    check(
        -1 not in order and order == sorted(order),
        "postinst starts the services before their group and the kernel setting are there",
    )
    check(
        re.search(r"deb-systemd-invoke stop bulkhead-gateway\.service", (control / "prerm").read_text()),
        "prerm does not stop the gateway",
    )
    check(
        re.search(r"= purge \]; then\n\s+rm -rf /var/lib/private/bulkhead ", (control / "postrm").read_text()),
        "postrm does not leave data until purge",
    )
    return root


def units(root):
    # The targets they hang on are systemd's own.
    shutil.copytree(
        "/lib/systemd/system",
        root / "usr/lib/systemd/system",
        dirs_exist_ok=True,
        symlinks=True,
        ignore=shutil.ignore_patterns("bulkhead-*"),
    )
    (root / "lib").symlink_to("usr/lib")
    # From procps, which the package requests.
    shutil.copy(shutil.which("kill"), root / "usr/bin/kill")
    for unit, most in EXPOSURE.items():
        _, text = run("systemd-analyze", "verify", "--man=no", f"--root={root}", unit)
        ours = [line for line in text.splitlines() if "bulkhead" in line]
        check(not ours, f"systemd about {unit}: {ours}")
        fine, text = run(
            "systemd-analyze",
            "security",
            "--offline=true",
            f"--threshold={most}",
            root / "usr/lib/systemd/system" / unit,
        )
        print(text.splitlines()[-1].lstrip("→ "))
        check(fine, f"{unit} is more exposed than {most / 10}")


def settings(root, work):
    gateway, file = BIN / "gateway", root / "etc/bulkhead/gateway.yaml"
    open_lines = work / "with-destinations.yaml"
    open_lines.write_text(re.sub(r"^#(?=[a-z]|  )", "", file.read_text(), flags=re.M))
    for path in [file, open_lines]:
        fine, text = run(gateway, "check", "--offline", "-c", path)
        check(fine, f"{path.name} of the package is refused:\n{text}")
    check("\nsend:" in open_lines.read_text(), "gateway.yaml shows no destinations to take the # away from")

    # The same machine as `services.bulkhead.enable` makes, but for its destinations.
    (node,) = json.loads((ROOT / "vm-tests/runner/nodes/smoke.json").read_text()).values()
    module = json.loads("".join(node["files"]["/nix/store/gateway-checked.yaml"]))
    module.pop("send")
    (work / "module.yaml").write_text(json.dumps(module | {"local_view": {}}))
    ours, theirs = (output(gateway, "config", "print", "-c", path) for path in [file, work / "module.yaml"])
    check(ours == theirs, f"gateway.yaml of the package and the NixOS module's differ:\n{ours}\n---\n{theirs}")


def main():
    fine, text = run("python3", "packaging/units.py")
    check(fine, text)
    dockerfile()
    with tempfile.TemporaryDirectory() as work:
        root = package(Path(work))
        units(root)
        settings(root, Path(work))
    for what in wrong:
        print(f"error: {what}")
    print(
        f"the .deb and the Dockerfile: {len(wrong)} things are wrong"
        if wrong
        else "the .deb and the Dockerfile hold together"
    )
    sys.exit(bool(wrong))


main()
