receive:
  otlp:
    grpc: 0.0.0.0:4317
    tls: { cert_file: /run/tls.crt }
    auth: mtls
http: { auth: mtsl }
local_view: {}
send:
  otlp: { tempo: { endpoint: "tempo:4317", tls: { cert_file: /run/tls.crt } } }
