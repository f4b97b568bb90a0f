//! Checks that the lines and profiles of pods keep their labels and their selection, or that the difference is
//! reported.

use super::kubernetes::promtail;
use super::meaning::{LOKI, MIMIR, OUT, check, collector};
use super::parts::assert_in;

/// Returns an Alloy file that reads pods with a source of this kind, after these rules.
fn alloy(source: &str, rules: &str) -> String {
    let path = "rule {\ntarget_label = \"__path__\"\nreplacement = \"/var/log/pods/*/*/*.log\"\n}";
    let path = if source == "file" && !rules.contains("__path__") { path } else { "" };
    format!(
        "discovery.kubernetes \"k\" {{ role = \"pod\" }}\ndiscovery.relabel \"r\" {{\n\
         targets = discovery.kubernetes.k.targets\n{rules}\n{path}\n}}\n\
         loki.source.{source} \"s\" {{\ntargets = discovery.relabel.r.output\n\
         forward_to = [loki.write.l.receiver]\n}}\n{LOKI}"
    )
}

#[test]
fn labels_that_pod_logs_gain_are_reported() {
    let filename = "[ __meta_filepath ] target_label: filename replacement: /var/log/pods/$1";
    for text in [promtail("", &[], ""), alloy("file", "")] {
        check(&text, &["labels: [ stream ]", filename], &[]);
    }

    let filelog = collector("filelog: { include: [ /var/log/pods/*/*/*.log ] }", "", OUT, "");
    assert_in(&super::alloy(&filelog).report, &["`container_runtime`", "`stream`"]);
}

#[test]
fn lines_from_the_api_server_keep_their_job_and_instance() {
    let instance = "regex: (.+);(.+);(.+) target_label: instance replacement: $1/$2:$3";
    let job = "target_label: job replacement: loki.source.kubernetes.s";
    let result = check(&alloy("kubernetes", ""), &[job, instance], &[]);
    assert!(!result.contains("filename"), "{result}");
}

#[test]
fn rules_are_copied_in_their_order() {
    let rules = [
        "action: labelmap, regex: '~pod_label_(.+)'",
        "source_labels: [ ~pod_controller_name, ~pod_container_image ], separator: /, target_label: job",
        "source_labels: [ ~pod_annotation_log ], regex: 'no', action: drop",
    ];
    let wanted = "- regex: ~pod_label_(.+) action: labelmap \
        - source_labels: [ ~pod_controller_name, ~pod_container_image ] separator: / target_label: job \
        - source_labels: [ ~pod_annotation_log ] regex: no action: drop  send:";
    check(&promtail("", &rules, ""), &[&wanted.replace('~', "__meta_kubernetes_")], &[]);
}

#[test]
fn namespaces_and_selectors_become_rules() {
    let limited = "namespaces: { names: [ a, b ] }, selectors: [ { role: pod, label: 'tier=web' } ]";
    let wanted = ["[ __meta_kubernetes_namespace ] regex: a|b action: keep", "__meta_kubernetes_pod_label_tier"];
    check(&promtail(limited, &[], ""), &wanted, &[]);
    check(&promtail("namespaces: { own_namespace: true }", &[], ""), &[], &["limited to some namespaces"]);
    check(&promtail("", &[], "").replace("role: pod", "role: service"), &[], &["the role `service`"]);
}

#[test]
fn rules_that_cannot_have_their_effect_are_losses() {
    for (rule, loss) in [
        ("action: labelmap, regex: '~node_label_(.+)'", "not copied by the pattern"),
        ("source_labels: [ __meta_process_exe ], target_label: t", "which containers do not have"),
        ("source_labels: [ ~pod_label_a ], target_label: __tenant_id__", "cannot choose the tenant"),
        ("target_label: __path__, replacement: /data/a.log", "`__path__` is not used"),
    ] {
        check(&promtail("", &[rule], ""), &[], &[loss]);
    }
}

#[test]
fn each_source_keeps_its_own_rules() {
    let with_other = |own: &str, other: &str| {
        let first = promtail(own, &["source_labels: [ ~pod_label_a ], regex: x, action: keep"], "");
        let path = "relabel_configs: [ { target_label: __path__, replacement: '/var/log/pods/*/*/*.log' } ]";
        first.replace(
            "scrape_configs: [",
            &format!("scrape_configs: [ {{ kubernetes_sd_configs: [ {other} ], {path} }},"),
        )
    };
    let once = "is read once";

    let overlapping = with_other("", "role: pod");
    assert_eq!(check(&overlapping, &["jobs:"], &[]).matches("regex: x").count(), 1);
    assert_in(&super::alloy(&overlapping).report, &[once]);

    let apart = with_other("namespaces: { names: [ a ] }", "{ role: pod, namespaces: { names: [ b ] } }");
    assert!(!super::alloy(&apart).report.contains(once));
}

