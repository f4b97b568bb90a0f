//! Converted values have the shape of the manual's, and the report has only what depends on the input.

use convert::{Converted, Input, SourceFormat};

const LOKI: &str = "loki.write \"w\" {\nendpoint {\nurl = \"http://loki/push\"\n}\n}\n";
const OTLP: &str = "otelcol.receiver.otlp \"in\" {\nhttp { }\noutput {\nlogs = [otelcol.exporter.loki.e.input]\n}\n}\n\
    otelcol.exporter.loki \"e\" {\nforward_to = [loki.write.w.receiver]\n}\n";
const PODS: &str = "discovery.kubernetes \"p\" {\nrole = \"pod\"\n}\n\
    loki.source.kubernetes \"p\" {\ntargets = discovery.kubernetes.p.targets\n\
    forward_to = [loki.write.w.receiver]\n}\n";
const MIMIR: &str = "prometheus.remote_write \"m\" {\nendpoint {\nurl = \"http://mimir/push\"\n}\n}\n";

fn converted(files: &[&str]) -> Converted {
    let inputs = files.iter().map(|text| Input { name: "in.yaml".into(), text: (*text).into() });
    convert::convert(SourceFormat::Alloy, inputs.collect()).unwrap_or_else(|unreadable| panic!("{unreadable}"))
}

/// `more` has further lines, of which those that are indented belong to `controller`.
fn release(kind: &str, config: &str, more: &str) -> String {
    format!("alloy:\n  configMap:\n    content: {config:?}\ncontroller:\n  type: {kind}\n{more}\n")
}

fn checks(result: &Converted) -> Vec<&str> {
    let section = result.report.split("## Commands").next().unwrap_or_default();
    section.lines().filter(|line| line.starts_with("- ")).collect()
}

#[test]
fn the_deployment_shares_its_destinations_and_has_a_short_report() {
    let result = converted(&[
        include_str!("../../../../helm/tests/cluster/alloy-gateway.values.yaml"),
        include_str!("../../../../helm/tests/cluster/alloy-collector.values.yaml"),
    ]);

    let (shared, workloads) = result.yaml.split_once("\ngateway:").expect("there is a gateway");
    assert!(shared.contains("line: alloy_json") && shared.contains("pyroscope:"), "{shared}");
    assert!(!workloads.contains("loki:") && !workloads.contains("pyroscope:") && !workloads.contains("local_view"));
    assert!(workloads.contains("remote_write:"));
    assert_eq!(result.trial.matches("collector: bulkhead").count(), 2);
    assert!(result.trial.contains("start_at: end") && !result.yaml.contains("start_at"));

    let checks = checks(&result);
    let position = |words| checks.iter().position(|item| item.contains(words)).expect(words);
    assert!(checks.len() <= 8, "{checks:#?}");
    assert!(position("all Secrets") < position("PodMonitors") && position("six hours") < position("colon"));
}

fn pair(of_gateway: &str, of_collector: &str) -> Converted {
    let [gateway, collector] = [format!("{OTLP}{of_gateway}"), format!("{PODS}{of_collector}")];
    converted(&[&release("deployment", &gateway, ""), &release("daemonset", &collector, "")])
}

#[test]
fn different_destinations_keep_their_records_also_if_the_replicas_deliver_all() {
    let with_password =
        |word: &str| LOKI.replace("url", &format!("basic_auth {{\nusername = \"a\"\npassword = \"{word}\"\n}}\nurl"));
    let result = pair(&with_password("one"), &with_password("two"));

    let (shared, workloads) = result.yaml.split_once("\ngateway:").expect("there is a gateway");
    assert!(shared.contains("w-nodes:") && shared.contains("source: \"pods|"), "{shared}");
    assert!(shared.contains("w-password-2") && workloads.contains("w-password\n"), "{}", result.yaml);
    assert!(workloads.contains("not: \"pods|") && workloads.matches("send:").count() == 1, "{workloads}");
    assert_eq!(result.trial.matches("collector: bulkhead").count(), 2);
}

#[test]
fn a_destination_that_names_its_node_stays_with_the_node_agents() {
    let of_node = LOKI.replace("endpoint", "external_labels = { node = sys.env(\"HOSTNAME\") }\nendpoint");
    assert!(!pair(&of_node, &of_node).yaml.contains("\nsend:"));
}

