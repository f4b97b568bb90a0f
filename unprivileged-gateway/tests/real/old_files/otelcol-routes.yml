# It uses only the components of benches/otelcol-spanmetrics.yaml, so that the real Collector can run it.
receivers:
  otlp: { protocols: { http: { endpoint: "127.0.0.1:@otlp@" } } }
processors:
  batch: { timeout: 50ms }
connectors:
  span_metrics: { metrics_flush_interval: 1s, histogram: { disable: true } }
exporters:
  otlp_http/shop: { endpoint: "http://@backend@/@side@/shop", headers: { X-Scope-OrgID: "${env:TENANT}" } }
  otlphttp/archive: { logs_endpoint: "http://@backend@/@side@/archive/v1/logs", compression: none }
  otlphttp/counts: { endpoint: "http://@backend@/@side@/counts" }
service:
  telemetry: { metrics: { level: none } }
  pipelines:
    traces: { receivers: [ otlp ], processors: [ batch ], exporters: [ otlp_http/shop, span_metrics ] }
    logs: { receivers: [ otlp ], processors: [ batch ], exporters: [ otlp_http/shop, otlphttp/archive ] }
    metrics: { receivers: [ otlp ], exporters: [ otlp_http/shop ] }
    metrics/counts: { receivers: [ span_metrics ], exporters: [ otlphttp/counts ] }
