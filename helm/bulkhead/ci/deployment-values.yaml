# A Deployment with ephemeral volumes, an exposed web UI, and a list of allowed producers.
existingSecret: bulkhead-keys
global: { imagePullSecrets: [ { name: registry } ] }
gateway:
  kind: Deployment
  storage: { type: ephemeral, size: 500Mi }
  autoscaling: { min: 3, max: 3, memory: 0 }
  ingress: { enabled: true, className: nginx, host: telemetry.example.org, tlsSecret: telemetry-tls }
  networkPolicy:
    producers: [ { namespaceSelector: { matchLabels: { telemetry: "yes" } } } ]
    viewers: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: ingress } } } ]
  serviceAccount: { annotations: { azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000 } }
  podLabels: { azure.workload.identity/use: "true" }
collector: { enabled: false }
