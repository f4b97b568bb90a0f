#!/usr/bin/env bash
# `make vm [TEST=NAME]` runs the scenarios of vm-tests on Debian guests under qemu. With --light it uses containers,
# which takes a tenth of the time. Exit code 69 means that this machine cannot run them.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
unavailable() { printf 'virtual machines: %s\n' "$*" >&2; exit 69; }
[ "$(id -u)" -eq 0 ] || unavailable "creating a guest's disk needs root"
[ "$(uname -m)" = x86_64 ] || unavailable "only x86-64 guests are supported"
if [ "${1:-}" = --light ]; then
    need systemd-nspawn systemd-container "guests in containers" || unavailable "systemd-container cannot be installed"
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
[ -n "${BULKHEAD_BIN_DIR:-}" ] || cargo build --locked --profile ci --bin gateway --bin probe --bin loadgen
exec python3 vm-tests/runner/run.py --work "$CARGO_TARGET_DIR/vm" \
    --binaries "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/ci}" "$@"
