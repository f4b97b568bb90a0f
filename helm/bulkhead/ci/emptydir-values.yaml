# A trial setup with one replica on the node's disk. Part of its configuration comes from an existing ConfigMap.
gateway:
  existingConfigMap: bulkhead-extra
  autoscaling: { enabled: false }
  replicas: 1
  storage: { type: emptyDir, acceptLoss: true, size: 1Gi }
  podDisruptionBudget: { enabled: false }
  networkPolicy: { enabled: false }
  topologySpread: false
  config:
    kubernetes: null
    scrape: { static: { shop: { targets: [ "shop.shop.svc:9100" ] } } }
collector: { enabled: false }
extraObjects:
  - apiVersion: v1
    kind: ConfigMap
    metadata: { name: "{{ .Release.Name }}-extra" }
    data: { 20-more.yaml: "memory: { budget: 128MiB }" }
