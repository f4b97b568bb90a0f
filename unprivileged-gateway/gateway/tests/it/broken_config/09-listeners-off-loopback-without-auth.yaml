http: { listen: 0.0.0.0:12345 }
receive:
  otlp: { grpc: "[::]:4317", http: 10.0.0.7:4318 }
local_view: {}
