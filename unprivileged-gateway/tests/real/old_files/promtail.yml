# Each job has other stages and another tenant, which must not affect the lines of the others.
clients:
  - { url: "http://@backend@/push", tenant_id: rest }
scrape_configs:
  - job_name: night
    static_configs:
      - labels: { job: night, __path__: "@logs@/**/{night,dawn}.log" }
    pipeline_stages:
      - multiline: { firstline: '^\d\d\.', max_wait_time: 200ms }
      - regex: { expression: '^(?P<at>\S+ \S+) (?P<step>\w+)' }
      - timestamp: { source: at, format: "02.01.2006 15:04", location: Asia/Tokyo }
      - labels: { step: }
      - tenant: { value: office }
  - job_name: containers
    static_configs:
      - labels: { job: containers, __path__: "@logs@/*-json.log" }
    pipeline_stages:
      - docker: {}
      - tenant: { value: shop }
  - job_name: devices
    syslog:
      listen_address: 127.0.0.1:@syslog@
      listen_protocol: udp
      syslog_format: rfc3164
      labels: { job: devices }
    relabel_configs:
      - { source_labels: [ __syslog_message_severity ], target_label: severity }
  - job_name: tills
    loki_push_api:
      server: { http_listen_address: 127.0.0.1, http_listen_port: @push@ }
      use_incoming_timestamp: true
      labels: { via: api }
