---
# templates/NOTES.txt
Applications send OTLP to
    bulkhead.telemetry.svc:4317  (otlp-grpc)
    bulkhead.telemetry.svc:4318  (otlp-http)

To open the web UI:
    kubectl -n telemetry port-forward svc/bulkhead 12345:http-metrics
    echo "http://localhost:12345/#token=$(kubectl -n telemetry get secret bulkhead-keys -o jsonpath='{.data.page-token}' | base64 -d)"

To list what is not collected or delivered:
    kubectl -n telemetry exec svc/bulkhead -- gateway problems

To list the cluster's members through the same port-forward:
    curl -s http://localhost:12345/api/v0/web/peers

The collector pods read the nodes' logs and processes, which requires the Pod Security level `privileged`:
    kubectl label namespace telemetry pod-security.kubernetes.io/enforce=privileged --overwrite
If a node cannot be profiled, its probe logs the reason:
    kubectl -n telemetry logs -l app.kubernetes.io/instance=bulkhead,app.kubernetes.io/component=collector -c probe --prefix --tail=-1

The remote_write receiver rejects late samples after an outage of over an hour, or if a gateway pod stays away or leaves
with a backlog. They go to quarantine, unless it has an out-of-order window. In Prometheus' configuration:
    storage: { tsdb: { out_of_order_time_window: 1h } }

No alert is installed, so nobody is notified when collection fails or records are lost. Without the Prometheus Operator, add
the chart's file files/rules/bulkhead.yaml to the rules of your Prometheus.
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
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
    local_view: {}
    logs:
      events:
        lease: bulkhead-events
      pods:
        labels:
        - namespace
        - pod
        - container
    node:
      name: ${POD_NAME}
    receive:
      edge:
        max_connections: 10000
        tls:
          cert_file: /etc/bulkhead/edge/tls.crt
          client_ca_file: /etc/bulkhead/edge/ca.crt
          key_file: /etc/bulkhead/edge/tls.key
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
          tenant:
            default: platform
            from:
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
      otlp:
        tempo:
          endpoint: tempo.tempo.svc:4317
          signals:
          - traces
          tls: "off"
      pyroscope:
        profiles:
          url: http://pyroscope.pyroscope.svc:4040
      remote_write:
        prometheus:
          url: http://prometheus.monitoring.svc:9090/api/v1/write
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
      always_wait_for_pods: true
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      pods:
        labels:
        - namespace
        - pod
        - container
        parse: auto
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
      edge:
        gateway:
          allow_queries: true
          endpoint: bulkhead-cluster.telemetry.svc:4319
          tls:
            ca_file: /etc/bulkhead/edge/ca.crt
            cert_file: /etc/bulkhead/edge/tls.crt
            key_file: /etc/bulkhead/edge/tls.key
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
        kubernetes.io/os: linux
      containers:
        - name: gateway
          image: example.azurecr.io/bulkhead-gateway:0.7.0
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
          image: example.azurecr.io/bulkhead-gateway:0.7.0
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
      always_wait_for_pods: true
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      pods:
        labels:
        - namespace
        - pod
        - container
        parse: auto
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
      edge:
        gateway:
          allow_queries: true
          endpoint: bulkhead-cluster.telemetry.svc:4319
          tls:
            ca_file: /etc/bulkhead/edge/ca.crt
            cert_file: /etc/bulkhead/edge/tls.crt
            key_file: /etc/bulkhead/edge/tls.key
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
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list, watch ] }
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
      annotations:
        checksum/config: 74742a90b514f122c5fdbf0686115fa97facfa47387e3e3d11939d50e4545d1d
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
          image: example.azurecr.io/bulkhead-probe:0.7.0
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
          image: example.azurecr.io/bulkhead-probe:0.7.0
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --peer-uid=473
            - --hz=97
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 25m
              memory: 96Mi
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
          image: example.azurecr.io/bulkhead-gateway:0.7.0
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
              cpu: 25m
              memory: 96Mi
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
            - { name: edge, mountPath: /etc/bulkhead/edge, readOnly: true }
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
        - name: edge
          secret: { secretName: bulkhead-edge-tls, defaultMode: 0440 }
