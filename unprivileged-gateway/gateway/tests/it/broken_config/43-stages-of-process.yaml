receive: { otlp: {} }
local_view: {}
process:
  - { name: health, signal: logs, drop: { line: "GET /healthz(" } }
  - { name: health, signal: logs, drop: { mesage: ping } }
  - { name: two, signal: logs, drop: { line: x }, sample: 10% }
  - { name: none, signal: traces }
  - { name: foreign, signal: traces, drop: { line: x } }
  - { name: typo, signal: logs, dorp: { line: x } }
  - { name: share, signal: traces, sample: 0.1 }
  - { name: profiles, signal: profiles, sample: 10% }
  - { name: some, signal: logs, where: { line: x }, parse: { multiline: auto } }
  - { name: cards, signal: logs, redact: { line: '\d{16}', with: hash } }
  - { name: key, signal: logs, redact: { line: '\d{16}', key_file: /nix/store/abc/key } }
  - { name: rules, signal: metrics, relabel: [ { action: drop, source_labels: [ __name__ ], regex: "go_(" } ] }
