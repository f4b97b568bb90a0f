probe: {}
local_view: {}
logs:
  parse: ngnix_access
  files:
    app: { start_at: end, parse: { time: { layout: yyyy-MM-dd, zone: Europe/Wien } } }
    web: { parse: { regex: '(?P<verb>\w+)', labels: { method: verbs }, multiline: { first_line: '^[', wait: 1h } } }
process:
  - { name: spans, signal: traces, parse: json }
  - { name: slow, signal: logs, drop: { took: { gt: fast }, status: {} } }
