---
# templates/NOTES.txt
Applications send OTLP to
    bulkhead.telemetry.svc:4317  (otlp-grpc)
    bulkhead.telemetry.svc:4318  (otlp-http)

To open the web UI:
    kubectl -n telemetry port-forward svc/bulkhead-ui 12345:http-metrics
    echo "http://localhost:12345/#token=$(kubectl -n telemetry get secret bulkhead-keys -o jsonpath='{.data.page-token}' | base64 -d)"

To list what is not collected or delivered:
    kubectl -n telemetry exec svc/bulkhead-ui -- gateway problems

To list the cluster's members through the same port-forward:
    curl -s http://localhost:12345/api/v0/web/peers

The collector pods read the nodes' logs and processes, which requires the Pod Security level `privileged`:
    kubectl label namespace telemetry pod-security.kubernetes.io/enforce=privileged --overwrite
If a node cannot be profiled, its probe logs the reason:
    kubectl -n telemetry logs -l app.kubernetes.io/instance=bulkhead,app.kubernetes.io/component=collector -c probe --prefix --tail=-1
The collector pods send directly to the backends, so a node that is removed during an outage takes its backlog along.
They cannot send through the gateway pods, because Helm cannot generate a certificate without access to the cluster; set collector.edgeSecret.

The remote_write receiver rejects late samples after an outage of over an hour, or if a gateway pod stays away or leaves
with a backlog. They go to quarantine, unless it has an out-of-order window. In Prometheus' configuration:
    storage: { tsdb: { out_of_order_time_window: 1h } }

The identity 00000000-0000-0000-0000-000000000000 needs a federated credential for each of these subjects:
    system:serviceaccount:telemetry:bulkhead
    system:serviceaccount:telemetry:bulkhead-collector

No alert is installed, so nobody is notified when collection fails or records are lost. Without the Prometheus Operator, add
the chart's file files/rules/bulkhead.yaml to the rules of your Prometheus.

