# Installs Kubernetes from conda-forge, and Debian 13 with containerd for the nodes. Both are kept between runs.
# shellcheck shell=bash

KUBERNETES_VERSION=1.34
NODE_PACKAGES=containerd,runc,containernetworking-plugins,iptables,nftables,iproute2,conntrack
NODE_PACKAGES+=,busybox-static,python3,procps

download() {
    local mirror
    need ip iproute2 "the cluster's network" || unavailable "ip is missing"
    need openssl openssl "the cluster's certificates" || unavailable "openssl is missing"
    [ "$(cat "$CACHE/complete" 2>/dev/null)" != "$KUBERNETES_VERSION $NODE_PACKAGES" ] || return 0
    command -v micromamba >/dev/null || unavailable "micromamba is missing; it installs Kubernetes from conda-forge"
    need debootstrap debootstrap "the nodes' file system" || unavailable "debootstrap is missing"
    echo "installing Kubernetes $KUBERNETES_VERSION and Debian 13 in $CACHE, which takes a few minutes the first time"
    rm -rf --one-file-system "$CACHE"
    mkdir -p "$CACHE"
    micromamba create -y -q -p "$CACHE/kube" -c conda-forge "kubernetes-server=$KUBERNETES_VERSION" \
        "kubernetes-client=$KUBERNETES_VERSION" kubernetes-helm=4 etcd coredns >"$CACHE/log" 2>&1 ||
        unavailable "Kubernetes cannot be installed; see $CACHE/log"
    # This machine's Debian mirror is used if it has one, and otherwise debootstrap's default.
    mirror=$(apt-cache policy 2>/dev/null | grep -o 'http[^ ]*/debian ' | sed -n '1s/ $//p') || true
    debootstrap --variant=minbase --include="$NODE_PACKAGES" trixie "$CACHE/root" ${mirror:+"$mirror"} \
        >>"$CACHE/log" 2>&1 || unavailable "Debian cannot be installed; see $CACHE/log"
    rm -f "$CACHE"/root/var/cache/apt/archives/*.deb
    cp -l "$CACHE"/kube/bin/{kubelet,kube-proxy} "$CACHE/root/usr/local/bin/"
    echo "$KUBERNETES_VERSION $NODE_PACKAGES" >"$CACHE/complete"
}
