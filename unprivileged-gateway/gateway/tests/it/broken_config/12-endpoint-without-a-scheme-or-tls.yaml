receive: { otlp: {} }
send:
  otlp:
    tempo: { endpoint: "tempo:4317" }
    other: { endpoint: "tempo", tls: off }
    path: { endpoint: "tempo:4318/v1", tls: off, protocol: http }