global.imageRegistry is not set, so the nodes must already have bulkhead-gateway:0.7.0 and bulkhead-probe:0.7.0.
---
# templates/check.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: bulkhead-check
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: check
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  gateway.yaml: |
    cluster:
      join:
      - kubernetes+telemetry/app.kubernetes.io/name=bulkhead,app.kubernetes.io/instance=bulkhead,app.kubernetes.io/component=gateway
      - dns+bulkhead-cluster.telemetry.svc.cluster.local.
      key_file: /etc/bulkhead/secret/cluster-key
      name: bulkhead
    http:
      allow_cleartext: true
      auth:
        bearer_file: /etc/bulkhead/secret/page-token
      fleet_key_file: /etc/bulkhead/secret/fleet-key
      hosts:
      - bulkhead-ui
      - bulkhead-ui.telemetry
      - bulkhead-ui.telemetry.svc
      - bulkhead-ui.telemetry.svc.cluster.local
      - telemetry.example.org
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
      metadata:
      - from:
        - pod.label.team
        - namespace.label.team
        name: team
      - from:
        - node.label.agentpool
        name: pool
    local_view: {}
    node:
      name: ${POD_NAME}
    receive:
      otlp:
        auth: none
        grpc: 0.0.0.0:4317
        http: 0.0.0.0:4318
        max_connection_age: 90s
        shutdown_delay: 5s
    scrape:
      kubernetes:
        cadvisor:
          auth:
            bearer_file: /var/run/secrets/kubernetes.io/serviceaccount/token
          honor_labels: true
          labels:
            job: kubelet
            metrics_path: /metrics/cadvisor
          path: /metrics/cadvisor
          relabel:
          - source_labels:
            - __meta_kubernetes_node_name
            target_label: node
          role: node
          scheme: https
          selectors:
          - label: type!=virtual-kubelet
            role: node
          tls:
            ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
          track_timestamps_staleness: true
        kubelet:
          auth:
            bearer_file: /var/run/secrets/kubernetes.io/serviceaccount/token
          honor_labels: true
          labels:
            job: kubelet
            metrics_path: /metrics
          path: /metrics
          relabel:
          - source_labels:
            - __meta_kubernetes_node_name
            target_label: node
          role: node
          scheme: https
          selectors:
          - label: type!=virtual-kubelet
            role: node
          tls:
            ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          bearer_file: /etc/bulkhead/secrets/loki/token
          url: https://loki.example.org/loki/api/v1/push
      remote_write:
        azure:
          azuread:
            workload_identity: {}
          max_age: 19m
          url: https://ingest.example.org/api/v1/write
    storage:
      max: 9216MiB
      path: /var/lib/bulkhead
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
  collector.yaml: |
    fleet:
      allow_queries: true
      key_file: /etc/bulkhead/secret/fleet-key
      url: http://bulkhead-cluster.telemetry.svc:12345
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      listen: 0.0.0.0:12345
    kubernetes:
      metadata:
      - from:
        - pod.label.team
        - namespace.label.team
        name: team
      - from:
        - node.label.agentpool
        name: pool
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      pods: {}
    node:
      name: ${K8S_NODE_NAME}
    probe:
      socket: /run/bulkhead/probe.sock
    profiles:
      cpu: {}
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          bearer_file: /etc/bulkhead/secrets/loki/token
          url: https://loki.example.org/loki/api/v1/push
      remote_write:
        azure:
          azuread:
            workload_identity: {}
          max_age: 19m
          url: https://ingest.example.org/api/v1/write
    storage:
      max: 4GiB
      path: /var/lib/bulkhead
      reroute_backlog: true
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
---
apiVersion: batch/v1
kind: Job
metadata:
  name: bulkhead-check
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: check
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 300
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bulkhead
        app.kubernetes.io/instance: bulkhead
        app.kubernetes.io/component: check
        app.kubernetes.io/version: "0.7.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: bulkhead-0.7.0
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      nodeSelector:
        agentpool: telemetry
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          value: telemetry
      containers:
        - name: gateway
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ check, --offline, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          # This makes `kubectl describe pod` show the error too.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 473
            runAsNonRoot: true
            runAsUser: 473
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - { name: gateway, mountPath: /etc/bulkhead/config, readOnly: true }
        - name: collector
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ check, --offline, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          # This makes `kubectl describe pod` show the error too.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: { requests: { cpu: 50m, memory: 64Mi }, limits: { memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 473
            runAsNonRoot: true
            runAsUser: 473
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - { name: collector, mountPath: /etc/bulkhead/config, readOnly: true }
      volumes:
        - name: gateway
          projected:
            sources:
              - configMap: { name: bulkhead-check, items: [ { key: gateway.yaml, path: 10-chart.yaml } ] }
        - name: collector
          projected:
            sources:
              - configMap: { name: bulkhead-check, items: [ { key: collector.yaml, path: 10-chart.yaml } ] }
