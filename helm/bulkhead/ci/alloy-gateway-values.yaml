# Replaces a release of Grafana's chart with `controller.type: deployment`. The Service keeps its name, so senders need
# no change. 2 to 6 replicas share ServiceMonitors, annotated pods and pulled profiles, and send to five backends.
global: { imageRegistry: example.azurecr.io }
existingSecret: bulkhead-keys
send:
  loki:
    logs: { url: "http://loki-gateway.loki.svc/loki/api/v1/push", tenant: demo, external_labels: { cluster: c1 } }
  remote_write:
    prometheus: { url: "http://prometheus.monitoring.svc:9090/api/v1/write", external_labels: { cluster: c1 } }
    mimir: { url: "http://mimir-gateway.mimir.svc/api/v1/push", tenant: demo, external_labels: { cluster: c1 } }
  otlp:
    tempo: { endpoint: "tempo.tempo.svc:4317", signals: [ traces ], tls: off }
  pyroscope:
    profiles: { url: "http://pyroscope.pyroscope.svc:4040", external_labels: { cluster: c1 } }
gateway:
  service: { name: alloy }
  storage: { size: 20Gi, className: managed-csi }
  config:
    scrape:
      servicemonitors: { interval: 30s }
      annotated_pods: { interval: 30s }
    profiles: { pull: {} }
  rbac:
    credentials: { shop: [ shop-metrics-auth ] }
collector: { enabled: false }
monitoring: { enabled: true, labels: { release: prometheus } }
