# A node's file system, with the configuration of its network, containerd, kubelet and kube-proxy.
# nodeN has the address 10.250.0.1N, and its pods are in 10.244.N.0/24.
# As on AKS, the logs of system pods have a second hard link, and the cluster's CA signs the kubelet's certificate.
# shellcheck shell=bash

start_node() {
    local name=$1 address=10.250.0.1${1#node} pods=10.244.${1#node}.0/24
    node_files "$name" "$address" "$pods"
    background "$name" "$SELF" _enter_node "$name"
    await "the namespaces of $name" test -s "$LIVE/nodes/$name/pid"
    run ip link add "$name" master lan up type veth peer name eth0 netns "$(cat "$LIVE/nodes/$name/pid")"
    run ip route add "$pods" via "$address"
}

# node_files NAME ADDRESS POD_NETWORK
node_files() {
    local name=$1 address=$2 root=$LIVE/nodes/$1/root
    mkdir -p "$root"/{usr,etc/{kubernetes,cni/net.d,containerd},var/log/pods}
    tar -C "$CACHE/root" --exclude=./usr --exclude=./var/lib/{apt,dpkg} -cf - . | tar -C "$root" -xf -
    printf '127.0.0.1 localhost\n%s %s\n' "$address" "$name" >"$root/etc/hosts"
    echo "nameserver $HUB" >"$root/etc/resolv.conf"
    openssl rand -hex 16 >"$root/etc/machine-id"
    signed_certificate "$name" "/O=system:nodes/CN=system:node:$name" "DNS:$name,IP:$address"
    signed_certificate "$name-serving" "/CN=$name" "DNS:$name,IP:$address"
    cp "$PKI/ca.crt" "$PKI/$name-serving".{crt,key} "$root/etc/kubernetes/"
    kubeconfig "$name" >"$root/etc/kubernetes/kubelet.kubeconfig"
    kubeconfig kube-proxy >"$root/etc/kubernetes/proxy.kubeconfig"
    cat >"$root/etc/cni/net.d/10-pods.conflist" <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [ { "type": "ptp",
  "ipam": { "type": "host-local", "ranges": [ [ { "subnet": "$3" } ] ], "routes": [ { "dst": "0.0.0.0/0" } ] } } ] }
END
    # Without CAP_SYS_RESOURCE no OOM score can be lowered, hence restrict_oom_score_adj and KubeletInUserNamespace.
    cat >"$root/etc/containerd/config.toml" <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
END
    # Logs are rotated at 100 KiB so that a scenario sees several rotations.
    cat >"$root/etc/kubernetes/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: /etc/kubernetes/ca.crt } }
tlsCertFile: /etc/kubernetes/$name-serving.crt
tlsPrivateKeyFile: /etc/kubernetes/$name-serving.key
clusterDNS: [ $HUB ]
clusterDomain: cluster.local
failSwapOn: false
failCgroupV1: false
oomScoreAdj: 0
featureGates: { KubeletInUserNamespace: true }
containerLogMaxSize: 100Ki
containerLogMaxFiles: 30
containerLogMonitorInterval: 5s
runtimeRequestTimeout: 10m
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
evictionHard: { memory.available: 50Mi }
END
    # The size and timeouts of the connection table belong to the whole kernel, so kube-proxy must not set them.
    cat >"$root/etc/kubernetes/proxy.yaml" <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: { kubeconfig: /etc/kubernetes/proxy.kubeconfig }
clusterCIDR: 10.244.0.0/16
metricsBindAddress: $address:10249
mode: nftables
oomScoreAdj: 0
conntrack: { maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s }
END
    cat >"$root/etc/kubernetes/init" <<END
set -e
umount -l /old
mount --make-rshared /
ip link set lo up
ip address add $address/24 dev eth0
ip link set eth0 up
ip route add default via $HUB
echo 1 >/proc/sys/net/ipv4/ip_forward
forever() { while :; do "\$@" || sleep 1; done >>"/var/log/\$1.log" 2>&1; }
link_system_logs() {
    mkdir -p /var/log/azure/aks/pods
    while sleep 0.5; do
        for log in /var/log/containers/*_kube-system_*.log; do
            link=/var/log/azure/aks/pods/\${log##*/}
            [ ! -e "\$log" ] || [ -e "\$link" ] || ln -L "\$log" "\$link"
        done
    done
}
forever link_system_logs &
forever containerd &
forever kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /etc/kubernetes/kubelet.kubeconfig \
    --node-ip $address &
forever kube-proxy --config /etc/kubernetes/proxy.yaml &
wait
END
}
