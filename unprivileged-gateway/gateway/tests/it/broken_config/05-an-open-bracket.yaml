receive: { otlp: {} }
send:
  otlp: { tempo: { endpoint: "127.0.0.1:4317", tls: off }
