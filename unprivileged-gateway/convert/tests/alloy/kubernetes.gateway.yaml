# Converted from kubernetes.alloy

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

# otelcol.processor.k8sattributes.default
kubernetes:
  attributes:
    logs: []
    traces: [ k8s.namespace.name, k8s.pod.name, k8s.pod.uid, k8s.pod.start_time, k8s.deployment.name, k8s.node.name, container.image.name, container.image.tag ]
    metrics: []
  metadata:
    - name: cost.center
      from: [ namespace.annotation.example.org/cost-center ]
      to: [ otlp_traces ]

receive:
  # otelcol.receiver.otlp.default
  otlp:
    grpc: "0.0.0.0:4317"
    # as before, any client that reaches these ports is admitted
    auth: none

logs:
  # loki.source.kubernetes.pods
  pods:
    labels: [ job ]
    relabel:
      - target_label: job
        replacement: loki.source.kubernetes.pods
      - source_labels: [ __meta_kubernetes_namespace, __meta_kubernetes_pod_name, __meta_kubernetes_pod_container_name ]
        regex: "(.+);(.+);(.+)"
        target_label: instance
        replacement: "$1/$2:$3"
      - regex: "__meta_kubernetes_pod_label_(team|tier)"
        action: labelmap
      - source_labels: [ __meta_kubernetes_node_label_topology_kubernetes_io_zone ]
        target_label: zone

scrape:
  kubernetes:
    # prometheus.scrape.cluster
    cluster:
      role: node
      selectors:
        - role: node
          label: kubernetes.io/os=linux
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.cluster
    # prometheus.scrape.cluster
    cluster-2:
      role: endpointslice
      namespaces: [ shop, billing ]
      attach_metadata:
        node: true
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.cluster
      relabel:
        - source_labels: [ __meta_kubernetes_endpointslice_port_name ]
          regex: metrics
          action: keep
  http:
    # prometheus.scrape.cluster
    cluster:
      url: "https://inventory.example.org/targets"
      refresh: 5m
      discovery:
        auth:
          bearer_file: /run/secrets/inventory
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.cluster
  # prometheus.operator.servicemonitors.team
  servicemonitors:
    namespaces: [ monitoring ]
    selector: "release=stack,team in (shop,billing),!legacy"
    interval: 1m
    native_histograms: false
    clustered: false
  # prometheus.operator.podmonitors.all
  podmonitors:
    interval: 1m
    native_histograms: false
    clustered: false
  # prometheus.operator.probes.all
  probes:
    interval: 1m
    native_histograms: false
    clustered: false
  # prometheus.operator.scrapeconfigs.all
  scrapeconfigs:
    interval: 1m
    native_histograms: false
    clustered: false

send:
  remote_write:
    # prometheus.remote_write.azure
    azure:
      url: "https://workspace.example.org/api/v1/write"
      native_histograms: false
      timeout: 30s
      azuread:
        workload_identity:
          client_id: "00000000-0000-0000-0000-000000000000"
          tenant_id: example.org
        cloud: AzureGovernment
      proxy: "off"
  loki:
    # loki.write.main
    main:
      url: "http://loki.example.org/loki/api/v1/push"
      # otelcol.exporter.loki.default: keeps its JSON format for OTLP logs; without this key, the line is the record's body
      line: alloy_json
      attribute_labels: {}
      proxy: "off"
  otlp:
    # otelcol.exporter.otlp.tempo
    tempo:
      endpoint: "https://tempo.example.org:4317"
      signals: [ traces ]
