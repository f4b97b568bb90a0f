#!/usr/bin/env bash
# `make nix [CHECK=NAME]` installs what nix/tests/test_builds.py needs, and runs it.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR

need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need /usr/bin/python3 python3 "the licence notices" || fail "python3 is missing: apt-get install python3"
pkg-config libzstd || need zstd.h libzstd-dev "linking zstd as nixpkgs does" || true
pkg-config libzstd || fail "the headers of zstd are missing: apt-get install libzstd-dev"
need_conda helm kubernetes-helm || true

need_python_sdk || fail "OpenTelemetry's SDK cannot be installed; the output of pip is above"
# shellcheck disable=SC2119 # the lists are optional
need_python || fail "pytest cannot be installed; the output of pip is above"

file=nix/tests/test_builds.py tests=() checks=()
for name; do
    case $name in
    run | run-quick) tests+=("$file::test_${name/-/_}") ;;
    *) checks+=("$name") ;;
    esac
done
[ ${#checks[@]} -eq 0 ] || tests+=("$file::test_checks")
BULKHEAD_CHECKS=${checks[*]} exec "$PYTHON" -m pytest -v -s -ra ${JUNIT:+"--junit-xml=$JUNIT"} "${tests[@]:-$file}"
