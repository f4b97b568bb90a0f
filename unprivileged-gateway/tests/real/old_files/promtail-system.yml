server: { http_listen_port: @push@ }
scrape_configs:
  - job_name: system
    static_configs:
      - labels: { job: system, __path__: "@logs@/*.log" }
    pipeline_stages:
      - regex: { expression: "(?P<result>accepted|refused) after (?P<tries>\\d+)" }
      - metrics:
          refusals_total: { type: Counter, source: result, config: { action: inc, value: refused } }
          tries: { type: Histogram, config: { buckets: [ 1, 5 ] } }
  - job_name: containers
    static_configs:
      - labels: { job: containers, __path__: "/var/lib/docker/containers/*/*-json.log" }
    pipeline_stages:
      - docker: {}
