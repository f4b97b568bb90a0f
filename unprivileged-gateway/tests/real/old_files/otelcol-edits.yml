receivers:
  otlp: { protocols: { http: { endpoint: "127.0.0.1:@otlp@", max_request_body_size: 33554432 } } }
processors:
  attributes:
    actions:
      - { key: service.name, action: delete }
      - { key: shard, value: 3, action: upsert }
      - { key: audited, value: true, action: insert }
      - { key: customer, from_attribute: who, action: insert }
  resource:
    attributes:
      - { key: site, value: north, action: insert }
  filter:
    traces: { span: [ 'resource.attributes["service.name"] == "lab"' ] }
    metrics: { exclude: { match_type: regexp, metric_names: [ ".*_created" ] } }
  transform:
    error_mode: ignore
    log_statements:
      - merge_maps(log.cache, ParseJSON(log.body), "upsert") where IsMatch(log.body, "^\\{")
      - set(log.attributes["status"], Int(log.cache["status"])) where log.cache["status"] != nil
      - set(log.severity_number, SEVERITY_NUMBER_ERROR) where log.attributes["status"] >= 500
  tail_sampling:
    decision_wait: 1s
    num_traces: 1000
    policies:
      - { name: quarter, type: probabilistic, probabilistic: { sampling_percentage: 25 } }
      - name: chosen
        type: and
        and:
          and_sub_policy:
            - { name: who, type: string_attribute, string_attribute: { key: who, values: [ "7", c9 ] } }
            - { name: failed, type: status_code, status_code: { status_codes: [ ERROR ] } }
exporters:
  otlphttp: { endpoint: "http://@backend@/@side@" }
service:
  telemetry: { metrics: { level: none } }
  pipelines:
    logs: { receivers: [ otlp ], processors: [ transform, attributes, resource ], exporters: [ otlphttp ] }
    traces: { receivers: [ otlp ], processors: [ filter, attributes, tail_sampling ], exporters: [ otlphttp ] }
    metrics: { receivers: [ otlp ], processors: [ filter, attributes ], exporters: [ otlphttp ] }
