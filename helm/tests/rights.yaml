# The exact permissions that each set of values grants, by service account and namespace. `*` is the whole cluster.
# Every case also sets `existingSecret`. rules.py checks the Role with which replicas discover each other.
- name: defaults
  values: {}
  bulkhead: { "*": [ pods ] }
  bulkhead-collector: { "*": [ pods ] }
- name: monitors
  values: { gateway: { config: { scrape: { servicemonitors: {} } }, rbac: { operatorCa: { releases: [ prometheus, kube-prometheus-stack ] } } } }
  bulkhead:
    "*": [ pods, services, nodes, endpointslices, servicemonitors, podmonitors, nodes/metrics, /metrics,
           secrets/prometheus-kube-prometheus-admission, secrets/kube-prometheus-stack-admission,
           secrets/prometheus-kube-prometheus-prometheus-token, secrets/kube-prometheus-stack-prometheus-token,
           configmaps/kube-root-ca.crt ]
- name: monitors without the control plane
  values: { gateway: { config: { scrape: { servicemonitors: {} } }, rbac: { controlPlane: false, operatorCa: { releases: [ kps ] } } } }
  bulkhead: { "*": [ pods, services, nodes, endpointslices, servicemonitors, podmonitors, secrets/kps-kube-prometheus-stack-admission ] }
- name: monitors without the control plane and the operator's CA
  values: { gateway: { config: { scrape: { servicemonitors: {} } }, rbac: { controlPlane: false, operatorCa: { enabled: false } } } }
  bulkhead: { "*": [ pods, services, nodes, endpointslices, servicemonitors, podmonitors ] }
- name: monitors of one namespace, which may select targets anywhere
  values: { gateway: { config: { scrape: { servicemonitors: { namespaces: [ a ] } } }, rbac: { operatorCa: { releases: [ kps ] } } } }
  bulkhead:
    "*": [ pods, services, nodes, endpointslices, nodes/metrics, /metrics ]
    a: [ servicemonitors, podmonitors, secrets/kps-kube-prometheus-stack-admission,
         secrets/kps-kube-prometheus-stack-prometheus-token, configmaps/kube-root-ca.crt ]
- name: everything limited to namespaces
  values:
    gateway:
      config: { kubernetes: { namespaces: [ a ] }, scrape: { podmonitors: { namespaces: [ b ] }, probes: { namespaces: [ a ] } } }
      rbac: { controlPlane: false }
  bulkhead: { a: [ pods, probes, ingresses ], b: [ pods, podmonitors ] }
- name: ScrapeConfig objects
  values: { gateway: { config: { scrape: { scrapeconfigs: {} } } } }
  bulkhead: { "*": [ scrapeconfigs, pods, services, endpoints, endpointslices, ingresses, nodes, namespaces, nodes/metrics, /metrics ] }
- name: jobs by role
  values:
    gateway:
      config:
        scrape:
          kubernetes:
            a: { role: endpoints, namespaces: [ a ], attach_metadata: { node: true } }
            b: { role: ingress, own_namespace: true, attach_metadata: { namespace: true } }
            c: { role: endpointslice, namespaces: [ "${POD_NAMESPACE}" ] }
  bulkhead: { "*": [ pods, nodes, namespaces ], a: [ endpoints, services ], telemetry: [ ingresses, endpointslices, services ] }
- name: the owners of pods
  values: { gateway: { config: { scrape: { kubernetes: { a: { role: pod, namespaces: [ a ], attach_metadata: { deployment: true, cronjob: true } } } } } } }
  bulkhead: { "*": [ pods ], a: [ replicasets, jobs ] }
- name: a namespace that is given as a variable
  values: { gateway: { config: { scrape: { kubernetes: { a: { role: service, namespaces: [ "${TEAM}" ] } } } } } }
  bulkhead: { "*": [ pods, services ] }
- name: the kubelet
  values: { gateway: { kubelet: { enabled: true } } }
  bulkhead: { "*": [ pods, nodes, nodes/metrics, /metrics ] }
  bulkhead-collector: { "*": [ pods ] }
- name: metadata
  values:
    metadata: [ { name: team, from: [ namespace.label.team, node.name ] } ]
    collector: { config: { kubernetes: { metadata: [ { name: pool, from: [ node.label.agentpool ] } ] } } }
  bulkhead: { "*": [ pods, namespaces ] }
  bulkhead-collector: { "*": [ pods, nodes ] }
- name: events
  values: { gateway: { config: { logs: { events: {} } } } }
  bulkhead: { "*": [ pods, events ] }
  bulkhead-collector: { "*": [ pods ] }
- name: events of some namespaces
  values: { gateway: { config: { logs: { events: { namespaces: [ a ] } } } } }
  bulkhead: { "*": [ pods ], a: [ events ] }
- name: events of the gateway's namespaces
  values: { gateway: { config: { kubernetes: { namespaces: [ a ] }, logs: { events: {} } } } }
  bulkhead: { a: [ pods, events ] }
