#!/usr/bin/env bash
# `make bench` fetches the programs to compare with, builds a release and runs the benchmarks. Arguments go to bench.py.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
need_build_tools
need_bpf_tools || fail "the probe's BPF program cannot be compiled: apt-get install clang libbpf-dev"
need python3 python3 "driving the benchmark" || fail "python3 is missing"
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
tools=$ROOT/target/tools

# victoria NAME APP: builds a program of VictoriaLogs. Like the releases, it is optimised and uses zstd's C library.
victoria() {
    CGO=1 go_program "$1" "github.com/VictoriaMetrics/VictoriaLogs/app/$2@v1.52.2" -gcflags=all=-dwarf=false \
        -ldflags="-s -X github.com/VictoriaMetrics/VictoriaMetrics/lib/buildinfo.Version=$2-v1.52.2"
}

rotel() {
    [ -d "$tools/rotel" ] || python3 -m pip install -q --no-deps --target "$tools/rotel" rotel==0.0.1a15 >&2
    find "$tools/rotel" -type f -name rotel-agent
}

# Compiling takes minutes, so a program is skipped if none of the selected scenarios uses it.
lanes=$(sed -nE 's/.*--lanes[ =]([^ ]+).*/\1/p' <<<"$*")
# used_by VARIABLE PATTERN: empties VARIABLE unless it is set, or a selected scenario matches PATTERN.
used_by() {
    [ -z "$lanes" ] || [ -n "${!1+set}" ] || grep -qxE "$2" <<<"${lanes//,/$'\n'}" || export "$1="
}
used_by BENCH_OTELCOL 'saturation|50k|10k|traces|gzip|zstd|kill|stall'
used_by BENCH_ROTEL 'saturation|50k|10k|kill|stall'
used_by BENCH_OTELCOL_FILELOG records
used_by BENCH_OTELCOL_SYSLOG syslog
used_by BENCH_OTELCOL_SPANMETRICS spans
used_by BENCH_VLAGENT 'records|syslog|push'
used_by BENCH_VICTORIALOGS search

# A program that is missing gets the row "not measured".
: "${BENCH_OTELCOL=$(otelcol otelcol)}" "${BENCH_ROTEL=$(rotel)}"
: "${BENCH_OTELCOL_FILELOG=$(otelcol otelcol-filelog)}" "${BENCH_OTELCOL_SYSLOG=$(otelcol otelcol-syslog)}"
: "${BENCH_OTELCOL_SPANMETRICS=$(otelcol otelcol-spanmetrics)}"
: "${BENCH_VLAGENT=$(need zstd zstd "reading vlagent's requests" >&2 && victoria vlagent vlagent)}"
: "${BENCH_VICTORIALOGS=$(victoria victoria-logs-optimised victoria-logs)}"
: "${BENCH_PROMETHEUS=$(unpacked prometheus usr/bin/prometheus)}"
: "${BENCH_VMAGENT=$(unpacked victoria-metrics usr/bin/vmagent)}"
export BENCH_OTELCOL{,_FILELOG,_SYSLOG,_SPANMETRICS} BENCH_{VLAGENT,VICTORIALOGS,ROTEL,PROMETHEUS,VMAGENT}
need_rsyslog BENCH_RSYSLOG || true
need_snappy || true
[ -n "${BENCH_BIN_DIR:-}" ] || cargo build --locked --release -p gateway -p privileged-probe -p loadgen -p floor-twin
exec python3 -B unprivileged-gateway/benches/bench.py --bin-dir "${BENCH_BIN_DIR:-$CARGO_TARGET_DIR/release}" "$@"
