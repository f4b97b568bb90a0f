http: { listen: 127.0.0.1:4318 }
receive:
  otlp: { http: 127.0.0.1:4318, grpc: 0.0.0.0:4317, auth: none }
local_view: {}
