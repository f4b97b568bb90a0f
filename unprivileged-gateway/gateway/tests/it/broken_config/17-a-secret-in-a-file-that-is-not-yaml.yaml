receive: { otlp: {} }
send:
  loki:
    logs:
      basic: { user: u, password: "hunter2 }
