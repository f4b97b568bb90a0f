# Converted from site.alloy

# the privileged process that reads the log files and samples the stacks of this node
probe: {}

kubernetes: {}

receive:
  syslog:
    # loki.source.syslog.network
    network:
      udp: "0.0.0.0:1514"
      # as before, any client that reaches this port is admitted
      auth: none
      labels:
        job: switches
        # selects these records in `process`, whose last stage deletes it
        bulkhead_source: syslog/network
      field_labels: {}
      relabel:
        - source_labels: [ __syslog_message_sender_address ]
          target_label: address
      time: receipt
    # loki.source.syslog.network
    network-2:
      tcp: "0.0.0.0:6514"
      tls:
        cert_file: /etc/tls/site.crt
        key_file: /etc/tls/site.key
        client_ca_file: /etc/tls/devices.crt
      auth: mtls
      field_labels: {}
      relabel:
        - source_labels: [ __syslog_message_sender_address ]
          target_label: address
      time_zone: UTC
      max_message: 100000B
      labels:
        # selects these records in `process`, whose last stage deletes it
        bulkhead_source: syslog/network-2
  # loki.source.api.machines
  loki:
    listen: "0.0.0.0:3500"
    # as before, any client that reaches this port is admitted
    auth: none
    tenant_header: X-Scope-OrgID

logs:
  # loki.source.docker.local
  docker:
    field_labels: {}
    relabel:
      - source_labels: [ __meta_docker_container_label_com_example_logs ]
        regex: "on"
        action: keep
      - source_labels: [ __meta_docker_container_name ]
        regex: "/(.*)"
        target_label: container
      - source_labels: [ __meta_docker_container_label_com_docker_compose_project ]
        target_label: project
    parse:
      format: none
      multiline:
        first_line: "^\\S"
        max_lines: 128
    labels:
      # selects these records in `process`, whose last stage deletes it
      bulkhead_source: docker
  # loki.source.journal.kernel
  journal:
    matches: [ _TRANSPORT=kernel ]
    labels:
      job: loki.source.journal.kernel
  journals:
    # loki.source.journal.logins
    logins:
      matches: [ SYSLOG_IDENTIFIER=sshd, PRIORITY=6 ]
      labels:
        job: logins
        # selects these records in `process`, whose last stage deletes it
        bulkhead_source: journal/logins
  # loki.source.kubernetes_events.cluster
  events:
    namespaces: [ shop ]
    labels:
      job: loki.source.kubernetes_events
      instance: loki.source.kubernetes_events.cluster

process:
  # discovery.relabel.containers
  - name: logstream
    signal: logs
    where:
      bulkhead_source: docker
    parse:
      source: stream
      regex: "(?s)(?P<copied>.+)"
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      labels:
        logstream: copied
  # loki.process.network
  - name: network
    signal: logs
    where:
      bulkhead_source: "syslog/network|syslog/network-2"
    parse:
      format: logfmt
      time: "off"
      level: "off"
      trace_id: "off"
      span_id: "off"
      labels:
        action: action
  # loki.process.logins
  - name: logins
    signal: logs
    where:
      bulkhead_source: journal/logins
    drop:
      line: "Connection closed"
  # process
  - name: source-label
    signal: logs
    delete: [ bulkhead_source ]

send:
  loki:
    # loki.write.teams
    teams:
      url: "https://loki.example.org/loki/api/v1/push"
      tenant:
        rules:
          - where:
              source: "syslog/network|syslog/network-2"
            name: network
          - where:
              source: events
            name: platform
        from: [ project ]
        default: platform
      proxy: "off"
      where:
        source: "docker|events|syslog/network|syslog/network-2"
    # loki.write.audit
    audit:
      url: "https://audit.example.org/loki/api/v1/push"
      tenant:
        rules:
          - where:
              source: "syslog/network|syslog/network-2"
            name: network
        from: [ sender_tenant ]
        default: audit
      proxy: "off"
      where:
        source: "journal|journal/logins|loki|syslog/network|syslog/network-2"
