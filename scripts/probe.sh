#!/usr/bin/env bash
# `make kernels` and `make bench-probe`: builds both programs, unless BULKHEAD_BIN_DIR has them, and runs the scenario.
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
PYTHONDONTWRITEBYTECODE=1 exec privileged-probe/tests/languages/$scenario "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/release}" "${@:2}"
