# Converted from site.yml

kubernetes:
  attributes:
    logs: []
    traces: []
    metrics: []

receive:
  # receivers.otlp
  otlp:
    http: "0.0.0.0:4318"
    max_request: 20MiB
    # as before, any client that reaches these ports is admitted
    auth: none
    tenant_header: X-Scope-OrgID
  syslog:
    # receivers.syslog
    syslog:
      tcp: "0.0.0.0:1514"
      # as before, any client that reaches this port is admitted
      auth: none
      max_message: 1MiB
      time_zone: Europe/Vienna
      labels:
        site: north
        # selects these records in `process`, whose last stage deletes it
        bulkhead_source: syslog/syslog
  # receivers.loki
  loki:
    listen: "127.0.0.1:3500"
    # as before, any client that reaches this port is admitted
    auth: none
    tenant_header: X-Scope-OrgID

logs:
  # receivers.journald
  journal:
    min_priority: info
    matches: [ _UID=0, SYSLOG_IDENTIFIER=sshd, "+", _TRANSPORT=syslog, PRIORITY=4, SYSLOG_IDENTIFIER=sshd ]
  # receivers.k8s_events
  events:
    namespaces: [ shop ]
    format: json

process:
  # receivers.syslog
  - name: service-name
    signal: logs
    where:
      bulkhead_source: syslog/syslog
    set:
      service.name: network
  # process
  - name: source-label
    signal: logs
    delete: [ bulkhead_source ]

send:
  otlp:
    # exporters.otlphttp/teams
    teams:
      endpoint: "https://otlp.example.org"
      protocol: http
      signals: [ logs ]
      timeout: 30s
      tenant:
        from: [ sender_tenant ]
        default: platform
      where:
        source: "events|loki"
    # exporters.otlphttp/audit
    audit:
      endpoint: "https://audit.example.org"
      protocol: http
      signals: [ logs ]
      timeout: 30s
      tenant: audit
      where:
        source: "journal|otlp|syslog/syslog"
    # the same backend as `teams`, for signals that need another `where`
    teams-traces:
      endpoint: "https://otlp.example.org"
      protocol: http
      signals: [ traces ]
      timeout: 30s
      tenant:
        from: [ sender_tenant ]
        default: platform
