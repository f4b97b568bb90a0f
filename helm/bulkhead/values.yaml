# `make chart` generates values.schema.json and the table in README.md from this file. Each `# --` comment becomes a row
# of the table, and `# @schema` narrows the type that follows from the default.

# -- Turn on the usual set-up: parsing of pod logs, events, the kubelet and cAdvisor, alerts and dashboards, and
# resource requests that follow measured use. It decides the values whose default is `auto`, and any value that you set
# wins.
recommended: false

# -- Replaces the chart's name in object names.
nameOverride: ""
# -- Replaces the combination of release name and chart name in object names.
fullnameOverride: ""

global:
  # -- The registry of all images, such as `example.azurecr.io`. No images are published, so build and push your own.
  imageRegistry: ""
  # -- Secrets with registry credentials, in the form of a pod's `imagePullSecrets`.
  # @schema {items: {type: object, required: [name], properties: {name: {type: string}}, additionalProperties: false}}
  imagePullSecrets: []

images:
  gateway:
    # -- The gateway image, which both workloads use.
    repository: bulkhead-gateway
    # -- The tag of the gateway image. Defaults to the chart's `appVersion`.
    tag: ""
    # -- The digest of the gateway image, as `sha256:...`. It takes precedence over the tag.
    # @schema { pattern: "^(sha256:[0-9a-f]{64})?$" }
    digest: ""
    # -- The pull policy of the gateway image.
    # @schema { enum: [ Always, IfNotPresent, Never ] }
    pullPolicy: IfNotPresent
  probe:
    # -- The probe image, which the collector pod uses.
    repository: bulkhead-probe
    # -- The tag of the probe image. Defaults to the chart's `appVersion`.
    tag: ""
    # -- The digest of the probe image, as `sha256:...`. It takes precedence over the tag.
    # @schema { pattern: "^(sha256:[0-9a-f]{64})?$" }
    digest: ""
    # -- The pull policy of the probe image.
    # @schema { enum: [ Always, IfNotPresent, Never ] }
    pullPolicy: IfNotPresent
  loadgen:
    # -- The image of the load test. Nothing else needs it.
    repository: bulkhead-loadgen
    # -- The tag of the load test's image. Defaults to the chart's `appVersion`.
    tag: ""
    # -- The digest of the load test's image, as `sha256:...`. It takes precedence over the tag.
    # @schema { pattern: "^(sha256:[0-9a-f]{64})?$" }
    digest: ""
    # -- The pull policy of the load test's image.
    # @schema { enum: [ Always, IfNotPresent, Never ] }
    pullPolicy: IfNotPresent

# -- Destinations for both workloads, in the form of `send` in the gateway's configuration. An entry with the same kind
# and name in `gateway.config.send` or `collector.config.send` replaces it for that workload.
# @schema { $ref: "#/definitions/Destinations" }
send: {}

# -- Labels and annotations of pods, namespaces and nodes that both workloads add to their records, in the form of
# `kubernetes.metadata` (docs/guides/kubernetes.md). A list in a workload's own `config` replaces this one.
# @schema { items: { $ref: "#/definitions/PodMetadata" } }
metadata: []

workloadIdentity:
  # -- The client ID of an Azure identity. Both workloads get the annotation and the pod label that
  # `azuread.workload_identity` needs.
  # @schema { pattern: "^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})?$" }
  clientId: ""
  # -- The identity's tenant ID, if it differs from the cluster's.
  tenantId: ""

# -- An existing Secret with the [keys](#secrets) `cluster-key` (at least 16 characters), `page-token`, `fleet-key` (at
# least 32) and `hash-key`. If empty, Helm generates a Secret once, provided that it has access to the cluster.
existingSecret: ""

