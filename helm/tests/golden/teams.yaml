---
# templates/NOTES.txt
Applications send OTLP to
Loki's clients push to
    bulkhead.telemetry.svc:3500/loki/api/v1/push
Syslog over TCP goes to
    bulkhead.telemetry.svc:514
Syslog over UDP goes to
    bulkhead.telemetry.svc:514
Syslog over TCP goes to
    bulkhead.telemetry.svc:1514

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
They cannot send through the gateway pods, because gateway.config.send.loki.teams replaces the shared destination of that name.
Debian and Ubuntu nodes deliver no profiles until you set collector.perfEventParanoid=2.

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
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
    local_view: {}
    logs:
      events:
        format: json
        lease: bulkhead-events
    node:
      name: ${POD_NAME}
    receive:
      loki:
        allow_cleartext: true
        auth:
          tenant_tokens: /etc/bulkhead/secrets/tenants
        listen: 0.0.0.0:3500
        max_connection_age: 90s
        shutdown_delay: 5s
      syslog:
        network:
          auth: none
          shutdown_delay: 10s
          tcp: 0.0.0.0:514
          udp: 0.0.0.0:514
        servers:
          auth: none
          tcp: 0.0.0.0:1514
          udp: "off"
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        audit:
          tenant: audit
          url: http://audit.loki.svc/loki/api/v1/push
          where:
            source: (syslog|journal)/.*
        teams:
          tenant:
            default: platform
            from:
            - sender_tenant
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
          where:
            source:
              not: syslog/.*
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
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      journals:
        kernel:
          directory: /var/log/journal
          matches:
          - _TRANSPORT=kernel
        kubelet:
          directory: /var/log/journal
          min_priority: warning
          units:
          - kubelet.service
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
        audit:
          tenant: audit
          url: http://audit.loki.svc/loki/api/v1/push
          where:
            source: (syslog|journal)/.*
        teams:
          tenant:
            default: platform
            from:
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
          where:
            source: pods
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
      node: ${K8S_NODE_NAME}
    local_view: {}
    logs:
      journals:
        kernel:
          directory: /var/log/journal
          matches:
          - _TRANSPORT=kernel
        kubelet:
          directory: /var/log/journal
          min_priority: warning
          units:
          - kubelet.service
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
        audit:
          tenant: audit
          url: http://audit.loki.svc/loki/api/v1/push
          where:
            source: (syslog|journal)/.*
        teams:
          tenant:
            default: platform
            from:
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
          where:
            source: pods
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
        checksum/config: 01c991dc55373e3ae4458cfcee7f5d71fc1ed604f6a9015437bcc0bc887ab769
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
            - --folder=/state/gateway=473
          resources: { requests: { cpu: 10m, memory: 16Mi }, limits: { memory: 64Mi } }
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ], add: [ CHOWN ] }
          volumeMounts:
            - { name: state, mountPath: /state }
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
  - { apiGroups: [ "" ], resources: [ events, pods ], verbs: [ list, watch ] }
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
      - bulkhead-ui
      - bulkhead-ui.telemetry
      - bulkhead-ui.telemetry.svc
      - bulkhead-ui.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
    kubernetes:
      collectors:
        daemon_set: bulkhead-collector
        namespace: telemetry
        on_all_nodes: true
    local_view: {}
    logs:
      events:
        format: json
        lease: bulkhead-events
    node:
      name: ${POD_NAME}
    receive:
      loki:
        allow_cleartext: true
        auth:
          tenant_tokens: /etc/bulkhead/secrets/tenants
        listen: 0.0.0.0:3500
        max_connection_age: 90s
        shutdown_delay: 5s
      syslog:
        network:
          auth: none
          shutdown_delay: 10s
          tcp: 0.0.0.0:514
          udp: 0.0.0.0:514
        servers:
          auth: none
          tcp: 0.0.0.0:1514
          udp: "off"
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        audit:
          tenant: audit
          url: http://audit.loki.svc/loki/api/v1/push
          where:
            source: (syslog|journal)/.*
        teams:
          tenant:
            default: platform
            from:
            - sender_tenant
            - namespace
          url: http://loki-gateway.loki.svc/loki/api/v1/push
          where:
            source:
              not: syslog/.*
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
        - port: loki-push
          protocol: TCP
        - port: syslog-t-514
          protocol: TCP
        - port: syslog-u-514
          protocol: UDP
        - port: syslog-t-1514
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - ipBlock:
            cidr: 10.0.0.0/8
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
    - type: Resource
      resource: { name: memory, target: { type: Utilization, averageUtilization: 80 } }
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
  annotations:
    service.beta.kubernetes.io/azure-load-balancer-internal: "true"
    service.beta.kubernetes.io/port_3500_health-probe_protocol: Tcp
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: gateway
  ports:
    - { name: loki-push, port: 3500, targetPort: loki-push, protocol: TCP, appProtocol: http }
    - { name: syslog-t-514, port: 514, targetPort: syslog-t-514, protocol: TCP }
    - { name: syslog-u-514, port: 514, targetPort: syslog-u-514, protocol: UDP }
    - { name: syslog-t-1514, port: 1514, targetPort: syslog-t-1514, protocol: TCP }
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
        checksum/config: 734f6ece29e24b5c3ef591e228f7e0f7d49d0b588332f0357d0eb304d5d7ee48
        bulkhead/forwarder: "true"
    spec:
      serviceAccountName: bulkhead
      # The environment variables of a Service named bulkhead would be mistaken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        fsGroup: 473
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        sysctls:
        - name: net.ipv4.ip_unprivileged_port_start
          value: "514"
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
          ports:
            - { name: http-metrics, containerPort: 12345, protocol: TCP }
            - { name: loki-push, containerPort: 3500, protocol: TCP }
            - { name: syslog-t-514, containerPort: 514, protocol: TCP }
            - { name: syslog-u-514, containerPort: 514, protocol: UDP }
            - { name: syslog-t-1514, containerPort: 1514, protocol: TCP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: hand-over, containerPort: 7947, protocol: UDP }
          startupProbe:
            httpGet: { path: /-/live, port: http-metrics, scheme: HTTP }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /-/ready, port: http-metrics, scheme: HTTP }
            periodSeconds: 2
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
            - { name: secret-tenants, mountPath: /etc/bulkhead/secrets/tenants, readOnly: true }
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
        - name: secret-tenants
          secret: { secretName: tenants, defaultMode: 0440 }
