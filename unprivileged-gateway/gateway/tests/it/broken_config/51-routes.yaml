receive:
  otlp: { tenant_header: "X Scope" }
process:
  - { name: fair, signal: logs, quota: { per: namespace, rate: 0, above: sample } }
send:
  loki:
    main:
      url: http://127.0.0.1:3100/loki/api/v1/push
      where: { namespace: "shop(" }
      tenant: { from: [ namespace ], default: "team a", rules: [ { where: { job: cart }, name: "a/b" } ] }
  remote_write:
    main:
      url: http://127.0.0.1:9009/api/v1/push
      where: { level: error }
      tenant: { default: platform }
