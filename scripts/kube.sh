#!/usr/bin/env bash
# `make kube`: installs, upgrades and rolls back the chart on a real Kubernetes control plane, in namespaces of its own. Needs root.
#   FROM=REVISION          the earlier chart; default 964a084
#   BULKHEAD_OLD_GATEWAY   the gateway of that revision; default: the present one
#   BULKHEAD_CRDS          a folder with the definitions of ServiceMonitor, PodMonitor, PrometheusRule, ScaledObject and HTTPRoute
set -euo pipefail
ROOT=$(cd "$(dirname "$0")/.." && pwd)
. "$ROOT/scripts/lib.sh"
cd "$ROOT"
[ "$(id -u)" -eq 0 ] || fail "network and PID namespaces need root"
need ip iproute2 "a network namespace" || fail "ip is missing: apt-get install iproute2"
for tool in helm:kubernetes-helm kubectl:kubernetes-client kube-apiserver:kubernetes-server etcd:etcd; do
    need_conda "${tool%:*}" "${tool#*:}" || fail "${tool%:*} is missing: put it or micromamba on the PATH"
done
CARGO_TARGET_DIR=$(target_dir)
export CARGO_TARGET_DIR
[ -n "${BULKHEAD_BIN_DIR:-}" ] || cargo build --locked --profile ci --bin gateway
gateway=${BULKHEAD_BIN_DIR:-$CARGO_TARGET_DIR/ci}/gateway
work=$CARGO_TARGET_DIR/kube
rm -rf "$work" && mkdir -p "$work"
git archive "${FROM:-964a084}" helm/bulkhead | tar -x -C "$work"
unshare --net --pid --kill-child --mount-proc python3 -B helm/tests/upgrade "$work" "$work/helm/bulkhead" "${BULKHEAD_OLD_GATEWAY:-$gateway}" "$gateway" ||
    fail "the logs are in $work"
