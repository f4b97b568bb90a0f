#!/usr/bin/env bash
# `make bench` fetches the programs to compare with, builds the gateway as it is released, and runs the benchmarks.
# Arguments go to bench.py. BENCH_BIN_DIR names a directory with programs that are already built.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
. "$ROOT/scripts/suites.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need_python unprivileged-gateway/tests/archive/requirements.txt || fail "Python and its packages cannot be installed"
PYTHONPATH+=:$ROOT/unprivileged-gateway/tests
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
tools=$ROOT/target/tools

OPTIMISED=-gcflags=all=-dwarf=false

# victoria NAME PROJECT APP VERSION: like the project's releases, the program is optimised and uses zstd's C library.
victoria() {
    CGO=1 go_program "$1" "github.com/VictoriaMetrics/$2/app/$3@$4" "$OPTIMISED" \
        -ldflags="-s -X github.com/VictoriaMetrics/VictoriaMetrics/lib/buildinfo.Version=$3-$4"
}

rotel() {
    # Only the wheel's executable is used, and there is no wheel for Python 3.15.
    [ -d "$tools/rotel" ] ||
        "$PYTHON" -m pip install -q --no-deps --python-version 3.11 --target "$tools/rotel" rotel==0.0.1a15 >&2
    find "$tools/rotel" -type f -name rotel-agent
}

# Compiling takes minutes, so a program is skipped if none of the selected scenarios uses it.
lanes=$(sed -nE 's/.*--lanes[ =]([^ ]+).*/\1/p' <<<"$*")
[[ " $* " != *" --help "* ]] || exec "$PYTHON" -m benches.bench --help
# used_by VARIABLE PATTERN: empties VARIABLE unless it is set, or a selected scenario matches PATTERN.
used_by() {
    [ -z "$lanes" ] || [ -n "${!1+set}" ] || grep -qxE "$2" <<<"${lanes//,/$'\n'}" || export "$1="
}
used_by BENCH_OTELCOL 'saturation|50k|10k|traces|gzip|zstd|kill(-in-outage)?|stall|edge|pods(-.*)?|waiting'
used_by BENCH_ROTEL 'saturation|50k|10k|kill(-in-outage)?|stall|pods(-.*)?|waiting'
used_by BENCH_OTELCOL_FILELOG records
used_by BENCH_OTELCOL_SYSLOG syslog
used_by BENCH_OTELCOL_SPANMETRICS spans
used_by BENCH_OTELCOL_TAILSAMPLING sampling
used_by BENCH_OTELCOL_TRANSFORM ottl
used_by BENCH_OTELCOL_AWSS3 'archive-pods.*'
used_by BENCH_OTELCOL_KAFKA 'kafka-.*'
used_by BENCH_VLAGENT 'records|syslog|push'
used_by BENCH_VICTORIALOGS search
used_by BENCH_PROMETHEUS scrape
used_by BENCH_VMAGENT 'scrape|edge'

# A program that is missing gets the row "not measured".
: "${BENCH_OTELCOL=$(otelcol otelcol)}" "${BENCH_ROTEL=$(rotel)}"
: "${BENCH_OTELCOL_FILELOG=$(otelcol otelcol-filelog)}" "${BENCH_OTELCOL_SYSLOG=$(otelcol otelcol-syslog)}"
: "${BENCH_OTELCOL_SPANMETRICS=$(otelcol otelcol-spanmetrics)}"
: "${BENCH_OTELCOL_TAILSAMPLING=$(otelcol otelcol-tailsampling)}"
: "${BENCH_OTELCOL_TRANSFORM=$(otelcol otelcol-transform)}" "${BENCH_OTELCOL_AWSS3=$(otelcol otelcol-awss3)}"
: "${BENCH_OTELCOL_KAFKA=$(otelcol otelcol-kafka)}"
: "${BENCH_VLAGENT=$(need zstd zstd "reading vlagent's requests" >&2 && victoria vlagent VictoriaLogs vlagent v1.52.2)}"
: "${BENCH_VICTORIALOGS=$(victoria victoria-logs-optimised VictoriaLogs victoria-logs v1.52.2)}"
: "${BENCH_PROMETHEUS=$(prometheus_3 prometheus-optimised "$OPTIMISED")}"
: "${BENCH_VMAGENT=$(victoria vmagent VictoriaMetrics vmagent v1.151.0)}"
export BENCH_OTELCOL{,_FILELOG,_SYSLOG,_SPANMETRICS,_TAILSAMPLING,_TRANSFORM,_AWSS3,_KAFKA}
export BENCH_{VLAGENT,VICTORIALOGS,ROTEL,PROMETHEUS,VMAGENT}
need_rsyslog BENCH_RSYSLOG || true
if [ -z "$lanes" ] || [[ ,$lanes, == *,edge,* ]]; then
    need ip iproute2 "network namespaces" || true
    need mkfs.ext4 e2fsprogs "the disks of small boxes" || true
fi
[[ -n $lanes && ! $lanes =~ archive-(pods|backlog) ]] || need_s3
[[ -n $lanes && $lanes != *kafka-* ]] || need_kafka
if [ -z "${BENCH_BIN_DIR:-}" ]; then
    BENCH_BIN_DIR=$CARGO_TARGET_DIR/bench-bin
    cargo build --locked --release -p privileged-probe -p loadgen
    install -D -t "$BENCH_BIN_DIR" "$CARGO_TARGET_DIR"/release/{probe,loadgen}
    PGO_BIN_DIR=$BENCH_BIN_DIR scripts/pgo.sh
    install -t "$BENCH_BIN_DIR" "$CARGO_TARGET_DIR/$(rustc -vV | sed -n 's/^host: //p')/optimised/gateway"
fi
exec "$PYTHON" -m benches.bench --bin-dir "$BENCH_BIN_DIR" "$@"