#[test]
fn a_keep_of_the_own_node_is_not_needed() {
    let keep = |regex: &str| {
        let rule = "source_labels = [\"__meta_kubernetes_pod_node_name\"]\naction = \"keep\"";
        alloy("file", &format!("rule {{\n{rule}\nregex = {regex}\n}}"))
    };
    assert!(!check(&keep("sys.env(\"NODE\")"), &[], &[]).contains("node_name"));
    check(&keep("\"node-1\""), &["regex: node-1 action: keep"], &[]);
}

#[test]
fn profiles_keep_the_name_that_the_rules_give() {
    let with = |source: &str| {
        format!(
            "discovery.kubernetes \"k\" {{ role = \"pod\" }}\ndiscovery.relabel \"r\" {{\n\
             targets = discovery.kubernetes.k.targets\n\
             rule {{\nsource_labels = [\"__meta_kubernetes_pod_label_app\"]\ntarget_label = \"service_name\"\n}}\n}}\n\
             pyroscope.{source} \"cpu\" {{\ntargets = discovery.relabel.r.output\n\
             forward_to = [pyroscope.write.p.receiver]\n}}\n\
             pyroscope.write \"p\" {{\nendpoint {{ url = \"http://p\" }}\n}}\n"
        )
    };
    let rule = "[ __meta_kubernetes_pod_label_app ] target_label: service_name";
    check(&with("ebpf"), &["profiles: cpu: relabel:", rule], &[]);
    check(&with("scrape"), &["annotated_pods: false", "job: pyroscope.scrape.cpu", rule], &[]);
}

#[test]
fn stages_of_files_still_find_their_lines_after_the_job_of_pods_has_changed() {
    let files = "loki.source.file \"f\" {\ntargets = [{ __path__ = \"/a.log\", job = \"a\" }]\n\
        forward_to = [loki.process.p.receiver]\n}\n\
        loki.process \"p\" {\nstage.drop { expression = \"x\" }\nforward_to = [loki.write.l.receiver]\n}\n";
    check(&(alloy("kubernetes", "") + files), &["target_label: job", "where: job: a drop: line: x"], &[]);
}

/// Returns a rule that reads these meta labels of a pod.
fn rule(sources: &[&str], target: &str, more: &str) -> String {
    let sources = Vec::from_iter(sources.iter().map(|name| format!("__meta_kubernetes_pod_{name}")));
    format!("rule {{\nsource_labels = {sources:?}\ntarget_label = {target:?}\n{more}\n}}\n")
}

#[test]
fn a_label_that_the_rules_leave_empty_gets_alloys_default() {
    let job = rule(&["label_app"], "job", "");
    let refilled = |name: &str, value: &str| format!("[ {name} ] regex:  target_label: {name} replacement: {value}");
    check(&alloy("kubernetes", &job), &[&refilled("job", "loki.source.kubernetes.s")], &[]);

    let scrape = alloy("kubernetes", &(job + &rule(&["annotation_path"], "__metrics_path__", "")))
        .replace(LOKI, MIMIR)
        .replace("loki.source.kubernetes", "prometheus.scrape")
        .replace("loki.write.l", "prometheus.remote_write.m");
    check(&scrape, &[&refilled("job", "prometheus.scrape.s"), &refilled("__metrics_path__", "/metrics")], &[]);
}

#[test]
fn a_container_without_a_path_is_not_read() {
    let more = "separator = \"/\"\nregex = \"yes/(.*)\"\nreplacement = \"/var/log/pods/*$1/*.log\"";
    let path = rule(&["annotation_logs", "uid", "container_name"], "__path__", more);
    check(&alloy("file", &path), &["regex: yes/(.*)", "[ __path__ ] regex: .+ action: keep"], &[]);

    let tenant = rule(&["label_team"], "__tenant_id__", "");
    check(&alloy("file", &(path + &tenant)), &["[ __path__ ] regex: .+ action: keep"], &["cannot choose the tenant"]);
}

