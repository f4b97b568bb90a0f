receive:
  otlp: {}
scrape:
  self: { interval: 15s }
storage: { retain: { metrics: 1h } }
send:
  otlp: { tempo: { endpoint: "http://tempo:4317", signals: [ traces, events ] } }
