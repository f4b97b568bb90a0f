#!/usr/bin/env bash
# Runs the chart's load test against a release in kubectl's current cluster, without changing the release.
# See docs/guides/sizing.md#load-test. The exit code is that of the Job's first pod, which is 3 if records were lost.
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
[ $# -ge 5 ] || fail "usage: $0 RELEASE NAMESPACE RATES SECONDS OUT [HELM_FLAG...]"
release=$1 namespace=$2 rates=${3//, /,} seconds=$4 out=$5
[[ $release =~ ^[a-z0-9] && $namespace =~ ^[a-z0-9] ]] || fail "RELEASE and NAMESPACE must be names"
[[ $rates, =~ ^([0-9.]+[kKmM]?,)+$ ]] || fail "RATES is '$3': write a list such as 5k,50k,1.5M"
[[ $seconds =~ ^[0-9]+$ ]] || fail "SECONDS is '$seconds': write a number such as 120"

kube() { kubectl -n "$namespace" "$@"; }
selector=app.kubernetes.io/instance=$release,app.kubernetes.io/component=load-test
first_pod=$selector,batch.kubernetes.io/job-completion-index=0
pod_status() { kube get pods -l "$first_pod" -o "jsonpath={.items[*].status.$1}"; }

values=$(helm get values "$release" -n "$namespace" -o yaml)
# The chart's lookups decide the name of the Service, so it is rendered with access to the cluster.
objects=$(helm template "$release" "$ROOT/helm/bulkhead" -n "$namespace" --is-upgrade --dry-run=server -f - "${@:6}" \
    --set "loadTest.enabled=true,loadTest.seconds=$seconds,loadTest.rates={$rates}" \
    --show-only templates/load-test.yaml <<<"$values")
existing=$(kube get jobs,services,networkpolicies -l "$selector" -o name)
[ -z "$existing" ] ||
    fail "another load test exists; end it with: kubectl -n $namespace delete jobs,svc,networkpolicies -l $selector"
mkdir -p "$out"
log=$out/job.log
: >"$log"

# shellcheck disable=SC2317 # a trap calls it
finish() {
    trap '' INT TERM HUP
    for file in rounds.csv samples.csv summary.md; do sed -n "s/^$file: \{0,1\}//p" "$log" >"$out/$file" || true; done
    kube delete --ignore-not-found --cascade=foreground --timeout=120s -f - <<<"$objects" >/dev/null
}
trap finish EXIT
trap 'exit 130' INT TERM HUP
kube create -f - <<<"$objects"

deadline=$((SECONDS + 300))
until [[ $(pod_status phase) =~ Running|Succeeded|Failed ]]; do
    if [[ $SECONDS -gt $deadline || $(pod_status 'containerStatuses[0].state.waiting.reason') = *BackOff ]]; then
        kube describe jobs,pods -l "$selector" >&2
        fail "the pod does not start; its events are above"
    fi
    sleep 2
done

pod=$(kube get pods -l "$first_pod" -o name)
# Bash runs a trap at once only while it is in `wait`.
kube logs --follow "$pod" | tee "$log" &
wait $! || true
# The connection may break before the Job ends, so the log is read again. A pod that was deleted has none.
while phase=$(pod_status phase) && [ "$phase" = Running ]; do sleep 2; done
if whole=$(kube logs "$pod"); then printf '%s\n' "$whole" >"$log"; fi
code=$(pod_status 'containerStatuses[0].state.terminated.exitCode')
[ -n "$code" ] || fail "the Job has no result: its pod was deleted, or has passed its deadline"
exit "$code"
