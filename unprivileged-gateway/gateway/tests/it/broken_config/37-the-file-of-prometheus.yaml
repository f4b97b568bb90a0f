global: { scrape_interval: 15s }
scrape_configs:
  - job_name: node
    static_configs: [ { targets: [ "127.0.0.1:9100" ] } ]
remote_write:
  - url: http://mimir:9009/api/v1/push
