#!/usr/bin/env bash
# `make arm64` builds both programs for arm64 and runs unit tests under qemu-user; arguments go to `cargo test`, such as
# `-p wal`. qemu-user has neither seccomp nor BPF, so the probe is only started.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need aarch64-linux-gnu-gcc crossbuild-essential-arm64 "linking for arm64" ||
    fail "no linker for arm64: apt-get install crossbuild-essential-arm64"
need qemu-aarch64 qemu-user "running arm64 programs" || fail "no emulator: apt-get install qemu-user"
if [ ! -e /usr/lib/aarch64-linux-gnu/libssl.so ]; then
    dpkg --add-architecture arm64 ||
        fail "OpenSSL for arm64 is missing: dpkg --add-architecture arm64; apt-get install libssl-dev:arm64"
    APT_UPDATED='' need aarch64/libssl.so libssl-dev:arm64 "TLS on arm64" || true
fi
export PKG_CONFIG_ALLOW_CROSS=1 PKG_CONFIG_PATH_aarch64_unknown_linux_gnu=/usr/lib/aarch64-linux-gnu/pkgconfig
target=aarch64-unknown-linux-gnu
[ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
cargo build --locked --target $target --bin gateway --bin probe
for program in gateway probe; do qemu-aarch64 "$CARGO_TARGET_DIR/$target/debug/$program" --version; done
[ $# -gt 0 ] || set -- -p ipc -p wal -p model -p logs -p metrics -p process -p pprof -p cluster
cargo test --locked --target $target --lib --no-fail-fast "$@"
