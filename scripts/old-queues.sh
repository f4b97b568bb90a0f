#!/usr/bin/env bash
# Fails while a pod of these Helm releases of Alloy or of the OpenTelemetry Collector has records to send, which are
# lost when it stops. It reads each pod itself, because the release's Service may already lead to the gateway.
# It also fails if a release has no pod, or if a pod's metrics cannot be read. `loki.write` does not report its queue.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
[ $# -ge 2 ] || fail "usage: $0 NAMESPACE RELEASE..."
namespace=$1

# Prints the series of a metrics page that show a queue. Remote write always has some samples pending while it scrapes,
# so those count only if it has sent nothing that is newer than two minutes.
queues() {
    awk -v oldest=$(($(date +%s) - 120)) '
        { labels = $0; sub(/^[^{ ]*/, "", labels); sub(/ [^ ]*$/, "", labels) }
        /^otelcol_exporter_queue_size[{ ]/ && $NF > 0 { print }
        /^prometheus_remote_storage_samples_pending[{ ]/ && $NF > 0 { pending[labels] = $0 }
        /^prometheus_remote_storage_queue_highest_sent_timestamp_seconds[{ ]/ { sent[labels] = $NF }
        END { for (labels in pending) if (sent[labels] + 0 < oldest) print pending[labels] }'
}

status=0
for release in "${@:2}"; do
    pods=$(kubectl -n "$namespace" get pods -l "app.kubernetes.io/instance=$release" \
        --field-selector status.phase=Running -o jsonpath='{.items[*].metadata.name}')
    [ -n "$pods" ] || fail "the release $release has no running pod in the namespace $namespace"

    for pod in $pods; do
        port=$(kubectl -n "$namespace" get pod "$pod" \
            -o jsonpath='{.spec.containers[0].ports[?(@.name=="http-metrics")].containerPort}')
        page=$(kubectl get --raw "/api/v1/namespaces/$namespace/pods/$pod:${port:-8888}/proxy/metrics") ||
            fail "cannot read the metrics of $pod; you need the permission to get pods/proxy"
        grep -qE '^(alloy|agent|otelcol)_' <<<"$page" || fail "$pod does not serve the metrics of a collector"

        found=$(queues <<<"$page")
        if [ -n "$found" ]; then
            printf '%s still has records to send:\n%s\n' "$pod" "$found" >&2
            status=1
        else
            echo "$pod has no queue"
        fi
    done
done
exit "$status"
