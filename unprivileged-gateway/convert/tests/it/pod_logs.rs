//! Checks that the lines of pods keep their labels and their selection, or that the difference is reported.

use super::kubernetes::promtail;
use super::meaning::{LOKI, OUT, check, collector};
use super::parts::assert_in;

/// Returns an Alloy file that reads pods with a source of this kind, after these rules.
fn alloy(source: &str, rules: &str) -> String {
    format!(
        "discovery.kubernetes \"k\" {{ role = \"pod\" }}\ndiscovery.relabel \"r\" {{\n\
         targets = discovery.kubernetes.k.targets\n{rules}\n}}\n\
         loki.source.{source} \"s\" {{\ntargets = discovery.relabel.r.output\n\
         forward_to = [loki.write.l.receiver]\n}}\n{LOKI}"
    )
}

#[test]
fn labels_that_pod_logs_gain_or_lose_are_reported() {
    let report = |text: &str| super::alloy(text).report;
    let filename = "`filename` is structured metadata instead of a label";
    let by_path = "clients: [ { url: 'http://l' } ]\n\
        scrape_configs: [ { static_configs: [ { labels: { __path__: '/var/log/pods/*/*/*.log' } } ] } ]\n";
    for text in [&promtail("", &[], ""), &alloy("file", ""), by_path] {
        assert_in(&report(text), &[filename, "`container_runtime`", "`stream`"]);
    }
    for text in [alloy("kubernetes", ""), collector("filelog: { include: [ /var/log/pods/*/*/*.log ] }", "", OUT, "")] {
        assert_in(&report(&text), &["`container_runtime`", "`stream`"]);
        assert!(!report(&text).contains(filename), "this source had no such label: {text}");
    }
}

#[test]
fn lines_from_the_api_server_keep_their_job_and_instance() {
    let instance = "source_labels: [ namespace, pod, container ] regex: (.+);(.+);(.+) target_label: instance \
        replacement: $1/$2:$3";
    check(&alloy("kubernetes", ""), &["target_label: job replacement: loki.source.kubernetes.s", instance], &[]);
    let own = "rule {\nsource_labels = [\"__meta_kubernetes_namespace\"]\ntarget_label = \"job\"\n}";
    let result = check(&alloy("kubernetes", own), &["source_labels: [ namespace ] target_label: job"], &[]);
    assert!(!result.contains("loki.source.kubernetes.s"), "{result}");
}

#[test]
fn rules_that_do_more_than_copy_become_a_stage() {
    let rules = [
        "source_labels: [ ~pod_label_app ], target_label: app",
        "source_labels: [ ~namespace, app ], separator: /, target_label: job",
        "source_labels: [ ~pod_annotation_log ], regex: 'no', action: drop",
        "source_labels: [ ~pod_label_a ], target_label: instance",
        "source_labels: [ job ], regex: 'x-(.*)', target_label: __tmp",
        "source_labels: [ __tmp ], target_label: t",
    ];
    let wanted = [
        "name: bulkhead_1 from: [ pod.annotation.log ] to: [ pod_logs ]",
        "where: pod: .+ filename: .+ relabel: - source_labels: [ namespace, app ] separator: / target_label: job \
         - source_labels: [ bulkhead_1 ] regex: no action: drop - source_labels: [ bulkhead_2 ] target_label: instance",
        "- source_labels: [ __tmp ] target_label: t",
        "where: pod: .+ filename: .+ delete: [ __tmp, bulkhead_1, bulkhead_2 ]",
    ];
    check(&promtail("", &rules, ""), &wanted, &[]);
}

#[test]
fn a_staged_rule_reads_the_value_that_a_label_had_at_its_position() {
    let rules = [
        "source_labels: [ ~pod_label_a ], target_label: t",
        "source_labels: [ t ], regex: x, action: keep",
        "source_labels: [ ~pod_label_b ], target_label: t",
    ];
    let wanted = ["name: t from: [ pod.label.b ]", "name: bulkhead_1 from: [ pod.label.a ]", "[ bulkhead_1 ] regex: x"];
    check(&promtail("", &rules, ""), &wanted, &[]);
}

#[test]
fn rules_of_one_source_never_apply_to_the_pods_of_another() {
    let with_other = |own: &str, other: &str| {
        let first = promtail(own, &["source_labels: [ ~pod_label_a ], regex: x, action: keep"], "");
        first.replace("scrape_configs: [", &format!("scrape_configs: [ {{ kubernetes_sd_configs: [ {other} ] }},"))
    };
    let result = check(&with_other("", "role: pod"), &[], &["another source reads the same pods"]);
    assert!(!result.contains("bulkhead_"), "{result}");
    let apart = with_other("namespaces: { names: [ a ] }", "{ role: pod, namespaces: { names: [ b ] } }");
    check(&apart, &["filename: .+ namespace: a relabel:"], &[]);
}

#[test]
fn a_keep_of_the_own_node_is_not_needed() {
    let keep = |regex: &str| {
        let rule = "source_labels = [\"__meta_kubernetes_pod_node_name\"]\naction = \"keep\"";
        alloy("file", &format!("rule {{\n{rule}\nregex = {regex}\n}}"))
    };
    assert!(!check(&keep("sys.env(\"NODE\")"), &[], &[]).contains("process:"));
    check(&keep("\"node-1\""), &["from: [ node.name ]", "regex: node-1 action: keep"], &[]);
}

#[test]
fn stages_of_files_still_find_their_lines_after_the_job_of_pods_has_changed() {
    let files = "loki.source.file \"f\" {\ntargets = [{ __path__ = \"/a.log\", job = \"a\" }]\n\
        forward_to = [loki.process.p.receiver]\n}\n\
        loki.process \"p\" {\nstage.drop { expression = \"x\" }\nforward_to = [loki.write.l.receiver]\n}\n";
    check(&(alloy("kubernetes", "") + files), &["target_label: job", "where: job: a drop: line: x"], &[]);
}
