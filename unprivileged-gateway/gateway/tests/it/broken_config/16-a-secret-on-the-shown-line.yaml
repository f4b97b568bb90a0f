receive: { otlp: {} }
send:
  loki:
    logs: { url: "http://loki/loki/api/v1/push", basic: { user: u, pasword: hunter2 }, tiemout: 5s, bearer: [ hunter2 ] }
