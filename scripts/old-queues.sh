#!/usr/bin/env bash
# Fails while a pod of these Helm releases of Alloy or of the OpenTelemetry Collector has records to send, which are
# lost when it stops. It reads each pod itself, because the release's Service may already lead to the gateway.
# It also fails if a release has no pod, or if a pod's metrics cannot be read.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
[ $# -ge 2 ] || fail "usage: $0 NAMESPACE RELEASE..."
namespace=$1

# Longer than the time for which remote write collects a batch.
PAUSE_SECONDS=7
pages=$(mktemp -d)
trap 'rm -rf "$pages"' EXIT

# read_page POD FILE
read_page() {
    local port
    port=$(kubectl -n "$namespace" get pod "$1" \
        -o jsonpath='{.spec.containers[0].ports[?(@.name=="http-metrics")].containerPort}')
    kubectl get --raw "/api/v1/namespaces/$namespace/pods/$1:${port:-8888}/proxy/metrics" >"$2" ||
        fail "cannot read the metrics of $1; you need the permission to get pods/proxy"
    grep -qE '^(alloy|agent|otelcol)_' "$2" || fail "$1 does not serve the metrics of a collector"
}

# queues EARLIER_PAGE PAGE: prints the series that show a queue. Remote write always has some samples pending while it
# scrapes, so those count only if it makes no progress or is two minutes behind. `loki.write` reports only its retries.
queues() {
    awk -v oldest=$(($(date +%s) - 120)) '
        { series = $0; sub(/ [^ ]*$/, "", series); labels = series; sub(/^[^{]*/, "", labels) }
        NR == FNR { before[series] = $NF; next }
        /^otelcol_exporter_queue_size[{ ]/ && $NF > 0 { print }
        /^loki_write_batch_retries_total[{ ]/ && $NF > before[series] { print }
        /^prometheus_remote_storage_samples_pending[{ ]/ && $NF > 0 && before[series] > 0 { pending[labels] = $0 }
        /^prometheus_remote_storage_queue_highest_sent_timestamp_seconds[{ ]/ {
            is_current[labels] = $NF > before[series] && $NF >= oldest
        }
        END { for (labels in pending) if (!is_current[labels]) print pending[labels] }' "$@"
}

pods=()
for release in "${@:2}"; do
    names=$(kubectl -n "$namespace" get pods -l "app.kubernetes.io/instance=$release" \
        --field-selector status.phase=Running -o jsonpath='{.items[*].metadata.name}')
    [ -n "$names" ] || fail "the release $release has no running pod in the namespace $namespace"
    read -ra found <<<"$names"
    pods+=("${found[@]}")
done

for pod in "${pods[@]}"; do read_page "$pod" "$pages/$pod"; done
sleep "$PAUSE_SECONDS"
status=0
for pod in "${pods[@]}"; do
    read_page "$pod" "$pages/$pod.now"
    waiting=$(queues "$pages/$pod" "$pages/$pod.now")
    if [ -n "$waiting" ]; then
        printf '%s still has records to send:\n%s\n' "$pod" "$waiting" >&2
        status=1
    else
        echo "$pod shows no queue"
    fi
done
exit "$status"
