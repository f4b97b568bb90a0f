//! Checks the conversion of the stages of Alloy and Promtail that parse and join lines, and of patterns of files.

use super::alloy;
use super::meaning::{LOKI, check};
use super::parts::assert_in;

/// The keys of a parser that takes nothing but what the old pipeline took.
pub(crate) const OFF: &str = "time: off level: off trace_id: off span_id: off";

fn job(name: &str, stages: &str) -> String {
    format!(
        "- {{ job_name: {name}, static_configs: [ {{ labels: {{ __path__: /{name}.log }} }} ], \
         pipeline_stages: [ {stages} ] }}\n"
    )
}

fn promtail(jobs: &str) -> String {
    format!("clients: [ {{ url: 'http://l' }} ]\nscrape_configs:\n{jobs}")
}

/// Converts a Promtail that reads one file with these stages.
#[track_caller]
fn staged(stages: &str, yaml: &[&str], losses: &[&str]) -> String {
    check(&promtail(&job("a", stages)), yaml, losses)
}

/// Returns an Alloy source of one file, which forwards to the component `to`.
fn file(name: &str, to: &str) -> String {
    format!(
        "loki.source.file \"{name}\" {{\ntargets = [{{ __path__ = \"/{name}.log\" }}]\n\
         forward_to = [{to}.receiver]\n}}\n"
    )
}

fn process(stages: &str) -> String {
    format!("loki.process \"p\" {{\nforward_to = [loki.write.l.receiver]\n{stages}\n}}\n{LOKI}")
}

const JSON: &str = "stage.json { expressions = { severity = \"lvl\", region = \"ctx.region\", text = \"msg\" } }\n\
    stage.labels { values = { severity = \"\", region = \"\" } }\nstage.output { source = \"text\" }";

#[test]
fn one_parser_and_the_uses_of_its_fields_become_the_parse_of_the_source() {
    let text = file("a", "loki.process.p") + &process(JSON);
    let wanted = "a: parse: format: json time: off level: lvl trace_id: off span_id: off \
        labels: severity: lvl region: ctx.region line: msg multiline: off unwrap: false";
    assert!(!check(&text, &[wanted], &[]).contains("process:"));
    assert_in(&alloy(&text).report, &["(`severity`, `region`) has at most `logs.max_label_values` values"]);
    staged(
        "regex: { expression: '(?P<verb>\\w+) (?P<page>\\S+)' }, labels: { verb: }",
        &[&format!("{OFF} labels: verb: verb multiline: off")],
        &[],
    );
    staged(
        "logfmt: { mapping: { id: trace_id, level: } }, structured_metadata: { trace_id: id }, labels: { level: }",
        &["level: level trace_id: off span_id: off metadata: trace_id: trace_id labels: level:"],
        &[],
    );
}

#[test]
fn a_source_keeps_no_parser_that_only_some_of_its_lines_passed() {
    let beside = file("a", "loki.process.p") + &file("b", "loki.write.l") + &process(JSON);
    check(&beside, &["a: parse: format: json", "b: {}"], &[]);
    let relabel = "loki.relabel \"r\" {\nforward_to = [loki.process.p.receiver]\n}\n";
    let behind = file("a", "loki.relabel.r") + relabel + &file("b", "loki.write.l") + &process(JSON);
    check(&behind, &["a: {} b: {}", "where: job: a parse: format: json"], &[]);
    let both = file("a", "loki.process.p.receiver, loki.write.l") + &process(JSON);
    check(&both, &["a: {}"], &["the stage `json` was not converted: it applies to only some"]);
}

