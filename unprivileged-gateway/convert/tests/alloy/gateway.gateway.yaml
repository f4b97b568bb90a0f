# Converted from gateway.alloy

# otelcol.processor.k8sattributes.default
kubernetes:
  attributes:
    logs: [ k8s.namespace.name, k8s.pod.name, k8s.container.name, k8s.node.name ]
    traces: [ k8s.namespace.name, k8s.pod.name, k8s.container.name, k8s.node.name ]
    metrics: [ k8s.namespace.name, k8s.pod.name, k8s.container.name, k8s.node.name ]

receive:
  # otelcol.receiver.otlp.default
  otlp:
    grpc: "0.0.0.0:4317"
    http: "0.0.0.0:4318"
    max_request: 20MiB
    # as before, any client that reaches these ports is admitted
    auth: none

scrape:
  # prometheus.operator.servicemonitors.default
  servicemonitors:
    interval: 30s
    clustered: true
  kubernetes:
    # prometheus.scrape.annotated_pods
    annotated_pods:
      role: pod
      interval: 30s
      native_histograms: false
      labels:
        job: prometheus.scrape.annotated_pods
      relabel:
        - source_labels: [ __meta_kubernetes_pod_annotation_prometheus_io_scrape ]
          regex: "true"
          action: keep
        - source_labels: [ __meta_kubernetes_pod_label_app_kubernetes_io_name ]
          regex: "prometheus|alloy|mimir|loki|tempo|pyroscope"
          action: drop
        - source_labels: [ __meta_kubernetes_pod_annotation_prometheus_io_scheme ]
          regex: "(https?)"
          target_label: __scheme__
        - source_labels: [ __meta_kubernetes_pod_annotation_prometheus_io_path ]
          regex: "(.+)"
          target_label: __metrics_path__
        - source_labels: [ __address__, __meta_kubernetes_pod_annotation_prometheus_io_port ]
          regex: "(.+?)(?::\\d+)?;(\\d+)"
          target_label: __address__
          replacement: "$1:$2"
        - source_labels: [ __meta_kubernetes_namespace ]
          target_label: namespace
        - source_labels: [ __meta_kubernetes_pod_name ]
          target_label: pod
        - source_labels: [ __meta_kubernetes_pod_container_name ]
          target_label: container
  static:
    # prometheus.scrape.native_histograms
    native_histograms:
      targets: [ histograms.demo.svc:8080 ]
      interval: 15s
      labels:
        job: prometheus.scrape.native_histograms
        app: histograms

profiles:
  # pyroscope.scrape.default
  pull:
    annotated_pods: false
    kubernetes:
      default:
        role: pod
        types: [ cpu, memory, mutex, block, goroutine ]
        labels:
          job: pyroscope.scrape.default
        clustered: true
        relabel:
          - source_labels: [ __meta_kubernetes_pod_phase ]
            regex: "Pending|Succeeded|Failed|Completed"
            action: drop
          - source_labels:
              - __meta_kubernetes_pod_annotation_profiles_grafana_com_cpu_scrape
            regex: "true"
            action: keep
          - source_labels:
              - __address__
              - __meta_kubernetes_pod_annotation_profiles_grafana_com_cpu_port
            regex: "(.+?)(?::\\d+)?;(\\d+)"
            target_label: __address__
            replacement: "$1:$2"
          - source_labels: [ __meta_kubernetes_namespace ]
            target_label: namespace
          - source_labels: [ __meta_kubernetes_pod_name ]
            target_label: pod
          - source_labels: [ __meta_kubernetes_namespace, __meta_kubernetes_pod_container_name ]
            separator: /
            target_label: service_name

process:
  # otelcol.processor.attributes.hints
  - name: hints
    signal: logs
    transform:
      - "set(log.attributes[\"loki.resource.labels\"], \"service.name, k8s.namespace.name, k8s.pod.name, k8s.container.name\") where log.attributes[\"loki.resource.labels\"] == nil"

send:
  otlp:
    # otelcol.exporter.otlp.tempo
    tempo:
      endpoint: ${TEMPO_ENDPOINT:-tempo.monitoring.svc:4317}
      signals: [ traces ]
      tls: "off"
  remote_write:
    # prometheus.remote_write.default
    prometheus:
      url: "http://prometheus.monitoring.svc:9090/api/v1/write"
      native_histograms: true
      external_labels:
        cluster: demo
      timeout: 30s
      proxy: "off"
    # prometheus.remote_write.default
    mimir:
      url: "http://mimir-gateway.monitoring.svc/api/v1/push"
      tenant: demo
      native_histograms: true
      external_labels:
        cluster: demo
      timeout: 30s
      basic:
        user: gateway
        password_file: /etc/bulkhead/secrets/prometheus-remote_write-default-password
      proxy: "off"
  loki:
    # loki.write.default
    default:
      url: "http://loki-gateway.monitoring.svc/loki/api/v1/push"
      tenant: demo
      # otelcol.exporter.loki.default: keeps its JSON format for OTLP logs; without this key, the line is the record's body
      line: alloy_json
      external_labels:
        cluster: demo
      attribute_labels: {}
      proxy: "off"
  pyroscope:
    # pyroscope.write.default
    default:
      url: "http://pyroscope.monitoring.svc:4040"
      proxy: "off"

# until this is enabled and `join` lists the other members, every gateway scrapes every target
cluster:
  enabled: false
  join: []
  key_file: /etc/bulkhead/secrets/cluster-key
