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
export PYTHONDONTWRITEBYTECODE=1

# run SCENARIO TARGET [ARGUMENT...]: TARGET is cargo's, or empty for this machine's.
run() {
    [ -n "${BULKHEAD_BIN_DIR:-}" ] ||
        cargo build --locked --release ${2:+--target "$2"} --bin gateway --bin probe || exit
    "privileged-probe/tests/languages/$1" "${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/${2:+$2/}release}" "${@:3}"
}

if [ "$1" = bench ]; then
    run bench.py "" "${@:2}"
    exit
fi
native=() arm64=() status=0
for suite in "${@:2}"; do
    if [[ $suite = *:arm64 ]]; then arm64+=("$suite"); else native+=("$suite"); fi
done
if [ ${#native[@]} -gt 0 ] || [ ${#arm64[@]} -eq 0 ]; then run kernels.sh "" "${native[@]}" || status=$?; fi
if [ ${#arm64[@]} -gt 0 ]; then
    need_arm64_tools
    run kernels.sh "$ARM64" "${arm64[@]}" || status=$?
fi
exit $status
