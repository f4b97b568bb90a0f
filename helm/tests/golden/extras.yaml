---
# templates/NOTES.txt
Applications send OTLP to
    bulkhead.telemetry.svc:4317  (otlp-grpc)
    bulkhead.telemetry.svc:4318  (otlp-http)
Prometheus writes to
    bulkhead.telemetry.svc:9201/api/v1/write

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

No destination is configured in `send`. Received data is shown in the web UI for a few minutes, but is not forwarded.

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
      auth:
        bearer_file: /etc/bulkhead/secret/page-token
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
      tls:
        cert_file: /etc/bulkhead/secrets/ui-tls/tls.crt
        key_file: /etc/bulkhead/secrets/ui-tls/tls.key
    kubernetes: {}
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
      remote_write:
        auth: none
        listen: 0.0.0.0:9201
        shutdown_delay: 5s
    scrape:
      self:
        labels:
          namespace: telemetry
    storage:
      max: 9216MiB
      path: /var/lib/bulkhead
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
  collector.yaml: |
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      listen: 0.0.0.0:12345
    kubernetes:
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      files:
        azure: {}
        extensions: {}
      journal:
        directory: /var/log/journal
      pods: {}
    node:
      name: ${K8S_NODE_NAME}
    probe:
      socket: /run/bulkhead/probe.sock
    profiles:
      cpu: {}
    receive:
      otlp:
        auth: none
        http: 0.0.0.0:4318
    scrape:
      self:
        labels:
          namespace: telemetry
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
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ check, --offline, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          envFrom:
            - secretRef:
                name: site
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
            runAsUser: 2000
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
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      listen: 0.0.0.0:12345
    kubernetes:
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      files:
        azure: {}
        extensions: {}
      journal:
        directory: /var/log/journal
      pods: {}
    node:
      name: ${K8S_NODE_NAME}
    probe:
      socket: /run/bulkhead/probe.sock
    profiles:
      cpu: {}
    receive:
      otlp:
        auth: none
        http: 0.0.0.0:4318
    scrape:
      self:
        labels:
          namespace: telemetry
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
  - apiGroups:
    - ""
    resources:
    - nodes/metrics
    verbs:
    - get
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
# With the policy `Local`, each sender reaches the collector of its own node.
apiVersion: v1
kind: Service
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
  internalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: collector
  ports:
    - { name: otlp-http, port: 4318, targetPort: otlp-http, protocol: TCP, appProtocol: http }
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
    - ports:
        - { port: otlp-http, protocol: TCP }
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
        checksum/config: 8ccb46989b086609c338f76721a0ab1a66b555384d0de214dfc4be5d31a1c70f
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
        supplementalGroups:
        - 4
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
            - --folder=/state/gateway=2000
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
            - --peer-uid=2000
            - --hz=97
            - "--files=azure=/var/log/azure/*.log"
            - "--files=extensions=/var/log/azure/*/**/*.{log,txt}"
            - "--exclude=extensions=debug*"
            - "--start-at=extensions=end"
            - "--max-age=extensions=7d"
            - "--exclude=pods=/var/log/pods/kube-system_*/**"
            - "--start-at=pods=end"
            - "--link-root=/var/lib/docker/containers"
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
            - { name: link-root-0, mountPath: "/var/lib/docker/containers", readOnly: true }
            - mountPath: /var/log/azure
              name: azure
              readOnly: true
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
            - { name: otlp-http, containerPort: 4318, protocol: TCP }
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
            runAsUser: 2000
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - { name: socket, mountPath: /run/bulkhead }
            - { name: state, mountPath: /var/lib/bulkhead, subPath: gateway }
            - { name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            - { name: journal, mountPath: /var/log/journal, readOnly: true }
            - { name: config, mountPath: /etc/bulkhead/config, readOnly: true }
            - { name: keys, mountPath: /etc/bulkhead/secret, readOnly: true }
      volumes:
        - name: socket
          emptyDir: { sizeLimit: 1Mi }
        - name: state
          hostPath:
            path: /var/lib/bulkhead/telemetry.bulkhead-collector
            type: DirectoryOrCreate
        - name: pod-logs
          hostPath: { path: /var/log/pods, type: Directory }
        # A node with another runtime does not have this directory.
        - name: link-root-0
          hostPath: { path: "/var/lib/docker/containers", type: DirectoryOrCreate }
        - name: perf-event-paranoid
          hostPath: { path: /proc/sys/kernel/perf_event_paranoid, type: File }
        - name: journal
          hostPath: { path: /var/log/journal, type: Directory }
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
        - hostPath:
            path: /var/log/azure
            type: DirectoryOrCreate
          name: azure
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
  - { apiGroups: [ "" ], resources: [ pods ], verbs: [ list, watch ] }
  - nonResourceURLs:
    - /metrics
    verbs:
    - get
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
      auth:
        bearer_file: /etc/bulkhead/secret/page-token
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
      tls:
        cert_file: /etc/bulkhead/secrets/ui-tls/tls.crt
        key_file: /etc/bulkhead/secrets/ui-tls/tls.key
    kubernetes: {}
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
      remote_write:
        auth: none
        listen: 0.0.0.0:9201
        shutdown_delay: 5s
    scrape:
      self:
        labels:
          namespace: telemetry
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
        - port: remote-write
          protocol: TCP
        - port: extra-edge
          protocol: UDP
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
    - type: Pods
      pods: { metric: { name: bulkhead_backlog_seconds }, target: { type: AverageValue, averageValue: "20" } }
  behavior:
    # Remove one replica at a time, so that a backlog is not handed over to a replica that is leaving too.
    scaleDown:
      stabilizationWindowSeconds: 300
      policies: [ { type: Pods, value: 1, periodSeconds: 60 } ]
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
  # Each replica has its own WAL, so a series stays in order only if its sender stays with one replica.
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: http-metrics, port: 12345, targetPort: http-metrics, protocol: TCP }
    - { name: otlp-grpc, port: 4317, targetPort: otlp-grpc, protocol: TCP, appProtocol: grpc }
    - { name: otlp-http, port: 4318, targetPort: otlp-http, protocol: TCP, appProtocol: http }
    - { name: remote-write, port: 9201, targetPort: remote-write, protocol: TCP, appProtocol: http }
    - { name: extra-edge, port: 4319, targetPort: extra-edge, protocol: UDP }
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
        checksum/config: 4c2124a5c42fc09f8f3c34dedd9d33037f674acc4df60b563423287f78ff7a09
        bulkhead/forwarder: "true"
    spec:
      serviceAccountName: bulkhead
      # The environment variables of a Service named bulkhead would be mistaken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      securityContext:
        fsGroup: 2000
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
          image: bulkhead-gateway:0.7.0
          imagePullPolicy: IfNotPresent
          args: [ run, -c, /etc/bulkhead/config ]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: K8S_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: TOKEN_SECRET, value: "bulkhead-keys" }
          envFrom:
            - secretRef:
                name: site
          ports:
            - { name: http-metrics, containerPort: 12345, protocol: TCP }
            - { name: otlp-grpc, containerPort: 4317, protocol: TCP }
            - { name: otlp-http, containerPort: 4318, protocol: TCP }
            - { name: remote-write, containerPort: 9201, protocol: TCP }
            - { name: extra-edge, containerPort: 4319, protocol: UDP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: hand-over, containerPort: 7947, protocol: UDP }
          startupProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTPS }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /-/ready, port: http-metrics, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTPS }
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
            - { name: secret-ui-tls, mountPath: /etc/bulkhead/secrets/ui-tls, readOnly: true }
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
        - name: secret-ui-tls
          secret: { secretName: ui-tls, defaultMode: 0440 }
---
# templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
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
      scheme: https
      tlsConfig:
        serverName: bulkhead.telemetry.svc
        ca: { secret: { name: ui-tls, key: ca.crt } }
---
apiVersion: monitoring.coreos.com/v1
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