---
# templates/egress.yaml
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-gateway-egress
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
  policyTypes: [ Egress ]
  egress:
    - {"ports":[{"port":53,"protocol":"UDP"},{"port":53,"protocol":"TCP"}]}
    - {"ports":[{"port":443,"protocol":"TCP"},{"port":6443,"protocol":"TCP"}]}
    - {"to":[{"podSelector":{"matchLabels":{"app.kubernetes.io/component":"gateway","app.kubernetes.io/instance":"bulkhead","app.kubernetes.io/name":"bulkhead"}}}]}
    - {"to":[{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"loki"}}}]}
    - {"to":[{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"tempo"}}}]}
    - {"to":[{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"pyroscope"}}}]}
    - {"to":[{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"monitoring"}}}]}
    - {"ports":[{"port":10250,"protocol":"TCP"}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-collector-egress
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
  policyTypes: [ Egress ]
  egress:
    - {"ports":[{"port":53,"protocol":"UDP"},{"port":53,"protocol":"TCP"}]}
    - {"ports":[{"port":443,"protocol":"TCP"},{"port":6443,"protocol":"TCP"}]}
    - {"to":[{"podSelector":{"matchLabels":{"app.kubernetes.io/component":"gateway","app.kubernetes.io/instance":"bulkhead","app.kubernetes.io/name":"bulkhead"}}}]}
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
  - { apiGroups: [ "" ], resources: [ events, nodes, pods ], verbs: [ list, watch ] }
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
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bulkhead-events
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
rules:
  # The replica that holds this Lease reads the events. RBAC cannot limit `create` to a name.
  - { apiGroups: [ coordination.k8s.io ], resources: [ leases ], verbs: [ create ] }
  - { apiGroups: [ coordination.k8s.io ], resources: [ leases ], resourceNames: [ "bulkhead-events" ], verbs: [ get, update ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bulkhead-events
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: bulkhead-events }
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
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
    local_view: {}
    logs:
      events:
        lease: bulkhead-events
      pods:
        labels:
        - namespace
        - pod
        - container
    node:
      name: ${POD_NAME}
    receive:
      edge:
        max_connections: 10000
        tls:
          cert_file: /etc/bulkhead/edge/tls.crt
          client_ca_file: /etc/bulkhead/edge/ca.crt
          key_file: /etc/bulkhead/edge/tls.key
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
          tenant:
            default: platform
            from:
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
      otlp:
        tempo:
          endpoint: tempo.tempo.svc:4317
          signals:
          - traces
          tls: "off"
      pyroscope:
        profiles:
          url: http://pyroscope.pyroscope.svc:4040
      remote_write:
        prometheus:
          url: http://prometheus.monitoring.svc:9090/api/v1/write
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
        - port: edge
          protocol: UDP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: collector
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/name: bulkhead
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
    - ports:
        - port: http-metrics
          protocol: TCP
---
# templates/gateway/scaling.yaml
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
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
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: bulkhead }
  minReplicas: 2
  maxReplicas: 6
  metrics:
    - type: Resource
      resource: { name: cpu, target: { type: Utilization, averageUtilization: 70 } }
  behavior:
    # Remove one replica at a time, so that a backlog is not handed over to a replica that is leaving too.
    scaleDown:
      stabilizationWindowSeconds: 300
      policies: [ { type: Pods, value: 1, periodSeconds: 60 } ]
    # A search uses several times the CPU request for some seconds, which is no reason to add a replica.
    scaleUp: { stabilizationWindowSeconds: 120 }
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
  maxUnavailable: 1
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
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: http-metrics, port: 12345, targetPort: http-metrics, protocol: TCP }
    - { name: otlp-grpc, port: 4317, targetPort: otlp-grpc, protocol: TCP, appProtocol: grpc }
    - { name: otlp-http, port: 4318, targetPort: otlp-http, protocol: TCP, appProtocol: http }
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
    - { name: edge, port: 4319, targetPort: edge, protocol: UDP }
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
      annotations:
        checksum/config: d0862ad407b0ad59ec09e43c9b417468c1ee3b979816e6fa016dc346d357d8a3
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
        kubernetes.io/os: linux
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
      containers:
        - name: gateway
          image: example.azurecr.io/bulkhead-gateway:0.7.0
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
            - { name: edge, containerPort: 4319, protocol: UDP }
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
              cpu: 200m
              memory: 192Mi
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
            - { name: edge, mountPath: /etc/bulkhead/edge, readOnly: true }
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
        - name: edge
          secret: { secretName: bulkhead-edge-tls, defaultMode: 0440 }
