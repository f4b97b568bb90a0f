#!/usr/bin/env bash
# `make cluster` runs the chart's scenarios on a real Kubernetes cluster. See helm/README.md for details and variables.
# The arguments are names of scenarios, `--short`, `--list`, and one-word options of pytest such as `-n2`.
# Exit code 69 means that this machine cannot run a cluster.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
kubeconfig_path=${BULKHEAD_CLUSTER_KUBECONFIG:+$(realpath -m "$BULKHEAD_CLUSTER_KUBECONFIG")}
cd "$ROOT"
# shellcheck disable=SC2119 # the lists are optional
need_python >&2 || fail "Python and the packages of scripts/requirements.txt cannot be installed"
CLUSTER_DIR=$(realpath -m "${CLUSTER_DIR:-$(target_dir)/cluster}")
export CLUSTER_DIR
local_cluster=helm/tests/local-cluster/cluster.sh
file=helm/tests/cluster/test_scenarios.py

tests=() options=() marks="not by_name" short="" only_list=""
for word; do
    case $word in
    --help | -h) exec sed -n '2,4s/^# //p' "$ROOT/scripts/cluster.sh" ;;
    --list) only_list=1 ;;
    --short) short=short ;;
    -*) options+=("$word") ;;
    *) tests+=("$file::test_scenario[$word]") && marks="" ;;
    esac
done
collected=$("$PYTHON" -m pytest --collect-only -q -m "${short:-$marks}" "${tests[@]:-$file}" 2>&1) ||
    fail "$collected"$'\n'"no scenario would run; --list prints their names"
selected=$(sed -n 's/.*::test_scenario\[\(.*\)]$/\1/p' <<<"$collected" | xargs)
[ -z "$only_list" ] || exec echo "$selected"

# run_scenarios COMMAND...: COMMAND is pytest with the options of a cluster. Workers cannot print while a scenario runs.
run_scenarios() {
    local name code status=0 workers=4 words=(-v -raP --capture=tee-sys "--cluster-results=$CLUSTER_DIR/results")
    for name in $selected; do words+=("$file::test_scenario[$name]"); done
    [ -z "${BULKHEAD_CLUSTER_PAUSE:-}" ] || workers=0

    # pytest exits with 1 if a test has failed, and with 5 if none was selected.
    run_part() {
        "$@" && return || code=$?
        case $code in 1) status=1 ;; 5) ;; *) exit "$code" ;; esac
    }
    run_part "$@" "${words[@]}" "-n$workers" "${options[@]}" -m "not alone" ${JUNIT:+"--junit-xml=$JUNIT"}
    run_part "$@" "${words[@]}" "${options[@]}" -n0 -m alone ${JUNIT:+"--junit-xml=${JUNIT%.xml}-alone.xml"}
    return "$status"
}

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
    [ -n "${BULKHEAD_CLUSTER_REGISTRY:-}" ] ||
        fail "set BULKHEAD_CLUSTER_REGISTRY to the registry that has bulkhead-gateway and bulkhead-probe"
    run_scenarios "$PYTHON" -m pytest "--kubeconfig=$kubeconfig_path"
    exit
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
run_scenarios cluster run "$PYTHON" -m pytest --local-cluster "--kubeconfig=$CLUSTER_DIR/live/admin.kubeconfig"
