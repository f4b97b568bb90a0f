memory: { budget: 24MiB }
receive: { otlp: { max_request: 16MiB } }
local_view: {}
