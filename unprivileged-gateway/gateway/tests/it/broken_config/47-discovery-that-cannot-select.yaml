local_view: {}
kubernetes: { namespaces: [ "team-*" ] }
scrape:
  servicemonitors: { selector: "release: stack", trusted_namespaces: [ "*" ] }
  http:
    inventory: { url: "https://me:hunter2@cmdb.example.org/targets" }
  kubernetes:
    nodes: { role: node, namespaces: [ shop ] }
    pods:
      role: pod
      selectors:
        - { role: service, label: app=web }
        - { role: pod, field: spec.nodeName }
