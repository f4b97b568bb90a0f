grpc: 127.0.0.1:4317
listen: 127.0.0.1:12345
otlp: {}
receivers: { otlp: {} }
local_view: { commit_window: 5ms, max-size: 5MiB }
