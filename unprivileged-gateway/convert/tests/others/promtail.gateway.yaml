# Converted from promtail.yml

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}

logs:
  files:
    # job system
    varlogs:
      labels:
        job: varlogs
        site: cellar
  # job journal
  journal:
    labels:
      job: systemd-journal
    relabel:
      - source_labels: [ __journal__systemd_unit ]
        target_label: unit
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
      - source_labels: [ __meta_kubernetes_namespace ]
        target_label: namespace

process:
  # job pods
  - name: pods
    signal: logs
    where:
      stream: "stdout|stderr"
      pod: ".+"
    drop:
      container: "istio.*"
  # job pods
  - name: pods-2
    signal: logs
    where:
      stream: "stdout|stderr"
      pod: ".+"
      namespace: shop
      line: card
    redact:
      line: "(\\d{16})"
      with: "***"

send:
  loki:
    default:
      url: http://${LOKI_HOST:-loki}:3100/loki/api/v1/push
      tenant: demo
      external_labels:
        cluster: c1
      proxy: "off"