---
# templates/collector/access.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: bulkhead-collector
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
data:
  10-chart.yaml: |
    fleet:
      allow_queries: true
      key_file: /etc/bulkhead/secret/fleet-key
      url: http://bulkhead-cluster.telemetry.svc:12345
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      listen: 0.0.0.0:12345
    kubernetes:
      metadata:
      - from:
        - pod.label.team
        - namespace.label.team
        name: team
      - from:
        - node.label.agentpool
        name: pool
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      pods: {}
    node:
      name: ${K8S_NODE_NAME}
    probe:
      socket: /run/bulkhead/probe.sock
    profiles:
      cpu: {}
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          bearer_file: /etc/bulkhead/secrets/loki/token
          url: https://loki.example.org/loki/api/v1/push
      remote_write:
        azure:
          azuread:
            workload_identity: {}
          max_age: 19m
          url: https://ingest.example.org/api/v1/write
    storage:
      max: 4GiB
      path: /var/lib/bulkhead
      reroute_backlog: true
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bulkhead-collector
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: telemetry:bulkhead-collector
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
rules:
  - { apiGroups: [ "" ], resources: [ namespaces, nodes, pods ], verbs: [ list, watch ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: telemetry:bulkhead-collector
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "telemetry:bulkhead-collector" }
subjects: [ { kind: ServiceAccount, name: bulkhead-collector, namespace: telemetry } ]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-collector
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: collector
  policyTypes: [ Ingress ]
  ingress:
    - ports: [ { port: http-metrics, protocol: TCP } ]
---
# templates/collector/daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: bulkhead-collector
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: collector
  updateStrategy:
    rollingUpdate: { maxUnavailable: 10% }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bulkhead
        app.kubernetes.io/instance: bulkhead
        app.kubernetes.io/component: collector
        app.kubernetes.io/version: "0.7.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: bulkhead-0.7.0
        azure.workload.identity/use: "true"
      annotations:
        checksum/config: a377ab306185779664b23c0c429fdbacdd8f440f65d372250f381a2f50000cd1
        azure.workload.identity/skip-containers: prepare;probe
        bulkhead/forwarder: "true"
    spec:
      serviceAccountName: bulkhead-collector
      # Only the gateway gets a token, through a volume below. The privileged probe gets none.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The probe reads /proc of every process to attribute stack samples.
      hostPID: true
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 473
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: type
                operator: NotIn
                values:
                - virtual-kubelet
      initContainers:
        # Host directories belong to root, so this container gives the probe and the gateway one directory each.
        - name: prepare
          image: bulkhead-probe:0.7.0
          imagePullPolicy: IfNotPresent
          args:
            - prepare
            - --folder=/state/probe=62474
            - --folder=/state/gateway=473
            - --at-most=/node/perf_event_paranoid=2
          resources: { requests: { cpu: 10m, memory: 16Mi }, limits: { memory: 64Mi } }
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ], add: [ CHOWN ] }
          volumeMounts:
            - { name: state, mountPath: /state }
            # Only this one setting is mounted from /proc/sys.
            - { name: perf-event-paranoid, mountPath: /node/perf_event_paranoid }
      containers:
        - name: probe
          image: bulkhead-probe:0.7.0
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --peer-uid=473
            - --hz=97
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            appArmorProfile:
              type: Unconfined
            capabilities:
              add:
              - BPF
              - PERFMON
              - SYS_PTRACE
              - SETUID
              - SETGID
              - SETPCAP
              drop:
              - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsGroup: 0
            runAsUser: 0
          volumeMounts:
            - { name: socket, mountPath: /run/bulkhead }
            - { name: state, mountPath: /var/lib/bulkhead-probe, subPath: probe }
            - { name: pod-logs, mountPath: /var/log/pods, readOnly: true }
        - name: gateway
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ run, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          ports:
            - { name: http-metrics, containerPort: 12345, protocol: TCP }
          startupProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTP }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /-/ready, port: http-metrics, scheme: HTTP }
            periodSeconds: 5
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTP }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 473
            runAsNonRoot: true
            runAsUser: 473
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - { name: socket, mountPath: /run/bulkhead }
            - { name: state, mountPath: /var/lib/bulkhead, subPath: gateway }
            - { name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            - { name: config, mountPath: /etc/bulkhead/config, readOnly: true }
            - { name: keys, mountPath: /etc/bulkhead/secret, readOnly: true }
            - { name: secret-loki, mountPath: /etc/bulkhead/secrets/loki, readOnly: true }
      volumes:
        - name: socket
          emptyDir: { sizeLimit: 1Mi }
        - name: state
          hostPath:
            path: /var/lib/bulkhead/telemetry.bulkhead-collector
            type: DirectoryOrCreate
        - name: pod-logs
          hostPath: { path: /var/log/pods, type: Directory }
        - name: perf-event-paranoid
          hostPath: { path: /proc/sys/kernel/perf_event_paranoid, type: File }
        - name: token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: { path: token, expirationSeconds: 3607 }
              - configMap: { name: kube-root-ca.crt, items: [ { key: ca.crt, path: ca.crt } ] }
              - downwardAPI: { items: [ { path: namespace, fieldRef: { fieldPath: metadata.namespace } } ] }
        - name: config
          projected:
            sources:
              - configMap: { name: bulkhead-collector }
        - name: keys
          projected:
            defaultMode: 0440
            # A key of a later source replaces that of an earlier one.
            sources:
              - secret:
                  name: bulkhead-keys
                  # A collector pod gets neither a token nor the cluster's key, and delivers without these two.
                  items: [ { key: fleet-key, path: fleet-key }, { key: hash-key, path: hash-key } ]
                  optional: true
        - name: secret-loki
          secret: { secretName: loki, defaultMode: 0440 }
---
# templates/gateway/access.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: telemetry:bulkhead
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
rules:
  - { apiGroups: [ "" ], resources: [ namespaces, nodes, pods ], verbs: [ list, watch ] }
  - { apiGroups: [ "" ], resources: [ nodes/metrics ], verbs: [ get ] }
  - { nonResourceURLs: [ /metrics ], verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: telemetry:bulkhead
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "telemetry:bulkhead" }
subjects: [ { kind: ServiceAccount, name: bulkhead, namespace: telemetry } ]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
rules:
  # Replicas find each other through the API, which knows a new address before the DNS cache does.
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list ] }
  # A terminating replica checks whether this is a scale-down; if so, it hands over its undelivered data.
  - { apiGroups: [ apps ], resources: [ statefulsets ], resourceNames: [ bulkhead ], verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: bulkhead }
