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

# built TARGET: builds the programs, and sets `programs` to their directory. TARGET is empty for this machine's.
built() {
    [ -n "${BULKHEAD_BIN_DIR:-}" ] ||
        cargo build --locked --release ${1:+--target "$1"} --bin gateway --bin probe || exit
    programs=${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/${1:+$1/}release}
}

# kernels TARGET [SUITE...]
kernels() { built "$1" && privileged-probe/tests/languages/kernels.sh "$programs" "${@:2}"; }

if [ "$1" = bench ]; then
    # shellcheck disable=SC2119 # the lists are optional
    need_python || fail "Python and the packages of scripts/requirements.txt cannot be installed"
    built ""
    PYTHONPATH+=:$ROOT/privileged-probe/tests exec "$PYTHON" -m languages.bench "$programs" "${@:2}"
fi
native=() arm64=() status=0
for suite in "${@:2}"; do
    if [[ $suite = *:arm64 ]]; then arm64+=("$suite"); else native+=("$suite"); fi
done
if [ ${#native[@]} -gt 0 ] || [ ${#arm64[@]} -eq 0 ]; then kernels "" "${native[@]}" || status=$?; fi
if [ ${#arm64[@]} -gt 0 ]; then
    need_arm64_tools
    kernels "$ARM64" "${arm64[@]}" || status=$?
fi
exit $status
