//! Checks that the clients of Kafka and Event Hubs keep their topics, groups, encodings and credentials.

use super::meaning::{OTLP, OUT, check, collector};

const LOKI: &str = "loki.write \"l\" {\nendpoint { url = \"http://loki/push\" }\n}\n";

#[test]
fn the_collectors_receiver_keeps_its_group_and_its_start() {
    let defaults = "kafka: kafka: brokers: [ localhost:9092 ] tls: off topics: logs: [ otlp_logs ] \
        group: otel-collector encoding: otlp_proto from: now";
    check(&collector("kafka: {}", "", OUT, ""), &[defaults], &[]);

    let keys = "kafka: { brokers: [ 'a:1' ], group_id: g, initial_offset: earliest, tls: { ca_file: /ca }, \
        logs: { topics: [ x, '^y' ], encoding: text }, \
        auth: { sasl: { mechanism: SCRAM-SHA-512, username: u, password: hunter2 } } }";
    let expected =
        ["tls: ca_file: /ca topics: logs: [ x, ^y ] group: g encoding: lines sasl: scram_sha512 basic: user: u"];
    let result = check(&collector(keys, "", OUT, ""), &expected, &[]);
    assert!(!result.contains("hunter2") && !result.contains("from:"), "{result}");
}

#[test]
fn the_collectors_exporter_keeps_its_topics_and_its_keys() {
    let exporter = "kafka: { brokers: [ 'a:1' ], partition_traces_by_id: true, \
        logs: { topic: l, encoding: otlp_json }, \
        producer: { compression: gzip, max_message_bytes: 500000, required_acks: 0 } }";
    let text = collector(OTLP, "", exporter, "")
        .replace("pipelines: {", "pipelines: { traces: { receivers: [otlp], exporters: [kafka] },");
    let expected = ["encoding: otlp_json", "logs: l", "traces: otlp_spans", "key_by_trace: true", "message: 500000B"];
    check(&text, &expected, &[]);
}

#[test]
fn what_is_read_from_a_topic_is_not_written_back_and_passes_only_its_own_processors() {
    let hide = "attributes: { actions: [ { key: a, action: delete } ] }";
    let text = format!(
        "receivers: {{ {OTLP}, kafka: {{}} }}\nprocessors: {{ {hide} }}\nexporters: {{ kafka: {{}}, {OUT} }}\n\
         service: {{ pipelines: {{ logs/in: {{ receivers: [otlp], exporters: [kafka] }}, \
         logs/out: {{ receivers: [kafka], processors: [attributes], exporters: [otlp_http] }} }} }}\n"
    );
    let result = check(&text, &["signal: logs where: source: kafka/kafka"], &[]);
    let (_, to_kafka) = result.rsplit_once("compression: none").unwrap();
    assert!(to_kafka.trim().starts_with("where: source: otlp") || to_kafka.contains("not: kafka/kafka"), "{result}");
}

#[test]
fn another_encoding_or_kerberos_stays_in_the_old_program() {
    for keys in ["logs: { encoding: json }", "auth: { kerberos: { realm: r } }"] {
        check(&collector(&format!("kafka: {{ {keys} }}"), "", OUT, ""), &["receive: otlp: {}"], &["`kafka`"]);
    }
    check(&collector(OTLP, "", "kafka: { logs: { encoding: raw } }", ""), &["http://127.0.0.1:14318"], &["`kafka`"]);
}

#[test]
fn alloys_otelcol_components_are_converted() {
    let text = "otelcol.receiver.kafka \"in\" {\nbrokers = [\"a:1\"]\nprotocol_version = \"2.0.0\"\n\
        authentication {\nplaintext {\nusername = \"u\"\npassword = \"hunter2\"\n}\ntls { }\n}\n\
        output { traces = [otelcol.exporter.kafka.out.input] }\n}\n\
        otelcol.exporter.kafka \"out\" {\nbrokers = [\"b:1\"]\ntraces { topic = \"t\" }\n}\n";
    let source = "in: brokers: [ a:1 ] tls: {} topics: traces: [ otlp_spans ] group: otel-collector";
    check(text, &[source, "send: kafka: out: signals: [ traces ] brokers: [ b:1 ]", "topics: traces: t"], &[]);
}

#[test]
fn lokis_sources_keep_their_groups_labels_and_times() {
    let rules = "loki.relabel \"r\" {\nforward_to = []\nrule {\nsource_labels = [\"__azure_event_hubs_category\"]\n\
        target_label = \"category\"\n}\n}\n";
    let hubs = "loki.source.azure_event_hubs \"aks\" {\nfully_qualified_namespace = \"n.servicebus.windows.net:9093\"\n\
        event_hubs = [\"aks\"]\nrelabel_rules = loki.relabel.r.rules\nuse_incoming_timestamp = true\n\
        authentication { mechanism = \"oauth\" }\nforward_to = [loki.write.l.receiver]\n}\n";
    let expected = [
        "event_hubs: namespace: n.servicebus.windows.net:9093 topics: logs: [ aks ] \
         group: loki.source.azure_event_hubs encoding: azure_resource_logs azuread: {}",
        "source_labels: [ __meta_kafka_category ]",
    ];
    assert!(!check(&format!("{rules}{hubs}{LOKI}"), &expected, &[]).contains("time: receipt"));

    let kafka = "loki.source.kafka \"k\" {\nbrokers = [\"a:1\"]\ntopics = [\"t\"]\nlabels = { job = \"j\" }\n\
        forward_to = [loki.write.l.receiver]\n}\n";
    check(&format!("{kafka}{LOKI}"), &["group: loki.source.kafka encoding: lines", "job: j", "time: receipt"], &[]);
}

#[test]
fn promtails_jobs_are_converted() {
    let job =
        |keys: &str| format!("clients: [ {{ url: 'http://l' }} ]\nscrape_configs: [ {{ job_name: k, {keys} }} ]\n");
    let sasl = "kafka: { brokers: [ 'a:1' ], topics: [ t ], authentication: { type: sasl, \
        sasl_config: { mechanism: PLAIN, user: u, password: hunter2, use_tls: true, ca_file: /ca } } }";
    check(&job(sasl), &["tls: ca_file: /ca topics: logs: [ t ] group: promtail encoding: lines basic: user: u"], &[]);

    let hubs = "azure_event_hubs: { fully_qualified_namespace: 'n.example:9093', connection_string: hunter2, \
        event_hubs: [ h ], group_id: g }";
    let result = check(&job(hubs), &["connection_string_file: /etc/bulkhead/secrets/", "group: g"], &[]);
    assert!(!result.contains("hunter2"));
}