#[test]
fn times_keep_their_layout_and_zone() {
    let time = |settings: &str, yaml: &[&str], losses: &[&str]| {
        staged(&format!("json: {{ expressions: {{ t: }} }}, timestamp: {{ source: t, {settings} }}"), yaml, losses);
    };
    time("format: '2006-01-02 15:04'", &["time: field: t layout: 2006-01-02 15:04 zone: UTC level"], &[]);
    time("format: ANSIC, location: Europe/Vienna", &["layout: Mon Jan _2 15:04:05 2006 zone: Europe/Vienna"], &[]);
    time("format: ANSIC, location: Local", &["15:04:05 2006 level"], &[]);
    time("format: RFC3339Nano, fallback_formats: [ UnixUs ]", &["layouts: [ rfc3339, unix_us ] level"], &[]);
    time("format: '%Y-%m-%d'", &["a: {}"], &["is not a Go layout"]);
    time("format: '15:04:05'", &["a: {}"], &["with a month and a day"]);
    time("format: Unix }, timestamp: { source: t, format: RFC3339", &["layouts: [ rfc3339, unix ]"], &[]);
}

#[test]
fn a_field_is_used_no_earlier_than_before() {
    let json = "json: { expressions: { m: a.b } }";
    let again = "parse: source: a.b regex: (?s)(?P<a_b>.+)";
    // The expression saw the whole line, and not the field.
    let result = staged(
        &format!("{json}, drop: {{ expression: x }}, output: {{ source: m }}"),
        &[&format!("{OFF} multiline: off"), &format!("drop: line: x - name: a-2 signal: logs {again} {OFF} line: a_b")],
        &[],
    );
    assert_eq!(result.matches(" line: a").count(), 1, "{result}");
    staged(&format!("{json}, drop: {{ expression: x }}, labels: {{ m: }}"), &["labels: m: a.b multiline"], &[]);
    staged(&format!("{json}, labelallow: [ job ], labels: {{ m: }}"), &[again, "labels: m: a_b"], &[]);
    staged(
        &format!("{json}, match: {{ selector: '{{job=\"a\"}}', stages: [ labels: {{ m: }} ] }}"),
        &[&format!("where: job: a {again}")],
        &[],
    );
}

#[test]
fn chains_and_alternatives_of_parsers_are_converted() {
    staged(
        "json: { expressions: { inner: log.text } }, logfmt: { source: inner, mapping: { u: user } }, labels: { u: }",
        &["a: parse: format: json", &format!("parse: source: log.text format: logfmt {OFF} labels: u: user")],
        &[],
    );
    staged(
        "regex: { expression: 'a(?P<x>.)' }, regex: { expression: 'b(?P<x>.)' }, labels: { x: }",
        &[&format!("a(?P<x>.) {OFF} labels: x: x"), &format!("b(?P<x>.) {OFF} labels: x: x")],
        &[],
    );
    staged("regex: { source: filename, expression: '(?P<d>.+)/' }, labels: { d: }", &["parse: source: filename"], &[]);
    assert!(!staged("json: { expressions: { x: } }", &[], &[]).contains("parse"), "no stage uses the field");
}

#[test]
fn labels_beyond_the_limit_of_one_parser_get_a_stage() {
    let names = "a: , b: , c: , d: , e: , f: , g: , h: , i: ";
    let stages = format!("logfmt: {{ mapping: {{ {names} }} }}, labels: {{ {names} }}");
    staged(&stages, &["h: h multiline", "parse: source: i", "labels: i: i"], &[]);
}

#[test]
fn conditions_on_fields_mean_the_field() {
    let drop = |path: &str, test: &str, yaml: &[&str], losses: &[&str]| {
        staged(&format!("json: {{ expressions: {{ f: {path} }} }}, drop: {{ source: f, {test} }}"), yaml, losses);
    };
    drop("user.id", "value: a+b", &["format: json", r"drop: user.id: a\\+b"], &[]);
    drop("path", "expression: ^/health", &["drop: path: /health.*"], &[]);
    drop("level", "expression: 'DEBUG|WARNING'", &["level: level", "drop: level: debug|warn "], &[]);
    for (name, value) in [("level", "20"), ("hostname", "a"), ("name", "a")] {
        let alias = format!("bulkhead_{name}");
        let steps =
            [format!("metadata: {alias}: {name}"), format!("drop: {alias}: {value}"), format!("regex: {alias}")];
        drop(name, &format!("value: {value}"), &steps.each_ref().map(String::as_str), &[]);
    }
    let by_label = "json: { expressions: { level: l } }, labels: { level: }, \
        match: { selector: '{level=\"audit\"}', action: drop }";
    staged(by_label, &["metadata: bulkhead_l: l", "drop: bulkhead_l: audit"], &[]);
    staged(
        "match: { selector: '{job!=\"b\", job!~\"c.*\"} !~ \"d\"', stages: [ static_labels: { e: f } ] }",
        &["where: job: not: (?:b)|(?:c.*) line: not: d set: e: f"],
        &[],
    );
}

