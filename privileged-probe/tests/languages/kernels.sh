#!/usr/bin/env bash
# `make kernels`: run.py on Debian's cloud kernels under qemu, with this machine's runtimes.
# kernels.sh BINARIES [SUITE...]: bullseye has 5.10, bookworm 6.1, trixie 6.12. ONLY is a pattern of the tests' names.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
ROOT=$(cd "$here/../../.." && pwd)
. "$ROOT/scripts/lib.sh"
binaries=$1
shift
[ $# -gt 0 ] || set -- bullseye bookworm trixie trixie-backports
need qemu-system-x86_64 qemu-system-x86 "booting kernels" && need busybox busybox-static "the guest's shell" &&
    need mkfs.ext4 e2fsprogs "the guest's disk" || exit 69
cache=$(target_dir)/kernels
work=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$cache" "$root"/{proc,sys,dev,tmp,var/tmp,built,tools}

# Copies programs and the libraries that they need to the same paths.
add() {
    { printf '%s\n' "$@" && ldd "$@" 2>/dev/null | grep -oP '\s\K/\S+'; } | sort -u | xargs cp -L --parents -t "$root"
}

fetch_kernel() {
    local apt=(-o "Dir::Etc::sourcelist=$work/sources" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$work/lists"
        -o "Dir::Cache=$work/apt" -o APT::Sandbox::User=root)
    mkdir -p "$work"/{lists,apt/archives}/partial
    mirror=$(apt-cache policy | grep -o 'http[^ ]*/debian ' | sed -n 1p || true)
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >"$work/sources"
    apt-get "${apt[@]}" -qq update
    # Newer releases have the kernel itself in a package of its own.
    package=$(apt-cache "${apt[@]}" pkgnames linux- | grep -E '^linux-(image|binary)-[0-9].*-cloud-amd64$' |
        sort -t- -k3V -k2,2r | tail -n 1)
    (cd "$work" && apt-get "${apt[@]}" -qq download "$package")
    dpkg-deb --fsys-tarfile "$work/$package"_*.deb | tar -xO --wildcards '*/vmlinuz*' >"$work/vmlinuz"
    mv "$work/vmlinuz" "$cache/$1"
}

(cd "$here" && python3 -B -c 'import pathlib, programs, sys; programs.build(pathlib.Path(sys.argv[1]))' "$root/built")
cp -r "$here" "$root/languages"
cp -r "$ROOT/scripts/testkit" "$root/languages/"
for program in gateway probe; do strip -o "$root/tools/$program" "$binaries/$program"; done
cp "$(command -v busybox)" "$root/tools/"
cp -r --parents /usr/lib/python3.* "$root"
for runtime in python3 node php ruby chroot busybox; do
    path=$(PATH=/usr/bin:/usr/local/bin:/usr/sbin command -v $runtime) || continue
    add "$path" || true
done
ldd "$root/built/c++" "$root/tools/gateway" | grep -oP '\s\K/\S+' | sort -u | xargs cp -L --parents -t "$root"
if command -v jlink >/dev/null; then
    jlink --add-modules java.base --output "$root/java"
    ln -s /java/bin/java "$root/usr/bin/java"
fi
cat >"$root/init" <<INIT
#!/tools/busybox sh
/tools/busybox mount -t proc proc /proc; /tools/busybox --install -s /tools; export PATH=/tools LANG=C.UTF-8
mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; ip link set lo up; hostname guest
sysctl -qw kernel.perf_event_paranoid=2 kernel.bpf_stats_enabled=1; ulimit -l unlimited
echo; echo "kernel: \$(uname -r)"
/usr/bin/python3 -B /languages/run.py /tools '${ONLY:-}' --built /built
reboot -f
INIT
chmod +x "$root/init"
mkfs.ext4 -q -d "$root" "$work/disk" 12G >/dev/null

status=0
for suite in "$@"; do
    [ -s "$cache/$suite" ] || fetch_kernel "$suite"
    timeout --foreground 1800 qemu-system-x86_64 -accel "${BULKHEAD_VM_ACCELERATOR:-tcg}" -cpu Nehalem -smp 2 \
        -m 2048 -nic none -display none -serial stdio -no-reboot -kernel "$cache/$suite" \
        -drive "file=$work/disk,format=raw,if=none,id=disk,snapshot=on" -device nvme,serial=1,drive=disk \
        -append "console=ttyS0 quiet panic=-1 mitigations=off root=/dev/nvme0n1 rootwait rw init=/init" </dev/null |
        tee "$work/output"
    grep -q '^test result: ok' "$work/output" || status=1
done
exit $status
