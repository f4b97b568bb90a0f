# The OpenTelemetry Collector with the usual operators of `filelog`.
receivers:
  filelog/orders:
    include: [ /var/log/orders/*.json, /srv/orders/**/*.json ]
    exclude: [ "**/*.tmp.json" ]
    exclude_older_than: 48h
    resource: { service.name: orders }
    operators:
      - type: json_parser
        timestamp: { parse_from: attributes.time, layout: "%Y-%m-%dT%H:%M:%S.%LZ" }
        severity: { parse_from: attributes.severity, mapping: { warn: [ WARNING, wrn ] } }
        trace: { trace_id: { parse_from: attributes.ctx.trace }, span_id: { parse_from: attributes.ctx.span } }
      - { type: filter, expr: 'attributes.route == "/healthz" or attributes["user.agent"] startsWith "kube-probe"' }
      - { type: move, from: attributes.message, to: body }
      - { type: remove, field: attributes.session }
      - { type: move, from: attributes.route, to: 'attributes["http.route"]' }
  file_log/ledger:
    include: [ /var/log/ledger.log ]
    start_at: beginning
    encoding: utf-16le
    multiline: { line_start_pattern: '^\d{2}/' }
    attributes: { team: books }
    operators:
      - { type: regex_parser, regex: '^(?P<when>\S+ \S+) (?P<sev>\w+) (?P<pairs>.*)' }
      - { type: time_parser, parse_from: attributes.when, layout: "%d/%m/%Y %T", location: America/New_York }
      - { type: severity_parser, parse_from: attributes.sev }
      - { type: key_value_parser, parse_from: attributes.pairs, if: 'attributes.pairs contains "="' }
      - { type: remove, field: attributes.pairs }
      - { type: add, field: attributes.audited, value: "yes", if: 'attributes.account != nil' }
  filelog/pods:
    include: [ /var/log/pods/*/*/*.log ]
    exclude: [ /var/log/pods/telemetry_*/*/*.log ]
    include_file_path: true
    operators:
      - { type: container }
      - { type: recombine, combine_field: body, is_first_entry: 'body not matches "^\\s"' }
exporters:
  otlphttp: { endpoint: "http://loki.example.org:3100/otlp" }
service:
  pipelines:
    logs: { receivers: [ filelog/orders, file_log/ledger, filelog/pods ], exporters: [ otlphttp ] }
