# Invalid values that a user might write, each with text that the error must contain.
- { says: "additional properties 'replica'", values: { gateway: { replica: 3 } } }
- { says: "additional properties 'receiv'", values: { gateway: { config: { receiv: {} } } } }
- { says: "additional properties 'adress'", values: { send: { loki: { logs: { url: "http://loki", adress: x } } } } }
- { says: "/gateway/config/storage/commit_window", values: { gateway: { config: { storage: { commit_window: 5 } } } } }
- { says: "/gateway/storage/size", values: { gateway: { storage: { size: 10GB } } } }
- { says: "set a version or a digest", values: { images: { gateway: { tag: latest } } } }
- { says: "/images/probe/digest", values: { images: { probe: { digest: "sha256:12" } } } }
- { says: "min must not exceed max", values: { gateway: { autoscaling: { min: 7 } } } }
- { says: "has no metric to scale on", values: { gateway: { autoscaling: { cpu: 0, memory: 0 } } } }
- { says: "gateway.resources.requests.cpu is not set", values: { gateway: { resources: { requests: { cpu: null } } } } }
- { says: "set gateway.storage.acceptLoss=true", values: { gateway: { storage: { type: emptyDir } } } }
- { says: "set gateway.storage.type=ephemeral, or kind=StatefulSet", values: { gateway: { kind: Deployment } } }
- { says: "a generated key would change at every rendering", values: { gateway: { cluster: { enabled: true } } } }
- { says: "would all scrape the same targets (scrape.servicemonitors, scrape.static.shop, profiles.pull)",
    values: { gateway: { config: { scrape: { servicemonitors: {}, static: { shop: { targets: [ "a:1" ] } } }, profiles: { pull: {} } } } } }
- { says: "set a fixed port", values: { existingSecret: a, gateway: { config: { cluster: { hand_over_port: 0 } } } } }
- { says: "use gateway.cluster.enabled", values: { gateway: { config: { cluster: { enabled: false } } } } }
- { says: "the kubelet's health checks cannot reach", values: { gateway: { config: { http: { listen: "127.0.0.1:12345" } } } } }
- { says: "the port must be a number", values: { collector: { config: { http: { listen: "${ADDRESS}" } } } } }
- { says: "would block the kubelet", values: { gateway: { config: { http: { tls: { cert_file: a, key_file: b, client_ca_file: c } } } } } }
- { says: "the chart mounts the volume at /var/lib/bulkhead", values: { gateway: { config: { storage: { path: /data } } } } }
- { says: "any client outside the cluster could send", values: { gateway: { service: { type: LoadBalancer } } } }
- { says: "receive.remote_write.auth is none",
    values: { gateway: { service: { type: LoadBalancer }, config: { receive: { otlp: null, remote_write: { auth: none } } } } } }
- { says: "remote_write listens on loopback", values: { collector: { config: { receive: { remote_write: { listen: "127.0.0.1:9201" } } } } } }
- { says: "needs gateway.ingress.host", values: { gateway: { ingress: { enabled: true } } } }
- { says: "would expose the web UI without authentication", values: { gateway: { ingress: { enabled: true, host: a.example.org }, config: { http: { auth: none } } } } }
- { says: "collector is empty or null", values: { collector: null } }
- { says: "collector.probe is empty or null", values: { collector: { probe: null } } }
- { says: "no workload is enabled", values: { gateway: { enabled: false }, collector: { enabled: false } } }
- { says: "add loki to gateway.secrets", values: { send: { loki: { logs: { url: "http://loki", bearer_file: /etc/bulkhead/secrets/loki/token } } } } }
- { says: "apply only to a load balancer", values: { gateway: { service: { internal: true } } } }
- { says: "needs the type LoadBalancer or NodePort", values: { gateway: { service: { externalTrafficPolicy: Local } } } }
- { says: "the gateway has no receiver", values: { gateway: { service: { type: NodePort }, config: { receive: null } } } }
- { says: "an ipBlock of the NetworkPolicy cannot match",
    values: { gateway: { service: { type: LoadBalancer, externalTrafficPolicy: Cluster }, networkPolicy: { producers: [ { ipBlock: { cidr: 10.0.0.0/8 } } ] } } } }
