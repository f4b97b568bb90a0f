receive: [ otlp ]
http: 127.0.0.1:12345
send:
  otlp:
    - endpoint: tempo:4317
local_view: { max: [ 64MiB ], window: { m: 15 } }
