receive: { otlp: {} }
storage:
  path: ${NO_SUCH_VARIABLE}
  max: ${SIZE_WITHOUT_UNIT}
node:
  name: ${NODE:?the chart sets it}
send:
  loki:
    logs:
      url: "${LOKI_URL}"
