# A team's own gateway, which discovers targets in two namespaces and has no permissions outside them.
existingSecret: bulkhead-keys
gateway:
  config:
    kubernetes: { namespaces: [ shop ] }
    scrape:
      servicemonitors: { namespaces: [ shop ], selector: team=shop }
      probes: { namespaces: [ shop ] }
      kubernetes:
        services: { role: endpoints, namespaces: [ shop ], own_namespace: true }
  rbac: { controlPlane: false, operatorCa: { enabled: false } }
collector: { enabled: false }
