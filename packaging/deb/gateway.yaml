# What the gateway of this machine does: it collects the machine's telemetry and shows it on http://127.0.0.1:12345 until there is a destination.
# `gateway check -c /etc/bulkhead/gateway.yaml` checks a change,
# `systemctl restart bulkhead-gateway` brings it into force.
# `gateway config schema` describes every key, and feeds an editor.

# Most bytes on the disk (/var/lib/bulkhead), all signals together.
storage:
  max: 8GiB

http:
  listen: 127.0.0.1:12345

receive:
  otlp:
    grpc: 127.0.0.1:4317
    http: 127.0.0.1:4318

# The probe, and what it passes: stacks, logs of pods, and log files that /etc/bulkhead/probe.yaml names.
probe: { }
profiles:
  cpu: { }
logs:
  journal: { }
  pods: { }
scrape:
  host: { }
  self: { }

# The last minutes, for the page. Take it out where records have somewhere to go.
local_view: { }

# Where records go: take the # away from the lines you need.
#send:
#  loki:
#    logs: { url: "http://loki.example:3100/loki/api/v1/push" }
#  remote_write:
#    metrics: { url: "http://prometheus.example:9090/api/v1/write" }
#  otlp:
#    traces: { endpoint: "tempo.example:4317", signals: [ traces ], tls: off }
#  pyroscope:
#    profiles: { url: "http://pyroscope.example:4040" }
