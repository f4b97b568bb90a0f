# Converted from collector.alloy

# as before: any client that reaches the port sees the page; `auth: { bearer_file: PATH }` requires a token
http:
  auth: none

# the privileged process beside the gateway: it reads the logs and stacks of this node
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
