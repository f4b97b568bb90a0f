//! Runs the queries of Alloy's dashboards and alerts against a Prometheus that scrapes the gateway.
//!
//! Each dashboard begins with drop-down lists, each filled from one metric and filtered by the lists before it. One
//! empty list leaves the whole dashboard empty, and an alert on a missing metric never fires. So every list must have
//! entries, and every alert must find its metrics and not fire.

use super::TIMEOUT;
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::prometheus::{Prometheus, binary, encoded};
use e2e::{eventually, free_address};
use loadgen::{Protocol, Signal};
use std::collections::BTreeMap;

const RUNNING: &str = "alloy_component_controller_running_components";

/// The variables of all dashboards with the tag `alloy-mixin`, each as name, metric, label, and the variables that
/// filter it.
const LISTS: [(&str, &str, &str, &[&str]); 7] = [
    ("cluster", RUNNING, "cluster", &[]),
    ("namespace", RUNNING, "namespace", &["cluster"]),
    ("job", RUNNING, "job", &["cluster", "namespace"]),
    ("instance", RUNNING, "instance", &["cluster", "namespace", "job"]),
    (
        "component",
        "prometheus_remote_write_wal_samples_appended_total",
        "component_id",
        &["cluster", "namespace", "instance"],
    ),
    (
        "url",
        "prometheus_remote_storage_sent_batch_duration_seconds_sum",
        "url",
        &["cluster", "namespace", "instance", "component"],
    ),
    ("loki", "loki_write_sent_bytes_total", "host", &["cluster", "namespace", "job", "instance"]),
];

/// The query of a panel that subtracts two metrics, and is empty if their labels differ.
const DELAY: &str = "sum by (instance, component_id) (prometheus_remote_storage_highest_timestamp_in_seconds - \
    ignoring(url, remote_name) group_right(instance) prometheus_remote_storage_queue_highest_sent_timestamp_seconds)";

