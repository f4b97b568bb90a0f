#!/usr/bin/env bash
# `make vm [TEST=NAME]`: the scenarios of vm-tests on Debian guests under qemu; with --light, in containers, in a tenth of the time. What is installed
# is reported; what cannot be had ends it with 69.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
lacks() { printf 'virtual machines: %s\n' "$*" >&2; exit 69; }
[ "$(id -u)" -eq 0 ] || lacks "making a guest's disk needs root"
[ "$(uname -m)" = x86_64 ] || lacks "only x86-64 guests are described"
if [ "${1:-}" = --light ]; then
    need systemd-nspawn systemd-container "guests in containers" || lacks "systemd-container cannot be installed"
    unshare --mount --pid --fork true 2>/dev/null || lacks "this machine lets no process start a container"
else
    need qemu-system-x86_64 qemu-system-x86 "virtual machines" || lacks "qemu-system-x86 cannot be installed"
fi
need debootstrap debootstrap "the guests' Debian" || lacks "debootstrap cannot be installed"
need mkfs.ext4 e2fsprogs "the guests' disks" || lacks "e2fsprogs cannot be installed"
need strip binutils "small programs" || lacks "binutils cannot be installed"
need python3 python3 "running the scenarios" || lacks "python3 cannot be installed"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
[ -n "${BULKHEAD_BIN_DIR:-}" ] || cargo build --locked --profile ci --bin gateway --bin probe --bin loadgen
exec python3 vm-tests/runner/run.py --work "$CARGO_TARGET_DIR/vm" --binaries "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/ci}" "$@"
