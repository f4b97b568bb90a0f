storage: { max: 1MiB, commit_window: 5s }
memory: { budget: 1kB }
receive: { otlp: { max_request: 1B, max_connection_age: 0s } }
local_view: { max: 1KiB, window: 30d }
send:
  loki:
    logs: { url: "http://loki/loki/api/v1/push", timeout: 1h, limits: { label_names: 0, metadata_entries: -1, line: 99999999999TiB } }
