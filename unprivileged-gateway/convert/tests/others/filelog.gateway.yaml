# Converted from filelog.yml

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes:
  node: ${K8S_NODE_NAME:-}

logs:
  files:
    # receivers.filelog/orders
    filelog-orders:
      parse:
        format: json
        time:
          field: time
          layout: "2006-01-02T15:04:05.999Z"
          zone: UTC
        level: severity
        trace_id: ctx.trace
        span_id: ctx.span
        line: message
        metadata: all
        multiline: "off"
        unwrap: false
    # receivers.file_log/ledger
    file_log-ledger:
      encoding: utf-16le
      labels:
        team: books
      parse:
        regex: "^(?P<when>\\S+ \\S+) (?P<sev>\\w+) (?P<pairs>.*)"
        time:
          field: when
          layout: "02/01/2006 15:04:05"
          zone: America/New_York
        level: sev
        trace_id: "off"
        span_id: "off"
        metadata: all
        multiline:
          first_line: "^\\d{2}/"
          wait: 500ms
          max_bytes: 1MiB
        unwrap: false
  # receivers.filelog/pods
  pods:
    parse:
      format: none
      multiline:
        continuation: "^\\s"
        wait: 5s
        max_lines: 1000

process:
  # receivers.filelog/orders
  - name: filelog-orders
    signal: logs
    where:
      job: filelog-orders
    set:
      service.name: orders
  # receivers.filelog/orders
  - name: filelog-orders-2
    signal: logs
    where:
      job: filelog-orders
    drop:
      route: /healthz
  # receivers.filelog/orders
  - name: filelog-orders-3
    signal: logs
    where:
      job: filelog-orders
    drop:
      user.agent: "kube-probe.*"
  # receivers.filelog/orders
  - name: filelog-orders-4
    signal: logs
    where:
      job: filelog-orders
    relabel:
      - action: labeldrop
        regex: session
  # receivers.filelog/orders
  - name: filelog-orders-5
    signal: logs
    where:
      job: filelog-orders
    rename:
      route: http.route
  # receivers.file_log/ledger
  - name: file_log-ledger
    signal: logs
    where:
      job: file_log-ledger
      pairs: ".*=.*"
    parse:
      source: pairs
      format: logfmt
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      metadata: all
  # receivers.file_log/ledger
  - name: file_log-ledger-2
    signal: logs
    where:
      job: file_log-ledger
    relabel:
      - action: labeldrop
        regex: pairs
  # receivers.file_log/ledger
  - name: file_log-ledger-3
    signal: logs
    where:
      job: file_log-ledger
      account:
        not: ""
    set:
      audited: "yes"

send:
  otlp:
    # exporters.otlphttp
    otlphttp:
      endpoint: "http://loki.example.org:3100/otlp"
      protocol: http
      signals: [ logs ]
      timeout: 30s
