receive: { otlp: {} }
local_view: {}
storage:
  max: 8GiB
  path: /var/lib/bulkhead
  max: 16GiB
