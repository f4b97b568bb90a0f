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

No alert is installed, so nobody is notified when collection fails or records are lost. Without the Prometheus Operator, add
the chart's file files/rules/bulkhead.yaml to the rules of your Prometheus.

global.imageRegistry is not set, so the nodes must already have bulkhead-gateway:0.7.0.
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
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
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
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          url: http://loki-gateway.loki.svc/loki/api/v1/push
    storage:
      max: 9216MiB
      path: /var/lib/bulkhead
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
      volumes:
        - name: gateway
          projected:
            sources:
              - configMap: { name: bulkhead-check, items: [ { key: gateway.yaml, path: 10-chart.yaml } ] }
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
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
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
    scrape:
      self:
        labels:
          namespace: telemetry
    send:
      loki:
        logs:
          url: http://loki-gateway.loki.svc/loki/api/v1/push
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
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: shop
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
        checksum/config: 28e83aad895f69f622f762666520d6b2fec6eb9f3651ca0e3dd0ecfb25912d3c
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
---
# templates/load-test.yaml
apiVersion: batch/v1
kind: Job
metadata:
  name: bulkhead-load-test
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  backoffLimit: 0
  completionMode: Indexed
  completions: 3
  parallelism: 3
  # After each step, its backlog gets as long again.
  activeDeadlineSeconds: 960
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bulkhead
        app.kubernetes.io/instance: bulkhead
        app.kubernetes.io/component: load-test
        app.kubernetes.io/version: "0.7.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: bulkhead-0.7.0
    spec:
      restartPolicy: Never
      # As the first process of its container, loadgen ignores SIGTERM, and would keep sending.
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/os: linux
      containers:
        - name: loadgen
          image: bulkhead-loadgen:0.7.0
          imagePullPolicy: IfNotPresent
          args:
            - in-cluster
            - --service=bulkhead:4317
            - --replicas=bulkhead-cluster:12345
            - --rates=5k,1000000
            - --seconds=60
            - --senders=24
            - --pods=3
            - --first-pod=bulkhead-load-test:4400
            - --index=$(INDEX)
            - "--destination=loki/logs"
          env:
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: INDEX, valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-completion-index']" } } }
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"1","memory":"256Mi"}}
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
---
apiVersion: v1
kind: Service
metadata:
  name: bulkhead-load-test
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    batch.kubernetes.io/job-completion-index: "0"
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-load-test-senders
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: load-test
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: load-test
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-load-test
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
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
    - ports: [ { port: otlp-grpc, protocol: TCP }, { port: http-metrics, protocol: TCP } ]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: load-test
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bulkhead-load-test-egress
  namespace: telemetry
  labels:
    app.kubernetes.io/name: bulkhead
    app.kubernetes.io/instance: bulkhead
    app.kubernetes.io/component: load-test
    app.kubernetes.io/version: "0.7.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: bulkhead-0.7.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: load-test
  policyTypes: [ Egress ]
  egress:
    - ports: [ { port: 53, protocol: UDP }, { port: 53, protocol: TCP } ]
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: gateway
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bulkhead
              app.kubernetes.io/instance: bulkhead
              app.kubernetes.io/component: load-test
