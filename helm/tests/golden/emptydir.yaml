---
# templates/NOTES.txt
Applications send OTLP to
    bulkhead.telemetry.svc:4317  (otlp-grpc)
    bulkhead.telemetry.svc:4318  (otlp-http)

To open the web UI:
    kubectl -n telemetry port-forward svc/bulkhead 12345:http-metrics
The web UI is not accessible, because its token exists only on the volume. Create a Secret with the keys cluster-key,
page-token, fleet-key and hash-key, and set existingSecret to its name.

To list what is not collected or delivered:
    kubectl -n telemetry exec svc/bulkhead -- gateway problems

No destination is configured in `send`. Received data is shown in the web UI for a few minutes, but is not forwarded.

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
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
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
      static:
        shop:
          targets:
          - shop.shop.svc:9100
    storage:
      ephemeral: true
      max: 921MiB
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
              # The ConfigMap does not exist yet if this release creates it.
              - configMap: { name: bulkhead-extra, optional: true }
---
# templates/extra.yaml
---
apiVersion: v1
data:
  20-more.yaml: 'memory: { budget: 128MiB }'
kind: ConfigMap
metadata:
  name: 'bulkhead-extra'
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
  - { apiGroups: [ "" ], resources: [ endpoints, namespaces, nodes, pods, services ], verbs: [ list, watch ] }
  - { apiGroups: [ "discovery.k8s.io" ], resources: [ endpointslices ], verbs: [ list, watch ] }
  - { apiGroups: [ "monitoring.coreos.com" ], resources: [ podmonitors, probes, scrapeconfigs, servicemonitors ], verbs: [ list, watch ] }
  - { apiGroups: [ "networking.k8s.io" ], resources: [ ingresses ], verbs: [ list, watch ] }
  - { apiGroups: [ "" ], resources: [ nodes/metrics ], verbs: [ get ] }
  - { nonResourceURLs: [ /metrics ], verbs: [ get ] }
  - { apiGroups: [ "" ], resources: [ configmaps ], resourceNames: ["kube-root-ca.crt"], verbs: [ get ] }
  - { apiGroups: [ "" ], resources: [ secrets ], resourceNames: ["kps-kube-prometheus-stack-admission","kps-kube-prometheus-stack-prometheus-token","kube-prometheus-stack-admission","kube-prometheus-stack-prometheus-token","monitoring-kube-prometheus-admission","monitoring-kube-prometheus-prometheus-token","prometheus-kube-prometheus-admission","prometheus-kube-prometheus-prometheus-token"], verbs: [ get ] }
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
    http:
      allow_cleartext: true
      auth:
        bearer_file: /var/lib/bulkhead/token
      hosts:
      - bulkhead
      - bulkhead.telemetry
      - bulkhead.telemetry.svc
      - bulkhead.telemetry.svc.cluster.local
      listen: 0.0.0.0:12345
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
      static:
        shop:
          targets:
          - shop.shop.svc:9100
    storage:
      ephemeral: true
      max: 921MiB
      path: /var/lib/bulkhead
      retain:
        logs: 6h
        metrics: 90m
        profiles: 6h
        traces: 6h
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
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: bulkhead
      app.kubernetes.io/instance: bulkhead
      app.kubernetes.io/component: gateway
  serviceName: bulkhead-cluster
  # Replicas can start in any order, because each has its own volume and joins the cluster by itself.
  podManagementPolicy: Parallel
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
        checksum/config: 62f833126939028d4317ef62c08955ade123742e40be5688819c01e32c4207c0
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
          ports:
            - { name: http-metrics, containerPort: 12345, protocol: TCP }
            - { name: otlp-grpc, containerPort: 4317, protocol: TCP }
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
      volumes:
        - name: config
          projected:
            sources:
              - configMap: { name: bulkhead }
              - configMap: { name: bulkhead-extra }
        - name: storage
          emptyDir: { sizeLimit: 1Gi }