#[test]
fn a_filter_that_no_made_up_container_passes_is_no_loss() {
    let keep = "rule {\nsource_labels = [\"__address__\"]\nregex = \".*:9100\"\naction = \"keep\"\n}";
    check(&alloy("file", keep), &[":9100"], &[]);
}

#[test]
fn a_path_that_found_no_file_is_reported() {
    // `$1_` is the group named `1_`, which is empty.
    for pattern in ["/var/log/pods/$1_x/*/*.log", "/var/log/pods/*$1/*.log"] {
        let path = rule(&["uid"], "__path__", &format!("replacement = {pattern:?}"));
        check(&alloy("file", &path), &[], &["nothing was collected, but the result collects it"]);
    }
}

#[test]
fn lines_that_pass_through_otlp_and_back_are_reported() {
    let chain = "otelcol.receiver.loki \"r\" {\noutput { logs = [otelcol.exporter.loki.e.input] }\n}\n\
        otelcol.exporter.loki \"e\" { forward_to = [loki.write.l.receiver] }\n";
    check(&(alloy("file", "").replace("loki.write.l", "otelcol.receiver.loki.r") + chain), &[], &["were sent as JSON"]);
}

#[test]
fn the_label_stream_is_dropped_if_no_line_keeps_it() {
    let old = |stage: &str| format!("config: {{ snippets: {{ pipelineStages: [ cri: {{}}, {stage} ] }} }}");
    check(&old("labeldrop: [ stream ]"), &["labels: [ namespace ]"], &[]);
    let of_some = r#"match: { selector: '{app="a"}', stages: [ labeldrop: [ stream ] ] }"#;
    check(&old(of_some), &["labels: [ stream ]"], &["`stream` is kept"]);
}

fn path_rule(label: &str, path: &str) -> String {
    format!(
        "rule {{\nsource_labels = [\"__meta_kubernetes_pod_{label}\", \"__meta_kubernetes_pod_container_name\"]\n\
         separator = \"/\"\nregex = \"(.+/.+)\"\ntarget_label = \"__path__\"\n\
         replacement = \"/var/log/pods/{path}/*.log\"\n}}\n"
    )
}

#[test]
fn static_pods_are_read_only_if_the_old_path_found_them() {
    let dropped = "_[0-9a-f]{32}/.+ action: drop";
    let by_uid = path_rule("uid", "*$1");
    check(&alloy("file", &by_uid), &[dropped], &[]);

    let also_by_hash = format!("{by_uid}{}", path_rule("annotation_kubernetes_io_config_hash", "*$1"));
    let present = "\"__meta_kubernetes_pod_annotationpresent_kubernetes_io_config_hash\", ";
    let if_present = path_rule("annotation_kubernetes_io_config_hash", "*$1").replace('[', &format!("[{present}"));
    let if_present = alloy("file", &(by_uid.clone() + &if_present.replace("(.+/.+)", "true/(.*)")));
    let of_chart = "config: { clients: [ url: 'http://l/push' ] }".to_owned();
    for text in [if_present, of_chart, alloy("file", &also_by_hash), alloy("file", ""), alloy("kubernetes", &by_uid)] {
        assert!(!check(&text, &[], &[]).contains(dropped), "{text}");
    }
}

#[test]
fn a_path_that_finds_fewer_or_more_containers_than_its_own_is_reported() {
    for namespace in ["shop", "bank", "prod"] {
        let text = alloy("file", &path_rule("uid", &format!("{namespace}_*$1")));
        check(&text, &[], &["nothing was collected, but the result collects it"]);
    }
    for (path, finds_others) in [("*$1", false), ("*/*", true)] {
        let report = super::alloy(&alloy("file", &path_rule("uid", path))).report;
        assert_eq!(report.contains("also matched the files of others"), finds_others, "{report}");
    }
}

#[test]
fn metadata_that_the_old_discovery_lacked_is_reported() {
    let text =
        alloy("kubernetes", "rule {\nsource_labels = [\"__meta_kubernetes_node_name\"]\ntarget_label = \"n\"\n}");
    assert_in(&super::alloy(&text).report, &["was empty without"]);

    let attached = text.replace("{ role = \"pod\" }", "{\nrole = \"pod\"\nattach_metadata { node = true }\n}");
    assert!(!super::alloy(&attached).report.contains("was empty without"));
}
