//! Checks that the report accounts for every block, setting and connection, and that it leads through the move.

use super::meaning::{LOKI, MIMIR, OTLP, OUT, check, collector};
use super::parts::assert_in;
use super::{alloy, tests_dir};
use convert::{Input, SourceFormat, convert};

const UNKNOWN: &str = "unheard_of";

/// The blocks that the report names as a whole, because they are not needed or stay in another program, and the maps
/// in which an entry that nothing refers to has no effect. `FILE:BLOCK` limits an entry to one file.
const WHOLE: &str = "pod_association source sending_queue retry_on_failure queue_config server positions mapping \
    expressions scrapers cpu memory consul_sd_configs zipkin";

/// Returns each block of a file with a copy of the file in which that block has a further setting.
fn with_unknown_setting(text: &str, is_alloy: bool) -> Vec<(&str, String)> {
    let name = |before: usize| {
        let line = text[..before].rsplit('\n').next().unwrap_or_default();
        let word = line.split_whitespace().rfind(|word| !word.starts_with(['"', '[', '-']));
        word.unwrap_or("-").trim_end_matches(':')
    };
    let inserted = |at: usize, setting: String| format!("{}{setting}{}", &text[..at], &text[at..]);
    let mut all = Vec::new();
    for (at, _) in text.match_indices(" {").filter(|(at, _)| name(*at) != "=") {
        let setting = if is_alloy { format!("\n{UNKNOWN} = \"x\"\n") } else { format!(" {UNKNOWN}: x,") };
        all.push((name(at), inserted(at + 2, setting)));
    }
    for (at, _) in text.match_indices(":\n").filter(|_| !is_alloy) {
        let indent = text[at + 2..].find(|c| c != ' ' && c != '-').unwrap_or_default();
        all.push((name(at), inserted(at + 2 + indent, format!("{UNKNOWN}: x\n{}", " ".repeat(indent)))));
    }
    all
}

#[test]
#[ignore = "slow"]
fn an_unknown_setting_in_any_block_is_copied_or_reported() {
    let files = "alloy/gateway.alloy alloy/collector.alloy alloy/stages.alloy alloy/kubernetes.alloy alloy/site.alloy \
        others/prometheus.yml others/promtail.yml others/parsing.yml others/filelog.yml others/otelcol.yml \
        others/site.yml others/agent.yml";
    let mut tried = 0;
    let mut silent = Vec::new();
    for name in files.split(' ') {
        let text = std::fs::read_to_string(tests_dir().join(name)).expect("failed to read the test file");
        let run = |text: String| convert(SourceFormat::Alloy, vec![Input { name: name.into(), text }]);
        let losses = run(text.clone()).expect("the file should be valid").losses.len();
        for (block, changed) in with_unknown_setting(&text, name.ends_with(".alloy")) {
            let line = changed.split(UNKNOWN).next().unwrap_or_default().lines().count();
            let Ok(done) = run(changed) else { continue };
            tried += 1;
            let is_noticed = done.losses.len() > losses || done.yaml.contains(UNKNOWN) || done.report.contains(UNKNOWN);
            if !is_noticed && !WHOLE.split(' ').any(|whole| whole == block || whole == format!("{name}:{block}")) {
                silent.push(format!("{name}:{line}: {block}"));
            }
        }
    }
    assert!(tried > 300, "only {tried} of the changed files were valid");
    assert_eq!(silent, [""; 0]);
}

#[test]
fn settings_that_need_no_conversion_are_named_and_are_no_losses() {
    let text = collector(OTLP, "batch: { timeout: 1s, send_batch_size: 9 }", OUT, "health_check: { path: /up }");
    let done = convert(SourceFormat::Otelcol, vec![Input { name: "a.yml".into(), text }]).expect("the file is valid");
    assert_eq!(done.losses, [""; 0]);
    assert_in(&done.report, &["`send_batch_size` is not needed; `timeout` is not needed |", "`path` has no effect"]);
    check(&collector(OTLP, "batch: { drop_above: 9 }", OUT, ""), &[], &["`drop_above` is not supported"]);
}

#[test]
fn a_value_in_place_of_a_block_is_lost() {
    let remote = "remote_write: [ { url: 'http://m' } ]\nscrape_configs: [ { job_name: a, ";
    let targets = "static_configs: [ { targets: [ 'a:1' ] } ]";
    check(&format!("{remote}{targets}, tls_config: strict }} ]\n"), &[], &["`tls_config` is not supported"]);
    check(
        &format!("{remote}{targets}, relabel_configs: [ drop ] }} ]\n"),
        &[],
        &["`relabel_configs` is not supported"],
    );
}

#[test]
fn a_block_that_nothing_converted_is_lost() {
    let scrape = "prometheus.scrape \"s\" {\ntargets = []\nforward_to = [prometheus.remote_write.m.receiver]\n}\n";
    check(&format!("{scrape}{MIMIR}"), &[], &["prometheus.scrape.s: nothing in the new configuration does its work"]);
    check(&collector(OTLP, "", OUT, "opamp: {}"), &[], &["the extension `opamp` is not supported"]);
    let undefined = collector(OTLP, "batch: {}", OUT, "").replace("[batch]", "[batch, redaction]");
    check(&undefined, &[], &["has processors that this file does not define"]);
}

