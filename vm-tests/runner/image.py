"""Builds the guests' disks from Debian 12 with its cloud kernel, Bulkhead's binaries, and each node's generated files.

The base system is cached. The other files are copied over it and written to an ext4 image, which needs
no loop device, initramfs or mount.
"""

import pathlib
import shutil
import subprocess
import sys

from architectures import AMD64, Architecture

from testkit import nodes as stored_nodes

HERE = pathlib.Path(__file__).resolve().parent
SUITE = "bookworm"
PACKAGES = "systemd,systemd-sysv,iproute2,curl,jq,procps,kmod,dbus"
PROGRAMS = ("gateway", "probe", "loadgen")
SIZE = "2G"  # sparse
# A short-lived guest does not need these units, and each takes seconds under emulation. The kernel creates the devices.
MASKED = (
    "apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer "
    "e2scrub_reap.service fstrim.timer getty.target kmod-static-nodes.service systemd-udev-trigger.service "
    "systemd-udevd.service systemd-udevd-control.socket systemd-udevd-kernel.socket systemd-user-sessions.service "
    "systemd-update-utmp.service systemd-update-utmp-runlevel.service ldconfig.service modprobe@dm_mod.service "
    "modprobe@drm.service modprobe@efi_pstore.service modprobe@loop.service remote-fs.target systemd-binfmt.service "
    "systemd-firstboot.service systemd-hwdb-update.service systemd-journal-catalog-update.service "
    "systemd-logind.service systemd-networkd.service systemd-networkd.socket systemd-pstore.service "
    "systemd-timesyncd.service systemd-update-done.service"
)


def run(*command, **options):
    result = subprocess.run([str(part) for part in command], text=True, capture_output=True, **options)
    if result.returncode:
        raise SystemExit(
            f"error: {' '.join(map(str, command))} exited with {result.returncode}:\n"
            f"{(result.stdout + result.stderr)[-2000:]}"
        )
    return result.stdout


def mirror():
    """Returns the first package mirror that this machine uses."""
    for text in (
        p.read_text()
        for p in sorted(pathlib.Path("/etc/apt").glob("sources.list*/*")) + [pathlib.Path("/etc/apt/sources.list")]
        if p.is_file()
    ):
        for line in text.splitlines():
            words = line.split()
            if words[:1] == ["URIs:"] or words[:1] == ["deb"]:
                return next(word for word in words if "://" in word)
    raise SystemExit(
        "error: cannot install Debian for the guests: /etc/apt lists no mirror; add one to /etc/apt/sources.list"
    )


def unpack_foreign(root: pathlib.Path, architecture: Architecture) -> None:
    """Unpacks Debian for another CPU. The packages' scripts cannot run here, so this does what the guests need of them.

    systemd creates the remaining users at boot.
    """
    # Debian's programs expect that these directories are the same as those in /usr.
    merge = 'for name in bin sbin lib; do mkdir -p "$1/usr/$name" && ln -s "usr/$name" "$1/$name"; done'
    options = [f"--architectures={architecture.name}", f"--setup-hook={merge}"]
    options += ["--include=?essential", f"--include=mawk,{PACKAGES}"]
    run("mmdebstrap", "--variant=extract", *options, SUITE, root, mirror(), stdin=subprocess.DEVNULL)
    for name in ("passwd", "group"):
        shutil.copy(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    shutil.copy(root / "usr/share/libc-bin/nsswitch.conf", root / "etc")
    link(root / "usr/bin/awk", "mawk")


def base(directory, architecture=AMD64):
    """Returns the shared root directory and the kernel. They are rebuilt if they are incomplete or out of date."""
    root, kernel, made_of = directory / "base", directory / "vmlinuz", directory / "made-of"
    kernel_package = f"linux-image-cloud-{architecture.name}"
    recipe = f"{SUITE} {PACKAGES} {kernel_package}"
    if not made_of.exists() or made_of.read_text() != recipe:
        shutil.rmtree(root, ignore_errors=True)
        print("installing Debian for the guests (first run only)", file=sys.stderr, flush=True)
        if architecture == AMD64:
            run("debootstrap", "--variant=minbase", f"--include={PACKAGES}", SUITE, root, mirror())
        else:
            unpack_foreign(root, architecture)
        unpacked = directory / "kernel"
        shutil.rmtree(unpacked, ignore_errors=True)
        unpacked.mkdir()
        depends = run("apt-cache", "depends", f"{kernel_package}:{architecture.name}")
        package = next(line.split()[-1] for line in depends.splitlines() if "Depends: linux-image-" in line)
        run("apt-get", "download", "-q", package, cwd=unpacked)
        run("dpkg-deb", "-x", next(unpacked.glob("*.deb")), unpacked)
        shutil.copy(next(unpacked.glob("boot/vmlinuz-*")), kernel)
        shutil.copytree(unpacked / "lib" / "modules", root / "usr" / "lib" / "modules", dirs_exist_ok=True)
        depmod = ["chroot", root, "depmod"] if architecture == AMD64 else ["depmod", "--basedir", root]
        run(*depmod, next((root / "usr/lib/modules").iterdir()).name)
        for unneeded in ("var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale", "usr/share/man"):
            shutil.rmtree(root / unneeded, ignore_errors=True)
        shutil.rmtree(unpacked)
        made_of.write_text(recipe)
    return root, kernel


def prepare_guest(root):
    """Adds the driver's shell and the network setup to a root directory, and masks unneeded units."""
    for source in (path for path in (HERE / "guest").rglob("*") if path.is_file()):
        put(root / source.relative_to(HERE / "guest"), source.read_text())
    for program in (root / "usr/local/lib").glob("*"):
        if program.is_file():
            program.chmod(0o755)
    system = root / "etc/systemd/system"
    for unit in ("backdoor.service", "guest-network.service"):
        link(system / "multi-user.target.wants" / unit, f"../{unit}")
    for unit in MASKED.split():
        link(system / unit, "/dev/null")
    put(root / "etc/fstab", "")
    # The file must exist, because systemd enables every unit on the first boot if it is missing.
    put(root / "etc/machine-id", "")


def put(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.write_text(text)


def link(path, target):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def programs(directory, binaries, architecture=AMD64):
    """Strips the binaries, which reduces them to a tenth of their size, and returns their directory."""
    for name in PROGRAMS:
        source, stripped = pathlib.Path(binaries) / name, directory / "programs" / name
        if not source.exists():
            raise SystemExit(f"error: {source} is missing; build it first (cargo build --profile ci --bins)")
        stripped.parent.mkdir(exist_ok=True)
        run(architecture.strip, "-o", stripped, source)
    return directory / "programs"


def tree(directory, node, stripped, root):
    """Creates a node's root directory from the base system and the files that the modules describe."""
    run("cp", "-a", directory / "base", root)
    prepare_guest(root)
    for path, lines in node["files"].items():
        put(root / path.lstrip("/"), "\n".join(lines) + "\n")
    for path, target in node["links"].items():
        link(root / path.lstrip("/"), target)
    for path, program in node["programs"].items():
        file = root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(stripped / program, file)


def disk(root, image):
    """Converts a root directory to a disk image."""
    run("mkfs.ext4", "-q", "-F", "-d", root, image, SIZE)
    shutil.rmtree(root)


def nodes(scenario):
    scenarios = stored_nodes.load()
    if scenario not in scenarios:
        raise SystemExit(f"error: {stored_nodes.FILE} lacks {scenario}; `make nodes` writes it from the modules")
    return scenarios[scenario]
