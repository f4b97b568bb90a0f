# Starts etcd, the API server, the controllers, the scheduler and CoreDNS as processes in the hub. Each serves metrics
# on its standard port with standard authorization, so that monitors can be tested against them.
# shellcheck shell=bash

start_control_plane() {
    background etcd etcd --data-dir="$LIVE/etcd" --unsafe-no-fsync --listen-metrics-urls="http://$HUB:2381"
    background kube-apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$HUB" \
        --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=Node,RBAC --allow-privileged \
        --tls-cert-file="$PKI/server.crt" --tls-private-key-file="$PKI/server.key" --client-ca-file="$PKI/ca.crt" \
        --service-account-key-file="$PKI/accounts.key" --service-account-signing-key-file="$PKI/accounts.key" \
        --service-account-issuer=https://kubernetes.default.svc --kubelet-preferred-address-types=InternalIP \
        --kubelet-client-certificate="$PKI/admin.crt" --kubelet-client-key="$PKI/admin.key"
}

# Starts the API server's clients, and creates the objects that a managed cluster provides.
configure_control_plane() {
    local access=(--kubeconfig="$KUBECONFIG" --authentication-kubeconfig="$KUBECONFIG" --authentication-skip-lookup
        --authorization-kubeconfig="$KUBECONFIG" --leader-elect=false --kube-api-qps=100)
    await "the API server" run kubectl get --raw /readyz
    # The long grace period prevents nodes from being marked NotReady on a busy machine.
    background kube-controller-manager kube-controller-manager "${access[@]}" --node-monitor-grace-period=5m \
        --root-ca-file="$PKI/ca.crt" --service-account-private-key-file="$PKI/accounts.key" \
        --flex-volume-plugin-dir="$LIVE/flex"
    background kube-scheduler kube-scheduler "${access[@]}"
    # AKS also caches DNS responses for 30 s. Without the cache, replicas would find each other sooner than on AKS.
    cat >"$LIVE/Corefile" <<END
.:53 {
    errors
    prometheus $HUB:9153
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG local
        ttl 30
    }
    cache 30
    loadbalance
}
END
    background coredns coredns -conf "$LIVE/Corefile"
    { storage_class managed-csi true 60 && storage_class managed-csi-premium false 10; } | create
    if [ -n "${BULKHEAD_CRDS:-}" ]; then
        run kubectl create -f "$BULKHEAD_CRDS" >/dev/null
    else
        definitions | create
    fi
}

create() { run kubectl create --validate=false -f - >/dev/null; }

# storage_class NAME IS_DEFAULT VOLUMES_PER_NODE: the volumes are directories of the nodes, and each is used once.
storage_class() {
    local node number
    cat <<END
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: $1, annotations: { storageclass.kubernetes.io/is-default-class: "$2" } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
    for node in "${NODES[@]}"; do
        for ((number = 0; number < $3; number++)); do
            mkdir -p "$LIVE/nodes/$node/root/volumes/$1-$number"
            cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: $node-$1-$number }
spec:
  capacity: { storage: 50Gi }
  accessModes: [ ReadWriteOnce ]
  storageClassName: $1
  local: { path: /volumes/$1-$number }
  nodeAffinity:
    required:
      nodeSelectorTerms: [ { matchExpressions: [ { key: kubernetes.io/hostname, operator: In, values: [ $node ] } ] } ]
END
        done
    done
}

# The custom resources that the chart reads or writes. Unlike the real definitions, these accept any field.
# `PodMetrics` stands in for the API of a metrics server, and the scenario `load-test` fills it.
definitions() {
    local group version kind plural
    while read -r group version kind plural; do
        plural=${plural:-${kind,,}s}
        cat <<END
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: $plural.$group, annotations: { api-approved.kubernetes.io: unapproved } }
spec:
  group: $group
  scope: Namespaced
  names: { kind: $kind, plural: $plural }
  versions:
    - name: $version
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
END
    done <<END
monitoring.coreos.com v1 ServiceMonitor
monitoring.coreos.com v1 PodMonitor
monitoring.coreos.com v1 Probe
monitoring.coreos.com v1 Prometheus prometheuses
monitoring.coreos.com v1 PrometheusRule
monitoring.coreos.com v1alpha1 ScrapeConfig
metrics.k8s.io v1beta1 PodMetrics pods
keda.sh v1alpha1 ScaledObject
gateway.networking.k8s.io v1 HTTPRoute
END
}
