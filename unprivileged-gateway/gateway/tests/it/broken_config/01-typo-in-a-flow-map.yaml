receive: { otlp: {} }
send:
  loki:    { logs: { ulr: "http://loki/loki/api/v1/push" } }