subjects: [ { kind: ServiceAccount, name: bulkhead, namespace: telemetry } ]
---
# templates/gateway/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
data:
  10-chart.yaml: |
    cluster:
      join:
      - kubernetes+telemetry/app.kubernetes.io/name=bulkhead,app.kubernetes.io/instance=bulkhead,app.kubernetes.io/component=gateway
      - dns+bulkhead-cluster.telemetry.svc.cluster.local.
      key_file: /etc/bulkhead/secret/cluster-key
      name: bulkhead
    http:
      allow_cleartext: true
      auth:
        bearer_file: /etc/bulkhead/secret/page-token
      fleet_key_file: /etc/bulkhead/secret/fleet-key
      hosts:
      - bulkhead-ui
      - bulkhead-ui.telemetry
      - bulkhead-ui.telemetry.svc
      - bulkhead-ui.telemetry.svc.cluster.local
      - telemetry.example.org
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
      metadata:
      - from:
        - pod.label.team
        - namespace.label.team
        name: team
      - from:
        - node.label.agentpool
        name: pool
    local_view: {}
    node:
      name: ${POD_NAME}
    receive:
      otlp:
        auth: none
        grpc: 0.0.0.0:4317
        http: 0.0.0.0:4318
        max_connection_age: 90s
        shutdown_delay: 5s
    scrape:
      kubernetes:
        cadvisor:
          auth:
            bearer_file: /var/run/secrets/kubernetes.io/serviceaccount/token
          honor_labels: true
          labels:
            job: kubelet
            metrics_path: /metrics/cadvisor
          path: /metrics/cadvisor
          relabel:
          - source_labels:
            - __meta_kubernetes_node_name
            target_label: node
          role: node
          scheme: https
          selectors:
          - label: type!=virtual-kubelet
            role: node
          tls:
            ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
          track_timestamps_staleness: true
        kubelet:
          auth:
            bearer_file: /var/run/secrets/kubernetes.io/serviceaccount/token
          honor_labels: true
          labels:
            job: kubelet
            metrics_path: /metrics
          path: /metrics
          relabel:
          - source_labels:
            - __meta_kubernetes_node_name
            target_label: node
          role: node
          scheme: https
          selectors:
          - label: type!=virtual-kubelet
            role: node
          tls:
            ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          bearer_file: /etc/bulkhead/secrets/loki/token
          url: https://loki.example.org/loki/api/v1/push
      remote_write:
        azure:
          azuread:
            workload_identity: {}
          max_age: 19m
          url: https://ingest.example.org/api/v1/write
    storage:
      max: 9216MiB
      path: /var/lib/bulkhead
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
---
# templates/gateway/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: gateway
  policyTypes: [ Ingress ]
  ingress:
    - ports:
        - port: gossip-tcp
          protocol: TCP
        - port: gossip-udp
          protocol: UDP
        - port: hand-over
          protocol: UDP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
    - ports:
        - port: otlp-grpc
          protocol: TCP
        - port: otlp-http
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - namespaceSelector: {}
        - ipBlock:
            cidr: 10.20.0.0/16
    - ports:
        - port: http-metrics
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - namespaceSelector:
            matchExpressions:
            - key: kubernetes.io/metadata.name
              operator: In
              values:
              - gateways
              - kube-system
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: collector
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/name: bulkhead
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  parentRefs:
    - name: internal
      namespace: gateways
  hostnames: [ "telemetry.example.org" ]
  rules:
    - backendRefs: [ { name: bulkhead-ui, port: 12345 } ]
