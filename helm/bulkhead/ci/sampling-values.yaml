# Tempo gets the failed and the slow traces, and Loki gets the debug lines of those traces from the files of the pods.
existingSecret: bulkhead-keys
send:
  loki:
    logs:
      url: "http://loki-gateway.loki.svc/loki/api/v1/push"
      where: { level: { not: "debug|trace" } }
      release_ignores: [ level ]
      follow_traces: otlp/tempo
  otlp:
    tempo:
      endpoint: "http://tempo.tempo.svc:4317"
      signals: [ traces ]
      tail_sampling:
        policies:
          - { name: errors, status_code: { status_codes: [ ERROR ] } }
          - { name: slow, latency: { threshold_ms: 2000 } }
collector:
  config: { logs: { pods: { parse: auto } } }
