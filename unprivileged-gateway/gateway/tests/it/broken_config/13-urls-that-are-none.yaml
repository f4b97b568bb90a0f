receive: { otlp: {} }
send:
  loki:
    a: { url: loki:3100 }
    b: { url: "ftp://loki/loki/api/v1/push" }
    c: { url: "http://user:hunter2@loki/loki/api/v1/push" }
    d: { url: "http://loki:99999/loki/api/v1/push" }
    e: { url: "https://loki/loki/api/v1/push", tls: off }
    f: { url: "" }
    g: { tenant: demo }
