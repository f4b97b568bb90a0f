# Bulkhead's alerts, for Prometheus and for the operator's PrometheusRule. docs/alerts.md explains each. The alerts
# in the alloy_* groups have the same names and meanings as in Alloy's mixin, so routes and silences keep working.
groups:
  - name: alloy_clustering
    rules:
      - alert: ClusterNotConverging
        expr: stddev by (cluster, namespace, job, cluster_name) (sum without (state) (cluster_node_peers)) != 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The members of {{ $labels.cluster_name }} report different cluster sizes.
          runbook: docs/alerts.md#clusternotconverging
      - alert: ClusterNodeCountMismatch
        expr: >-
          sum without (state) (cluster_node_peers)
          != on (cluster, namespace, job, cluster_name) group_left
          count by (cluster, namespace, job, cluster_name) (cluster_node_info)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a cluster size of {{ $value }}, which differs from the number of scraped members."
          runbook: docs/alerts.md#clusternodecountmismatch
      - alert: ClusterNodeUnhealthy
        expr: cluster_node_gossip_health_score > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Gossip probes from {{ $labels.instance }} get no response.
          runbook: docs/alerts.md#clusternodeunhealthy
      - alert: ClusterNodeNameConflict
        expr: sum without (event) (rate(cluster_node_gossip_received_events_total{event="node_conflict"}[2m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Two members of {{ $labels.cluster_name }} have the same name.
          runbook: docs/alerts.md#clusternodenameconflict
      - alert: ClusterNodeStuckTerminating
        expr: sum without (state) (cluster_node_peers{state="terminating"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees a member that has been terminating for ten minutes."
          runbook: docs/alerts.md#clusternodestuckterminating
      - alert: ClusterConfigurationDrift
        expr: >-
          count by (cluster, namespace, job, cluster_name) (
            count by (sha256, cluster, namespace, job, cluster_name) (alloy_config_hash{cluster_name!=""})
          ) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The members of {{ $labels.cluster_name }} run different configurations.
          runbook: docs/alerts.md#clusterconfigurationdrift
      - alert: TargetsUnowned
        expr: >-
          max by (cluster, namespace, job, cluster_name) (bulkhead_cluster_targets)
          > sum by (cluster, namespace, job, cluster_name) (bulkhead_cluster_targets_owned)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Some targets of {{ $labels.cluster_name }} are not scraped by any member.
          runbook: docs/alerts.md#targetsunowned
      # Over remote write, the series of a stopped member often have no staleness marker, and last five minutes.
      - alert: TargetsDoubleOwned
        expr: >-
          max by (cluster, namespace, job, cluster_name) (bulkhead_cluster_targets)
          < sum by (cluster, namespace, job, cluster_name)
          (bulkhead_cluster_targets_owned and last_over_time(bulkhead_cluster_targets_owned[150s]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Some targets of {{ $labels.cluster_name }} are scraped by more than one member.
          runbook: docs/alerts.md#targetsdoubleowned
  - name: alloy_controller
    rules:
      - alert: UnhealthyComponents
        expr: sum without (health_type) (alloy_component_controller_running_components{health_type!="healthy"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has unhealthy components ({{ $value }})."
          runbook: docs/alerts.md#unhealthycomponents
      - alert: SlowComponentEvaluations
        expr: sum without (component_id, component_path) (rate(alloy_component_evaluation_slow_seconds[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A component of {{ $labels.instance }} takes more than a minute to apply its settings.
          runbook: docs/alerts.md#slowcomponentevaluations
  - name: alloy_otelcol
    rules:
      - alert: OtelcolReceiverRefusedSpans
        expr: >-
          sum by (cluster, namespace, job, instance) (rate(otelcol_receiver_accepted_spans_total[1m]))
          / sum by (cluster, namespace, job, instance) (
            rate(otelcol_receiver_accepted_spans_total[1m]) + rate(otelcol_receiver_refused_spans_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is refusing more than 5 % of incoming spans."
          runbook: docs/alerts.md#otelcolreceiverrefusedspans
      - alert: OtelcolReceiverRefusedMetrics
        expr: >-
          sum by (cluster, namespace, job, instance) (rate(otelcol_receiver_accepted_metric_points_total[1m]))
          / sum by (cluster, namespace, job, instance) (
            rate(otelcol_receiver_accepted_metric_points_total[1m]) + rate(otelcol_receiver_refused_metric_points_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is refusing more than 5 % of incoming metric points."
          runbook: docs/alerts.md#otelcolreceiverrefusedmetrics
      - alert: OtelcolReceiverRefusedLogs
        expr: >-
          sum by (cluster, namespace, job, instance) (rate(otelcol_receiver_accepted_log_records_total[1m]))
          / sum by (cluster, namespace, job, instance) (
            rate(otelcol_receiver_accepted_log_records_total[1m]) + rate(otelcol_receiver_refused_log_records_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is refusing more than 5 % of incoming log records."
          runbook: docs/alerts.md#otelcolreceiverrefusedlogs
      - alert: OtelcolExporterFailedSpans
        expr: >-
          sum by (cluster, namespace, job, instance, exporter) (rate(otelcol_exporter_sent_spans_total[1m]))
          / sum by (cluster, namespace, job, instance, exporter) (
            rate(otelcol_exporter_sent_spans_total[1m]) + rate(otelcol_exporter_send_failed_spans_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 5 % of the spans sent to {{ $labels.exporter }} are rejected.
          runbook: docs/alerts.md#otelcolexporterfailedspans
      - alert: OtelcolExporterFailedLogs
        expr: >-
          sum by (cluster, namespace, job, instance, exporter) (rate(otelcol_exporter_sent_log_records_total[1m]))
          / sum by (cluster, namespace, job, instance, exporter) (
            rate(otelcol_exporter_sent_log_records_total[1m]) + rate(otelcol_exporter_send_failed_log_records_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 5 % of the log records sent to {{ $labels.exporter }} are rejected.
          runbook: docs/alerts.md#otelcolexporterfailedlogs
      - alert: OtelcolExporterFailedMetrics
        expr: >-
          sum by (cluster, namespace, job, instance, exporter) (rate(otelcol_exporter_sent_metric_points_total[1m]))
          / sum by (cluster, namespace, job, instance, exporter) (
            rate(otelcol_exporter_sent_metric_points_total[1m]) + rate(otelcol_exporter_send_failed_metric_points_total[1m])
          ) < 0.95
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 5 % of the metric points sent to {{ $labels.exporter }} are rejected.
          runbook: docs/alerts.md#otelcolexporterfailedmetrics
  - name: bulkhead_log
    rules:
      - alert: QueueFilling
        expr: bulkhead_wal_fill_ratio{signal!="quarantine"} > 0.3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.signal }} WAL of {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          runbook: docs/alerts.md#queuefilling
      - alert: QueueNearlyFull
        expr: bulkhead_wal_fill_ratio{signal!="quarantine"} > 0.8
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.signal }} WAL of {{ $labels.instance }} is {{ $value | humanizePercentage }} full. Senders are refused at 85 %."
          runbook: docs/alerts.md#queuenearlyfull
      - alert: IntakeClosed
        expr: bulkhead_wal_open == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes to the {{ $labels.signal }} WAL of {{ $labels.instance }} are failing, so new records are refused."
          runbook: docs/alerts.md#intakeclosed
      - alert: WalCorrupted
        expr: sum without (kind) (increase(bulkhead_wal_damage_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Acknowledged records in the {{ $labels.signal }} WAL of {{ $labels.instance }} are damaged."
          runbook: docs/alerts.md#walcorrupted
      - alert: RecordsUnaccounted
        expr: bulkhead_destination_unaccounted_records_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has lost track of {{ $labels.signal }} for {{ $labels.destination }} (records: {{ $value | humanize }})."
          runbook: docs/alerts.md#recordsunaccounted
      # A rule's series appears with its first drop, which increase() does not detect; the `or` does. Each `unless`
      # after it excludes intentional drops. A stage of `process` may have the name of another rule, so a series is
      # excluded only if the stage accounts for all of it.
      - alert: DataDropped
        expr: >-
          sum by (cluster, namespace, job, instance, signal, rule) (
            (
              increase(bulkhead_dropped_records_total[10m]) > 0
              or (bulkhead_dropped_records_total > 0 unless last_over_time(bulkhead_dropped_records_total[1h] offset 10m))
            )
            unless last_over_time(bulkhead_dropped_records_total[10m]) == last_over_time(bulkhead_process_dropped_records_total[10m])
            unless last_over_time(bulkhead_dropped_records_total{rule=~"intake_off|series_not_otlp|write_relabel|native_histograms_off|not_newer|repeated_after_crash"}[10m])
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped undelivered {{ $labels.signal }} (rule: {{ $labels.rule }}, records: {{ $value | humanize }})."
          runbook: docs/alerts.md#datadropped
      - alert: OrphanedWal
        expr: max by (cluster, namespace, job, cluster_name, node) (bulkhead_orphaned_wal_records) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has left the cluster with a backlog on its volume (records: {{ $value | humanize }})."
          runbook: docs/alerts.md#orphanedwal
      - alert: NodeLostWithBacklog
        expr: max by (cluster, namespace, job, node) (bulkhead_fleet_lost_backlog_bytes) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has fallen silent with a backlog of {{ $value | humanize1024 }}B."
          runbook: docs/alerts.md#nodelostwithbacklog
  - name: bulkhead_destinations
    rules:
      - alert: DestinationBehind
        expr: >-
          bulkhead_oldest_waiting_seconds{destination!="view/local"} > 120
          unless bulkhead_oldest_waiting_seconds - bulkhead_allowed_delay_seconds <= 120
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Delivery of {{ $labels.signal }} from {{ $labels.instance }} to {{ $labels.destination }} is {{ $value | humanizeDuration }} behind."
          runbook: docs/alerts.md#destinationbehind
      - alert: RemoteWriteBehind
        expr: >-
          prometheus_remote_storage_queue_highest_timestamp_seconds - prometheus_remote_storage_queue_highest_sent_timestamp_seconds > 120
          and prometheus_remote_storage_queue_highest_sent_timestamp_seconds > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.remote_name }} is {{ $value | humanizeDuration }} behind the newest sample of {{ $labels.instance }}."
          runbook: docs/alerts.md#remotewritebehind
      - alert: DestinationRefusesEverything
        expr: bulkhead_destination_refusal_status and ignoring (url) bulkhead_destination_refused == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.destination }} ({{ $labels.url }}) refuses every request from {{ $labels.instance }}
            {{- if gt $value 0.0 }} with HTTP {{ $value }}{{ end }}. Run `gateway top` to see the response.
          runbook: docs/alerts.md#destinationrefuseseverything
      - alert: DestinationFailsOnRecords
        expr: bulkhead_destination_suspect_records > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.destination }} keeps failing on some records from {{ $labels.instance }} ({{ $value | humanize }}) while it accepts others."
          runbook: docs/alerts.md#destinationfailsonrecords
      - alert: RecordsQuarantined
        expr: sum without (reason) (increase(bulkhead_quarantined_records_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has quarantined {{ $labels.signal }} that {{ $labels.destination }} rejected (records: {{ $value | humanize }})."
          runbook: docs/alerts.md#recordsquarantined
      - alert: QuarantineNearlyFull
        expr: bulkhead_wal_fill_ratio{signal="quarantine"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The quarantine of {{ $labels.instance }} is {{ $value | humanizePercentage }} full. When it fills up, delivery stops for destinations that reject records."
          runbook: docs/alerts.md#quarantinenearlyfull
      - alert: QuarantineFull
        expr: bulkhead_destination_quarantine_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has stopped sending to {{ $labels.destination }} because its quarantine is full."
          runbook: docs/alerts.md#quarantinefull
      - alert: DestinationForgotten
        expr: >-
          bulkhead_waiting_records > 0
          and on (cluster, namespace, job, instance, destination) bulkhead_destination_configured == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.destination }} was removed from the configuration of {{ $labels.instance }}, but its backlog still uses space in the WAL."
          runbook: docs/alerts.md#destinationforgotten
      - alert: TracesNotJudged
        expr: rate(bulkhead_sampling_kept_traces_total{policy=~"_.*"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sends traces to {{ $labels.destination }} that it cannot judge ({{ $labels.policy }})."
          runbook: docs/alerts.md#tracesnotjudged
      - alert: TailSamplingBehind
        expr: bulkhead_sampling_oldest_undecided_seconds > 1200 or bulkhead_sampling_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The tail sampling of {{ $labels.instance }} does not pass records on to {{ $labels.destination }}."
          runbook: docs/alerts.md#tailsamplingbehind
  - name: bulkhead_collecting
    rules:
      # These are the kinds of problems that have no alert of their own, and that a stranger cannot cause.
      - alert: CollectionIncomplete
        expr: >-
          bulkhead_problems{kind=~"restart_needed|credential_unusable|clock_unset|node_failing|cluster_incomplete"} > 0
          or bulkhead_problems{kind=~"probe_stalled|source_inactive|journal_unreadable|container_unread"} > 0
          or bulkhead_problems{kind=~"pattern_unmatched|file_skipped|file_damaged|annotation_ignored"} > 0
          or bulkhead_problems{kind=~"topic_unreadable|topic_behind|messages_invalid|offsets_expired|source_silent"} > 0
          or bulkhead_problems{kind=~"kubernetes_failing|job_unusable|job_without_targets"} > 0
          or bulkhead_problems{kind=~"target_down|metrics_incomplete|stream_limit|destination_warns"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not collect everything that is configured ({{ $labels.kind }})."
          runbook: docs/alerts.md#collectionincomplete
      - alert: ReloadFailed
        expr: alloy_config_last_load_successful == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has rejected its new configuration and is still using the previous one."
          runbook: docs/alerts.md#reloadfailed
      - alert: CertificateExpiring
        expr: bulkhead_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate {{ $labels.file }}, which {{ $labels.instance }} uses for {{ $labels.component }}, expires in {{ $value | humanizeDuration }}."
          runbook: docs/alerts.md#certificateexpiring
      - alert: CertificateExpiring
        expr: bulkhead_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The certificate {{ $labels.file }}, which {{ $labels.instance }} uses for {{ $labels.component }}, has expired or will expire within three days."
          runbook: docs/alerts.md#certificateexpiring
      - alert: ScrapesMissed
        expr: sum without (reason, component_id, component_path) (rate(bulkhead_scrapes_missed_total[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is skipping scrapes because it lacks CPU, memory or WAL space, or because a target is slow."
          runbook: docs/alerts.md#scrapesmissed
      - alert: ProfilePullsFailing
        expr: max by (cluster, namespace, job, scrape_job, program) (bulkhead_profile_pull_up) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.program }} supplies no profiles to the job {{ $labels.scrape_job }}."
          runbook: docs/alerts.md#profilepullsfailing
      - alert: CollectorDown
        expr: max by (cluster, namespace, job, node) (bulkhead_fleet_node_down) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The collector pod of {{ $labels.node }} does not report, so its logs and profiles are not collected."
          runbook: docs/alerts.md#collectordown
      - alert: EdgeSilent
        expr: min by (cluster, namespace, job, edge) (bulkhead_edge_silent) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The edge {{ $labels.edge }} does not report to its core.
          runbook: docs/alerts.md#edgesilent
      # A job can end while its replicas run, and Alloy has the `cluster_*` series too. Neither must fire this alert.
      - alert: ReplicasAbsent
        expr: >-
          count by (cluster, namespace, job, cluster_name) (last_over_time(bulkhead_cluster_targets[6h]))
          unless on (cluster, namespace, cluster_name) bulkhead_cluster_targets
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No member of {{ $labels.cluster_name }} sends its metrics.
          runbook: docs/alerts.md#replicasabsent
      - alert: ProbeDown
        expr: bulkhead_probe_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not connected to its probe, so it collects no pod logs or CPU profiles."
          runbook: docs/alerts.md#probedown
      - alert: ProbeNotSampling
        expr: bulkhead_probe_sampling_unavailable == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "CPU profiles are configured for {{ $labels.instance }}, but its probe cannot sample."
          runbook: docs/alerts.md#probenotsampling
      - alert: ProbeSamplesLost
        expr: >-
          sum by (cluster, namespace, job, instance) (rate(bulkhead_probe_samples_lost_total[5m]))
          / sum by (cluster, namespace, job, instance) (rate(bulkhead_probe_samples_total[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The probe of {{ $labels.instance }} is losing {{ $value | humanizePercentage }} of its stack samples."
          runbook: docs/alerts.md#probesampleslost
      - alert: ProbeGaps
        expr: sum without (stream) (increase(bulkhead_probe_gaps_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Log data or profiles were lost between the probe and the gateway of {{ $labels.instance }}."
          runbook: docs/alerts.md#probegaps
      - alert: PodsUnknown
        expr: bulkhead_kubernetes_pod_wait_seconds + bulkhead_kubernetes_without_pods > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The API server does not report pods to {{ $labels.instance }}, whose records wait or lack their pods."
          runbook: docs/alerts.md#podsunknown
      - alert: LogTailBehind
        expr: sum without (place) (bulkhead_probe_log_backlog_bytes) > 64 * 1024 * 1024
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize1024 }}B of the log files have not yet been synced by {{ $labels.instance }}."
          runbook: docs/alerts.md#logtailbehind
