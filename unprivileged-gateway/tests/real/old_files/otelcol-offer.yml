receivers:
  otlp: { protocols: { http: { endpoint: "127.0.0.1:@otlp@" } } }
exporters:
  prometheus:
    endpoint: "127.0.0.1:@push@"
    enable_open_metrics: true
  prometheus/shop:
    endpoint: "127.0.0.1:@syslog@"
    namespace: shop
    const_labels: { site: north }
    resource_to_telemetry_conversion: { enabled: true }
service:
  telemetry: { metrics: { level: none } }
  pipelines:
    metrics: { receivers: [ otlp ], exporters: [ prometheus, prometheus/shop ] }
