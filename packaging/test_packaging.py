"""Checks the .deb, the SBOM and the Dockerfile without installing or compiling anything.

`installed.py` starts the package under a real systemd, and `images.sh` runs the Dockerfile. This directory is no Python
package, because it would hide PyPI's `packaging`.
"""

import gzip
import json
import re
import shutil
import sys
import tomllib
from pathlib import Path

import pytest
from testkit import nodes
from testkit.process import output, run

ROOT = Path(__file__).resolve().parent.parent
CARGO = tomllib.loads((ROOT / "Cargo.toml").read_text())
DOCKERFILE = (ROOT / "Dockerfile").read_text().replace("\\\n", " ")
PROGRAMS = ["gateway", "probe", "loadgen"]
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


@pytest.fixture(scope="module")
def deb(bin_dir, tmp_path_factory):
    work = tmp_path_factory.mktemp("deb")
    output(ROOT / "packaging/deb.sh", bin_dir, work, "-Zgzip", "-z1", cwd=ROOT)
    (file,) = work.glob("*.deb")
    return file


@pytest.fixture(scope="module")
def root(deb):
    """The files of the package."""
    output("dpkg-deb", "--extract", deb, deb.parent / "root")
    return deb.parent / "root"


@pytest.fixture(scope="module")
def system(deb):
    """The files of the package, and those that its units need."""
    system = deb.parent / "system"
    output("dpkg-deb", "--extract", deb, system)
    # The units depend on systemd's standard targets.
    units, ours = system / "usr/lib/systemd/system", shutil.ignore_patterns("bulkhead-*")
    shutil.copytree("/lib/systemd/system", units, dirs_exist_ok=True, symlinks=True, ignore=ours)
    (system / "lib").symlink_to("usr/lib")
    # `kill` comes from procps, on which the package depends.
    shutil.copy(shutil.which("kill"), system / "usr/bin/kill")
    return system


def test_units_are_those_of_the_nixos_modules():
    output("env", "PYTHONPATH=scripts", sys.executable, "packaging/units.py", cwd=ROOT)


def test_no_cargo_profile_writes_into_the_directory_of_the_release_files():
    assert "dist" not in CARGO["profile"]


