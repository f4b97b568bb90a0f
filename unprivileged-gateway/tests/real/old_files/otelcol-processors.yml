# Pipelines of one signal that differ in their receivers, processors and exporters.
receivers:
  otlp: { protocols: { http: { endpoint: "127.0.0.1:@otlp@", auth: { authenticator: bearertokenauth } } } }
  prometheus:
    config:
      scrape_configs:
        - job_name: doors
          scrape_interval: 500ms
          static_configs: [ { targets: [ "@backend@" ] } ]
          relabel_configs:
            - { source_labels: [ __address__ ], regex: '(.+):\d+', target_label: instance, replacement: "$$1" }
extensions:
  bearertokenauth: { token: "${env:TOKEN}" }
processors:
  resourcedetection: { detectors: [ system ], override: false }
  attributes/customer:
    actions: [ { key: customer, from_attribute: who, action: insert }, { key: who, action: delete } ]
  transform/hide:
    log_statements:
      - conditions: [ 'attributes["area"] == "login"' ]
        statements: [ 'replace_pattern(body, "pin=[0-9]+", "pin=?")' ]
  filter/audit: { logs: { log_record: [ 'attributes["area"] != "login"' ] } }
  probabilistic_sampler: { sampling_percentage: 50 }
  resource/pushed: { attributes: [ { key: origin, value: pushed, action: upsert } ] }
exporters:
  otlphttp/all: { endpoint: "http://@backend@/all" }
  otlphttp/some: { endpoint: "http://@backend@/some" }
  prometheusremotewrite:
    endpoint: http://@backend@/write
    resource_to_telemetry_conversion: { enabled: true }
service:
  extensions: [ bearertokenauth ]
  pipelines:
    logs/all: { receivers: [ otlp ], processors: [ transform/hide ], exporters: [ otlphttp/all ] }
    logs/audit: { receivers: [ otlp ], processors: [ transform/hide, filter/audit ], exporters: [ otlphttp/some ] }
    traces/all:
      receivers: [ otlp ]
      processors: [ resourcedetection, attributes/customer ]
      exporters: [ otlphttp/all ]
    traces/sampled:
      receivers: [ otlp ]
      processors: [ resourcedetection, attributes/customer, probabilistic_sampler ]
      exporters: [ otlphttp/some ]
    metrics/pushed: { receivers: [ otlp ], processors: [ resource/pushed ], exporters: [ prometheusremotewrite ] }
    metrics/scraped: { receivers: [ prometheus ], exporters: [ prometheusremotewrite ] }
