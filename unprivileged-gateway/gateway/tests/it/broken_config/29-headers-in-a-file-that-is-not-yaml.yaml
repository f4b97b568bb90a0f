send:
  loki:
    logs:
      headers:
        X-Key: "hunter2
      url: http://loki/loki/api/v1/push
