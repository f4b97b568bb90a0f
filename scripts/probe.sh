#!/usr/bin/env bash
# Runs `make kernels` or `make bench-probe`. Both programs are built first, unless BULKHEAD_BIN_DIR is set.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
if [ "$1" = bench ]; then scenario=bench.py; else scenario=kernels.sh; fi
[ -n "${BULKHEAD_BIN_DIR:-}" ] || cargo build --locked --release --bin gateway --bin probe
PYTHONDONTWRITEBYTECODE=1 exec privileged-probe/tests/languages/$scenario \
    "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/release}" "${@:2}"
