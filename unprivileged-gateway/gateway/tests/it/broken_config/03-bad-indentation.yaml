receive:
  otlp:
    grpc: 127.0.0.1:4317
   http: 127.0.0.1:4318
