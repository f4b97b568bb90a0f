# Grafana Agent in static mode.
server: { log_level: info }
metrics:
  wal_directory: /var/lib/agent
  global:
    scrape_interval: 15s
    remote_write:
      - url: https://workspace.example.org/api/v1/write
        azuread: { managed_identity: { client_id: 00000000-0000-0000-0000-000000000000 } }
  configs:
    - name: cluster
      scrape_configs:
        - job_name: front-doors
          kubernetes_sd_configs: [ { role: ingress, namespaces: { names: [ shop ] } } ]
          relabel_configs:
            - { source_labels: [ __address__ ], regex: "(.+)", replacement: "https://${1}", target_label: __param_target }
            - { target_label: __address__, replacement: "blackbox:9115" }
logs:
  positions_directory: /var/lib/agent/positions
  configs:
    - name: pods
      clients: [ { url: "http://loki.example.org/loki/api/v1/push" } ]
      scrape_configs:
        - job_name: pods
          kubernetes_sd_configs: [ { role: pod } ]
          relabel_configs:
            - { source_labels: [ __meta_kubernetes_pod_node_name ], target_label: __host__ }
            - { source_labels: [ __meta_kubernetes_pod_annotation_example_org_owner ], target_label: owner }
            - source_labels: [ __meta_kubernetes_pod_uid ]
              target_label: __path__
              replacement: /var/log/pods/*$1/*/*.log