#[test]
fn connections_and_limits_without_an_equivalent_are_lost() {
    check(
        &format!("logging {{\nwrite_to = [loki.write.l.receiver]\n}}\n{LOKI}"),
        &[],
        &["`write_to` is not supported"],
    );
    let limits = "clients: [ { url: 'http://l' } ]\nlimits_config: { max_streams: 9, max_line_size: 1KB }\n";
    check(limits, &[], &["`max_line_size` is not supported"]);
}

#[test]
fn conditions_of_a_group_of_statements_apply_to_each() {
    let group = |settings: &str| {
        let statements = r#"statements: [ 'set(attributes["a"], "b")' ]"#;
        collector(OTLP, &format!("transform: {{ log_statements: [ {{ {settings}, {statements} }} ] }}"), OUT, "")
    };
    check(
        &group(r#"conditions: [ 'attributes["x"] == "y"' ]"#),
        &[r"[ attributes[\x\] == \y\ ] statements: [ set("],
        &[],
    );
    check(&group("context: scope"), &["- context: scope statements:"], &[]);
    for settings in ["conditions: [ 'UserAgent(body) != nil' ]", "context: profile"] {
        assert!(!check(&group(settings), &[], &["a statement for logs is not supported"]).contains("process"));
    }
}

#[test]
fn attributes_of_the_host_are_detected_and_those_of_clouds_are_lost() {
    let detection = |settings: &str| collector(OTLP, &format!("resourcedetection: {{ {settings} }}"), OUT, "");
    check(&detection("detectors: [ system ]"), &["logs set: host.name: ${HOSTNAME}", "logs set: os.type: linux"], &[]);
    let settings = "detectors: [ system, azure ], override: false, \
        system: { resource_attributes: { os.type: { enabled: false }, host.id: { enabled: true } } }";
    let result = check(&detection(settings), &["where: host.name:  set:"], &["the detector `azure`", "host.id"]);
    assert!(!result.contains("os.type"), "{result}");
}

#[test]
fn the_report_has_the_checks_then_the_commands_then_the_table() {
    let file = |name: &str| {
        format!(
            "loki.source.file \"{name}\" {{\ntargets = [{{ __path__ = \"/{name}\" }}]\n\
             forward_to = [loki.write.l.receiver]\n}}\n"
        )
    };
    let write = "loki.write \"l\" {\nendpoint {\nurl = sys.env(\"LOKI\")\nbearer_token = \"t\"\nnew = 1\n}\n}\n";
    let report = alloy(&format!("{}{}{write}", file("a"), file("b"))).report;
    let in_order = [
        "## Check first",
        "`new` is not supported",
        "## Commands",
        "`/etc/bulkhead/secrets/loki-write-l-bearer_token`",
        "    LOKI=...\n",
        "    probe --peer-uid GATEWAY_UID --no-cpu --group adm --files 'a=/a' --files 'b=/b'\n",
        "    local_view: {}\n    storage:\n      retain: {",
        "    gateway check -c gateway.yaml\n",
        "    gateway run -c gateway.yaml\n",
        "## All parts",
        "| `loki.source.file.a` | config.alloy:1 | kept | became `logs.files.a` |\n",
        "| `loki.write.l` | config.alloy:9 | partly lost | became `send.loki.l` |\n",
    ];
    assert_in(&report, &in_order);
    assert!(in_order.map(|text| report.find(text)).is_sorted(), "{report}");
}

#[test]
fn a_connection_without_a_test_is_reported_also_across_processors() {
    let old = "loki.source.api \"a\" { forward_to = [otelcol.receiver.loki.r.receiver] }\n\
        otelcol.receiver.loki \"r\" {\noutput { logs = [otelcol.processor.batch.b.input] }\n}\n\
        otelcol.processor.batch \"b\" {\noutput { logs = [otelcol.processor.filter.f.input] }\n}\n\
        otelcol.processor.filter \"f\" {\noutput { logs = [otelcol.exporter.loki.e.input] }\n}\n\
        otelcol.exporter.loki \"e\" { forward_to = [loki.write.l.receiver] }\n";
    let found = alloy(&format!("{old}{LOKI}")).unverified.join("\n");
    assert_in(&found, &["the logs that go from `otelcol.receiver.loki` to `otelcol.exporter.loki`"]);
    assert!(!found.contains("batch") && !found.contains("loki.write"), "{found}");

    assert_eq!(alloy(&collector(OTLP, "batch: {}", OUT, "")).unverified, [""; 0]);
    let found = alloy(&collector("journald: {}", "filter: {}", OUT, "")).unverified.join("\n");
    assert_in(&found, &["`receiver.journald` to `processor.filter`", "`receiver.journald` to `exporter.otlphttp`"]);

    let of_lost = alloy(&collector(OTLP, "unknown: {}", OUT, ""));
    assert_eq!((of_lost.losses.len(), of_lost.unverified.len()), (1, 0));
}
