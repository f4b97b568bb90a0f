# Runs the load test once, although only one namespace may send. scripts/load-test-cluster.sh needs no such values.
existingSecret: bulkhead-keys
send: { loki: { logs: { url: "http://loki-gateway.loki.svc/loki/api/v1/push" } } }
gateway:
  networkPolicy: { producers: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } } } ] }
collector: { enabled: false }
egress: { enabled: true }
loadTest: { enabled: true, rates: [ 5k, 1000000 ], seconds: 60, destination: loki/logs }
