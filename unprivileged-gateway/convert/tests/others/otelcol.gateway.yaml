# Converted from otelcol.yml

# as before, any client that reaches the port can use the web UI; set `auth: { bearer_file: PATH }` to require a token
http:
  auth: none

receive:
  # receivers.otlp
  otlp:
    grpc: "0.0.0.0:4317"
    http: "127.0.0.1:4318"
    # as before, any client that reaches these ports may send
    auth: none

scrape:
  # receivers.hostmetrics
  host:
    interval: 30s

process:
  # processors.resource
  - name: resource
    signal: traces
    transform: [ "set(resource.attributes[\"deployment.environment\"], \"prod\")" ]
  # processors.filter/noise
  - name: noise
    signal: traces
    context: span
    drop: [ "attributes[\"http.route\"] == \"/healthz\"" ]

send:
  otlp:
    # exporters.otlphttp/loki
    loki:
      signals: [ logs ]
      protocol: http
      endpoint: "https://loki.example.org/otlp"
      basic:
        user: demo
        password: ${LOKI_PASSWORD}
    # processors.tail_sampling
    sampler:
      signals: [ traces ]
      protocol: http
      endpoint: "http://127.0.0.1:14318"
  remote_write:
    # exporters.prometheusremotewrite
    prometheusremotewrite:
      url: "http://prometheus:9090/api/v1/write"
