receive: { otlp: { grpc: off, http: off } }
send:
  otlp:
    a: { endpoint: "http://tempo:4317", signals: [ ] }
    b: { endpoint: "http://tempo:4317", signals: [ traces, traces, log ] }
    c: { endpoint: "http://tempo:4317/v1/traces" }
    d: { endpoint: "https://tempo:4317", tls: off, compression: snappy }
