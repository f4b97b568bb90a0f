receive: { otlp: {}, syslog: { devices: { udp: 127.0.0.1:5514 } } }
process:
  - { name: source, signal: logs, where: { source: syslog }, drop: { level: "eroor|WARNING" } }
  - { name: bounds, signal: traces, drop: { duration: { gt: 250 }, code: { gt: 500, lt: 400 } } }
  - { name: context, signal: logs, context: log, set: { team: shop } }
  - { name: groups, signal: logs, redact: { line: 'token=\S+', '*': [ cards ], with: '$1***' } }
  - { name: types, signal: logs, drop: 'log.severity_number == "ERROR"' }
  - { name: path, signal: traces, transform: [ 'set(span.nmae, "a")', 'set(span.name, UserAgent("a"))' ] }
  - { name: both, signal: logs, where: { level: error }, drop: { level: debug|notice } }
  - { name: share, signal: traces, where: { source: pods, trace_percent: { gt: 100 } }, delete: [ 'http.*' ] }
  - { name: brackets, signal: logs, redact: { '*': email, 'log.attributes["a"]': '.*' } }
send:
  loki:
    main: { url: "http://127.0.0.1:3100/loki/api/v1/push", where: { source: syslog/device } }
