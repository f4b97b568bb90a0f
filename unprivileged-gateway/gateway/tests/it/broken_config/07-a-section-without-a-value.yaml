receive:
  otlp:
local_view:
