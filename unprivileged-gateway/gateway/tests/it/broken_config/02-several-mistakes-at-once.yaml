storage: { max: 8 }
http:
  listn: 127.0.0.1:12345
receive:
  otlp:
    grpc: 4317
    max_request: 16Mi
    max_connection_age: 10min
send:
  otlp:
    tempo:
      endpoint: tempo:4317
      protocol: grcp
      intake: yes
