# Replaces an Alloy DaemonSet that collects pod logs and CPU profiles. It needs no privileged mode, no container runtime
# socket, and no init container that can write every kernel setting.
global: { imageRegistry: example.azurecr.io }
existingSecret: bulkhead-keys
send:
  loki:
    logs: { url: "http://loki-gateway.loki.svc/loki/api/v1/push", tenant: demo, external_labels: { cluster: c1 } }
  pyroscope:
    profiles: { url: "http://pyroscope.pyroscope.svc:4040", external_labels: { cluster: c1 } }
gateway: { enabled: false }
collector:
  perfEventParanoid: 2
  config: { scrape: null, local_view: null }
monitoring: { enabled: true }
