receive:
  otlp: {}
local_view: {}
process:
  - { name: short, signal: traces, drop: { duration: "<10ms" } }
  - { name: failed, signal: traces, where: { status: error }, sample: 150% }
