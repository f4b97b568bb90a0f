#!/usr/bin/env bash
# `make kernels`: test_profiles.py on Debian's cloud kernels under qemu. ONLY selects tests by parts of their names,
# with `|` between them, and INSTEAD is a shell command that the guest runs in place of the tests.
# kernels.sh BINARIES [SUITE...]: bullseye has 5.10, bookworm 6.1, trixie 6.12. A suite such as bookworm:arm64 boots an
# arm64 guest. All suites must have the architecture of BINARIES.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
ROOT=$(cd "$here/../../.." && pwd)
. "$ROOT/scripts/lib.sh"
binaries=$1
shift
[ $# -gt 0 ] || set -- bullseye bookworm trixie trixie-backports
cache=$(target_dir)/kernels
work=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$cache" "$root"/{proc,sys,dev,tmp,var/tmp,built,tools}

# Prints the architecture of a suite.
architecture() { if [[ $1 = *:* ]]; then echo "${1#*:}"; else echo amd64; fi; }

# Prints the line of sources.list for a release.
source_of() {
    local mirror
    mirror=$(apt-cache policy | grep -o 'http[^ ]*/debian ' | sed -n 1p || true)
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main"
}

fetch_kernel() {
    local apt=(-o "Dir::Etc::sourcelist=$work/sources" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$work/lists"
        -o "Dir::Cache=$work/apt" -o APT::Sandbox::User=root -o "APT::Architecture=$arch" -o "APT::Architectures=$arch")
    mkdir -p "$work"/{lists,apt/archives}/partial
    source_of "${1%:*}" >"$work/sources"
    apt-get "${apt[@]}" -qq update
    # Newer releases have the kernel itself in a package of its own.
    package=$(apt-cache "${apt[@]}" pkgnames linux- | grep -E "^linux-(image|binary)-[0-9].*-cloud-$arch\$" |
        sort -t- -k3V -k2,2r | tail -n 1)
    (cd "$work" && apt-get "${apt[@]}" -qq download "$package")
    dpkg-deb --fsys-tarfile "$work/$package"_*.deb | tar -xO --wildcards '*/vmlinuz*' >"$work/vmlinuz"
    mv "$work/vmlinuz" "$cache/$1"
}

build_programs() {
    (cd "$here" &&
        python3 -B -c 'import pathlib, programs, sys; programs.build(pathlib.Path(sys.argv[1]))' "$root/built")
    # No guest has .NET, and a test whose program is missing is skipped.
    rm -f "$root/built/chain.dll"
}

# Copies the libraries that programs need to the same paths.
add_libraries() {
    { ldd "$@" 2>/dev/null || true; } | { grep -oP '\s\K/\S+' || true; } | sort -u | xargs -r cp -L --parents -t "$root"
    # Without its cache, the loader finds only the libraries in its default directories.
    cp --parents /etc/ld.so.cache "$root"
}

# The amd64 guest has this machine's runtimes.
prepare_amd64() {
    need qemu-system-x86_64 qemu-system-x86 "booting kernels" && need busybox busybox-static "the guest's shell" ||
        exit 69
    qemu=(qemu-system-x86_64 -accel "${BULKHEAD_VM_ACCELERATOR:-tcg}" -cpu Nehalem) console=ttyS0 strip=strip
    build_programs
    cp "$(command -v busybox)" "$root/tools/"
    cp -r --parents /usr/lib/python3.* "$root"
    for runtime in python3 node php ruby openssl chroot nice unshare busybox; do
        path=$(PATH=/usr/bin:/usr/local/bin:/usr/sbin command -v $runtime) || continue
        cp -L --parents -t "$root" "$path"
        add_libraries "$path"
    done
    add_libraries "$root/built/c++" "$binaries/gateway" /usr/lib/python3.*/lib-dynload/_ctypes.*
    if command -v jlink >/dev/null; then
        jlink --add-modules java.base --output "$root/java"
        ln -s /java/bin/java "$root/usr/bin/java"
    fi
}

# unpack_arm64 DIRECTORY RELEASE PACKAGES: the packages' scripts cannot run here, so this does a part of their work.
unpack_arm64() {
    local jvm
    echo "unpacking Debian's runtimes for arm64 (first run only)"
    rm -rf "$1"
    mmdebstrap --quiet --variant=extract --architectures=arm64 --include="$3" "$2" "$1" "$(source_of "$2")" </dev/null
    rm -rf "$1"/usr/share/{doc,locale,man} "$1"/var/{cache,lib}/apt "${1:?}"/dev/*
    ln -s php.default "$1/usr/bin/php"
    ln -s ../lib/jvm/default-java/bin/java "$1/usr/bin/java"
    # An installed JVM maps its classes from an archive, where the probe has to find their names.
    jvm=$(realpath "$1/usr/lib/jvm/default-java")
    qemu-aarch64 -L "$1" "$jvm/bin/java" -Xshare:dump >/dev/null
    # Python would otherwise compile its library under emulation at each boot.
    qemu-aarch64 -L "$1" "$1/usr/bin/python3" -m compileall -q -s "$1" -p / "$1"/usr/lib/python3.*
}

# The arm64 guest has Debian's runtimes. They are of this machine's release, because the programs are linked here.
prepare_arm64() {
    local release runtimes=$cache/runtimes-arm64 tool
    local packages=busybox-static,coreutils,util-linux,libstdc++6,openssl
    packages+=,python3,nodejs,default-jre-headless,php-cli,ruby
    need qemu-system-aarch64 qemu-system-arm "booting kernels" && need qemu-aarch64 qemu-user "preparing runtimes" &&
        need mmdebstrap mmdebstrap "the guest's runtimes" || exit 69
    need_arm64_tools
    # Return addresses are signed as on recent hardware. The architecture's own algorithm is much slower to emulate.
    # So are scalable vectors, which the C library would use for every copy.
    qemu=(qemu-system-aarch64 -machine virt -accel tcg -cpu "max,pauth-impdef=on,sve=off,sme=off")
    console=ttyAMA0 strip=aarch64-linux-gnu-strip
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    if [ "$(cat "$runtimes.made-of" 2>/dev/null)" != "$release $packages" ]; then
        rm -f "$runtimes.made-of"
        unpack_arm64 "$runtimes" "$release" "$packages"
        echo "$release $packages" >"$runtimes.made-of"
    fi
    cp -a "$runtimes/." "$root"
    cp "$(PATH=$root/usr/bin:$root/bin command -v busybox)" "$root/tools/"
    # programs.py calls the compilers by their usual names.
    mkdir "$work/cross"
    for tool in gcc g++ objcopy; do ln -s "$(command -v aarch64-linux-gnu-$tool)" "$work/cross/$tool"; done
    printf '#!/bin/sh\nexec "%s" --target %s -C linker=aarch64-linux-gnu-gcc "$@"\n' \
        "$(command -v "${RUSTC:-rustc}")" "$ARM64" >"$work/cross/rustc"
    chmod +x "$work/cross/rustc"
    PATH=$work/cross:$PATH GOARCH=arm64 CC=aarch64-linux-gnu-gcc build_programs
}

arch=$(architecture "$1")
for suite in "$@"; do
    [ "$(architecture "$suite")" = "$arch" ] || fail "$1 and $suite need different binaries; run them separately"
done
need mkfs.ext4 e2fsprogs "the guest's disk" || exit 69
case $arch in
amd64) prepare_amd64 ;;
arm64) prepare_arm64 ;;
*) fail "$1 has an unknown architecture; use amd64 or arm64" ;;
esac
cp -r "$here" "$ROOT/scripts/testkit" "$root"
for program in gateway probe; do "$strip" -o "$root/tools/$program" "$binaries/$program"; done
only=${ONLY:-test_}
tests="python3 -uB -m unittest -v languages.test_profiles -k '${only//|/\' -k \'}'"
echo "${INSTEAD:-$tests}" >"$root/command"
cat >"$root/init" <<'INIT'
#!/tools/busybox sh
/tools/busybox mount -t proc proc /proc; /tools/busybox --install -s /tools; export PATH=/usr/bin:/tools LANG=C.UTF-8
mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; ip link set lo up; hostname guest
sysctl -qw kernel.perf_event_paranoid=2 kernel.bpf_stats_enabled=1; ulimit -l unlimited
export BULKHEAD_BIN_DIR=/tools BULKHEAD_BUILT=/built PYTHONPATH=/
echo; echo "kernel: $(uname -rm)"
sh /command
reboot -f
INIT
chmod +x "$root/init"
mkfs.ext4 -q -d "$root" "$work/disk" 12G >/dev/null

status=0
for suite in "$@"; do
    [ -s "$cache/$suite" ] || fetch_kernel "$suite"
    timeout --foreground 7200 "${qemu[@]}" -smp 2 \
        -m 2048 -nic none -display none -serial stdio -no-reboot -kernel "$cache/$suite" \
        -drive "file=$work/disk,format=raw,if=none,id=disk,snapshot=on" -device nvme,serial=1,drive=disk \
        -append "console=$console quiet panic=-1 mitigations=off root=/dev/nvme0n1 rootwait rw init=/init" </dev/null |
        tee "$work/output"
    [ -n "${INSTEAD:-}" ] || grep -A2 '^Ran [1-9]' "$work/output" | grep '^OK' >/dev/null || status=1
done
exit $status
