# Converted from collector.alloy

# any client that reaches the port can use the web UI; set `auth: { bearer_file: PATH }` to require a token
http:
  auth: none

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}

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
