# Behind Azure's internal load balancer, on a tainted node pool, scaled by KEDA on the backlog, scraped by managed Prometheus.
existingSecret: bulkhead-keys
send:
  loki: { logs: { url: "https://loki.example.org/loki/api/v1/push", bearer_file: /etc/bulkhead/secrets/loki/token } }
gateway:
  secrets: [ loki ]
  service: { type: LoadBalancer, internal: true, loadBalancerSourceRanges: [ 10.20.0.0/16 ] }
  httpRoute: { enabled: true, host: telemetry.example.org, parentRefs: [ { name: internal, namespace: gateways } ] }
  networkPolicy:
    producers: [ { namespaceSelector: {} } ]
    viewers: [ { namespaceSelector: { matchExpressions: [ { key: kubernetes.io/metadata.name, operator: In, values: [ gateways, kube-system ] } ] } } ]
  autoscaling: { cpu: 0, backlog: { source: keda } }
  storage: { className: managed-csi-premium }
  podDisruptionBudget: { minAvailable: 1 }
  nodeSelector: { agentpool: telemetry }
  tolerations: [ { key: dedicated, value: telemetry, effect: NoSchedule } ]
  topologySpreadConstraints: [ { maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule } ]
collector:
  reportToGateway: true
  perfEventParanoid: 2
  podLabels: { azure.workload.identity/use: "true" }
monitoring: { enabled: true, apiGroup: azmonitoring.coreos.com }
