send: { loki: { logs: { url: "http://loki/loki/api/v1/push", external_labels: { cluster: a-rather-long-name-of-a-cluster, region: another-long-name, 9zone: z }, tenant: "a b" } } }
receive: { otlp: {} }
