//! Checks the conversions after which the old program can be turned off, and that each difference is reported.

use super::beside::{report, scraped};
use super::meaning::{LOKI, OTLP, OUT, check, collector};
use super::parts::assert_in;
use convert::{Converted, Input, SourceFormat, Surroundings, convert_with};

const CLIENT: &str = "clients: [ { url: 'http://l' } ]\n";
pub(crate) const PODS: &str = "discovery.kubernetes \"p\" { role = \"pod\" }\nloki.source.kubernetes \"p\" {\n\
    targets = discovery.kubernetes.p.targets\nforward_to = [loki.write.l.receiver]\n}\n";
const EVENTS: &str = "loki.source.kubernetes_events \"e\" { forward_to = [loki.write.l.receiver] }\n";

fn job(labels: &str, stages: &str) -> String {
    format!(
        "scrape_configs: [ {{ job_name: a, static_configs: [ labels: {{ {labels} }} ], \
         pipeline_stages: [{stages}] }} ]\n"
    )
}

fn values(controller: &str, configuration: &str) -> String {
    let content: String = configuration.lines().map(|line| format!("      {line}\n")).collect();
    format!("controller: {{ type: {controller} }}\nalloy:\n  configMap:\n    content: |\n{content}")
}

fn sent_to(url: &str, text: &str) -> Converted {
    let surroundings = Surroundings { dir: "".as_ref(), read: &|_| None, send_to: Some(url) };
    convert_with(surroundings, SourceFormat::Alloy, vec![Input { name: "old".into(), text: text.into() }]).unwrap()
}

#[test]
fn a_pattern_for_dockers_files_becomes_the_containers_and_keeps_their_format() {
    let path = "job: c, __path__: '/var/lib/docker/containers/*/*.log'";
    let decoded = format!("{CLIENT}{}", job(path, "docker: {}"));
    check(&decoded, &["docker: labels: job: c field_labels: {}", "unwrap: true"], &[]);
    assert_in(&report(&decoded), &["--no-cpu --containers"]);
    let parsed = job(path, "json: { expressions: { text: log } }, output: { source: text }");
    check(&format!("{CLIENT}{parsed}"), &["format: json", "line: log", "unwrap: false"], &[]);
    check(&format!("{CLIENT}{}", job(&path.replace("/*/", "/ab*/"), "")), &["unwrap: false"], &["some containers"]);
}

#[test]
fn a_source_moves_to_the_workload_that_can_run_it() {
    let result = check(&values("deployment", &format!("{PODS}{LOKI}")), &["collector: config: ", "logs: pods:"], &[]);
    assert!(result.contains("gateway: enabled: false config: receive: otlp: null"), "{result}");
    for controller in ["daemonset", "deployment"] {
        let result = check(&values(controller, &format!("{PODS}{EVENTS}{LOKI}")), &[], &[]);
        let (gateway, collector) = result.split_once("collector:").unwrap();
        assert!(gateway.contains("events:") && !gateway.contains("pods:"));
        assert!(collector.contains("pods:") && !collector.contains(" events:"));
        assert!(
            result.trim_start().starts_with("send: loki: l: url: http://l/push")
                && result.matches("send:").count() == 1
        );
    }
    let journal = "loki.source.journal \"j\" { forward_to = [loki.write.l.receiver] }\n";
    check(&values("deployment", &format!("{journal}{LOKI}")), &[], &["`logs.journal` reads nothing"]);
}

#[test]
fn the_charts_host_name_stays_the_name_of_the_node() {
    let journal = "loki.source.journal \"j\" {\nlabels = { node = sys.env(\"HOSTNAME\"), pod = constants.hostname }\n\
        forward_to = [loki.write.l.receiver]\n}\n";
    let text = format!("{journal}{LOKI}");
    check(&values("daemonset", &text), &["node: ${K8S_NODE_NAME} pod: ${HOSTNAME}"], &[]);
    check(&text, &["node: ${HOSTNAME} pod: ${HOSTNAME}"], &[]);
}

#[test]
fn a_raised_limit_of_requests_gets_its_memory() {
    let limited = |key: &str| collector(&format!("otlp: {{ protocols: {{ grpc: {{ {key} }} }} }}"), "", OUT, "");
    check(&limited("max_recv_msg_size_mib: 48"), &["budget: 96MiB", "max_request: 48MiB"], &[]);
    check(&limited("max_recv_msg_size_mib: 100"), &["budget: 128MiB", "max_request: 64MiB"], &["above 64 MiB"]);
    check(&limited("endpoint: 'collector:4317'"), &["grpc: 0.0.0.0:4317"], &[]);
}

#[test]
fn a_missing_destination_is_the_first_loss_and_one_flag_adds_it() {
    let promtail = job("app: shop, __path__: /a", "pack: {}");
    assert!(super::alloy(&promtail).losses[0].contains("it has no client"));
    assert_in(&sent_to("http://l:3100/", &promtail).yaml, &["http://l:3100/loki/api/v1/push"]);
    let prometheus = "global: { external_labels: { a: b } }\nrule_files: [ r ]\n\
        alerting: { alertmanagers: [ static_configs: [ targets: [] ] ] }\n\
        scrape_configs: [ { job_name: a, static_configs: [ targets: [ 'localhost:9090' ] ] } ]\n";
    check(prometheus, &[], &["--send-to", "does not evaluate rules"]);
    let done = sent_to("http://u:hunter2@p:9090", prometheus);
    assert_eq!(done.losses, [""; 0]);
    assert_in(&done.yaml, &["http://p:9090/api/v1/write", "localhost:9090"]);
    assert_in(&done.report, &["which then has `global`, `rule_files`.", "--web.enable-remote-write-receiver"]);
    assert!(!done.yaml.contains("external_labels") && !format!("{done:?}").contains("hunter2"), "{done:?}");
}

