# Converted from kubernetes.alloy

# any client that reaches the port can use the web UI; set `auth: { bearer_file: PATH }` to require a token
http:
  auth: none

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

# otelcol.processor.k8sattributes.default
kubernetes:
  metadata:
    - name: team
      from: [ pod.label.team ]
      to: [ pod_logs ]
    - name: tier
      from: [ pod.label.tier ]
      to: [ pod_logs ]
    - name: zone
      from: [ node.label.topology_kubernetes_io_zone ]
      to: [ pod_logs ]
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
  pods: {}

scrape:
  kubernetes:
    # prometheus.scrape.cluster
    cluster:
      role: node
      selectors:
        - role: node
          label: kubernetes.io/os=linux
      interval: 1m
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
      clustered: false
      labels:
        job: prometheus.scrape.cluster
  # prometheus.operator.servicemonitors.team
  servicemonitors:
    namespaces: [ monitoring ]
    selector: "release=stack,team in (shop,billing),!legacy"
    interval: 1m
    clustered: false
  # prometheus.operator.podmonitors.all
  podmonitors:
    interval: 1m
    clustered: false
  # prometheus.operator.probes.all
  probes:
    interval: 1m
    clustered: false
  # prometheus.operator.scrapeconfigs.all
  scrapeconfigs:
    interval: 1m
    clustered: false

process:
  # discovery.kubernetes.pods
  - name: pod-rules
    signal: logs
    where:
      pod: ".+"
      filename: ".+"
    relabel:
      - target_label: job
        replacement: loki.source.kubernetes.pods
      - source_labels: [ namespace, pod, container ]
        regex: "(.+);(.+);(.+)"
        target_label: instance
        replacement: "$1/$2:$3"

send:
  remote_write:
    # prometheus.remote_write.azure
    azure:
      url: "https://workspace.example.org/api/v1/write"
      native_histograms: false
      azuread:
        workload_identity:
          client_id: "00000000-0000-0000-0000-000000000000"
          tenant_id: example.org
        cloud: AzureGovernment
  loki:
    # loki.write.main
    main:
      url: "http://loki.example.org/loki/api/v1/push"
      # otelcol.exporter.loki.default: keeps its JSON format for OTLP logs; without this key, the line is the record's body
      line: alloy_json
  otlp:
    # otelcol.exporter.otlp.tempo
    tempo:
      endpoint: "https://tempo.example.org:4317"
      signals: [ traces ]