def test_dockerignore_admits_only_paths_that_exist():
    admitted = [line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")]
    assert not [path for path in admitted if not (ROOT / path).exists()]


def test_dockerfile_builds_with_the_rust_of_the_workspace_on_debian_13():
    assert f"FROM rust:{CARGO['workspace']['package']['rust-version']}-trixie AS" in DOCKERFILE


@pytest.mark.parametrize("name", PROGRAMS)
def test_image(name):
    stages = dict(re.findall(r"^FROM \S+ AS (\S+)\n(.*?)(?=^FROM |\Z)", DOCKERFILE, re.M | re.S))
    body, program = stages[name], f"/usr/bin/{name}"

    assert not re.search(r"^RUN ", body, re.M), "the base image has no shell"
    assert re.search(r"^USER \d+:\d+$", body, re.M)
    assert f'ENTRYPOINT [ "{program}" ]' in body
    copied = re.search(rf"^COPY --from=(\S+) \S*/{name} {program}$", body, re.M)
    assert copied and f"--bin {name}" in stages[copied[1]]


@pytest.mark.parametrize("name", PROGRAMS)
def test_base_image_has_the_libraries(name, bin_dir):
    needed = set(re.findall(r"NEEDED.*\[(.+)\]", output("readelf", "--dynamic", "--wide", bin_dir / name)))
    assert needed and needed <= BASE

    versions = re.findall(r"GLIBC_([\d.]+)", output("readelf", "--version-info", "--wide", bin_dir / name))
    assert max(tuple(map(int, version.split("."))) for version in versions) <= GLIBC


def test_files_of_the_package(root):
    files = {str(path.relative_to(root)) for path in root.rglob("*") if not path.is_dir()}
    pages = {file for file in files if re.match("usr/share/man/(man1/gateway|man8/probe)", file)}
    assert len(pages) > 24
    assert files - pages == set(PACKAGED)


def test_owners_and_modes(deb):
    for line in output("dpkg-deb", "--contents", deb).splitlines():
        mode, owner, *_, path = line.split()
        assert owner == "root/root", path
        assert mode in ("drwxr-xr-x", "-rwxr-xr-x" if "/bin/" in path else "-rw-r--r--"), path


def test_control_files(deb, tmp_path):
    output("dpkg-deb", "--control", deb, tmp_path)
    texts = {file.name: file.read_text() for file in tmp_path.iterdir()}

    assert sorted(texts["conffiles"].split()) == ["/etc/bulkhead/gateway.yaml", "/etc/bulkhead/probe.yaml"]
    assert re.search(r"^Depends:.*\blibc6 \(>= ", texts["control"], re.M)
    for script in ["postinst", "prerm", "postrm"]:
        output("sh", "-n", tmp_path / script)

    steps = ["systemd-sysusers bulkhead.conf", "systemd-sysctl", "deb-systemd-invoke"]
    assert sorted(steps, key=texts["postinst"].index) == steps, "the services need their groups and the kernel setting"
    assert "deb-systemd-invoke stop bulkhead-gateway.service" in texts["prerm"]
    assert re.search(r"= purge \]; then\n\s+rm -rf /var/lib/private/bulkhead ", texts["postrm"])


@pytest.mark.parametrize("unit", EXPOSURE)
def test_unit(unit, system):
    verified = run("systemd-analyze", "verify", "--man=no", f"--root={system}", unit)
    assert not [line for line in (verified.stdout + verified.stderr).splitlines() if "bulkhead" in line]

    file = system / "usr/lib/systemd/system" / unit
    scored = run("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE[unit]}", file)
    print(scored.stdout.strip().rpartition("\n")[2].lstrip("→ "))
    assert scored.returncode == 0, f"the exposure score exceeds {EXPOSURE[unit] / 10}\n{scored.stderr}"


def test_configuration_is_valid_with_and_without_its_destinations(root, bin_dir, tmp_path):
    file, uncommented = root / "etc/bulkhead/gateway.yaml", tmp_path / "with-destinations.yaml"
    uncommented.write_text(re.sub(r"^#(?=[a-z]|  )", "", file.read_text(), flags=re.M))

    assert "\nsend:" in uncommented.read_text()
    for path in [file, uncommented]:
        output(bin_dir / "gateway", "check", "--offline", "-c", path)


def test_configuration_is_that_of_the_nixos_module(root, bin_dir, tmp_path):
    """Apart from destinations, the package must have the same configuration as `services.bulkhead.enable`."""
    (node,) = nodes.load()["smoke"].values()
    module = json.loads(node["files"]["/nix/store/gateway.yaml"][-1])
    module.pop("send")
    # An upgrade keeps the package's file but applies the module's new defaults, so only the package can choose this.
    module["logs"]["parse"] = "auto"
    (tmp_path / "module.yaml").write_text(json.dumps(module | {"local_view": {}}))

    files = root / "etc/bulkhead/gateway.yaml", tmp_path / "module.yaml"
    ours, theirs = (run(bin_dir / "gateway", "config", "print", "-c", file) for file in files)
    assert (ours.returncode, theirs.returncode) == (0, 0)
    assert ours.stdout + ours.stderr == theirs.stdout + theirs.stderr


def test_sbom():
    """Compares the SBOM with the libraries whose licences the build has put into the web UI's bundle."""
    bundle = "\n".join(path.read_text() for path in (ROOT / "unprivileged-gateway/explore/ui/dist/assets").glob("*.js"))
    bundled = {name for names in re.findall(r"^/\*! (.+)$", bundle, re.M) for name in names.split(", ")}
    bill = json.loads(output(sys.executable, ROOT / "scripts/sbom.py", "gateway", cwd=ROOT))
    components = {entry["bom-ref"]: entry for entry in bill["components"]}

    listed = {entry["name"] for ref, entry in components.items() if ref.startswith("pkg:npm/") and "hashes" in entry}
    assert bundled and listed == bundled
    assert {ref for node in bill["dependencies"] for ref in node["dependsOn"]} == set(components)
    unpublished = [ref for ref, entry in components.items() if "hashes" not in entry]
    assert unpublished and not [ref for ref in unpublished if not ref.startswith("pkg:generic/")]


def test_notices(root):
    """Looks for a crate under the MPL, and for the copyright of a crate and of a C library within one."""
    text = gzip.decompress((root / "usr/share/doc/bulkhead/NOTICES.gz").read_bytes()).decode()
    for pattern in [r"^foca \S+: MPL-2.0, https://", "Copyright .* Tokio Contributors", "Copyright .* Meta Platforms"]:
        assert re.search(pattern, text, re.M), pattern


def test_the_package_has_every_file_to_which_the_pages_for_operators_link(root):
    for name in MANUAL:
        if not name.endswith(".md") or name.startswith(FOR_CONTRIBUTORS):
            continue
        page = root / "usr/share/doc/bulkhead" / name
        for target in re.findall(r"\]\(([^):#\s]+)[)#]", page.read_text()):
            assert (page.parent / target).exists(), f"{name} links to {target}"