#[test]
fn added_labels_and_moved_ports_are_reported() {
    let promtail = format!("server: {{ http_listen_port: 9080 }}\n{CLIENT}{}", job("app: shop, __path__: /a", ""));
    assert_in(&report(&promtail), &["`job=\"a\"` and `hostname`", "from the port 9080", "--group adm"]);
    let own =
        "prometheus: { config: { scrape_configs: [ { job_name: a, static_configs: [ targets: [ ':8888' ] ] } ] } }";
    let text = collector(own, "", OUT, "health_check: { endpoint: '0.0.0.0:1234' }").replace("logs:", "metrics:");
    check(&text, &["targets: [ 127.0.0.1:12345 ]"], &[]);
    assert_in(&report(&text), &["health checks move from the port 1234", "from the port 8888", "`:8888`"]);
}

#[test]
fn the_exporter_for_scraping_becomes_a_destination() {
    let exporter = "prometheus: { endpoint: ':8889', namespace: shop, metric_expiration: 10m, \
        add_metric_suffixes: true, resource_to_telemetry_conversion: { enabled: true } }";
    let text = collector(OTLP, "deltatocumulative: {}", exporter, "").replace("logs:", "metrics:");
    check(&text, &["listen: 0.0.0.0:8889 auth: none prefix: shop expire_after: 10m resource_attributes: [ * ]"], &[]);
    check(&text.replace("suffixes: true", "suffixes: false"), &[], &["always get underscores"]);
}

#[test]
fn the_exporters_of_the_host_and_its_containers_keep_their_jobs() {
    let paths =
        "procfs_path = \"/h/proc\"\nsysfs_path = \"/h/sys\"\nrootfs_path = \"/h\"\ntextfile { directory = \"/t\" }";
    check(&scraped("unix", paths), &["job: integrations/unix root: /h proc: /h/proc sys: /h/sys textfile: /t"], &[]);
    let containers = scraped("cadvisor", "docker_only = true");
    check(&containers, &["job: integrations/cadvisor services: false", "docker: relabel: - action: drop"], &[]);
    assert_in(&report(&containers), &["--containers --start-at docker=end"]);
}

#[test]
fn the_names_of_workloads_are_added() {
    let text = collector(OTLP, "k8sattributes: { extract: { metadata: [ k8s.cronjob.name ] } }", OUT, "");
    check(&text, &["attributes: logs: [ k8s.cronjob.name ] traces: [] metrics: []"], &[]);
}

#[test]
fn tail_sampling_moves_to_the_destinations_behind_it() {
    let sampler =
        "tail_sampling: { num_traces: 9, policies: [ { name: a, type: latency, latency: { threshold_ms: 5 } } ] }";
    let text = collector(OTLP, sampler, OUT, "").replace("logs:", "traces:");
    check(&text, &["tail_sampling: policies: - name: a type: latency latency: threshold_ms: 5"], &[]);
    let bypass = "pipelines: { traces/all: { receivers: [otlp], exporters: [otlp_http] },";
    assert!(!check(&text.replace("pipelines: {", bypass), &[], &["it gets all traces"]).contains("policies"));
    check(&text.replace("threshold_ms", "soon"), &[], &["the gateway refuses the result"]);
    let alloy = "otelcol.receiver.otlp \"j\" {\nhttp { }\n\
        output { traces = [otelcol.processor.tail_sampling.t.input] }\n}\n\
        otelcol.processor.tail_sampling \"t\" {\npolicy {\nname = \"a\"\ntype = \"and\"\nand {\n\
        and_sub_policy {\nname = \"b\"\ntype = \"always_sample\"\n}\n}\n}\n\
        output { traces = [otelcol.exporter.otlp.o.input] }\n}\n\
        otelcol.exporter.otlp \"o\" {\nclient { endpoint = \"out:4317\" }\n}\n";
    check(alloy, &["policies: - name: a type: and and: and_sub_policy: - name: b type: always_sample"], &[]);
}

#[test]
fn counts_of_records_become_stages() {
    let text = format!(
        "receivers: {{ {OTLP} }}\nexporters: {{ {OUT} }}\n\
         connectors: {{ count: {{ logs: {{ errors: {{ conditions: [ 'severity_number > 16' ], \
         attributes: [ key: a ] }} }} }} }}\n\
         service: {{ pipelines: {{ logs: {{ receivers: [otlp], exporters: [count] }},\n\
         \x20 metrics: {{ receivers: [count], exporters: [otlp_http] }} }} }}\n"
    );
    let stage = "where: any: [ severity_number > 16 ] metric: name: errors dimensions: [ a ] temporality: delta";
    check(&text, &[stage, "where: source: process"], &[]);
    let metrics = "json: { expressions: { n: n } }, \
        metrics: { a: { type: Counter, source: n, config: { action: add } }, \
        b: { type: Gauge, source: n, config: { action: set } } }";
    let wanted = ["where: n: .+ metric: name: promtail_custom_a type: sum value: n dimensions: [ app, filename ]"];
    check(&format!("{CLIENT}{}", job("app: shop, __path__: /a", metrics)), &wanted, &["`b` was not converted"]);
}

#[test]
fn an_error_in_the_result_is_reported_also_beside_a_variable() {
    let text = "receivers: { prometheus: { config: { scrape_configs: [ { static_configs: [ targets: [a] ], \
        relabel_configs: [ replacement: b ] } ] } } }\n\
        exporters: { otlp: { endpoint: '${env:BACKEND}:4317' } }\n\
        service: { pipelines: { metrics: { receivers: [prometheus], exporters: [otlp] } } }\n";
    check(text, &["${BACKEND}"], &["`replace` needs `target_label`"]);
}
