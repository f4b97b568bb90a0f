#!/usr/bin/env bash
# Runs the commands of `nix flake check` with the restrictions of Nix's build sandbox, but without Nix.
#
#   nix/tests/sandbox.sh [CHECK...]        the names in nix/check.sh; by default all of them
#
# A command sees only the files that nix/source.nix lists, and runs as an unprivileged user with loopback, a minimal
# /etc, and no /usr/bin, /sys or home directory. Unlike in Nix, the machine's libraries and headers are available, and
# the sources keep their path, so that cargo reuses what `make test` has built. Cargo notices if a file that the earlier
# build has read is missing. If the machine cannot create the sandbox, the commands run without it.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/../.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
mkdir -p "$CARGO_TARGET_DIR/tools"
work=$(mktemp -d /var/tmp/sandbox.XXXXXX)
trap 'rm -rf "$work"' EXIT
[ $# -gt 0 ] || set -- format lint tests docs chart

# The programs of Nix's standard environment that a build or a test may start, and those of nix/program.nix.
TOOLS=(bash cat cp env false ls mkdir rm sed sh sleep true ar as cc gcc ld pkg-config clang llvm-strip)

sysroot=$(rustc --print sysroot)
cargo_home=${CARGO_HOME:-$HOME/.cargo}
options=(
    --unshare-all --uid 1000 --gid 100 --hostname localhost --die-with-parent --proc /proc --dev /dev
    --ro-bind /usr/lib /usr/lib --ro-bind-try /usr/lib64 /usr/lib64 --ro-bind-try /usr/libexec /usr/libexec
    --ro-bind /usr/include /usr/include --ro-bind-try /usr/share/pkgconfig /usr/share/pkgconfig
    --symlink usr/lib /lib --symlink usr/lib64 /lib64 --symlink /tools/bin/bash /bin/sh
    --ro-bind "$work/etc" /etc --bind "$work/build" /build --bind "$work/tmp" /tmp
    --ro-bind "$sysroot" "$sysroot" --bind "$cargo_home" "$cargo_home" --bind "$CARGO_TARGET_DIR" "$CARGO_TARGET_DIR"
    # Cargo would prefer rustup's proxies, which need a home directory. gcc looks for its files relative to its path.
    --tmpfs "$cargo_home/bin" --symlink /usr/lib /tools/lib --symlink /usr/libexec /tools/libexec
    # Nix does not have the programs that the tests have unpacked.
    --tmpfs "$CARGO_TARGET_DIR/tools"
    --chdir "$ROOT" --clearenv --setenv PATH "/tools/bin:$sysroot/bin" --setenv HOME /homeless-shelter
    --setenv TMPDIR /build --setenv CARGO_HOME "$cargo_home"
)
mkdir "$work"/{etc,build,tmp}
printf '127.0.0.1 localhost\n::1 localhost\n' >"$work/etc/hosts"
printf 'root:x:0:0::/build:/noshell\nnixbld:x:1000:100::/build:/noshell\n' >"$work/etc/passwd"
printf 'root:x:0:\nnixbld:!:100:\n' >"$work/etc/group"

# With other values than in the earlier build, cargo would compile everything again.
for variable in CARGO_TARGET_DIR RUSTFLAGS RUST_TEST_THREADS; do
    [ -z "${!variable+set}" ] || options+=(--setenv "$variable" "${!variable}")
done

# provide PROGRAM: puts a program of this machine on the sandbox's PATH.
provide() {
    local path
    path=$(readlink -f "$(type -P "$1")")
    # Programs below /usr/lib, such as clang, find their other files relative to their own path.
    case $path in
    /usr/lib/*) options+=(--symlink "$path" "/tools/bin/$1") ;;
    *) options+=(--ro-bind "$path" "/tools/bin/$1") ;;
    esac
}
for tool in "${TOOLS[@]}"; do provide "$tool"; done

while read -r path; do
    options+=(--ro-bind "$ROOT/$path" "$ROOT/$path")
done < <(sed -n 's#^ *\.\./##p' nix/source.nix)

if need bwrap bubblewrap "a sandbox like Nix's" && reason=$(bwrap "${options[@]}" true 2>&1); then
    sandboxed() { bwrap "${options[@]}" "$@" </dev/null; }
else
    # A path that nix/source.nix lists and the tree lacks would fail in Nix too.
    [[ ${reason:-} != *"find source path"* ]] || fail "$reason"
    echo "SKIP the sandbox of the flake's checks: ${reason:-bwrap is missing}; they run on the whole tree"
    sandboxed() { "$@"; }
fi

cargo fetch --locked --quiet
failed=0
for check in "$@"; do
    if [ "$check" != chart ]; then
        # The unit tests also run outside the sandbox, so the summary of `make test` must not count them or their skips.
        sandboxed bash nix/check.sh "$check" | sed -E 's/^(SKIP |test result: )/in the sandbox: &/' || failed=1
    elif need_conda helm kubernetes-helm; then
        provide helm
        options+=(--ro-bind "$ROOT/helm/bulkhead" "$ROOT/helm/bulkhead")
        sandboxed bash nix/check.sh chart helm/bulkhead || failed=1
    else
        echo "SKIP the flake's check of the chart: put helm or micromamba on the PATH"
    fi
done
exit "$failed"
