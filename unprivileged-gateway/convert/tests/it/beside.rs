//! Checks that what is not built in gets a program beside the gateway, and the settings that connect the two.

use super::meaning::{LOKI, MIMIR, OTLP, OUT, check, collector};
use super::parts::assert_in;

/// Returns the report of a file of any format, with single spaces between its words.
pub(crate) fn report(text: &str) -> String {
    super::alloy(text).report.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(crate) fn scraped(kind: &str, settings: &str) -> String {
    format!(
        "prometheus.exporter.{kind} \"e\" {{\n{settings}\n}}\nprometheus.scrape \"s\" {{\n\
         targets = prometheus.exporter.{kind}.e.targets\nforward_to = [prometheus.remote_write.m.receiver]\n}}\n{MIMIR}"
    )
}

#[test]
fn an_embedded_exporter_becomes_a_command_and_a_job_with_its_labels() {
    let redis =
        scraped("redis", "redis_addr = \"r:6379\"\nredis_password = \"hunter2\"\nnamespace = \"it's $x\"\nnew = 1");
    let job = ["targets: [ 127.0.0.1:9121 ]", "job: integrations/redis instance: r:6379"];
    check(&redis, &job, &["scrapes `redis_exporter`", "`new` is not supported (give `redis_exporter`"]);
    let command = "REDIS_PASSWORD=\"$(cat /etc/bulkhead/secrets/prometheus-exporter-redis-e-redis_password)\" \
        redis_exporter --web.listen-address=127.0.0.1:9121 --redis.addr=r:6379 --namespace='it'\\''s $x'";
    assert_in(&report(&redis), &[command, "| runs beside |"]);
    let postgres = scraped("postgres", "data_source_names = [sys.env(\"DSN\")]\ndisable_default_metrics = true");
    let command = "DATA_SOURCE_NAME=\"${DSN}\" postgres_exporter --web.listen-address=127.0.0.1:9187 --disable-default";
    assert_in(&report(&postgres), &[command, "the label `instance` is the address of the exporter"]);
}

#[test]
fn credentials_of_an_exporter_are_never_copied() {
    for (kind, settings) in [
        ("redis", "redis_addr = \"redis://:hunter2@r\""),
        ("postgres", "data_source_names = [\"password=hunter2\", \"b\"]"),
        ("elasticsearch", "address = coalesce(sys.env(\"A\"), \"http://u:hunter2@e\")"),
        ("blackbox", "config = \"hunter2\"\ntarget {\nname = \"a\"\naddress = \"http://a/?key=hunter2\"\n}"),
    ] {
        let done = super::alloy(&scraped(kind, settings));
        assert!(
            !format!("{done:?}").contains("hunter2") && done.report.contains("/etc/bulkhead/secrets/"),
            "{done:#?}"
        );
    }
}

#[test]
fn each_target_of_the_blackbox_exporter_becomes_a_job() {
    let targets = "config_file = \"/b.yml\"\ntarget {\nname = \"shop\"\naddress = \"http://shop\"\nmodule = \"get\"\n\
        labels = { team = \"x\" }\n}\ntarget \"blog\" {\naddress = \"http://blog\"\n}";
    let jobs = [
        "path: /probe params: target: [ http://shop ] module: [ get ] labels: job: integrations/blackbox/shop team: x",
        "params: target: [ http://blog ] labels: job: integrations/blackbox/blog instance: ${HOSTNAME}",
    ];
    check(&scraped("blackbox", targets), &jobs, &["scrapes `blackbox_exporter`"]);
}

#[test]
fn another_receiver_sends_to_the_gateway_and_passes_its_processors() {
    let hide = "attributes: { actions: [ { key: a, action: delete } ] }";
    let pulsar = collector("pulsar: { auth: { password: hunter2 } }", hide, OUT, "");
    check(&pulsar, &["receive: otlp: {}", r"delete_key(log.attributes, \a\)"], &["`pulsar` is not built in"]);
    let file = "endpoint: \"http://127.0.0.1:4318\" service: pipelines: logs/to-bulkhead: receivers: [ pulsar ] \
        exporters: [ otlphttp/bulkhead ]";
    assert_in(&report(&pulsar), &[file, "otelcol-contrib --config OLD_FILE"]);
    let guarded = "otlp: { protocols: { grpc: { endpoint: '0.0.0.0:1', tls: { cert_file: /c, key_file: /k } } } }";
    let both = collector(&format!("{guarded}, pulsar: {{}}"), "", OUT, "").replace("[otlp]", "[otlp, pulsar]");
    assert_in(&report(&both), &["otlp/bulkhead: # add the certificates", "endpoint: \"https://127.0.0.1:1\""]);
}

#[test]
fn a_listener_for_another_receiver_forwards_no_further_signals() {
    let text = collector("filelog: { include: [ /a ] }, zipkin: {}", "", OUT, "")
        .replace("pipelines: {", "pipelines: { traces: { receivers: [zipkin], exporters: [otlp_http] },");
    check(&text, &["http://out protocol: http signals: [ logs ] where: source: files/filelog"], &["`zipkin`"]);
}

#[test]
fn a_receiver_is_not_connected_if_its_records_would_return_to_their_queue() {
    let text = collector(&format!("{OTLP}, pulsar: {{}}"), "", &format!("pulsar: {{}}, {OUT}"), "")
        .replace("pipelines: {", "pipelines: { logs/out: { receivers: [pulsar], exporters: [otlp_http] },");
    check(
        &text,
        &["http://out protocol: http signals: [ logs ] where: source: not: otlp"],
        &["keep its pipelines in a Collector", "exporters.pulsar"],
    );
    assert!(!report(&text).contains("to-bulkhead"));
    let alloy = "otelcol.receiver.otlp \"in\" {\nhttp { }\noutput { logs = [otelcol.exporter.pulsar.k.input] }\n}\n\
        otelcol.exporter.pulsar \"k\" { }\n\
        otelcol.receiver.pulsar \"k\" {\noutput { logs = [otelcol.exporter.otlp.o.input] }\n}\n\
        otelcol.exporter.otlp \"o\" {\nclient { endpoint = \"out:4317\" }\n}\n";
    check(alloy, &[], &["keep it in Alloy", "`otelcol.exporter.pulsar` is not built in"]);
}

#[test]
fn another_exporter_gets_its_records_from_a_destination() {
    let text = collector(OTLP, "", "pulsar: { topic: a }", "");
    check(&text, &["pulsar: endpoint: http://127.0.0.1:14318 protocol: http signals: [ logs ]"], &["`pulsar`"]);
    assert_in(&report(&text), &["endpoint: \"127.0.0.1:14318\"", "[ otlp/from-bulkhead-1 ] exporters: [ pulsar ]"]);
}

#[test]
fn other_sources_of_lines_push_to_the_gateway_if_they_took_the_same_way() {
    let source = |kind: &str, to: &str| format!("loki.source.{kind} \"s\" {{\nforward_to = [loki.{to}.receiver]\n}}\n");
    let step = "loki.process \"p\" {\nstage.drop { expression = \"x\" }\nforward_to = [loki.write.l.receiver]\n}\n";
    let gcplog = source("gcplog", "process.p");
    let gelf = source("gelf", "process.p");
    let losses = ["gcplog` is not built in", "gelf` is not built in"];
    let result = check(&format!("{gcplog}{gelf}{step}{LOKI}"), &["receive: loki: {}", "drop: line: x"], &losses);
    assert!(!result.contains("tenant"), "{result}");
    check(&format!("{gcplog}{}{step}{LOKI}", source("gelf", "write.l")), &[], &[losses[0], "keep it in Alloy"]);
    let promtail = "clients: [ { url: 'http://l' } ]\nscrape_configs: [ { job_name: k, gcplog: { project_id: a } } ]\n";
    check(promtail, &["receive: loki: {}"], &["`gcplog` is not built in"]);
    assert_in(&report(promtail), &["only the jobs `k`", "url: \"http://127.0.0.1:3500/loki/api/v1/push\""]);
}
