receive: { otlp: { grpc: 0.0.0.0:4317, auth: none, http: 127.0.0.1:4318 } }
send:
  otlp:
    a: { endpoint: "localhost:4317", tls: off }
    b: { endpoint: "http://127.0.0.1:4318", protocol: http, tls: off }
    c: { endpoint: "127.0.0.1:4318" }
