receive: { otlp: {} }
send:
  loki:
    logs: { url: "https://loki.example/loki/api/v1/push", bearer_file: /nix/store/0c7d-secrets/token }
