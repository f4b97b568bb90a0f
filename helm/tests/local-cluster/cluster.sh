#!/usr/bin/env bash
# Runs Kubernetes from packages: a control plane, CoreDNS, and two nodes with a kubelet, kube-proxy and containerd.
#
#     cluster.sh up                      starts it; exit code 69 means that this machine cannot run it
#     cluster.sh images DIRECTORY        builds the images from the programs in it and loads them on every node
#     cluster.sh run COMMAND...          runs kubectl, helm or any other command in the cluster's network
#     cluster.sh on NODE COMMAND...      runs a command as root on a node
#     cluster.sh down                    stops it and deletes everything but the downloads
#
# The cluster's network has no link to the machine's, and all its processes are in one PID namespace.
# Limits: it needs root and cgroup v1. It has no load balancers, CSI driver, metrics server or NetworkPolicies.
set -euo pipefail
SELF=$(realpath "$0")
ROOT=$(cd "$(dirname "$SELF")/../../.." && pwd)
. "$ROOT/scripts/lib.sh"
CLUSTER_DIR=$(realpath -m "${CLUSTER_DIR:-$(target_dir)/cluster}")
CACHE=$CLUSTER_DIR/cache
LIVE=$CLUSTER_DIR/live
# The address of the control plane, which also routes between the nodes.
HUB=10.250.0.1
NODES=(node1 node2)
export CLUSTER_DIR PATH=$CACHE/kube/bin:$PATH:/usr/sbin:/sbin
export KUBECONFIG=$LIVE/admin.kubeconfig KUBECACHEDIR=$LIVE/kubectl

. "$ROOT/helm/tests/local-cluster/namespaces.sh"
. "$ROOT/helm/tests/local-cluster/downloads.sh"
. "$ROOT/helm/tests/local-cluster/images.sh"
. "$ROOT/helm/tests/local-cluster/certificates.sh"
. "$ROOT/helm/tests/local-cluster/control-plane.sh"
. "$ROOT/helm/tests/local-cluster/node.sh"

unavailable() {
    printf 'no local cluster: %s\n' "$*" >&2
    exit 69
}

# await WHAT COMMAND...: repeats COMMAND until it succeeds.
await() {
    local what=$1 deadline=$((SECONDS + 400))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for $what; the logs are in $LIVE/log"
        sleep 1
    done
}

up() {
    local node
    [ "$(id -u)" -eq 0 ] || unavailable "it needs root"
    findmnt -t cgroup -O memory >/dev/null || unavailable "its nodes need cgroup v1, and this machine has only v2"
    unshare --net --mount --pid --cgroup --fork true || unavailable "this process may not create namespaces"
    for node in $(own_cgroups); do [ -w "$node" ] || unavailable "the cgroup $node is not writable"; done
    ! hub_pid >/dev/null || fail "a cluster is already running in $CLUSTER_DIR"
    download
    down
    mkdir -p "$LIVE"/{log,pki,nodes}
    make_certificates
    start_hub
    start_control_plane
    for node in "${NODES[@]}"; do start_node "$node"; done
    base_images
    configure_control_plane
    for node in "${NODES[@]}"; do
        await "the node $node" run kubectl wait --for=condition=Ready "node/$node" --timeout=10s
    done
}

down() {
    stop_hub
    rm -rf --one-file-system "$LIVE"
}

case ${1:-} in
    up | down | images | run | on) "$@" ;;
    # These are the first processes of new namespaces.
    _hub_init | _enter_node | _node_init) "${1#_}" "${@:2}" ;;
    *) sed -n '2,11s/^# \?//p' "$SELF" >&2 && exit 2 ;;
esac
