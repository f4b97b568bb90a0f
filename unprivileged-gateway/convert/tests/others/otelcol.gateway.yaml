# Converted from otelcol.yml

# spans that were not chosen stay on disk, so that a late error can send them
storage:
  retain:
    traces: 15m

receive:
  # receivers.otlp
  otlp:
    grpc: "0.0.0.0:4317"
    http: "127.0.0.1:4318"
    max_request: 20MiB
    # as before, any client that reaches these ports is admitted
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
    # exporters.otlp/tempo
    tempo:
      endpoint: ${TEMPO:-tempo:4317}
      signals: [ traces ]
      tail_sampling:
        policies:
          - name: slow
            type: latency
            latency:
              threshold_ms: 500
      tls: "off"
    # exporters.otlphttp/loki
    loki:
      endpoint: "https://loki.example.org/otlp"
      protocol: http
      signals: [ logs ]
      timeout: 30s
      basic:
        user: demo
        password: ${LOKI_PASSWORD}
  remote_write:
    # exporters.prometheusremotewrite
    prometheusremotewrite:
      url: "http://prometheus:9090/api/v1/write"
