# The gateway's configuration. By default it collects this machine's telemetry and shows it at http://127.0.0.1:12345.
# Check a change with `gateway check -c /etc/bulkhead/gateway.yaml`.
# The gateway applies it within seconds. `gateway reload` shows the result, and names any key that needs a restart.
# `gateway config schema` prints a JSON schema of all keys, which editors can use.

storage:
  # The service can write only below this directory.
  path: /var/lib/bulkhead
  # The maximum disk space for all signals together.
  max: 8GiB
  # Keeps delivered records for searches, in space that is otherwise free. Without this they are deleted.
  retain: { logs: 6h, traces: 6h, profiles: 6h }

http:
  listen: 127.0.0.1:12345

receive:
  otlp:
    grpc: 127.0.0.1:4317
    http: 127.0.0.1:4318

# The probe provides CPU profiles, pod logs, and the log files that are listed in /etc/bulkhead/probe.yaml.
probe: { }
profiles:
  cpu: { }
logs:
  # Joins stack traces, and reads the time, level and trace ID of each record. `off` makes each line a record.
  parse: auto
  journal: { }
  pods: { }
scrape:
  # `{ systemd: true, timex: true }` adds the states of units and of the clock's synchronisation.
  host: { }
  self: { }

# Turns on Services and Metrics in the web UI. Delivery works without it.
local_view: { }

# Destinations. Uncomment the lines that you need.
#send:
#  loki:
#    logs: { url: "http://loki.example:3100/loki/api/v1/push" }
#  remote_write:
#    metrics: { url: "http://prometheus.example:9090/api/v1/write" }
#  otlp:
#    traces: { endpoint: "tempo.example:4317", signals: [ traces ], tls: off }
#  pyroscope:
#    profiles: { url: "http://pyroscope.example:4040" }
