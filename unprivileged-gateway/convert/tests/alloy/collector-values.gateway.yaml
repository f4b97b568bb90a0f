# Converted from collector-values.yml

collector:
  config:
    kubernetes: {}
    logs:
      # loki.source.file.pod_logs
      pods: {}
    profiles:
      # pyroscope.ebpf.default
      cpu:
        window: 15s
    send:
      loki:
        # loki.write.default
        default:
          url: "http://loki-gateway.monitoring.svc/loki/api/v1/push"
          tenant: demo
          external_labels:
            cluster: demo
      pyroscope:
        # pyroscope.write.default
        default:
          url: "http://pyroscope.monitoring.svc:4040"
    scrape:
      self: null
    local_view: null
  tolerations: []

# the chart's other workload; convert the values of your other Alloy release to configure it
gateway:
  enabled: false
