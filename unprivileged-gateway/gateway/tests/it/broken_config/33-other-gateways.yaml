receive:
  edge:
    listen: 0.0.0.0:4319
    tls: { cert_file: /etc/core.crt, key_file: /etc/core.key }
    max_connection_age: 1s
    max_connections: 0
send:
  edge:
    core: { endpoint: "https://core:4319", tls: { ca_file: /etc/ca.crt } }
    other: { endpoint: "core", tls: { cert_file: /etc/edge.crt }, signals: [ logs, logs ] }
    third: { endpoint: "core:4319", bearer_file: /etc/token, tls: { cert_file: /etc/edge.crt, key_file: /etc/edge.key } }
