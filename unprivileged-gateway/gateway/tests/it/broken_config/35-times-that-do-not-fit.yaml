local_view: {}
scrape:
  static:
    node: { targets: [ "127.0.0.1:9100" ], interval: 15s, timeout: 30s }
    fast: { targets: [ "127.0.0.1:9101" ], interval: 10ms }
