receive: { otlp: { auth: hunter2 } }
http: { auth: { basic: "u:hunter2" }, token: hunter2, listen: 4317 } # password hunter2
send:
  loki:
    logs: { url: "http://loki/loki/api/v1/push", header: { X-Key: hunter2 }, bearer: hunter2, timeout: 1 }
