# The gateway has neither the receiver nor the exporter.
receivers:
  zipkin: { protocols: { http: { endpoint: "127.0.0.1:@otlp@" } } }
exporters:
  pulsar: { endpoint: "http://@backend@/out" }
service:
  telemetry: { metrics: { level: none } }
  pipelines:
    traces: { receivers: [ zipkin ], exporters: [ pulsar ] }
