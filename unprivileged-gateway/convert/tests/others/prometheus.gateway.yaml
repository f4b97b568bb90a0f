# Converted from prometheus.yml

kubernetes: {}

scrape:
  static:
    node:
      targets: [ "10.0.0.5:9100", "10.0.0.6:9100" ]
      interval: 15s
      names: utf8
      labels:
        job: node
        site: cellar
      metric_relabel:
        - source_labels: [ __name__ ]
          regex: "go_.*"
          action: drop
  files:
    shop:
      paths: [ "/etc/prometheus/shop/*.json" ]
      interval: 1m
      names: utf8
      scheme: https
      auth:
        bearer_file: /etc/prometheus/shop-token
      tls:
        ca_file: /etc/prometheus/ca.crt
      labels:
        job: shop
  kubernetes:
    pods:
      role: pod
      interval: 15s
      names: utf8
      labels:
        job: pods
      relabel:
        - source_labels: [ __meta_kubernetes_pod_annotation_prometheus_io_scrape ]
          regex: "true"
          action: keep
        - source_labels: [ __address__, __meta_kubernetes_pod_annotation_prometheus_io_port ]
          regex: "([^:]+)(?::\\d+)?;(\\d+)"
          target_label: __address__
          replacement: "$1:$2"
        - regex: __meta_kubernetes_pod_label_(.+)
          action: labelmap
        - source_labels: [ __meta_kubernetes_namespace ]
          target_label: namespace

send:
  remote_write:
    mimir:
      url: "https://mimir.example.org/api/v1/push"
      native_histograms: false
      names: utf8
      external_labels:
        cluster: c1
      timeout: 30s
      basic:
        user: demo
        password_file: /etc/bulkhead/secrets/remote_write-mimir-password
      tenant: demo
      proxy: "off"
      write_relabel:
        - regex: replica
          action: labeldrop