/// Returns each alert's name, condition and required metrics. The cluster alerts must not fire without a cluster.
fn alerts() -> Vec<(String, String, Vec<String>)> {
    let peers = "sum without (state) (cluster_node_peers)";
    let group = "cluster, namespace, job, cluster_name";
    let drift =
        format!("count by ({group}) (count by (sha256, {group}) (alloy_config_hash{{cluster_name!=\"\"}})) > 1");
    let conflicts = "rate(cluster_node_gossip_received_events_total{event=\"node_conflict\"}[2m]) > 0";
    let slow = "alloy_component_evaluation_slow_seconds";
    let alerts = [
        ("ClusterNotConverging", format!("stddev by ({group}) ({peers}) != 0"), None),
        (
            "ClusterNodeCountMismatch",
            format!("{peers} != on ({group}) group_left count by ({group}) (cluster_node_info)"),
            None,
        ),
        ("ClusterNodeUnhealthy", "cluster_node_gossip_health_score > 0".into(), None),
        ("ClusterNodeNameConflict", conflicts.into(), None),
        ("ClusterNodeStuckTerminating", "cluster_node_peers{state=\"terminating\"} > 0".into(), None),
        ("ClusterConfigurationDrift", drift, Some("alloy_config_hash")),
        ("SlowComponentEvaluations", format!("rate({slow}[10m]) > 0"), Some(slow)),
        ("UnhealthyComponents", format!("sum by (job) ({RUNNING}{{health_type!=\"healthy\"}}) > 0"), Some(RUNNING)),
    ];
    let needs = |metric: Option<&str>| metric.map(str::to_owned).into_iter().collect();
    let mut alerts: Vec<_> =
        alerts.into_iter().map(|(name, when, need)| (name.to_owned(), when, needs(need))).collect();
    let sides = [
        ("ReceiverRefused", "receiver_accepted", "receiver_refused"),
        ("ExporterFailed", "exporter_sent", "exporter_send_failed"),
    ];
    for (name, items) in [("Spans", "spans"), ("Metrics", "metric_points"), ("Logs", "log_records")] {
        for (side, good, bad) in sides {
            let good = format!("otelcol_{good}_{items}_total");
            let bad = format!("otelcol_{bad}_{items}_total");
            let rate = |metric: &str| format!("sum by (job) (rate({metric}[1m]))");
            let share = format!("{0} / ({0} + {1}) < 0.95", rate(&good), rate(&bad));
            // The test's only OTLP exporter receives spans, so only its span metrics are required.
            let there = side == "ReceiverRefused" || items == "spans";
            alerts.push((format!("Otelcol{side}{name}"), share, if there { vec![good, bad] } else { Vec::new() }));
        }
    }
    alerts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn alloys_dashboards_have_values_for_their_variables_and_its_alerts_do_not_fire() {
    let Some(binary) = binary("alloys_dashboards_have_values_for_their_variables_and_its_alerts_do_not_fire") else {
        return;
    };
    let sink = sink().await;
    let at = free_address();
    let gateway = free_address();
    let mut setup =
        Setup::default().loki("logs", sink.loki, "").otlp("tempo", sink.otlp_grpc, "signals: [ traces, metrics ]");
    setup.http = gateway;
    // Send the gateway's own metrics too, so that the remote write metrics have data.
    setup.extra = format!(
        "  remote_write: {{ prometheus: {{ url: \"http://{at}/api/v1/write\" }} }}\n\
         scrape: {{ self: {{ interval: 1s }} }}\n"
    );
    let config = format!(
        "scrape_configs: [ {{ job_name: monitoring/bulkhead, scrape_interval: 1s, scrape_timeout: 1s, static_configs: \
         [ {{ targets: [ \"{gateway}\" ], labels: {{ cluster: c1, namespace: monitoring, pod: bulkhead-0 }} }} ] }} ]"
    );
    let prometheus = Prometheus::start(&binary, &setup.scratch.path().join("prometheus"), &config, at);
    let _gateway = setup.start();
    for signal in [Signal::Logs, Signal::Traces] {
        Load::new(&setup, Protocol::Grpc, signal).records(100).send().await.assert_complete_and_once(&sink);
    }
    let mut chosen: BTreeMap<&str, String> = BTreeMap::new();
    for (list, metric, label, narrowed) in LISTS {
        // The variable `component` filters by the label `component_id`. The others use their own names.
        let filter =
            |name: &&str| format!("{}=\"{}\"", if *name == "component" { "component_id" } else { name }, chosen[name]);
        let filters: Vec<String> = narrowed.iter().map(filter).collect();
        let path =
            format!("/api/v1/label/{label}/values?match[]={}", encoded(&format!("{metric}{{{}}}", filters.join(","))));
        let first = eventually(&format!("an entry in the list `{list}`: {metric} by {label}"), TIMEOUT, || {
            let entries = prometheus.send_request(&path).expect("query Prometheus");
            entries
                .as_array()?
                .iter()
                .filter_map(|entry| entry.as_str())
                .find(|entry| !entry.is_empty())
                .map(str::to_owned)
        });
        chosen.insert(list, first);
    }
    assert!(chosen["component"].starts_with("prometheus.remote_write."), "{chosen:?}");
    eventually("the panel `WAL delay`", TIMEOUT, || prometheus.query(DELAY).expect(DELAY).pop());
    // Rates need two scrapes after the load.
    eventually("the rate query has a result", TIMEOUT, || {
        prometheus.query("rate(otelcol_receiver_accepted_spans_total[1m])").ok()?.pop()
    });
    for (alert, expression, needs) in alerts() {
        for metric in needs {
            let series = prometheus.query(&metric).unwrap_or_else(|e| panic!("{metric}: {e}"));
            assert!(!series.is_empty(), "{alert} can never fire: {metric} is missing");
        }
        let firing = prometheus.query(&expression).unwrap_or_else(|e| panic!("{alert}: {expression}: {e}"));
        assert!(firing.is_empty(), "{alert} fires although the gateway is healthy: {firing:?}");
    }
}
