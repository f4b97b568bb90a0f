kubernetes:
  metadata:
    - { name: k8s_pod_name, from: [ pod.label.name ] }
    - { name: cost.center, from: [ namespace.labels.cost, "pod.label.cost-*" ] }
    - { name: cost_center, from: [ ], to: [ scrapes ] }
    - { name: __team, from: [ node.name ], to: [ ] }
receive: { otlp: { } }
local_view: { }
