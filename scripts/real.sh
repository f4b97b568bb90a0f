#!/usr/bin/env bash
# `make real` runs the scenarios with real servers that docs/tested.md describes. It installs nginx,
# Prometheus, VictoriaMetrics, VictoriaLogs, Jaeger, rsyslog and the OpenTelemetry Collector under target/tools, and
# uses Loki, Tempo and Pyroscope if the environment names them. The arguments are parts of scenario names, `--short`,
# and one-word options of pytest such as `-n2`; or a measurement (`work`, `standstill`) and its options.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
# shellcheck disable=SC2119 # the lists are optional
need_python || fail "Python and the packages of scripts/requirements.txt cannot be installed"

need_programs

# The scenarios create nginx's certificates with openssl.
find_nginx() {
    need openssl openssl "nginx's certificates" >&2 || return 1
    unpacked nginx usr/sbin/nginx || { need_conda nginx nginx && command -v nginx; }
}

provide BULKHEAD_NGINX_BIN find_nginx
provide BULKHEAD_VICTORIAMETRICS_BIN unpacked victoria-metrics usr/bin/victoria-metrics
# Debian's Prometheus is older, and its responses differ from those of Prometheus 3.
provide BULKHEAD_PROMETHEUS unpacked prometheus usr/bin/prometheus

# Neither Debian 12 nor conda-forge has Prometheus 3, VictoriaLogs, or a Jaeger that accepts OTLP. `--short` is part of
# `make test-all`, so it uses the last two only if an earlier run has compiled them.
provide BULKHEAD_PROMETHEUS_BIN prometheus_3 prometheus
COMPILE=yes
case " $* " in
*" --short "* | *" loggers "* | *" secrets_"* | *" syslog"* | *" push_"* | *" work "* | *" standstill "*) COMPILE=no ;;
esac
provide BULKHEAD_VICTORIALOGS_BIN go_program victoria-logs \
    github.com/VictoriaMetrics/VictoriaLogs/app/victoria-logs@v1.52.2 \
    -ldflags='-s -X github.com/VictoriaMetrics/VictoriaMetrics/lib/buildinfo.Version=victoria-logs-v1.52.2'
provide BULKHEAD_JAEGER_BIN jaeger
provide BULKHEAD_OTELCOL_BIN otelcol otelcol-spanmetrics
provide BULKHEAD_OTELCOL_CONVERTED_BIN otelcol otelcol-converted
provide BULKHEAD_OTELCOL_TAILSAMPLING_BIN otelcol otelcol-tailsampling
provide BULKHEAD_OTELCOL_TRANSFORM_BIN otelcol otelcol-transform
[ -n "${BULKHEAD_PROMETHEUS_BIN:-}" ] || echo "SKIP real backends, Prometheus 3: BULKHEAD_PROMETHEUS_BIN is not set"

# The scenario `loggers` finds its runtimes on the PATH, and reports a missing one as skipped.
provide BULKHEAD_PYTHON_BIN command -v python3
need_runtimes() {
    local directory
    need javac default-jdk-headless "logs of Java" || true
    need mvn maven "Spring Boot's libraries" || true
    need ruby ruby "logs of Ruby" || true
    need php php-cli "logs of PHP" || true
    /usr/bin/python3 -c 'import flask' 2>/dev/null || need flask python3-flask "logs of Flask" || true
    need_conda redis-server redis-server || true
    need_conda go go || true
    # Debian keeps PostgreSQL's programs in this directory. Installing its package would start a service.
    for directory in /usr/lib/postgresql/*/bin; do PATH=$PATH:$directory; done
    need_conda initdb postgresql || true
    need_dotnet || true
}
case " $* " in *" --short "*) ;; "  " | *" loggers "* | *" secrets_"*) need_runtimes ;; esac

# The scenarios with senders of syslog and of Loki pushes are skipped if their program is missing.
need_rsyslog BULKHEAD_RSYSLOG_BIN || true
case " $* " in "  " | *" syslog_behind_haproxy "*) need haproxy haproxy "the PROXY protocol" || true ;; esac
need logger bsdutils "sending syslog" || true
need npm npm "logs of Node.js, and libraries that push to Loki" || true

need_python_sdk || echo "OpenTelemetry's SDK cannot be installed; scenarios that need it are skipped"

tests=unprivileged-gateway/tests
case ${1:-} in work | standstill) PYTHONPATH+=:$ROOT/$tests exec "$PYTHON" -m real "$@" ;; esac

options=() names=
for word; do
    case $word in
    --short) options+=(-m short) && export BULKHEAD_SHORT=1 ;;
    -*) options+=("$word") ;;
    *) names+=${names:+ or }$word ;;
    esac
done
exec "$PYTHON" -m pytest -n4 -v -raP --tb=short ${JUNIT:+"--junit-xml=$JUNIT"} -k "$names" "${options[@]}" \
    "$tests"/real/test_*.py
