scrape: { host: {} }
send:
  remote_write:
    a: { url: "http://mimir:9009", protocol: 3, limits: { samples: 0 } }
    b: { url: "http://mimir:9009/api/v1/push", write_relabel: [ { regex: "a(" } ], bearer: hunter2, oauth2: { client_id: x } }
    c:
      url: "http://mimir:9009/api/v1/push"
      external_labels: { "a-b": c }
      oauth2: { client_id: x, client_secret: hunter2, token_url: "http://login.example.org/token" }
