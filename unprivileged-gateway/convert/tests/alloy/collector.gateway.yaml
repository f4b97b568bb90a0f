# Converted from collector.alloy

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}

logs:
  # loki.source.file.pod_logs
  pods:
    labels: [ stream ]
    relabel:
      - source_labels: [ __meta_filepath ]
        target_label: filename
        replacement: "/var/log/pods/$1"
      - source_labels: [ __meta_filepath ]
        # the old `__path__` missed static pods, such as etcd; delete this rule to read them
        regex: "[^/]+_[0-9a-f]{32}/.+"
        action: drop
      - source_labels: [ __meta_kubernetes_namespace ]
        target_label: namespace
      - source_labels: [ __meta_kubernetes_pod_name ]
        target_label: pod
      - source_labels: [ __meta_kubernetes_pod_container_name ]
        target_label: container
      - source_labels: [ __meta_kubernetes_pod_label_app_kubernetes_io_name ]
        target_label: app
      - source_labels: [ __meta_kubernetes_namespace, __meta_kubernetes_pod_container_name ]
        separator: /
        target_label: job
      - source_labels: [ __meta_kubernetes_pod_container_id ]
        regex: "^(\\S+):\\/\\/.+$"
        target_label: container_runtime

profiles:
  # pyroscope.ebpf.default
  cpu:
    relabel:
      - regex: "__.*"
        action: labelkeep
      - source_labels: [ __meta_kubernetes_namespace ]
        regex: ".+"
        action: keep
    window: 15s

send:
  loki:
    # loki.write.default
    default:
      url: "http://loki-gateway.monitoring.svc/loki/api/v1/push"
      tenant: demo
      external_labels:
        cluster: demo
      proxy: "off"
  pyroscope:
    # pyroscope.write.default
    default:
      url: "http://pyroscope.monitoring.svc:4040"
      proxy: "off"
