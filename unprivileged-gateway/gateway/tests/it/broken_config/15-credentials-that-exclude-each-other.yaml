receive:
  otlp:
    auth: { bearer_file: /run/token, basic: { user: u, password_file: /run/password } }
http: { auth: {} }
send:
  loki:
    logs:
      url: http://loki/loki/api/v1/push
      bearer: hunter2
      bearer_file: /run/token
      basic: { user: u }
      headers: { Authorization: hunter2, "Bad Name": x, Content-Length: 3 }