#[test]
fn lines_are_joined_only_where_that_can_happen_first() {
    let join = "multiline: { firstline: '^x', max_wait_time: 2s }";
    let wanted = "parse: format: none multiline: first_line: ^x wait: 2s max_lines: 128";
    staged(join, &[&format!("a: {wanted} unwrap: false")], &[]);
    staged(&join.replace("2s", "5m"), &["wait: 1m "], &[]);
    let within = |selector: &str| format!("match: {{ selector: '{selector}', stages: [ {join} ] }}");
    staged(&within("{job=\"a\"}"), &[&format!("where: job: a {wanted}")], &[]);
    staged(&within("{job=\"a\"} |= \"b\""), &[], &["only by their file, not by `line`"]);
    staged(&format!("json: {{ expressions: {{ m: }} }}, output: {{ source: m }}, {join}"), &[], &["and not after"]);
}

#[test]
fn formats_of_container_runtimes_are_decoded_in_plain_files() {
    staged("docker: {}", &["a: parse: format: none multiline: off unwrap: true"], &[]);
    staged(
        "cri: {}, logfmt: { source: content, mapping: { a: } }, labels: { a: , stream: }",
        &[&format!("a: parse: format: logfmt {OFF} labels: a: a multiline: off unwrap: true")],
        &[],
    );
    staged("match: { selector: '{job=\"a\"}', stages: [ docker: {} ] }", &["a: {}"], &["only for all lines of a set"]);
    let by_hand = "- { kubernetes_sd_configs: [ role: pod ], pipeline_stages: [ \
        json: { expressions: { text: log, stream: , time: } }, timestamp: { source: time, format: RFC3339 }, \
        output: { source: text }, logfmt: { mapping: { a: } }, labels: { a: } ], \
        relabel_configs: [ { target_label: __path__, replacement: /var/log/pods/*/*/*.log } ] }\n";
    check(&promtail(by_hand), &[&format!("pods/$1 parse: format: logfmt {OFF} labels: a: a multiline: off ")], &[]);
}

#[test]
fn templates_are_converted_only_if_the_result_is_the_same() {
    let template = |text: &str, user: &str, yaml: &[&str], losses: &[&str]| {
        let stages = format!("json: {{ expressions: {{ a: , b: }} }}, template: {{ source: a, template: '{text}' }}");
        staged(&format!("{stages}, {user}: {{ a: }}"), yaml, losses);
    };
    template("fixed", "labels", &["a: labels: a: fixed"], &[]);
    template("{{ .b }}", "labels", &["labels: a: b"], &[]);
    template("{{ .Value | ToUpper }}", "labels", &["labels: a: a", "target_label: a action: uppercase"], &[]);
    template("{{ ToLower .Value }}", "structured_metadata", &[], &["can only become a label"]);
    template("{{ .a }}-{{ .b }}", "labels", &["labels: a: a"], &["the stage `template` was not converted"]);
    let within = "match: { selector: '{job=\"a\"}', stages: [ template: { source: app, template: x } ] }";
    staged(&format!("{within}, labels: {{ app: }}"), &[], &["for only some lines"]);
}