gateway:
  # -- Deploy the gateway pods, which receive OTLP, scrape targets and forward data for the whole cluster.
  enabled: true
  # -- Also accept the token `read-token` of the Secret, which allows only reading: the web UI and searches.
  readToken: false
  # -- The kind of workload. `Deployment` requires a volume that is deleted with its pod.
  # @schema { enum: [ StatefulSet, Deployment ] }
  kind: StatefulSet
  # -- The number of gateway pods if autoscaling is disabled.
  # @schema { minimum: 0 }
  replicas: 2
  autoscaling:
    # -- Scale the number of gateway pods with the load.
    enabled: true
    # -- The minimum number of gateway pods.
    # @schema { minimum: 1 }
    min: 2
    # -- The maximum number of gateway pods.
    # @schema { minimum: 1 }
    max: 6
    # -- The target CPU utilisation, in percent of the request. 0 disables scaling on CPU.
    # @schema { minimum: 0 }
    cpu: 70
    # -- The target memory utilisation, in percent of the request. 0 disables scaling on memory. `auto` is 0 with
    # `recommended`, and 80 otherwise.
    # @schema { type: [ integer, string ], minimum: 0, pattern: "^auto$" }
    memory: auto
    backlog:
      # -- Also scale on `bulkhead_backlog_seconds`. `keda` creates a ScaledObject. `hpa` uses the custom metrics API,
      # which needs an adapter.
      # @schema { enum: [ none, keda, hpa ] }
      source: none
      # -- The target backlog in seconds, averaged over the gateway pods.
      # @schema { minimum: 2 }
      seconds: 10
      # -- The URL of a Prometheus that scrapes the gateway pods, for `keda`. If empty, KEDA (2.20 or later) reads their
      # `/metrics` directly.
      prometheusUrl: ""
      # -- An existing TriggerAuthentication in the release's namespace, with which KEDA signs in at `prometheusUrl`.
      triggerAuthentication: ""
  # -- The gateway's configuration (docs/reference/configuration.md). The chart adds `node.name`, `storage`, `cluster`,
  # `http.hosts` and `http.auth`, and opens the ports of the listeners in `receive`.
  # @schema { $ref: "#/definitions/Config" }
  config:
    http: { listen: "0.0.0.0:12345" }
    # Any client that can reach these ports may send. Use `networkPolicy.producers` to restrict that.
    receive: { otlp: { grpc: "0.0.0.0:4317", http: "0.0.0.0:4318", auth: none } }
    kubernetes: {}
    scrape: { self: {} }
    # Keeps delivered records for searches, in space that is otherwise free. Set `retain: null` to turn that off.
    # Usage reads the retained metrics, to compare the series with those of an hour ago.
    storage: { retain: { logs: 6h, traces: 6h, profiles: 6h, metrics: 90m } }
    # Shows the last minutes of data in the web UI.
    local_view: {}
  # -- An existing ConfigMap with more `*.yaml` files. Those whose names sort after `10-chart.yaml` override `config`.
  existingConfigMap: ""
  # -- Secrets to mount at `/etc/bulkhead/secrets/NAME/`, for keys such as `bearer_file` and `tenant_tokens`.
  # @schema { items: { type: string, minLength: 1 } }
  secrets: []
  # -- Collect Kubernetes events as logs, like `config.logs.events`. `auto` does so with `recommended`.
  # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
  events: auto
  kubelet:
    # -- Scrape the kubelet and cAdvisor of every node without an operator. `auto` does so with `recommended`, unless
    # Helm finds a ServiceMonitor that covers them.
    # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
    enabled: auto
    # -- Verify the kubelets' certificates against the cluster's CA, as is possible on AKS. Where they are
    # self-signed, set it to false. Any server at a node's address then gets the pod's token.
    verifyCertificate: true
  cluster:
    # -- Distribute scrape targets among the gateway pods, and hand over the backlog of a gateway pod that leaves.
    # `auto` enables this if a cluster key is available.
    # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
    enabled: auto
  storage:
    # -- The type of volume. `claim` gives each gateway pod a volume that is kept after a scale-down. `ephemeral` uses a
    # volume that is deleted with its pod. `emptyDir` uses the node's disk and is also deleted with its pod.
    # @schema { enum: [ claim, ephemeral, emptyDir ] }
    type: claim
    # -- The size of each volume. The WAL may use 90 % of it.
    # @schema { pattern: "^[1-9][0-9]*(Mi|Gi|Ti)$" }
    size: 10Gi
    # -- The storage class. Defaults to the cluster's default class.
    className: ""
    # -- Confirms that the backlog in an `emptyDir` may be lost if its pod is deleted and no other gateway pod takes it
    # over.
    acceptLoss: false
  service:
    # -- The name of the Service. Defaults to the workload's name, which is also used while Helm finds a Service of this
    # name that does not belong to the release. To take over an existing one, use `formerService`.
    # @schema { maxLength: 63, pattern: "^([a-z]([-a-z0-9]*[a-z0-9])?)?$" }
    name: ""
    # -- The type of the Service. With any type but `ClusterIP`, the web UI and the API move to the internal Service
    # `NAME-ui`.
    # @schema { enum: [ ClusterIP, NodePort, LoadBalancer ] }
    type: ClusterIP
    # -- Use Azure's internal load balancer. Requires the type `LoadBalancer`.
    internal: false
    # -- The networks that may send data. Requires the type `LoadBalancer`.
    # @schema { items: { type: string, pattern: "^[0-9a-fA-F:.]+/[0-9]+$" } }
    loadBalancerSourceRanges: []
    # -- The Service's `externalTrafficPolicy`. Defaults to `Local`, which preserves the sender's address, if the
    # NetworkPolicy selects producers by address, and to `Cluster` otherwise.
    # @schema { enum: [ "", Cluster, Local ] }
    externalTrafficPolicy: ""
    # -- Annotations of the Service.
    annotations: {}
  formerService:
    # -- The name of the old collector's Service, such as `alloy`. The release manages it beside its own Service, unless
    # Helm finds that it still has another owner.
    # @schema { maxLength: 63, pattern: "^([a-z]([-a-z0-9]*[a-z0-9])?)?$" }
    name: ""
    # -- Annotations of the former Service.
    annotations: {}
    # -- Its `spec` without the selector, such as `type` and `ports`. The ports default to those of the receivers,
    # which a Service of the type `ClusterIP` always has.
    spec: {}
  ingress:
    # -- Expose the web UI through an Ingress. Helm does not create it while another one of the namespace has its host.
    enabled: false
    # -- The Ingress class, such as `webapprouting.kubernetes.azure.com`.
    className: ""
    # -- The host name of the Ingress.
    host: ""
    # -- The Secret with the host's TLS certificate.
    tlsSecret: ""
    # -- Annotations of the Ingress.
    annotations: {}
  httpRoute:
    # -- Expose the web UI through an HTTPRoute of the Gateway API.
    enabled: false
    # -- The Gateways that the route attaches to.
    # @schema { items: { type: object, required: [ name ] } }
    parentRefs: []
    # -- The host name of the route.
    host: ""
  networkPolicy:
    # -- Create a NetworkPolicy that allows only gateway pods to reach the clustering ports.
    enabled: true
    # -- The clients that may send data, in the form of a NetworkPolicy's `from`. If empty, all clients may.
    producers: []
    # -- The clients that may reach the web UI and `/metrics`. If empty, all clients may.
    viewers: []
  podDisruptionBudget:
    # -- Create a PodDisruptionBudget, which by default allows one gateway pod to be evicted at a time.
    enabled: true
    # -- The number or percentage of gateway pods that must stay available during a node drain.
    # @schema { type: [ integer, string, "null" ] }
    minAvailable: null
    # -- The number or percentage of gateway pods that may be unavailable during a node drain. Defaults to 1.
    # @schema { type: [ integer, string, "null" ] }
    maxUnavailable: null
  # -- Resource requests and limits of each gateway pod. `auto` requests 200m and 192Mi with `recommended`, and 500m and
  # 1Gi otherwise.
  # @schema { $ref: "#/definitions/Resources" }
  resources:
    requests: { cpu: auto, memory: auto }
    limits: { cpu: "4", memory: 4Gi }
  serviceAccount:
    # -- Create a service account. If false, `name` must refer to an existing one.
    create: true
    # -- The name of the service account. Defaults to the workload's name.
    name: ""
    # -- Annotations of the service account, such as `azure.workload.identity/client-id`.
    annotations: {}
  rbac:
    # -- Create the roles and bindings that the configuration needs.
    create: true
    # -- Grant `get` on `nodes/metrics` and `/metrics` if monitors are scraped or a job presents the pod's token. The
    # kubelet and the control plane require these permissions.
    controlPlane: true
    operatorCa:
      # -- With `scrape.servicemonitors`, grant `get` on the Secret with the CA of kube-prometheus-stack's operator.
      # With `controlPlane`, also grant the token and the CA that the stack's other monitors name since version 90,
      # and trust the namespace of a stack that Helm finds.
      enabled: true
      # -- Release names of kube-prometheus-stack, from which the Secrets' names are derived. Helm also detects a
      # stack that is already installed.
      # @schema { items: { type: string, pattern: "^[a-z0-9][-a-z0-9.]*$" } }
      releases: [ kube-prometheus-stack, prometheus, monitoring, kps ]
    # -- The Secrets and ConfigMaps with the credentials of monitors, as a list of names for each namespace.
    # @schema { additionalProperties: { type: array, minItems: 1, items: { type: string } } }
    credentials: {}
    # -- Additional rules for the gateway's ClusterRole.
    # @schema { items: { type: object, required: [ verbs ] } }
    extraRules: []
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- Additional pod labels, such as `azure.workload.identity/use`.
  podLabels: {}
  # -- The time in seconds that a gateway pod has to stop. A gateway pod that leaves permanently hands over its backlog
  # within 25 s. The pod's grace period also includes `config.receive.otlp.shutdown_delay`, which the chart sets to 5 s.
  # @schema { minimum: 5 }
  terminationGracePeriodSeconds: 30
  # -- Additional environment variables, which the configuration can use as `${NAME}`.
  # @schema { items: { type: object, required: [ name ] } }
  extraEnv: []
  # -- ConfigMaps and Secrets that provide environment variables, in the form of a container's `envFrom`.
  # @schema { items: { type: object } }
  envFrom: []
  # -- Additional ports for the container, the Service and the NetworkPolicy. Use them for listeners that
  # `existingConfigMap` adds.
  # @schema { $ref: "#/definitions/Ports" }
  extraPorts: []
  # -- Overrides for individual keys of the pod's `securityContext`.
  podSecurityContext: {}
  # -- Overrides for individual keys of the gateway container's `securityContext`.
  securityContext: {}
  # -- Additional volumes.
  # @schema { items: { type: object, required: [ name ] } }
  extraVolumes: []
  # -- Additional volume mounts of the gateway container.
  # @schema { items: { type: object, required: [ name, mountPath ] } }
  extraVolumeMounts: []
  # -- The node selector of the pods.
  nodeSelector: { kubernetes.io/os: linux }
  # -- Tolerations of the pods.
  tolerations: []
  # -- Affinity rules of the pods.
  affinity: {}
  # -- Spread the gateway pods across zones and nodes where possible.
  topologySpread: true
  # -- Constraints that replace those of `topologySpread`. A constraint without a `labelSelector` selects the gateway
  # pods.
  # @schema { items: { type: object, required: [ maxSkew, topologyKey, whenUnsatisfiable ] } }
  topologySpreadConstraints: []
  # -- The priority class of the pods.
  priorityClassName: ""

