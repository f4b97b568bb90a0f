# A configuration with a rule of every kind; rules.test.yaml states what they are to do:
#     gateway test -c rules.yaml rules.test.yaml
storage: { path: /var/lib/bulkhead }
receive: { otlp: { } }
logs: { pods: { }, parse: auto }

process:
  - { name: no-health, signal: logs, drop: { line: 'GET /healthz' } }
  - { name: cards, signal: logs, redact: { line: '\b\d{16}\b' } }
  - { name: team, signal: logs, where: { namespace: shop }, set: { team: blue } }
  - { name: no-user, signal: traces, delete: [ user.email ] }
  - { name: a-tenth, signal: traces, sample: 10% }
  - { name: no-buckets, signal: metrics, drop: { name: '.*_bucket' } }

scrape:
  static:
    node:
      targets: [ "10.0.0.1:9100" ]
      labels: { env: prod }
      relabel:
        - { source_labels: [ __address__ ], regex: '(.+):\d+', target_label: host }
        - { source_labels: [ __address__ ], regex: '10\.9\..+', action: drop }
      metric_relabel:
        - { source_labels: [ __name__ ], regex: 'go_.+', action: drop }

send:
  loki:
    logs: { url: "http://127.0.0.1:3100/loki/api/v1/push" }
  otlp:
    tempo: { endpoint: "127.0.0.1:14317", signals: [ traces ], tls: off }
  remote_write:
    prometheus:
      url: "http://127.0.0.1:9090/api/v1/write"
      external_labels: { cluster: c1 }
      write_relabel:
        - { regex: env, action: labeldrop }
