# Tests for promtool, with a gateway that triggers every alert and a healthy cluster of two. Prometheus generates the
# `ALERTS` series from its rules.
rule_files: [ ../bulkhead/files/rules/bulkhead.yaml, ../bulkhead/files/rules/incidents.yaml ]
evaluation_interval: 1m
tests:
  - name: each alert fires
    interval: 1m
    input_series:
      - { series: 'cluster_node_peers{instance="a", job="gw", cluster_name="c", state="participant"}', values: "2x60" }
      - { series: 'cluster_node_peers{instance="a", job="gw", cluster_name="c", state="terminating"}', values: "1x60" }
      - { series: 'cluster_node_peers{instance="b", job="gw", cluster_name="c", state="participant"}', values: "1x60" }
      - { series: 'cluster_node_info{instance="a", job="gw", cluster_name="c", state="participant"}', values: "1x60" }
      - { series: 'cluster_node_info{instance="b", job="gw", cluster_name="c", state="viewer"}', values: "1x60" }
      - { series: 'cluster_node_gossip_health_score{instance="a", job="gw", cluster_name="c"}', values: "1x60" }
      - { series: 'cluster_node_gossip_received_events_total{instance="a", job="gw", cluster_name="c", event="node_conflict"}', values: "0+1x60" }
      - { series: 'alloy_config_hash{instance="a", job="gw", cluster_name="c", sha256="1"}', values: "1x60" }
      - { series: 'alloy_config_hash{instance="b", job="gw", cluster_name="c", sha256="2"}', values: "1x60" }
      - { series: 'bulkhead_cluster_targets{instance="a", job="gw", cluster_name="c"}', values: "10x60" }
      - { series: 'bulkhead_cluster_targets_owned{instance="a", job="gw", cluster_name="c"}', values: "9x60" }
      - { series: 'bulkhead_cluster_targets{instance="c", job="gw", cluster_name="d"}', values: "10x60" }
      - { series: 'bulkhead_cluster_targets_owned{instance="c", job="gw", cluster_name="d"}', values: "6x60" }
      - { series: 'bulkhead_cluster_targets_owned{instance="d", job="gw", cluster_name="d"}', values: "5x60" }
      - { series: 'bulkhead_certificate_expiry_timestamp_seconds{instance="a", job="gw", component="http.tls", file="f"}', values: "172800x60" }
      - { series: 'alloy_component_controller_running_components{instance="a", job="gw", health_type="unhealthy"}', values: "1x60" }
      - { series: 'alloy_component_evaluation_slow_seconds{instance="a", job="gw"}', values: "0+60x60" }
      - { series: 'otelcol_receiver_accepted_spans_total{instance="a", job="gw", transport="grpc"}', values: "0+90x60" }
      - { series: 'otelcol_receiver_refused_spans_total{instance="a", job="gw", transport="grpc"}', values: "0+10x60" }
      - { series: 'otelcol_receiver_accepted_metric_points_total{instance="a", job="gw", transport="grpc"}', values: "0+90x60" }
      - { series: 'otelcol_receiver_refused_metric_points_total{instance="a", job="gw", transport="grpc"}', values: "0+10x60" }
      - { series: 'otelcol_receiver_accepted_log_records_total{instance="a", job="gw", transport="grpc"}', values: "0+90x60" }
      - { series: 'otelcol_receiver_refused_log_records_total{instance="a", job="gw", transport="grpc"}', values: "0+10x60" }
      - { series: 'otelcol_exporter_sent_spans_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+90x60" }
      - { series: 'otelcol_exporter_send_failed_spans_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+10x60" }
      - { series: 'otelcol_exporter_sent_metric_points_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+90x60" }
      - { series: 'otelcol_exporter_send_failed_metric_points_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+10x60" }
      - { series: 'otelcol_exporter_sent_log_records_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+90x60" }
      - { series: 'otelcol_exporter_send_failed_log_records_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+10x60" }
      - { series: 'bulkhead_wal_fill_ratio{instance="a", job="gw", signal="logs"}', values: "0.9x60" }
      - { series: 'bulkhead_wal_fill_ratio{instance="a", job="gw", signal="quarantine"}', values: "0.9x60" }
      - { series: 'bulkhead_wal_open{instance="a", job="gw", signal="logs"}', values: "0x60" }
      - { series: 'bulkhead_wal_damage_total{instance="a", job="gw", signal="logs", kind="damaged_records"}', values: "0x29 3x30" }
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="metrics", rule="scrape_full"}', values: "0x29 3x30" }
      - { series: 'bulkhead_fleet_lost_backlog_bytes{instance="a", job="gw", node="spot-1"}', values: "814014x60" }
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="box-1"}', values: "1x60" }
      - { series: 'bulkhead_destination_unaccounted_records_total{instance="a", job="gw", destination="otlp/t", signal="logs"}', values: "3x60" }
      - { series: 'bulkhead_sampling_kept_traces_total{instance="a", job="gw", destination="otlp/t", policy="_memory"}', values: "0+5x60" }
      - { series: 'bulkhead_sampling_oldest_undecided_seconds{instance="a", job="gw", destination="otlp/t", signal="traces"}', values: "0+60x60" }
      - { series: 'bulkhead_kubernetes_pod_wait_seconds{instance="a", job="gw"}', values: "0+60x60" }
      - { series: 'bulkhead_kubernetes_without_pods{instance="a", job="gw"}', values: "0x60" }
      - { series: 'bulkhead_orphaned_wal_records{instance="a", job="gw", cluster_name="c", node="gateway-4"}', values: "7x60" }
      - { series: 'bulkhead_oldest_waiting_seconds{instance="a", job="gw", signal="logs", destination="loki/logs"}', values: "300x60" }
      - { series: 'prometheus_remote_storage_queue_highest_timestamp_seconds{instance="a", job="gw", remote_name="m", url="u"}', values: "10000x60" }
      - { series: 'prometheus_remote_storage_queue_highest_sent_timestamp_seconds{instance="a", job="gw", remote_name="m", url="u"}', values: "9000x60" }
      - { series: 'bulkhead_destination_suspect_records{instance="a", job="gw", destination="loki/logs"}', values: "1x60" }
      - { series: 'bulkhead_destination_refused{instance="a", job="gw", destination="loki/logs"}', values: "1x60" }
      - { series: 'bulkhead_destination_refusal_status{instance="a", job="gw", destination="loki/logs", url="http://loki/push"}', values: "400x60" }
      - { series: 'bulkhead_destination_quarantine_full{instance="a", job="gw", destination="loki/logs"}', values: "1x60" }
      - { series: 'bulkhead_quarantined_records_total{instance="a", job="gw", signal="logs", destination="loki/logs", reason="refused"}', values: "0x29 1x30" }
      - { series: 'bulkhead_waiting_records{instance="a", job="gw", signal="logs", destination="loki/old"}', values: "5x60" }
      - { series: 'bulkhead_destination_configured{instance="a", job="gw", destination="loki/old"}', values: "0x60" }
      - { series: 'alloy_config_last_load_successful{instance="a", job="gw"}', values: "0x60" }
      - { series: 'bulkhead_scrapes_missed_total{instance="a", job="gw", reason="late"}', values: "0+1x60" }
      - { series: 'bulkhead_profile_pull_up{instance="a", job="gw", scrape_job="profiles/cpu", program="shop/cart"}', values: "0x60" }
      - { series: 'bulkhead_fleet_node_down{instance="a", job="gw", node="node-2"}', values: "1x60" }
      - { series: 'bulkhead_cluster_targets{instance="e", job="gw", cluster_name="gone"}', values: "1x10" }
      - { series: 'bulkhead_probe_connected{instance="a", job="gw"}', values: "0x60" }
      - { series: 'bulkhead_probe_sampling_unavailable{instance="a", job="gw"}', values: "1x60" }
      - { series: 'bulkhead_probe_samples_total{instance="a", job="gw", cpu="0"}', values: "0+1000x60" }
      - { series: 'bulkhead_probe_samples_lost_total{instance="a", job="gw", cause="ring"}', values: "0+50x60" }
      - { series: 'bulkhead_probe_gaps_total{instance="a", job="gw", stream="stacks"}', values: "0x29 1x30" }
      - { series: 'bulkhead_probe_log_backlog_bytes{instance="a", job="gw", place="files"}', values: "50000000x60" }
      - { series: 'bulkhead_probe_log_backlog_bytes{instance="a", job="gw", place="deleted_files"}', values: "50000000x60" }
      - { series: 'bulkhead_open_incidents{instance="a", job="gw", service_name="cart"}', values: "1x60" }
      - { series: 'bulkhead_problems{instance="a", job="gw", kind="file_skipped"}', values: "1x60" }
    promql_expr_test:
      # test_monitoring.py compares this number with the rules.
      - { expr: 'count(count by (alertname) (ALERTS{alertstate="firing"}))', eval_time: 32m, exp_samples: [ { labels: "{}", value: 49 } ] }

  - name: no alert fires on a healthy cluster
    interval: 1m
    input_series:
      - { series: 'cluster_node_peers{instance="a", job="gw", cluster_name="c", state="participant"}', values: "2x60" }
      - { series: 'cluster_node_peers{instance="b", job="gw", cluster_name="c", state="participant"}', values: "2x60" }
      - { series: 'cluster_node_peers{instance="a", job="gw", cluster_name="c", state="terminating"}', values: "0x60" }
      - { series: 'cluster_node_peers{instance="b", job="gw", cluster_name="c", state="terminating"}', values: "0x60" }
      - { series: 'cluster_node_info{instance="a", job="gw", cluster_name="c", state="participant"}', values: "1x60" }
      - { series: 'cluster_node_info{instance="b", job="gw", cluster_name="c", state="participant"}', values: "1x60" }
      - { series: 'cluster_node_gossip_health_score{instance="a", job="gw", cluster_name="c"}', values: "0x60" }
      - { series: 'cluster_node_gossip_received_events_total{instance="a", job="gw", cluster_name="c", event="node_conflict"}', values: "0x60" }
      - { series: 'alloy_config_hash{instance="a", job="gw", cluster_name="c", sha256="1"}', values: "1x60" }
      - { series: 'alloy_config_hash{instance="b", job="gw", cluster_name="c", sha256="1"}', values: "1x60" }
      - { series: 'alloy_component_controller_running_components{instance="a", job="gw", health_type="healthy"}', values: "9x60" }
      - { series: 'alloy_component_controller_running_components{instance="a", job="gw", health_type="unhealthy"}', values: "0x60" }
      - { series: 'alloy_component_evaluation_slow_seconds{instance="a", job="gw"}', values: "0x60" }
      - { series: 'bulkhead_cluster_targets{instance="a", job="gw", cluster_name="c"}', values: "10x60" }
      - { series: 'bulkhead_cluster_targets{instance="b", job="gw", cluster_name="c"}', values: "10x60" }
      - { series: 'bulkhead_cluster_targets_owned{instance="a", job="gw", cluster_name="c"}', values: "6x60" }
      - { series: 'bulkhead_cluster_targets_owned{instance="b", job="gw", cluster_name="c"}', values: "4x60" }
      - { series: 'bulkhead_certificate_expiry_timestamp_seconds{instance="a", job="gw", component="http.tls", file="f"}', values: "7776000x60" }
      # Without traffic, the ratio is 0 / 0.
      - { series: 'otelcol_receiver_accepted_spans_total{instance="a", job="gw", transport="grpc"}', values: "0x60" }
      - { series: 'otelcol_receiver_refused_spans_total{instance="a", job="gw", transport="grpc"}', values: "0x60" }
      - { series: 'otelcol_exporter_sent_spans_total{instance="a", job="gw", exporter="otlp/t"}', values: "0+90x60" }
      - { series: 'otelcol_exporter_send_failed_spans_total{instance="a", job="gw", exporter="otlp/t"}', values: "0x60" }
      - { series: 'bulkhead_wal_fill_ratio{instance="a", job="gw", signal="logs"}', values: "0.1x60" }
      - { series: 'bulkhead_wal_open{instance="a", job="gw", signal="logs"}', values: "1x60" }
      - { series: 'bulkhead_wal_damage_total{instance="a", job="gw", signal="logs", kind="damaged_records"}', values: "3x60" }
      # These drops are intentional, or are data that an OTLP backend cannot accept.
      - { series: 'bulkhead_destination_dropped_records_total{instance="a", job="gw", signal="logs", destination="loki/logs", rule="intake_off"}', values: "0+9x60" }
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="metrics", rule="scrape_full"}', values: "3x60" }
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="logs", rule="intake_off"}', values: "0+9x60" }
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="metrics", rule="write_relabel"}', values: "0+9x60" }
      - { series: 'bulkhead_destination_refused{instance="a", job="gw", destination="loki/logs"}', values: "0x60" }
      - { series: 'bulkhead_destination_refusal_status{instance="a", job="gw", destination="loki/logs", url="http://loki/push"}', values: "0x60" }
      - { series: 'bulkhead_destination_quarantine_full{instance="a", job="gw", destination="loki/logs"}', values: "0x60" }
      # The local view keeps the last minutes intentionally.
      - { series: 'bulkhead_oldest_waiting_seconds{instance="a", job="gw", signal="logs", destination="view/local"}', values: "900x60" }
      - { series: 'bulkhead_oldest_waiting_seconds{instance="a", job="gw", signal="logs", destination="edge/core"}', values: "170x60" }
      - { series: 'bulkhead_allowed_delay_seconds{instance="a", job="gw", signal="logs", destination="edge/core"}', values: "60x60" }
      - { series: 'bulkhead_oldest_waiting_seconds{instance="a", job="gw", signal="logs", destination="loki/logs"}', values: "1x60" }
      # Nothing has been sent yet, so there is no lag to measure.
      - { series: 'prometheus_remote_storage_queue_highest_timestamp_seconds{instance="a", job="gw", remote_name="m", url="u"}', values: "10000x60" }
      - { series: 'prometheus_remote_storage_queue_highest_sent_timestamp_seconds{instance="a", job="gw", remote_name="m", url="u"}', values: "0x60" }
      - { series: 'bulkhead_destination_suspect_records{instance="a", job="gw", destination="loki/logs"}', values: "0x60" }
      - { series: 'bulkhead_waiting_records{instance="a", job="gw", signal="logs", destination="loki/logs"}', values: "5x60" }
      - { series: 'bulkhead_destination_configured{instance="a", job="gw", destination="loki/logs"}', values: "1x60" }
      - { series: 'alloy_config_last_load_successful{instance="a", job="gw"}', values: "1x60" }
      - { series: 'bulkhead_scrapes_missed_total{instance="a", job="gw", reason="late"}', values: "1x60" }
      - { series: 'bulkhead_profile_pull_up{instance="a", job="gw", scrape_job="profiles/cpu", program="shop/cart"}', values: "0x60" }
      - { series: 'bulkhead_profile_pull_up{instance="b", job="gw", scrape_job="profiles/cpu", program="shop/cart"}', values: "1x60" }
      - { series: 'bulkhead_probe_connected{instance="a", job="gw"}', values: "1x60" }
      - { series: 'bulkhead_probe_sampling_unavailable{instance="a", job="gw"}', values: "0x60" }
      - { series: 'bulkhead_probe_samples_total{instance="a", job="gw", cpu="0"}', values: "0+1000x60" }
      - { series: 'bulkhead_probe_samples_lost_total{instance="a", job="gw", cause="ring"}', values: "0+5x60" }
      - { series: 'bulkhead_probe_log_backlog_bytes{instance="a", job="gw", place="files"}', values: "50000000x60" }
      - { series: 'bulkhead_probe_log_backlog_bytes{instance="a", job="gw", place="memory"}', values: "4000000x60" }
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="box-1"}', values: "0x60" }
      - { series: 'bulkhead_problems{instance="a", job="gw", kind="file_skipped"}', values: "0x60" }
      # A stranger can cause this problem.
      - { series: 'bulkhead_problems{instance="a", job="gw", kind="sender_refused"}', values: "20x60" }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS)', eval_time: 32m, exp_samples: [] }

  - name: DataDropped ignores the stages of process, and detects a rule's first drop
    interval: 1m
    input_series:
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="logs", rule="debug-lines"}', values: "0+50x60" }
      - { series: 'bulkhead_destination_dropped_records_total{instance="a", job="gw", destination="loki/logs", signal="logs", rule="debug-lines"}', values: "0+50x60" }
      - { series: 'bulkhead_process_dropped_records_total{instance="a", job="gw", signal="logs", rule="debug-lines"}', values: "0+50x60" }
      # The series begins with its only drop.
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="logs", rule="discarded"}', values: "_x20 700x40" }
      # A stage with the name of a rule does not hide that rule's drops.
      - { series: 'bulkhead_dropped_records_total{instance="a", job="gw", signal="logs", rule="max_age"}', values: "0+1x19 120+1x40" }
      - { series: 'bulkhead_process_dropped_records_total{instance="a", job="gw", signal="logs", rule="max_age"}', values: "0+1x60" }
    promql_expr_test:
      - expr: 'sum by (rule) (ALERTS{alertname="DataDropped", alertstate="firing"})'
        eval_time: 15m
        exp_samples: []
      - expr: 'sum by (rule) (ALERTS{alertname="DataDropped", alertstate="firing"})'
        eval_time: 25m
        exp_samples: [ { labels: '{rule="discarded"}', value: 1 }, { labels: '{rule="max_age"}', value: 1 } ]
      - expr: 'ALERTS{alertname="DataDropped", rule="discarded"}'
        eval_time: 35m
        exp_samples: []

  - name: DataDropped ignores the intended drops of a replica that has stopped
    interval: 1m
    input_series:
      - { series: 'bulkhead_dropped_records_total{instance="a", signal="metrics", rule="write_relabel"}', values: "0+10x20 stale" }
      - { series: 'bulkhead_dropped_records_total{instance="a", signal="logs", rule="noise"}', values: "0+10x20 stale" }
      - { series: 'bulkhead_process_dropped_records_total{instance="a", signal="logs", rule="noise"}', values: "0+10x20 stale" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="DataDropped"}', eval_time: 22m, exp_samples: [] }

  - name: DestinationRefusesEverything reports the URL and the status, even while the status changes
    interval: 1m
    input_series:
      - { series: 'bulkhead_destination_refused{instance="a", job="gw", destination="loki/logs"}', values: "1 1 1 0" }
      - { series: 'bulkhead_destination_refusal_status{instance="a", job="gw", destination="loki/logs", url="http://loki/push"}', values: "403 404 400 0" }
      # A TLS error has no status.
      - { series: 'bulkhead_destination_refused{instance="a", job="gw", destination="otlp/t"}', values: "1 1 1 0" }
      - { series: 'bulkhead_destination_refusal_status{instance="a", job="gw", destination="otlp/t", url="https://t"}', values: "0x3" }
    alert_rule_test:
      - alertname: DestinationRefusesEverything
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: gw, destination: loki/logs, url: "http://loki/push" }
            exp_annotations:
              summary: loki/logs (http://loki/push) refuses every request from a with HTTP 400. Run `gateway top` to see the response.
              runbook: docs/alerts.md#destinationrefuseseverything
          - exp_labels: { severity: warning, instance: a, job: gw, destination: otlp/t, url: "https://t" }
            exp_annotations:
              summary: otlp/t (https://t) refuses every request from a. Run `gateway top` to see the response.
              runbook: docs/alerts.md#destinationrefuseseverything
      - { alertname: DestinationRefusesEverything, eval_time: 3m, exp_alerts: [] }

  - name: EdgeSilent fires once for an edge that no member hears, until it returns or is removed
    interval: 1m
    input_series:
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="returns"}', values: "0x4 1x19 0x10" }
      - { series: 'bulkhead_edge_silent{instance="b", job="gw", edge="returns"}', values: "0x5 1x19 0x9" }
      # One member restarts in the meantime.
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="removed"}', values: "1x27 stale" }
      - { series: 'bulkhead_edge_silent{instance="b", job="gw", edge="removed"}', values: "1x14 stale _ _ 1x9 stale" }
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="heard-by-one"}', values: "1x35" }
      - { series: 'bulkhead_edge_silent{instance="b", job="gw", edge="heard-by-one"}', values: "0x35" }
      - { series: 'bulkhead_edge_silent{instance="a", job="gw", edge="short-outage"}', values: "0x9 1x8 0x16" }
      # Another core has an edge of the same name.
      - { series: 'bulkhead_edge_silent{instance="c", job="other", edge="returns"}', values: "0x35" }
    alert_rule_test:
      - { alertname: EdgeSilent, eval_time: 9m, exp_alerts: [] }
      - alertname: EdgeSilent
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, job: gw, edge: returns }
            exp_annotations: { summary: The edge returns does not report to its core., runbook: docs/alerts.md#edgesilent }
          - exp_labels: { severity: warning, job: gw, edge: removed }
            exp_annotations: { summary: The edge removed does not report to its core., runbook: docs/alerts.md#edgesilent }
      - { alertname: EdgeSilent, eval_time: 29m, exp_alerts: [] }
    promql_expr_test:
      - { expr: 'ALERTS{edge="short-outage", alertstate="firing"}', eval_time: 18m, exp_samples: [] }

  - name: removing Alloy, renaming the job and replacing a member leave no alert pending
    interval: 1m
    input_series:
      - { series: 'cluster_node_info{instance="alloy", job="alloy"}', values: "1x2 stale" }
      - { series: 'bulkhead_cluster_targets{instance="a", job="old", cluster_name="c"}', values: "10x2 stale" }
      - { series: 'bulkhead_cluster_targets{instance="a", job="gw", cluster_name="c"}', values: "10x30" }
      - { series: 'bulkhead_cluster_targets_owned{instance="a", job="gw", cluster_name="c"}', values: "6x10 10x19" }
      # This member stops without a staleness marker.
      - { series: 'bulkhead_cluster_targets_owned{instance="b", job="gw", cluster_name="c"}', values: "4x10" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 13m, exp_samples: [] }

  - name: an incident is one alert for all replicas, and ends with its last series
    interval: 1m
    input_series:
      - { series: 'bulkhead_open_incidents{instance="a", job="gw", service_name="cart"}', values: "1 1 stale" }
      - { series: 'bulkhead_open_incidents{instance="b", job="gw", service_name="cart"}', values: "_ 2 1 stale" }
    promql_expr_test:
      - { expr: 'count by (service_name) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [ { labels: '{service_name="cart"}', value: 1 } ] }
      - { expr: ALERTS, eval_time: 3m, exp_samples: [] }