- { says: "needs gateway.httpRoute.parentRefs", values: { gateway: { httpRoute: { enabled: true, host: a.example.org } } } }
- { says: "has both minAvailable and maxUnavailable", values: { gateway: { podDisruptionBudget: { minAvailable: 1, maxUnavailable: 0 } } } }
- { says: "set gateway.autoscaling.backlog.prometheusUrl",
    values: { gateway: { autoscaling: { backlog: { source: keda } }, config: { http: { tls: { cert_file: a, key_file: b } } } } } }
- { says: "listens on loopback", values: { collector: { config: { receive: { otlp: {} } } } } }
- { says: "list their patterns in collector.probe.files.app", values: { collector: { config: { logs: { files: { app: {} } } } } } }
- { says: "needs the gateway of this release", values: { collector: { reportToGateway: true } } }
- { says: "would all scrape the same targets (scrape.probes, scrape.kubernetes.cadvisor, scrape.kubernetes.kubelet)",
    values: { gateway: { kubelet: { enabled: true }, config: { scrape: { probes: {} } } } } }
- { says: "discovers nodes through the Kubernetes API", values: { existingSecret: a, gateway: { kubelet: { enabled: true }, config: { kubernetes: null } } } }
- { says: "set workloadIdentity.clientId", values: { workloadIdentity: { tenantId: a } } }
- { says: "/workloadIdentity/clientId", values: { workloadIdentity: { clientId: my-identity } } }
- { says: "/collector/probe/pods/start_at", values: { collector: { probe: { pods: { start_at: middle } } } } }
- { says: "missing property 'paths'", values: { collector: { probe: { files: { app: { max_age: 7d } } } } } }
- { says: "/collector/probe/files/app/0", values: { collector: { probe: { files: { app: [ app.log ] } } } } }
- { says: "uses the name of the pod logs", values: { collector: { probe: { files: { pods: [ /a.log ] } } } } }
- { says: "receive.loki.listen is 127.0.0.1:3500", values: { collector: { config: { receive: { loki: { listen: "127.0.0.1:3500" } } } } } }
- { says: "receive.syslog.a.udp is ${ADDRESS}", values: { gateway: { config: { receive: { syslog: { a: { udp: "${ADDRESS}" } } } } } } }
- { says: "receive.loki.auth is none",
    values: { gateway: { service: { type: NodePort }, config: { receive: { otlp: null, loki: { auth: none } } } } } }
- { says: "receive.syslog.a.auth is none",
    values: { gateway: { service: { type: NodePort }, config: { receive: { otlp: null, syslog: { a: { udp: "0.0.0.0:514", auth: none } } } } } } }
- { says: "add tenants to gateway.secrets",
    values: { gateway: { config: { receive: { loki: { auth: { tenant_tokens: /etc/bulkhead/secrets/tenants } } } } } } }
- { says: "move it to gateway.config.logs.events", values: { collector: { config: { logs: { events: {} } } } } }
- { says: "is for machines without Kubernetes", values: { collector: { config: { logs: { docker: {} } } } } }
- { says: "set collector.edgeSecret", values: { existingSecret: a, collector: { sendThroughGateway: true } } }
- says: "no edge could join"
  values: { collector: { sendThroughGateway: true }, gateway: { config: { receive: { edge: { join: { key_file: a } } } } } }
- { says: "name another gateway in collector.config.send.edge", values: { gateway: { enabled: false }, collector: { sendThroughGateway: true } } }
- { says: "has its own certificate here",
    values: { collector: { sendThroughGateway: true }, gateway: { config: { receive: { edge: { tls: { cert_file: a, key_file: b } } } } } } }
- { says: "add one to egress.extraRules", values: { egress: { enabled: true }, send: { loki: { logs: { url: "${LOKI}" } } } } }
- { says: "the gateway has no identity for send.loki.a.azuread.workload_identity",
    values: { send: &azure { loki: { a: { url: "https://loki", azuread: { workload_identity: {} } } } } } }
- { says: "the collector has no identity",
    values: { send: *azure, gateway: { serviceAccount: { annotations: { azure.workload.identity/client-id: a } } } } }
- { says: "the gateway has no identity",
    values: { gateway: { config: { send: *azure }, extraEnv: [ { name: AZURE_TENANT_ID, value: a } ] } } }
