#!/usr/bin/env bash
# `make vm [TEST=NAME]` runs the scenarios of vm-tests on Debian guests under qemu. With --light it uses containers,
# which takes a tenth of the time. `--arch arm64`, which must come first, emulates Arm machines. Exit code 69 means that
# this machine cannot run them.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
unavailable() { printf 'virtual machines: %s\n' "$*" >&2; exit 69; }
[ "$(id -u)" -eq 0 ] || unavailable "creating a guest's disk needs root"
[ "$(uname -m)" = x86_64 ] || unavailable "the host must be an x86-64 machine"
arch=amd64 target=''
if [ "${1:-}" = --arch ]; then
    arch=${2:-}
    [ "$arch" = amd64 ] || [ "$arch" = arm64 ] || fail "unknown architecture '$arch'; use amd64 or arm64"
    shift 2
fi
if [ "$arch" = arm64 ]; then
    [ "${1:-}" != --light ] || fail "a container runs on this machine's CPU, so arm64 needs virtual machines"
    need qemu-system-aarch64 qemu-system-arm "virtual machines" || unavailable "qemu-system-arm cannot be installed"
    need mmdebstrap mmdebstrap "the guests' Debian" || unavailable "mmdebstrap cannot be installed"
    need depmod kmod "indexing the guests' kernel modules" || unavailable "kmod cannot be installed"
elif [ "${1:-}" = --light ]; then
    need systemd-nspawn systemd-container "guests in containers" || unavailable "systemd-container cannot be installed"
    need ip iproute2 "the guests' network" || unavailable "iproute2 cannot be installed"
    unshare --mount --pid --fork true 2>/dev/null || unavailable "this process may not create namespaces"
else
    need qemu-system-x86_64 qemu-system-x86 "virtual machines" || unavailable "qemu-system-x86 cannot be installed"
fi
need debootstrap debootstrap "the guests' Debian" || unavailable "debootstrap cannot be installed"
need mkfs.ext4 e2fsprogs "the guests' disks" || unavailable "e2fsprogs cannot be installed"
need strip binutils "stripping the binaries" || unavailable "binutils cannot be installed"
need python3 python3 "running the scenarios" || unavailable "python3 cannot be installed"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
work=$CARGO_TARGET_DIR/vm
if [ "$arch" = arm64 ]; then
    need_arm64_tools
    target=$ARM64 work=$work-arm64
fi
[ -n "${BULKHEAD_BIN_DIR:-}" ] ||
    cargo build --locked --profile ci ${target:+--target "$target"} --bin gateway --bin probe --bin loadgen
exec python3 vm-tests/runner/run.py --arch "$arch" --work "$work" \
    --binaries "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/${target:+$target/}ci}" "$@"