collector:
  # -- Deploy the collector pod, which reads pod logs and profiles CPU usage on every node. It needs a namespace with
  # the Pod Security level `privileged`.
  enabled: true
  # -- The configuration of the collector pod's gateway. The chart adds `node`, `storage`, `probe`, `kubernetes.node`
  # and `http.auth`. Set `logs.pods.parse: auto` to join stack traces and read each line's time and level
  # (docs/guides/collecting-logs.md).
  # @schema { $ref: "#/definitions/Config" }
  config:
    http: { listen: "0.0.0.0:12345" }
    logs: { pods: {} }
    profiles: { cpu: {} }
    kubernetes: {}
    scrape: { self: {} }
    storage: { retain: { logs: 6h, traces: 6h, profiles: 6h, metrics: 90m } }
    local_view: {}
  # -- An existing ConfigMap with more `*.yaml` files. Those whose names sort after `10-chart.yaml` override `config`.
  existingConfigMap: ""
  # -- Secrets to mount at `/etc/bulkhead/secrets/NAME/`.
  # @schema { items: { type: string, minLength: 1 } }
  secrets: []
  # -- Report each node's state to the gateway pods, which show it on the web UI's Cluster page. `auto` does so if
  # the chart has a Secret, unless you set the gateway's `http.auth` or `http.tls`, or the collector pod's `fleet`.
  # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
  reportToGateway: auto
  # -- Let the users of the gateway pods search and release each node's records. Requires `reportToGateway`.
  allowQueries: true
  # -- Send to the gateway pods instead of the backends. The backlog of an outage then lies on the gateway pods'
  # volumes, and survives the loss of a node. `auto` does so if both workloads have the same backends and a certificate
  # is available, and the notes of the release otherwise say why not.
  # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
  sendThroughGateway: auto
  # -- An existing Secret for `sendThroughGateway`, with `ca.crt`, and with `tls.crt` and `tls.key` for server and
  # client authentication as `NAME-cluster.NAMESPACE.svc`. If empty, Helm generates one, provided that it has access to
  # the cluster.
  edgeSecret: ""
  service:
    # -- The name of the Service, which exists if the collector pod has listeners. Defaults to the DaemonSet's name,
    # which is also used while Helm finds a Service of this name that does not belong to the release.
    # @schema { maxLength: 63, pattern: "^([a-z]([-a-z0-9]*[a-z0-9])?)?$" }
    name: ""
    # -- With `Local`, a sender reaches the collector pod of its own node. With `Cluster`, it reaches any collector pod.
    # @schema { enum: [ Local, Cluster ] }
    internalTrafficPolicy: Local
    # -- Also open the ports that receive data as `hostPort` on each node, for senders that use their node's address.
    hostPorts: false
  formerService:
    # -- The name of the old collector's Service, such as `alloy`. The release manages it beside its own Service, unless
    # Helm finds that it still has another owner.
    # @schema { maxLength: 63, pattern: "^([a-z]([-a-z0-9]*[a-z0-9])?)?$" }
    name: ""
    # -- Annotations of the former Service.
    annotations: {}
    # -- Its `spec` without the selector, such as `type` and `ports`. The ports default to those of the receivers,
    # which a Service of the type `ClusterIP` always has.
    spec: {}
  journal:
    # -- The journal directory on the node, which is mounted if `config.logs` has `journal` or `journals`.
    # @schema { pattern: "^/" }
    path: /var/log/journal
    # -- The IDs of groups that may read the journal. `stat -c %g /var/log/journal` on a node prints one; 4 is `adm`.
    # @schema { items: { type: integer } }
    groups: [ 4 ]
  # -- Lower the node's `kernel.perf_event_paranoid` to this value if it is higher. Profiling needs 2 or less. If null,
  # the setting is not changed.
  # @schema { type: [ integer, "null" ], minimum: -1, maximum: 2 }
  perfEventParanoid: null
  storage:
    # -- The directory on the node for the WAL. Each release uses its own subdirectory.
    # @schema { pattern: "^/[^.]+$" }
    path: /var/lib/bulkhead
    # -- The maximum size of the WAL on each node.
    # @schema { pattern: "^[1-9][0-9]*(MiB|GiB)$" }
    max: 4GiB
  probe:
    # -- Stack samples per second per CPU. 0 disables profiling.
    # @schema { minimum: 0, maximum: 1000 }
    hz: 97
    # -- Unwind stacks with `.eh_frame` tables (see docs/guides/collecting-profiles.md about a patent). If false, only
    # frame pointers are used.
    tables: true
    # -- Resolve function names for Python, Java, JavaScript, PHP, Ruby and .NET (docs/guides/collecting-profiles.md).
    languages: true
    # -- The size of the unwind table in MiB. It counts towards the probe's memory limit.
    # @schema { minimum: 1, maximum: 1024 }
    rowsMib: 32
    # -- Also profile off-CPU periods of at least this many milliseconds. 0 disables this.
    # @schema { minimum: 0 }
    offCpuMs: 0
    # -- The plain log files for each name in `config.logs.files`: a list of patterns, or a map with that list as
    # `paths` and the keys of `pods`. The paths are those in the probe container.
    # @schema { additionalProperties: { $ref: "#/definitions/FileSet" } }
    files: {}
    # -- What to skip of pod logs: `exclude` (a list of patterns), `start_at` (`beginning` or `end`) and `max_age`
    # (such as `7d`). See docs/guides/collecting-logs.md.
    # @schema { $ref: "#/definitions/PodFiles" }
    pods: {}
    # -- Directories of the node into which the links in `/var/log/pods` may point. They are mounted read-only. Nodes
    # with cri-dockerd need `/var/lib/docker/containers`.
    # @schema { items: { type: string, pattern: "^/[^,]+$" } }
    linkRoots: []
    # -- Additional volume mounts of the probe container, from `extraVolumes`.
    # @schema { items: { type: object, required: [ name, mountPath ] } }
    extraVolumeMounts: []
    # -- Overrides for individual keys of the probe container's `securityContext`.
    securityContext: {}
    # -- Resource requests and limits of the probe container. `auto` requests 25m and 96Mi with `recommended`, and 50m
    # and 128Mi otherwise.
    # @schema { $ref: "#/definitions/Resources" }
    resources:
      requests: { cpu: auto, memory: auto }
      limits: { memory: 512Mi }
  # -- Resource requests and limits of the gateway container. `auto` requests 25m and 96Mi with `recommended`, and 100m
  # and 128Mi otherwise.
  # @schema { $ref: "#/definitions/Resources" }
  resources:
    requests: { cpu: auto, memory: auto }
    limits: { memory: 512Mi }
  serviceAccount:
    # -- Create a service account. If false, `name` must refer to an existing one.
    create: true
    # -- The name of the service account. Defaults to the DaemonSet's name.
    name: ""
    # -- Annotations of the service account.
    annotations: {}
  rbac:
    # -- Create the roles and bindings that the configuration needs. The collector pod lists pods to label logs and
    # profiles.
    create: true
    # -- Grant `get` on `nodes/metrics` and `/metrics` if a job of the collector pod presents the pod's token.
    controlPlane: true
    # -- Additional rules for the collector pod's ClusterRole.
    # @schema { items: { type: object, required: [ verbs ] } }
    extraRules: []
  networkPolicy:
    # -- Create a NetworkPolicy that allows connections only to the gateway's listeners.
    enabled: true
    # -- The clients that may send data, if `config.receive` is set. If empty, all clients may.
    producers: []
    # -- The clients that may reach the web UI and `/metrics`. If empty, all clients may.
    viewers: []
  # -- Annotations of the pods.
  podAnnotations: {}
  # -- Additional pod labels.
  podLabels: {}
  # -- Additional environment variables of the gateway, which the configuration can use as `${NAME}`.
  # @schema { items: { type: object, required: [ name ] } }
  extraEnv: []
  # -- ConfigMaps and Secrets that provide environment variables to the gateway, in the form of a container's `envFrom`.
  # @schema { items: { type: object } }
  envFrom: []
  # -- Additional ports for the gateway container, the Service and the NetworkPolicy. Use them for listeners that
  # `existingConfigMap` adds.
  # @schema { $ref: "#/definitions/Ports" }
  extraPorts: []
  # -- Overrides for individual keys of the pod's `securityContext`.
  podSecurityContext: {}
  # -- Overrides for individual keys of the gateway container's `securityContext`.
  securityContext: {}
  # -- Additional volumes.
  # @schema { items: { type: object, required: [ name ] } }
  extraVolumes: []
  # -- Additional volume mounts of the gateway container.
  # @schema { items: { type: object, required: [ name, mountPath ] } }
  extraVolumeMounts: []
  # -- The number or percentage of collector pods that may be unavailable during an upgrade.
  # @schema { type: [ integer, string ] }
  maxUnavailable: 10%
  # -- The node selector of the pods.
  nodeSelector: { kubernetes.io/os: linux }
  # -- Tolerations of the pods. By default all taints are tolerated, which AKS Automatic refuses
  # (`ci/aks-automatic-values.yaml`).
  tolerations: [ { operator: Exists } ]
  # -- Affinity rules of the pods. By default virtual nodes are excluded.
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [ { key: type, operator: NotIn, values: [ virtual-kubelet ] } ]
  # -- The priority class of the pods, such as `system-node-critical`.
  priorityClassName: ""

