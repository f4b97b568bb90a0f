receive: { otlp: {} }
send:
  loki:
    "my loki": { url: "http://loki/loki/api/v1/push" }
    a.b: { url: "http://loki/loki/api/v1/push" }
    new: { url: "http://loki/loki/api/v1/push", was: new }
    one: { url: "http://loki/loki/api/v1/push", was: old }
    two: { url: "http://loki/loki/api/v1/push", was: old }
    six: { url: "http://loki/loki/api/v1/push", was: one }
