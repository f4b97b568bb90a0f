receive: { otlp: {} }
span_metrics:
  intervall: 1s
  buckets: [ 1s, 10ms ]
  dimensions: [ http.route, http_route, span.name, "db.*" ]
  defaults: { a.b: c }
  exclude_dimensions: [ foo ]
  max_series: 0
service_graph: { wait: 1h, buckets: [ 5 ], histogram: linear }
local_view: {}