egress:
  # -- Create NetworkPolicies that allow the connections that the configuration needs, and no others.
  enabled: false
  # -- The networks of the API server. If empty, ports 443 and 6443 are allowed on any address.
  # @schema { items: { type: string, pattern: "^[0-9a-fA-F:.]+/[0-9]+$" } }
  apiServer: []
  # -- Additional rules for both workloads, in the form of a NetworkPolicy's `egress`.
  # @schema { items: { type: object } }
  extraRules: []

# -- Run `gateway check` on the configuration before an install or upgrade changes anything.
checkBeforeInstall: true

monitoring:
  # -- Create a ServiceMonitor and a PodMonitor for the Prometheus operator. Without an operator, `scrape.self` provides
  # the same series.
  enabled: false
  # -- Labels by which the operator selects the monitors.
  labels: {}
  # -- The scrape interval of the monitors.
  # @schema { pattern: "^[0-9]+(ms|s|m|h)$" }
  interval: 30s
  # -- The API group of the monitors. Azure's managed Prometheus reads `azmonitoring.coreos.com`.
  # @schema { enum: [ monitoring.coreos.com, azmonitoring.coreos.com ] }
  apiGroup: monitoring.coreos.com
  # -- The monitors' `tlsConfig`, if `http.tls` is set. Defaults to `ca.crt` from the certificate's Secret and the
  # server name `SERVICE.NAMESPACE.svc`.
  tlsConfig: {}

