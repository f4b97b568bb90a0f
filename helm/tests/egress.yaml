# Settings, and the egress rules that follow from them besides those for DNS, the API server and the replicas.
- send: { loki: { a: { url: "https://user@logs.example.org/push" }, b: { url: "http://10.1.2.3:3100/push" } } }
  rules:
    - ports: [ { port: 443, protocol: TCP } ]
    - { to: [ { ipBlock: { cidr: 10.1.2.3/32 } } ], ports: [ { port: 3100, protocol: TCP } ] }
- send: { otlp: { a: { endpoint: "tempo-0.tempo.tracing.svc.cluster.local.:4317" }, b: { endpoint: "jaeger:4317" } } }
  rules:
    - to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: tracing } } } ]
    - to: [ { podSelector: {} } ]
- send: { loki: { a: { url: "http://loki.monitoring/push", proxy: "http://[fd00::1]:3128" }, b: { url: "http://localhost:1" } } }
  rules:
    - ports: [ { port: 80, protocol: TCP } ]
    - to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } } } ]
    - ports: [ { port: 3128, protocol: TCP } ]
- send: { edge: { core: { endpoint: "${CORE}:4319", tls: { cert_file: a, key_file: b } } } }
  rules: [ { ports: [ { port: 4319, protocol: UDP } ] }, { ports: [ { port: 4319, protocol: TCP } ] } ]
- send: { edge: { core: { endpoint: "core.example.org:4319", transport: udp, join_token_file: a } } }
  rules: [ { ports: [ { port: 4319, protocol: UDP } ] } ]
- send:
    edge:
      core:
        { endpoint: "core.example.org:4319", transport: tcp, tcp_endpoint: "core.example.org:443", proxy: "http://10.1.2.3:3128" }
  rules:
    - ports: [ { port: 443, protocol: TCP } ]
    - { to: [ { ipBlock: { cidr: 10.1.2.3/32 } } ], ports: [ { port: 3128, protocol: TCP } ] }
- send: { archive: { a: { url: "az://telemetry/a", account: shop, azuread: { managed_identity: {} } } } }
  rules:
    - ports: [ { port: 443, protocol: TCP } ]
    - { to: [ { ipBlock: { cidr: 169.254.169.254/32 } } ], ports: [ { port: 80, protocol: TCP } ] }
- send:
    archive:
      a: { url: "file:///archive" }
      b: { url: "s3://b", endpoint: "http://s3.store.svc:8333", aws: { access_key_id: a, secret_access_key_file: b } }
  rules: [ { to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: store } } } ] } ]
- send: { archive: { a: { url: "s3://b", endpoint: "http://10.1.2.3:8333" } } }
  rules:
    - ports: [ { port: 443, protocol: TCP } ]
    - { to: [ { ipBlock: { cidr: 10.1.2.3/32 } } ], ports: [ { port: 8333, protocol: TCP } ] }
- send: { kafka: { a: { brokers: [ "kafka-bootstrap.kafka.svc:9092", "10.1.2.3:9094" ], tls: {} } } }
  rules:
    - to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: kafka } } } ]
    - ports: [ { port: 9094, protocol: TCP } ]
- receive: { kafka: { a: { event_hubs: { namespace: shop }, azuread: { managed_identity: {} }, topics: { logs: [ aks ] } } } }
  rules:
    - ports: [ { port: 9093, protocol: TCP } ]
    - { to: [ { ipBlock: { cidr: 169.254.169.254/32 } } ], ports: [ { port: 80, protocol: TCP } ] }
- scrape: { static: { a: { targets: [ "db.shop.svc:9187" ] } }, annotated_pods: {}, kubernetes: { a: { role: node } } }
  rules:
    - to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: shop } } } ]
    - to: [ { namespaceSelector: {} } ]
    - ports: [ { port: 10250, protocol: TCP } ]
- scrape:
    static:
      a: { targets: [ "dnssrv+_metrics._tcp.db.data.svc.cluster.local", "dns+cache.example.org:9121" ] }
      b: { targets: [ db.example.org ], scheme: https }
  rules:
    - to: [ { namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: data } } } ]
    - ports: [ { port: 9121, protocol: TCP } ]
    - ports: [ { port: 443, protocol: TCP } ]
