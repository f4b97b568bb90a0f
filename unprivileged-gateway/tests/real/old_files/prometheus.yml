# Every job has a setting whose meaning a plain copy of the keys would change.
global:
  scrape_interval: 2s
  scrape_timeout: 2s
  external_labels: { cluster: "${CLUSTER}" }
scrape_configs:
  - &fast
    job_name: fast
    scrape_interval: 500ms
    honor_labels: yes
    static_configs: [ { targets: [ "@backend@" ], labels: { team: ours } } ]
  - <<: *fast
    job_name: merged
    metric_relabel_configs: [ { source_labels: [ __name__ ], regex: doors_open, action: keep } ]
  - job_name: paths
    scrape_interval: 1s
    static_configs:
      - { targets: [ "@backend@" ], labels: { __metrics_path__: /other, team: ours } }
  - job_name: probes
    scrape_interval: 1s
    metrics_path: /probe
    params: { module: [ open ] }
    static_configs: [ { targets: [ "https://shop.example.org/door", switch.example.org ] } ]
    relabel_configs:
      - { source_labels: [ __address__ ], target_label: __param_target }
      - { source_labels: [ __param_target ], target_label: instance }
      - { target_label: __address__, replacement: "@backend@" }
  - job_name: listed
    scrape_interval: 1s
    file_sd_configs: [ { files: [ "targets/*.json" ] } ]
remote_write:
  - url: http://@backend@/@side@/write
    headers: { X-Scope-OrgID: shop }
    queue_config: { batch_send_deadline: 100ms }
    metadata_config: { send: false }
    write_relabel_configs:
      - { source_labels: [ __name__ ], regex: "scrape_(duration_seconds|series_added)", action: drop }
      - { regex: colour, action: labeldrop }