#[test]
fn nothing_is_copied_that_refers_to_the_old_release() {
    let more = "  podLabels: { app.kubernetes.io/name: alloy, team: a }\n  \
        podAnnotations: { owner: '{{ .Release.Name }}' }\n  \
        affinity: { podAntiAffinity: { required: [ { matchLabels: { app: alloy } } ] } }\n\
        extraObjects: [ { kind: HTTPRoute, metadata: { name: alloy } } ]";
    let result = converted(&[&release("deployment", &format!("{OTLP}{LOKI}"), more)]);

    for copied in ["extraObjects", "kubernetes.io/name", "{{", "podAntiAffinity"] {
        assert!(!result.yaml.contains(copied), "{}", result.yaml);
    }
    assert!(result.yaml.contains("team: a"));
    assert_eq!(result.losses.len(), 2, "{:?}", result.losses);
    assert!(result.losses.iter().any(|loss| loss.contains("the HTTPRoute `alloy`")));
}

#[test]
fn a_receiver_gets_a_second_replica_unless_that_would_scrape_twice() {
    let receives = converted(&[&release("deployment", &format!("{OTLP}{LOKI}"), "")]);
    assert!(receives.yaml.contains("replicas: 2") && receives.losses.is_empty(), "{receives:?}");

    let job = "prometheus.scrape \"a\" {\ntargets = [{ __address__ = \"a:1\" }]\n\
        forward_to = [prometheus.remote_write.m.receiver]\n}\n";
    let scrapes = converted(&[&release("deployment", &format!("{OTLP}{LOKI}{job}{MIMIR}"), "")]);
    assert!(scrapes.yaml.contains("replicas: 1") && scrapes.report.contains("requests fail during every upgrade"));
}

#[test]
fn what_the_author_did_not_write_or_the_old_chart_ignored_is_not_lost() {
    let more = "  volumes: { extraVolumes: [ { name: a } ] }\nextraRbacRules: [ { verbs: [ get ] } ]";
    let alloy = converted(&[&release("deployment", &format!("{OTLP}{LOKI}"), more)]);
    assert_eq!((alloy.losses.len(), alloy.report.matches("ignores it at this place").count()), (0, 2), "{alloy:?}");

    let collector = converted(&["mode: deployment\nconfig:\n  exporters: { otlp: { endpoint: 'tempo:4317' } }\n  \
        service: { pipelines: { traces: { exporters: [ otlp ] } } }\n"]);
    assert!(collector.losses.is_empty() && collector.unverified.is_empty(), "{}", collector.report);
    assert_eq!(checks(&collector).iter().filter(|item| item.contains("jaeger")).count(), 1);
}

#[test]
fn the_defaults_of_the_old_program_are_written_or_reported() {
    let monitors = |arguments: &str| {
        let forward = "forward_to = [prometheus.remote_write.m.receiver]";
        converted(&[&format!("prometheus.operator.servicemonitors \"a\" {{\n{forward}\n{arguments}\n}}\n{MIMIR}")])
    };

    let plain = monitors("");
    assert!(plain.yaml.contains("proxy: \"off\"") && plain.yaml.contains("timeout: 30s"), "{}", plain.yaml);
    assert_eq!(plain.yaml.matches("native_histograms: false").count(), 2);
    assert!(!plain.yaml.contains("files:") && !plain.report.contains("classic buckets"));

    let set = monitors("allow_arbitrary_file_access = false\nscrape {\nscrape_native_histograms = true\n}");
    assert!(set.yaml.contains("files: false") && set.losses.is_empty(), "{set:?}");
    assert!(set.report.contains("classic buckets"));
}

#[test]
fn the_old_port_for_profiles_leads_to_that_of_otlp() {
    let config = "pyroscope.receive_http \"in\" {\nhttp {\nlisten_port = 4040\n}\n\
        forward_to = [pyroscope.write.w.receiver]\n}\npyroscope.write \"w\" {\nendpoint {\nurl = \"http://p\"\n}\n}\n";
    let ports = "alloy:\n  extraPorts: [ { name: profiles, port: 4040, targetPort: 4040 } ]\n";
    let result = converted(&[&release("deployment", config, "").replace("alloy:\n", ports)]);

    assert!(result.yaml.contains("port: 4040\n          targetPort: 4318") && result.losses.is_empty(), "{result:?}");
}