- { says: "the gateway has no identity for receive.kafka.a.azuread.workload_identity",
    values: { gateway: { config: { receive: { kafka: { a: { event_hubs: { namespace: a }, topics: { logs: [ a ] },
      azuread: { workload_identity: {} } } } } } } } }
- { says: "set prometheusUrl beside it",
    values: { gateway: { autoscaling: { backlog: { source: keda, triggerAuthentication: a } } } } }
- { says: "/collector/service/name", values: { collector: { service: { name: Alloy } } } }
- { says: "/collector/service/internalTrafficPolicy", values: { collector: { service: { internalTrafficPolicy: a } } } }
- { says: "collector.service.name is alloy, which the gateway needs",
    values: { gateway: { service: { name: alloy } },
      collector: { service: { name: alloy }, config: { receive: { loki: { auth: none } } } } } }
- { says: "/gateway/autoscaling/memory", values: { gateway: { autoscaling: { memory: "80%" } } } }
- { says: "set gateway.formerService.name", values: { gateway: { formerService: { spec: { type: NodePort } } } } }
- { says: "is set by the chart", values: { gateway: { formerService: { name: a, spec: { selector: { a: b } } } } } }
- { says: "remove one of the two names", values: { gateway: { service: { name: a }, formerService: { name: a } } } }
- says: "gateway.formerService.spec.loadBalancerSourceRanges"
  values: { gateway: { formerService: { name: a, spec: { type: LoadBalancer } } } }
- says: "needs the type LoadBalancer"
  values: { gateway: { formerService: { name: a, spec: { type: NodePort, loadBalancerSourceRanges: [ 10.0.0.0/8 ] } } } }
- { says: "nothing is received", values: { collector: { formerService: { name: a, spec: { type: LoadBalancer } } } } }
- { says: "loadTest needs replicas", values: { loadTest: { enabled: true }, gateway: { enabled: false } } }
- says: "loadTest needs replicas"
  values: { loadTest: { enabled: true }, gateway: { config: { receive: { otlp: { grpc: "off" } } } } }
- says: "loadTest needs replicas"
  values:
    loadTest: { enabled: true }
    gateway: { secrets: [ a ], config: { receive: { otlp: { auth: { bearer_file: /etc/bulkhead/secrets/a/token } } } } }
- says: "over plain HTTP"
  values:
    loadTest: { enabled: true }
    gateway:
      secrets: [ a ]
      config: { http: { tls: { cert_file: /etc/bulkhead/secrets/a/cert, key_file: /etc/bulkhead/secrets/a/key } } }
- { says: "/loadTest/rates/0", values: { loadTest: { rates: [ 5x ] } } }
- says: "variables for, collector.config.send.loki.pods"
  values:
    existingSecret: a
    send: { loki: { all: { url: "http://loki/loki/api/v1/push" } } }
    collector:
      sendThroughGateway: true
      edgeSecret: edge
      config: { send: { loki: { pods: { url: "http://loki/loki/api/v1/push", tenant: pods } } } }
- says: "variables for, collector.config.send.loki.a"
  values:
    existingSecret: a
    gateway: { extraEnv: [ { name: LOKI, value: a } ], config: { send: { loki: { a: { url: "http://${LOKI}/push" } } } } }
    collector: { sendThroughGateway: true, edgeSecret: edge, config: { send: { loki: { a: { url: "http://${LOKI}/push" } } } } }
- says: "other values for the variables of"
  values:
    existingSecret: a
    send: { loki: { a: &of_node { url: "http://loki/push", external_labels: { node: "${K8S_NODE_NAME}" } } } }
    collector: { sendThroughGateway: true, edgeSecret: edge, config: { send: { loki: { a: *of_node } } } }
- says: "send.loki.audit would also get"
  values:
    existingSecret: a
    send: { loki: { a: { url: "http://loki/push" }, audit: { url: "http://audit/push" } } }
    collector: { sendThroughGateway: true, edgeSecret: edge, config: { send: { loki: { a: { url: "http://loki/push" } } } } }
- says: "would write their sums of OTLP deltas to the same series"
  values: { send: { remote_write: { a: { url: "http://mimir/api/v1/push" } } } }
- says: "would each sample a part of a trace"
  values:
    send:
      otlp: { a: { endpoint: "http://tempo:4317", tail_sampling: { policies: [ { name: all, type: always_sample } ] } } }