#[test]
fn settings_without_an_equivalent_are_lost_one_by_one() {
    staged(
        "json: { expressions: { a: , b: 'length(c)' }, drop_malformed: true, other: 1 }, labels: { a: , b: }",
        &["labels: a: a multiline"],
        &["`b` is not extracted", "`drop_malformed`", "`other` is not supported", "the label `b` is not set"],
    );
    let moved = [r"set(log.attributes[\hostname\], resource.attributes[\hostname\])", "delete_key(resource.attributes"];
    staged("structured_metadata: { hostname: }", &moved, &[]);
}

#[test]
fn stages_of_a_job_do_not_apply_to_other_jobs() {
    let drop = "drop: { expression: x }";
    check(&promtail(&(job("a", drop) + &job("b", ""))), &["where: job: a drop:"], &[]);
    let same_job = job("a", &format!("static_labels: {{ job: b, kind: k }}, {drop}")) + &job("b", "");
    check(&promtail(&same_job), &["where: kind: k drop:"], &[]);
    let relabelled = job("a", &format!("json: {{ expressions: {{ job: j }} }}, labels: {{ job: }}, {drop}"));
    check(&promtail(&(relabelled + &job("b", ""))), &[], &["only `job` distinguishes its lines"]);
    // The set of files has a `stream` too.
    let path = "relabel_configs: [ { target_label: __path__, replacement: /var/log/pods/*/*/*.log } ]";
    let pods = format!("- {{ kubernetes_sd_configs: [ role: pod ], {path}, pipeline_stages: [ {drop} ] }}\n");
    check(&promtail(&(pods + &job("b", "docker: {}"))), &["where: stream: stdout|stderr pod: .+ drop:"], &[]);
}

#[test]
fn the_report_has_the_flags_that_select_the_same_files() {
    let done = alloy(&format!(
        "local.file_match \"m\" {{\nignore_older_than = \"168h\"\npath_targets = [{{ job = \"app\", \
         __path__ = \"/srv/**/{{it's,*.log}}\", __path_exclude__ = \"/srv/{{debug,trace}}*.log\" }}]\n}}\n\
         loki.source.file \"f\" {{\ntargets = local.file_match.m.targets\ntail_from_end = true\n\
         forward_to = [loki.write.l.receiver]\n}}\n{LOKI}"
    ));
    assert_eq!(done.losses, [""; 0]);
    let flags = "--files 'app=/srv/**/{it'\\''s,*.log}' --exclude 'app=/srv/{debug,trace}*.log' --start-at app=end \
        --max-age app=7d\n";
    assert_in(&done.report, &[flags]);
}

#[test]
fn a_field_of_a_pushed_line_is_tested_instead_of_a_label_with_its_name() {
    let source = "loki.source.api \"a\" {\nhttp { listen_port = 3500 }\nforward_to = [loki.process.p.receiver]\n}\n";
    let stages = "stage.json { expressions = { app = \"\" } }\nstage.drop {\nsource = \"app\"\nvalue = \"noise\"\n}";
    let wanted = [
        "metadata: bulkhead_app: app",
        r"set(log.attributes[\bulkhead_app\], resource.attributes[\app\]) where log.attributes[\bulkhead_app\] == nil",
        "drop: bulkhead_app: noise",
    ];
    check(&(source.to_owned() + &process(stages)), &wanted, &[]);
}

#[test]
fn a_template_that_chooses_among_constants_becomes_stages_that_set_the_label() {
    let template = r#"{{ if eq .c "E" }}bad{{ else if eq .c "W" "N" }}odd{{ else }}fine{{ end }}"#;
    let stages = format!(
        "regex: {{ expression: '^(?P<c>.)' }}, template: {{ source: s, template: '{template}' }}, labels: {{ s: }}"
    );
    let yaml = staged(&stages, &["s: fine", "c: W|N set: s: odd", "c: E set: s: bad"], &[]);
    assert!(yaml.find("odd") < yaml.find("bad"), "the first branch must prevail: {yaml}");
}
