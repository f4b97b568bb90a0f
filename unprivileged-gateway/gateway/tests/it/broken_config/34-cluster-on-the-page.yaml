receive: { otlp: {} }
local_view: {}
http: { listen: 0.0.0.0:12345, auth: { bearer_file: /token }, tls: { cert_file: /cert, key_file: /key } }
cluster: { transport: http }
