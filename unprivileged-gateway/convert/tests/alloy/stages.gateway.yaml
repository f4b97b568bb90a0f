# Converted from stages.alloy

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}
  attributes:
    logs: []
    traces: []
    metrics: []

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

scrape:
  static:
    # prometheus.scrape.shop
    shop:
      targets: [ shop:8080 ]
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.shop
    # prometheus.scrape.till
    till:
      targets: [ till:8080 ]
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.till
    # prometheus.scrape.door
    door:
      targets: [ door:8080 ]
      interval: 1m
      native_histograms: false
      clustered: false
      labels:
        job: prometheus.scrape.door

process:
  # prometheus.relabel.some
  - name: some
    signal: metrics
    where:
      job: "prometheus\\.scrape\\.shop|prometheus\\.scrape\\.till"
      source: ".*"
    relabel:
      - source_labels: [ __name__ ]
        regex: "go_gc_.*"
        action: drop
  # otelcol.processor.filter.noise
  - name: noise
    signal: traces
    context: span
    drop:
      - "attributes[\"http.route\"] == \"/healthz\""
      - "IsMatch(name, \"^poll\") and resource.attributes[\"service.name\"] == \"worker\""
      - "kind == 3"
  # otelcol.processor.attributes.tidy
  - name: tidy
    signal: traces
    transform:
      - "set(span.attributes[\"deployment.environment\"], \"prod\") where span.attributes[\"deployment.environment\"] == nil"
      - "delete_key(span.attributes, \"http.request.header.cookie\")"
      - "set(span.attributes[\"enduser.id\"], SHA256(String(span.attributes[\"enduser.id\"]))) where span.attributes[\"enduser.id\"] != nil"
  # otelcol.processor.transform.names
  - name: names
    signal: traces
    transform:
      - context: resource
        statements:
          - "set(attributes[\"team\"], \"checkout\") where attributes[\"service.name\"] == \"shop\""
          - "delete_key(attributes, \"process.command_args\")"
          - "truncate_all(attributes, 4096)"
  # otelcol.processor.probabilistic_sampler.some
  - name: some-2
    signal: traces
    sample: 12.5%
  # loki.relabel.pods
  - name: pods
    signal: logs
    where:
      source: ".*"
    relabel:
      - source_labels: [ namespace ]
        regex: kube-system
        action: drop
  # loki.process.pods
  - name: pods-2
    signal: logs
    drop:
      line: "GET /(healthz|readyz)"
  # loki.process.pods
  - name: pods-3
    signal: logs
    drop:
      container: "istio-.*"
  # loki.process.pods
  - name: pods-4
    signal: logs
    where:
      app: shop
      pod:
        not: shop-0
      line: card
    redact:
      line: "card=(\\d{16})"
      with: "card=****"
  # loki.process.pods
  - name: pods-5
    signal: logs
    drop:
      namespace: "dev|test"
  # loki.process.pods
  - name: pods-6
    signal: logs
    where:
      app:
        not: shop
    sample: 25%
  # loki.process.pods
  - name: pods-7
    signal: logs
    parse:
      format: json
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
  # loki.process.pods
  - name: pods-8
    signal: logs
    drop:
      user: probe
  # loki.process.pods
  - name: pods-9
    signal: logs
    where:
      source: ".*"
    relabel:
      - action: labeldrop
        regex: filename

send:
  loki:
    # loki.write.default
    default:
      url: "http://loki/loki/api/v1/push"
      external_labels:
        site: cellar
      proxy: "off"
      where:
        source: pods
  otlp:
    # otelcol.exporter.otlp.tempo
    tempo:
      endpoint: "http://tempo:4317"
      signals: [ traces ]
  remote_write:
    # prometheus.remote_write.default
    default:
      url: "http://prometheus:9090/api/v1/write"
      native_histograms: false
      timeout: 30s
      proxy: "off"
      where:
        source: scrape
