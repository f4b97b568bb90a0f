# The gateway has neither the receiver nor the sampler.
receivers:
  zipkin: { protocols: { http: { endpoint: "127.0.0.1:@otlp@" } } }
processors:
  tail_sampling: {}
exporters:
  otlphttp/out: { endpoint: "http://@backend@/out" }
service:
  telemetry: { metrics: { level: none } }
  pipelines:
    traces: { receivers: [ zipkin ], processors: [ tail_sampling ], exporters: [ otlphttp/out ] }
