//! Checks the conversion of the `filelog` receiver. `others/filelog.yml` has the usual forms of its operators.

use super::alloy;
use super::meaning::{OUT, check, collector};
use super::parsing::OFF;
use super::parts::assert_in;

#[track_caller]
fn operated(include: &str, operators: &str, yaml: &[&str], losses: &[&str]) -> String {
    let receiver = format!("filelog: {{ include: [ {include} ], operators: [ {operators} ] }}");
    check(&collector(&receiver, "", OUT, ""), yaml, losses)
}

#[test]
fn files_are_read_from_their_end_unless_the_receiver_says_otherwise() {
    let report = |settings: &str| alloy(&collector(&format!("filelog: {{ {settings} }}"), "", OUT, "")).report;
    assert_in(&report("include: [ /a, /b ]"), &["--files 'filelog=/a' --files 'filelog=/b' --start-at filelog=end\n"]);
    assert_in(&report("include: [ /a ], start_at: beginning"), &["--files 'filelog=/a'\n"]);
}

#[test]
fn times_keep_their_layout_and_zone() {
    let time = |settings: &str, yaml: &[&str], losses: &[&str]| {
        let parser = format!("{{ type: json_parser, timestamp: {{ parse_from: attributes.t, {settings} }} }}");
        operated("/a", &parser, yaml, losses);
    };
    time("layout: '%F %T.%s%j'", &["layout: 2006-01-02 15:04:05.999999999-07:00 level"], &[]);
    time("layout: '%FT%TZ'", &["layout: 2006-01-02T15:04:05Z zone: UTC"], &[]);
    time("layout: '%F %T %Z'", &["15:04:05 MST level"], &[]);
    time("layout_type: epoch, layout: ms", &["layout: unix_ms level"], &[]);
    time("layout_type: gotime, layout: Jan 2, location: Asia/Tokyo", &["layout: Jan 2 zone: Asia/Tokyo"], &[]);
    time("layout: '%F %U'", &[&format!("{OFF} metadata: all")], &["`%U` in its layout"]);
}

#[test]
fn operators_without_an_equivalent_are_lost() {
    let all = [
        ("{ type: csv_parser, header: a }", "the operator `csv_parser` was not converted"),
        ("{ type: json_parser, on_error: drop }", "`on_error: drop`"),
        ("{ type: json_parser, parse_to: attributes.inner }", "not below `attributes.inner`"),
        ("{ type: json_parser, scope_name: { parse_from: attributes.a } }", "`scope_name` is not supported"),
        ("{ type: json_parser, severity: { parse_from: attributes.a, mapping: { error: 5xx } } }", "to `error`"),
        ("{ type: key_value_parser, delimiter: ':' }", "not those of logfmt"),
        ("{ type: recombine, combine_field: body, is_last_entry: 'body endsWith \";\"' }", "not by its last"),
        ("{ type: recombine, combine_field: body, combine_with: '', is_first_entry: 'body matches \"a\"' }", "breaks"),
        ("{ type: filter, expr: 'body matches \"a\"', drop_ratio: 0.5 }", "only a part"),
        ("{ type: filter, expr: 'attributes.a == \"b\"' }", "no converted operator sets `attributes.a`"),
        ("{ type: add, field: attributes.a, value: 'EXPR(body)' }", "not a constant"),
        ("{ type: remove, field: body.card }", "now reach the backends"),
        ("{ type: json_parser, output: elsewhere }", "the operators branch"),
    ];
    for (operator, loss) in &all {
        operated("/a", operator, &[], &[loss]);
    }
}

#[test]
fn operators_that_decode_the_logs_of_pods_are_not_repeated() {
    let operators = "{ type: router, routes: [ { output: docker, expr: 'body matches \"^{\"' } ] }, \
        { type: json_parser, id: docker, output: path }, \
        { type: regex_parser, id: path, parse_from: 'attributes[\"log.file.path\"]', regex: '(?P<pod>.+)' }, \
        { type: move, from: attributes.log, to: body }, \
        { type: move, from: attributes.pod, to: 'resource[\"k8s.pod.name\"]' }, { type: key_value_parser }";
    let wanted = format!("pods: parse: format: logfmt {OFF} metadata: all multiline: off ");
    assert!(!operated("/var/log/pods/*/*/*.log", operators, &[&wanted], &[]).contains("process:"));
    operated("/a", "{ type: container }", &["format: none multiline: off unwrap: true"], &[]);
}

#[test]
fn the_receiver_in_alloy_is_converted_like_that_of_the_collector() {
    let text = "otelcol.receiver.filelog \"app\" {\ninclude = [\"/a\"]\n\
        operators = [{ type = \"json_parser\", parse_to = \"body\", body = \"body.msg\" }]\n\
        output { logs = [otelcol.exporter.otlphttp.o.input] }\n}\n\
        otelcol.exporter.otlphttp \"o\" {\nclient { endpoint = \"http://o\" }\n}\n";
    check(text, &[&format!("app: parse: format: json {OFF} line: msg multiline: off")], &[]);
}
