receive: { otlp: {} }
send:
  remote_write:
    mimir: { url: "https://tenant:hunter2@mimir.example/api/v1/push" }
