//! Checks the conversion of the host exporter, and of the exporters that Alloy and Grafana Agent embed.

use super::beside::{report, scraped};
use super::meaning::check;
use super::parts::assert_in;

fn agent(integrations: &str) -> String {
    format!("metrics: {{ global: {{ remote_write: [ url: 'http://m' ] }} }}\nintegrations: {{ {integrations} }}\n")
}

#[test]
fn the_instance_and_the_collectors_of_host_metrics_are_reported() {
    assert_in(&report(&scraped("unix", "")), &["`instance` is `node.name`", "only the collectors cpu, diskstats"]);
}

#[test]
fn exclusions_of_the_host_exporter_become_stages() {
    let settings = "disable_collectors = [\"ipvs\", \"loadavg\"]\nrootfs_path = \"/\"\n\
        filesystem {\nfs_types_exclude = \"^(tmpfs|nfs)$\"\nmount_timeout = \"5s\"\n}\n\
        netclass { ignored_devices = \"veth\" }";
    let rules = [
        "host: interval: 1m",
        "where: job: integrations/unix drop: name: node_load.*",
        "where: job: integrations/unix drop: name: node_filesystem_.* fstype: (tmpfs|nfs)",
    ];
    check(&scraped("unix", settings), &rules, &[]);
    let result = check(&scraped("unix", "set_collectors = [\"cpu\"]"), &["node_memory_.*"], &[]);
    assert!(!result.contains("node_cpu"), "{result}");
}

#[test]
fn node_exporter_runs_beside_for_what_the_host_metrics_lack() {
    for (settings, flags) in [
        ("enable_collectors = [\"ethtool\"]\ndisable_collectors = [\"cpu\"]", "--collector.ethtool --no-collector.cpu"),
        ("set_collectors = [\"zfs\"]", "--collector.disable-defaults --collector.zfs"),
    ] {
        let text = scraped("unix", settings);
        let job = ["targets: [ 127.0.0.1:9100 ]", "job: integrations/unix instance: ${HOSTNAME}"];
        assert!(!check(&text, &job, &["scrapes `node_exporter`"]).contains("host:"));
        assert_in(&report(&text), &[&format!("node_exporter --web.listen-address=127.0.0.1:9100 {flags}")]);
    }
}

#[test]
fn the_clock_is_collected_by_default_and_systemd_on_request() {
    for (settings, has_timex, has_systemd) in [
        ("", true, false),
        ("enable_collectors = [\"systemd\"]", true, true),
        ("set_collectors = [\"cpu\", \"systemd\"]", false, true),
        ("enable_collectors = [\"systemd\"]\ndisable_collectors = [\"systemd\", \"timex\"]", false, false),
    ] {
        let converted = check(&scraped("unix", settings), &["host:"], &[]);
        let found = ["timex: true", "systemd: true"].map(|key| converted.contains(key));
        assert_eq!(found, [has_timex, has_systemd], "{settings}");
    }
}

#[test]
fn an_exporter_without_a_replacement_stays_in_alloy() {
    let text = scraped("squid", "address = \"s:3128\"");
    let job = ["[ 127.0.0.1:12346 ]", "path: /api/v0/component/prometheus.exporter.squid.e/metrics"];
    check(&text, &job, &["`prometheus.exporter.squid` is not built in"]);
    assert_in(&report(&text), &["Copy `prometheus.exporter.squid.e`", "alloy run"]);
}

#[test]
fn components_of_modules_get_valid_names_beside_the_gateway() {
    let text = "declare \"m\" {\n\
        otelcol.receiver.otlp \"in\" {\nhttp { }\noutput { logs = [otelcol.exporter.pulsar.k.input] }\n}\n\
        otelcol.exporter.pulsar \"k\" { }\n}\nm \"one\" { }\n";
    let wanted = [
        "logs = [otelcol.exporter.pulsar.m_one_k.input]",
        "// Copy m.one/otelcol.exporter.pulsar.k out of its module as otelcol.exporter.pulsar \"m_one_k\"",
    ];
    assert_in(&report(text), &wanted);
}

#[test]
fn the_agents_host_metrics_keep_their_labels_and_rules() {
    let rules = "relabel_configs: [ { source_labels: [ agent_hostname ], target_label: node } ], \
        metric_relabel_configs: [ { regex: cpu, action: labeldrop } ]";
    let text = agent(&format!("labels: {{ site: a }}, node_exporter: {{ enabled: true, {rules} }}"));
    let wanted = [
        "where: job: integrations/node_exporter relabel: - source_labels: [ instance ] target_label: agent_hostname",
        "- source_labels: [ instance ] target_label: instance replacement: $1:12345",
        "- target_label: site replacement: a \
         - source_labels: [ agent_hostname ] target_label: node - regex: cpu",
    ];
    check(&text, &wanted, &[]);
    let named = agent("node_exporter: { enabled: true, instance: cellar }");
    check(&named, &["target_label: instance replacement: cellar"], &[]);
}

#[test]
fn the_agents_integrations_run_beside_as_exporters() {
    let text = agent("statsd_exporter: { enabled: true, listen_udp: ':8125', scrape_interval: 9s, instance: a }");
    let job = ["targets: [ 127.0.0.1:9102 ] interval: 9s", "job: integrations/statsd_exporter instance: a"];
    check(&text, &job, &["scrapes `statsd_exporter`"]);
    assert_in(&report(&text), &["--statsd.listen-udp=:8125"]);
    let host = agent("node_exporter: { enabled: true, enable_collectors: [ zfs ] }");
    check(&host, &["job: integrations/node_exporter instance: ${HOSTNAME}:12345"], &["scrapes `node_exporter`"]);
}

#[test]
fn other_integrations_stay_in_the_agent_and_write_to_the_gateway() {
    let text = agent("vsphere_configs: [ { password: hunter2 } ], redis_exporter: { enabled: true, unheard_of: 1 }");
    let losses = ["`vsphere_configs` is not built in", "`redis_exporter` is not built in"];
    check(&text, &["receive: remote_write: {}", "http://m"], &losses);
    let report = report(&text);
    assert_in(
        &report,
        &["only the integrations `vsphere_configs`, `redis_exporter`", "http://127.0.0.1:9201/api/v1/write"],
    );
    assert!(!report.contains("hunter2"), "{report}");
}