rules:
  # -- Create a PrometheusRule with the alerts. `auto` does so if the cluster has that kind.
  # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
  enabled: auto
  # -- Labels by which the operator selects the PrometheusRule. They default to the `ruleSelector` of the Prometheus
  # objects that Helm finds.
  labels: {}
  # -- Also install the alert `ServiceIncident`, for services whose spans show a large incident.
  incidents: false

dashboards:
  # -- Create a ConfigMap for each Grafana dashboard. `auto` does so with `recommended`, if the cluster has the kind
  # PrometheusRule.
  # @schema { type: [ string, boolean ], enum: [ auto, true, false ] }
  enabled: auto
  # -- Labels by which Grafana's sidecar selects the ConfigMaps.
  labels: { grafana_dashboard: "1" }

loadTest:
  # -- Create a Job that sends logs through the gateway pods to your real backends. Turn it off at the next upgrade,
  # since a Job cannot be changed. The script of docs/guides/sizing.md#load-test runs it without this value.
  enabled: false
  # -- The log records per second in each step.
  # @schema { minItems: 1, items: { type: [ integer, string ], minimum: 1, pattern: "^[0-9]+([.][0-9]+)?[kKmM]?$" } }
  rates: [ 5k, 20k, 50k, 100k, 250k, 500k, 1M, 2M ]
  # -- The duration of each step in seconds.
  # @schema { minimum: 10, maximum: 86400 }
  seconds: 120
  # -- The number of connections. The Job has a pod for every eight of them.
  # @schema { minimum: 1, maximum: 1024 }
  senders: 24
  # -- The destination to measure, such as `loki/logs`. It is needed if several destinations get logs.
  destination: ""
  # -- Resource requests and limits of each pod of the Job.
  # @schema { $ref: "#/definitions/Resources" }
  resources:
    requests: { cpu: "1", memory: 256Mi }
    limits: { memory: 1Gi }

# -- Additional objects to deploy. They are rendered as templates.
# @schema { items: { type: [ object, string ] } }
extraObjects: []
