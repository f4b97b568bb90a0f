# Converted from parsing.yml

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}

logs:
  files:
    # job ledger
    ledger:
      labels:
        job: ledger
      parse:
        regex: "^(?P<when>\\S+ \\S+) (?P<level>[A-Z]+) \\[(?P<thread>[^\\]]+)\\]"
        time:
          field: when
          layouts: [ "2006-01-02 15:04:05,000", "02.01.2006 15:04:05" ]
          zone: Europe/Vienna
        level: level
        trace_id: "off"
        span_id: "off"
        labels:
          level: level
        metadata:
          thread: thread
        multiline:
          first_line: "^\\d{4}-"
          wait: 2s
          max_lines: 128
        unwrap: false
  # job containers
  docker:
    labels:
      job: containers
      # selects these records in `process`, whose last stage deletes it
      bulkhead_source: docker
    field_labels: {}
    parse:
      format: json
      time:
        field: ts
        layout: unix_ms
      level: "off"
      trace_id: "off"
      span_id: "off"
      multiline: "off"
      unwrap: true
  # job journal
  journal:
    labels:
      job: systemd-journal
    parse:
      format: logfmt
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      labels:
        component: component
      multiline: "off"
      unwrap: false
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

process:
  # job ledger
  - name: ledger
    signal: logs
    where:
      job: ledger
      source: ".*"
    relabel:
      - source_labels: [ level ]
        target_label: level
        action: lowercase
  # job containers
  - name: containers
    signal: logs
    where:
      bulkhead_source: docker
    drop:
      request.route: /healthz
  # job containers
  - name: containers-2
    signal: logs
    where:
      bulkhead_source: docker
    parse:
      source: audit
      format: logfmt
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      metadata:
        actor: user
  # job containers
  - name: containers-3
    signal: logs
    where:
      bulkhead_source: docker
      stream: stdout
      line:
        not: keep-json
    parse:
      source: msg
      regex: "(?s)(?P<msg>.+)"
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      line: msg
  # job pods
  - name: pods
    signal: logs
    where:
      pod: ".+"
      app: till
      container:
        not: "istio-.*"
    parse:
      format: none
      multiline:
        first_line: "^\\["
        max_lines: 500
  # job pods
  - name: pods-2
    signal: logs
    where:
      stream: "stdout|stderr"
      pod: ".+"
      app: till
      container:
        not: "istio-.*"
    parse:
      regex: "^\\[(?P<when>[^\\]]+)\\]"
      time:
        field: when
        layout: "Mon, 02 Jan 2006 15:04:05 -0700"
        zone: UTC
      level: "off"
      trace_id: "off"
      span_id: "off"
  # process
  - name: source-label
    signal: logs
    delete: [ bulkhead_source ]

send:
  loki:
    default:
      url: "http://loki.example.org:3100/loki/api/v1/push"
      proxy: "off"
