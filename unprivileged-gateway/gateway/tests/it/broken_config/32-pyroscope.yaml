probe: {}
profiles: { cpu: { window: 10m } }
send:
  pyroscope:
    a: { url: "pyroscope:4040" }
    b: { url: "http://pyroscope:4040", tenant: "a b", external_labels: { "service-name": x } }
    c: { url: "https://pyroscope:4040", tls: off, limits: { profile: 4, label_names: 0 } }
    d: { url: "http://someone:hunter2@pyroscope:4040" }
    e: { url: "http://pyroscope:4040", was: f, bearer: hunter2 }
    "f/g": { url: "http://pyroscope:4040", was: f }
