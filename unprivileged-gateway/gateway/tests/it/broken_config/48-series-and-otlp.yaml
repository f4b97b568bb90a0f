receive:
  remote_write: {}
scrape:
  host: {}
send:
  otlp:
    backend: { endpoint: "http://backend:4317" }
    tempo: { endpoint: "http://tempo:4317", signals: [ traces ], series: true }
