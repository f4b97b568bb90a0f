#!/usr/bin/env bash
# `make arm64` builds both programs for arm64 and runs unit tests under qemu-user; arguments go to `cargo test`, such as
# `-p wal`. qemu-user has neither seccomp nor BPF, so the probe is only started; `make kernels` and `make vm` test it in
# arm64 guests.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need_arm64_tools
need qemu-aarch64 qemu-user "running arm64 programs" || fail "no emulator: apt-get install qemu-user"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
cargo build --locked --target "$ARM64" --bin gateway --bin probe
for program in gateway probe; do qemu-aarch64 "$CARGO_TARGET_DIR/$ARM64/debug/$program" --version; done
[ $# -gt 0 ] || set -- -p ipc -p wal -p model -p logs -p metrics -p process -p pprof -p cluster -- --include-ignored
cargo test --locked --target "$ARM64" --lib --no-fail-fast "$@"
