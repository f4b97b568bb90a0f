#!/usr/bin/env bash
# `make real`: scenarios with the real Loki, Tempo, Pyroscope and Prometheus that the environment names; docs/backends.md explains how. Arguments go
# to unprivileged-gateway/tests/real: parts of scenarios' names, `--short`, or a measurement (`work`, `standstill`).
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need python3 python3 "playing the scenarios" || fail "python3 is missing: apt-get install python3"

if [ -z "${BULKHEAD_BIN_DIR:-}" ]; then
    need_build_tools
    need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
    CARGO_TARGET_DIR=$(target_dir)
    export CARGO_TARGET_DIR
    # As `make test` builds it, so that neither compiles again what the other has.
    cargo test --locked --workspace --profile ci --no-run
    BULKHEAD_BIN_DIR=$CARGO_TARGET_DIR/ci
fi

# An older Prometheus, which answers differently.
if [ -z "${BULKHEAD_PROMETHEUS:-}" ] && older=$(unpacked prometheus usr/bin/prometheus); then export BULKHEAD_PROMETHEUS=$older; fi
# The measurements write Loki's own format, which is packed with snappy.
if snappy=$(unpacked libsnappy1v5 "usr/lib/$(uname -m)-linux-gnu/libsnappy.so.1"); then export BULKHEAD_LIBSNAPPY=$snappy; fi

# OpenTelemetry's SDK in an environment that the scenarios of `make test` use too.
venv=$ROOT/target/tools/venv
if python_tools "$venv" unprivileged-gateway/tests/senders/python/requirements.txt; then
    export BULKHEAD_SDK_PYTHON=$venv/bin/python
else
    echo "OpenTelemetry's SDK cannot be installed; scenarios with it are skipped"
fi

exec python3 -B unprivileged-gateway/tests/real --gateway "$BULKHEAD_BIN_DIR/gateway" "$@"
