#!/usr/bin/env bash
# `make cluster` runs the chart's scenarios on a real Kubernetes cluster. See helm/README.md for details and variables.
# Arguments go to helm/tests/cluster: names of scenarios, `--short`, `--jobs N` or `--list`.
# Exit code 69 means that this machine cannot run a cluster.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
kubeconfig_path=${BULKHEAD_CLUSTER_KUBECONFIG:+$(realpath -m "$BULKHEAD_CLUSTER_KUBECONFIG")}
cd "$ROOT"
need python3 python3 "running the scenarios" || fail "python3 is missing: apt-get install python3"
CLUSTER_DIR=$(realpath -m "${CLUSTER_DIR:-$(target_dir)/cluster}")
export CLUSTER_DIR
runner=(python3 -B helm/tests/cluster --out "$CLUSTER_DIR/results" "$@")
local_cluster=helm/tests/local-cluster/cluster.sh

case " $* " in *" --list "* | *" --help "* | *" -h "*) exec "${runner[@]}" ;; esac
selected=$("${runner[@]}" --list)

# provide_for SCENARIO VARIABLE COMMAND...: calls `provide` if the scenario runs.
provide_for() { [[ " $selected " != *" $1 "* ]] || provide "${@:2}"; }
# Every scenario has a Prometheus that evaluates the chart's alerts.
BULKHEAD_PROMETHEUS=${BULKHEAD_PROMETHEUS:-$(unpacked prometheus usr/bin/prometheus || command -v prometheus)} ||
    fail "Prometheus is missing: put it on the PATH, or set BULKHEAD_PROMETHEUS to its program"
export BULKHEAD_PROMETHEUS
provide_for roles BULKHEAD_PROMETHEUS_BIN prometheus_3 prometheus
if [ -z "$kubeconfig_path" ]; then
    provide_for aks BULKHEAD_NGINX_BIN unpacked nginx usr/sbin/nginx
    provide_for tokens BULKHEAD_NGINX_BIN unpacked nginx usr/sbin/nginx
    provide_for tail-sampling BULKHEAD_JAEGER_BIN jaeger
    provide_for collector-tiers BULKHEAD_JAEGER_BIN jaeger
    provide_for collector-tiers BULKHEAD_OTELCOL_TAILSAMPLING_BIN otelcol otelcol-tailsampling
fi

if [ -n "$kubeconfig_path" ]; then
    [ -f "$kubeconfig_path" ] || fail "BULKHEAD_CLUSTER_KUBECONFIG is $kubeconfig_path, which is not a file"
    need_conda kubectl kubernetes-client || fail "kubectl is missing: put it or micromamba on the PATH"
    need_conda helm kubernetes-helm || fail "helm is missing: put Helm 4 or micromamba on the PATH"
    exec "${runner[@]}" --kubeconfig "$kubeconfig_path"
fi

mkdir -p "$CLUSTER_DIR"
exec 9>"$CLUSTER_DIR/lock"
flock -n 9 || fail "another run is using the cluster in $CLUSTER_DIR"
# The cluster's processes must not inherit the lock, since they outlive a run that is killed.
cluster() { "$local_cluster" "$@" 9>&-; }
if [ -z "${KEEP:-}" ] || ! cluster run true 2>/dev/null; then
    [ -n "${KEEP:-}" ] || trap 'cluster down' EXIT
    cluster down
    cluster up
fi
need_programs
# These scenarios skip themselves if the clone lacks the last release.
[[ ! " $selected " =~ \ (upgrade|rollback|mixed-versions)\  ]] || need_release_programs || true
need_journal_remote || true
cluster images "$BULKHEAD_BIN_DIR"
cluster run "${runner[@]}" --local --kubeconfig "$CLUSTER_DIR/live/admin.kubeconfig"
