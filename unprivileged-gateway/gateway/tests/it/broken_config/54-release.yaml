send:
  loki:
    main:
      url: http://127.0.0.1:3100/loki/api/v1/push
      where: { level: { not: debug }, trace_percent: { lt: 10 } }
      release_ignores: [ level, severity ]
  remote_write:
    main:
      url: http://127.0.0.1:9009/api/v1/push
      where: { job: node }
      release_ignores: [ job ]
