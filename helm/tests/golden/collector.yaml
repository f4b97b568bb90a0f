---
# templates/NOTES.txt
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
      containers:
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
        checksum/config: 8da062851abd95091ebe684e5d511c6e34efaf7831e1dc999f6b37664e6152eb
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