---
# templates/gateway/scaling.yaml
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    # An upgrade creates this object before it deletes the chart's own autoscaler, which KEDA's webhook would reject.
    validations.keda.sh/hpa-ownership: "false"
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: bulkhead }
  minReplicaCount: 2
  maxReplicaCount: 6
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Remove one replica at a time, so that a backlog is not handed over to a replica that is leaving too.
        scaleDown:
          stabilizationWindowSeconds: 300
          policies: [ { type: Pods, value: 1, periodSeconds: 60 } ]
  triggers:
    # KEDA divides the sum by the number of replicas.
    - type: prometheus
      metadata:
        serverAddress: "https://example.westeurope.prometheus.monitor.azure.com"
        query: 'sum(bulkhead_backlog_seconds{namespace="telemetry", service="bulkhead-ui"})'
        threshold: "10"
        ignoreNullValues: "false"
      authenticationRef: { name: "azure-monitor" }
    - { type: memory, metricType: Utilization, metadata: { value: "80" } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  minAvailable: 1
  # A replica that is not ready must not block the upgrade of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: gateway
---
# templates/gateway/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
  annotations:
    service.beta.kubernetes.io/azure-load-balancer-internal: "true"
    service.beta.kubernetes.io/port_4318_health-probe_protocol: Tcp
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: ["10.20.0.0/16"]
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: otlp-grpc, port: 4317, targetPort: otlp-grpc, protocol: TCP, appProtocol: grpc }
    - { name: otlp-http, port: 4318, targetPort: otlp-http, protocol: TCP, appProtocol: http }
---
apiVersion: v1
kind: Service
metadata:
  name: bulkhead-ui
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: http-metrics, port: 12345, targetPort: http-metrics, protocol: TCP }
---
# A headless Service through which replicas discover each other, even before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: bulkhead-cluster
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: gossip-tcp, port: 7946, targetPort: gossip-tcp, protocol: TCP }
    - { name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP }
    - { name: hand-over, port: 7947, targetPort: hand-over, protocol: UDP }
---
# templates/gateway/workload.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: gateway
  serviceName: bulkhead-cluster
  # Replicas can start in any order, because each has its own volume and joins the cluster by itself.
  podManagementPolicy: Parallel
  # An undelivered backlog stays on the volume until the same replica starts again.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Retain, whenDeleted: Retain }
  volumeClaimTemplates:
    - metadata: { name: storage }
      spec:
        accessModes: [ ReadWriteOnce ]
        storageClassName: managed-csi-premium
        resources: { requests: { storage: 10Gi } }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bulkhead
        app.kubernetes.io/instance: bulkhead
        app.kubernetes.io/component: gateway
        app.kubernetes.io/version: "0.7.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: bulkhead-0.7.0
        azure.workload.identity/use: "true"
      annotations:
        checksum/config: 1ab9da47562555adeab299c26d5f91b20ede2b289bd8b53c8251b2a594c7df82
        bulkhead/forwarder: "true"
    spec:
      serviceAccountName: bulkhead
      # The environment variables of a Service named bulkhead would be mistaken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      securityContext:
        fsGroup: 473
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        agentpool: telemetry
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          value: telemetry
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: gateway
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/name: bulkhead
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: gateway
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ run, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          ports:
            - { name: http-metrics, containerPort: 12345, protocol: TCP }
            - { name: otlp-grpc, containerPort: 4317, protocol: TCP }
            - { name: otlp-http, containerPort: 4318, protocol: TCP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: hand-over, containerPort: 7947, protocol: UDP }
          startupProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTP }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /-/ready, port: http-metrics, scheme: HTTP }
            periodSeconds: 5
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTP }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              cpu: "4"
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 473
            runAsNonRoot: true
            runAsUser: 473
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - { name: storage, mountPath: /var/lib/bulkhead }
            - { name: config, mountPath: /etc/bulkhead/config, readOnly: true }
            - { name: keys, mountPath: /etc/bulkhead/secret, readOnly: true }
            - { name: secret-loki, mountPath: /etc/bulkhead/secrets/loki, readOnly: true }
      volumes:
        - name: config
          projected:
            sources:
              - configMap: { name: bulkhead }
        - name: keys
          projected:
            defaultMode: 0440
            # A key of a later source replaces that of an earlier one.
            sources:
              - secret:
                  name: bulkhead-keys
        - name: secret-loki
          secret: { secretName: loki, defaultMode: 0440 }
---
# templates/monitoring.yaml
apiVersion: azmonitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: bulkhead
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: monitoring
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: gateway
  endpoints:
    # Only one Service has a port of this name, so no replica is scraped twice.
    - port: http-metrics
      interval: 30s
      honorLabels: true
---
apiVersion: azmonitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: bulkhead-collector
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: monitoring
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: collector
  podMetricsEndpoints:
    - port: http-metrics
      interval: 30s
      honorLabels: true
