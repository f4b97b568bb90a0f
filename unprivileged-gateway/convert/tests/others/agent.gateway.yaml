# Converted from agent.yml

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes: {}

logs:
  # job pods
  pods:
    labels: [ stream ]
    relabel:
      - source_labels: [ __meta_filepath ]
        target_label: filename
        replacement: "/var/log/pods/$1"
      - source_labels: [ __meta_filepath ]
        # the old `__path__` missed static pods, such as etcd; delete this rule to read them
        regex: "[^/]+_[0-9a-f]{32}/.+"
        action: drop
      - source_labels: [ __meta_kubernetes_pod_annotation_example_org_owner ]
        target_label: owner

scrape:
  kubernetes:
    front-doors:
      role: ingress
      namespaces: [ shop ]
      interval: 15s
      labels:
        job: front-doors
      relabel:
        - source_labels: [ __address__ ]
          regex: "(.+)"
          target_label: __param_target
          replacement: "https://${1}"
        - target_label: __address__
          replacement: blackbox:9115

send:
  remote_write:
    default:
      url: "https://workspace.example.org/api/v1/write"
      native_histograms: false
      timeout: 30s
      azuread:
        managed_identity:
          client_id: "00000000-0000-0000-0000-000000000000"
      proxy: "off"
  loki:
    default:
      url: "http://loki.example.org/loki/api/v1/push"
      proxy: "off"
