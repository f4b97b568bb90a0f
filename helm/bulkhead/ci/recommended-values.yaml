# The usual set-up in a namespace that denies egress by default. The collectors send through the replicas, because the
# nodes are spot machines.
recommended: true
global: { imageRegistry: example.azurecr.io }
existingSecret: bulkhead-keys
send:
  loki: { logs: { url: "http://loki-gateway.loki.svc/loki/api/v1/push", tenant: { from: [ namespace ], default: platform } } }
  remote_write: { prometheus: { url: "http://prometheus.monitoring.svc:9090/api/v1/write" } }
  otlp: { tempo: { endpoint: "tempo.tempo.svc:4317", signals: [ traces ], tls: off } }
  pyroscope: { profiles: { url: "http://pyroscope.pyroscope.svc:4040" } }
egress: { enabled: true }
collector:
  perfEventParanoid: 2
  edgeSecret: bulkhead-edge-tls
  config: { logs: { pods: { labels: [ namespace, pod, container ] } } }
