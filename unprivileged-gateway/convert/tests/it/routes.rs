//! Checks that records reach the same destinations and tenants as before.

use super::meaning::check;
use super::sources::{files, promtail};

fn write(name: &str) -> String {
    format!("loki.write \"{name}\" {{\nendpoint {{ url = \"http://{name}\" }}\n}}\n")
}

fn file(name: &str, to: &str) -> String {
    format!("loki.source.file \"{name}\" {{\ntargets = [{{ __path__ = \"/{name}\" }}]\nforward_to = [{to}]\n}}\n")
}

fn pods(namespace: &str, to: &str) -> String {
    format!(
        "discovery.kubernetes \"{namespace}\" {{\nrole = \"pod\"\nnamespaces {{ names = [\"{namespace}\"] }}\n}}\n\
         loki.source.kubernetes \"{namespace}\" {{\ntargets = discovery.kubernetes.{namespace}.targets\n\
         forward_to = [{to}]\n}}\n"
    )
}

fn process(name: &str, stages: &str, to: &str) -> String {
    format!("loki.process \"{name}\" {{\n{stages}\nforward_to = [{to}]\n}}\n")
}

const X: &str = "loki.write.x.receiver";
const Y: &str = "loki.write.y.receiver";

#[test]
fn a_destination_gets_only_the_sources_that_led_to_it() {
    let ends = write("x") + &write("y");
    let text = [file("a", X), file("b", &format!("{X}, {Y}")), ends.clone()].concat();
    check(&text, &["url: http://x y: url: http://y where: source: files/b"], &[]);
    let otlp = "otelcol.receiver.otlp \"in\" {\nhttp { }\noutput { traces = [otelcol.exporter.otlp.t.input] }\n}\n\
        otelcol.exporter.otlp \"t\" {\nclient { endpoint = \"t:1\" }\n}\n";
    check(&[otlp, &file("a", X), &write("x")].concat(), &["url: http://x where: source: files/a"], &[]);
    let module = format!("shop \"all\" {{ to = [{Y}] }}\n");
    check(&(text + &module), &["url: http://y where: source: not: files/a"], &["shop"]);
    let by_namespace = [pods("a", X), pods("b", Y), ends.clone()].concat();
    check(&by_namespace, &["http://x where: namespace: a y: url: http://y where: namespace: b"], &[]);
    let dropped = process("p", "stage.label_drop { values = [\"namespace\"] }", X);
    let unlabelled = [pods("a", "loki.process.p.receiver"), dropped, pods("b", Y), ends].concat();
    check(&unlabelled, &[], &["also go to `send.loki.x`", "also go to `send.loki.y`"]);
}

#[test]
fn jobs_with_an_unknown_name_are_routed_by_a_label_that_is_removed_first() {
    let pair = |name: &str, more: &str| {
        format!(
            "prometheus.scrape \"{name}\" {{\ntargets = [{{ __address__ = \"t:1\" }}]\nhonor_labels = true\n{more}\n\
             forward_to = [prometheus.remote_write.{name}.receiver]\n}}\n\
             prometheus.remote_write \"{name}\" {{\nendpoint {{\nurl = \"http://{name}\"\n\
             write_relabel_config {{\naction = \"labelmap\"\nregex = \"(.*)_source\"\n}}\n}}\n}}\n"
        )
    };
    check(&(pair("a", "") + &pair("b", "")), &["write_relabel: - action: labeldrop", "action: labelmap"], &[]);

    // One more label could make the scrapes of a job exceed its limit.
    let limited = pair("a", "label_limit = 5") + &pair("b", "");
    check(&limited, &[], &["also go to `send.remote_write.a`", "also go to `send.remote_write.b`"]);
}

#[test]
fn scrape_jobs_are_routed_by_their_job() {
    let pair = |name: &str, targets: &str| {
        format!(
            "prometheus.scrape \"{name}\" {{\ntargets = {targets}\njob_name = \"{name}\"\n\
             forward_to = [prometheus.remote_write.{name}.receiver]\n}}\n\
             prometheus.remote_write \"{name}\" {{\nendpoint {{ url = \"http://{name}\" }}\n}}\n"
        )
    };
    let listed = "[{ __address__ = \"t:1\" }]";
    let with_host = pair("b", &format!("concat({listed}, prometheus.exporter.unix.h.targets)"));
    let text = [&pair("a", listed), &with_host, "prometheus.exporter.unix \"h\" { }\n"].concat();
    check(&text, &["where: job: a b: url: http://b", "where: job: b|integrations/unix"], &[]);
    let honored =
        pair("a", &format!("{listed}\nhonor_labels = true")) + &with_host + "prometheus.exporter.unix \"h\" { }\n";
    check(&honored, &[], &["also go to `send.remote_write.a`", "also go to `send.remote_write.b`"]);
    let instance = |name: &str| {
        format!(
            "{{ remote_write: [ url: 'http://{name}' ], \
             scrape_configs: [ {{ job_name: {name}, static_configs: [ targets: [ t ] ] }} ] }}"
        )
    };
    let agent = format!("metrics: {{ configs: [ {}, {} ] }}\n", instance("a"), instance("b"));
    check(&agent, &["where: job: a default-2: url: http://b", "where: job: b"], &[]);
}

#[test]
fn a_connector_passes_its_receivers_on() {
    let text = "receivers: { journald: {}, filelog: { include: [ /a ] } }\nconnectors: { forward: {} }\n\
        exporters: { otlphttp/x: { endpoint: 'http://x' }, otlphttp/y: { endpoint: 'http://y' } }\n\
        service: { pipelines: { logs/a: { receivers: [ journald ], exporters: [ forward ] }, \
        logs/b: { receivers: [ forward ], exporters: [ otlphttp/x ] }, \
        logs/c: { receivers: [ filelog ], exporters: [ otlphttp/y ] } } }\n";
    check(
        text,
        &[
            "http://x protocol: http signals: [ logs ] where: source: journal y:",
            "http://y protocol: http signals: [ logs ] where: source: files/filelog",
        ],
        &[],
    );
}

/// Returns a job of Promtail that reads a file and has these stages.
fn job(stages: &str) -> String {
    format!("{}, pipeline_stages: [ {stages} ]", files("/a", "team: t, site: s"))
}

#[test]
fn the_last_choice_of_a_tenant_prevails() {
    let shop = "tenant: { value: shop }";
    let team = "tenant: { label: team }";
    check(&promtail(&[&job(shop)]), &["url: http://l tenant: shop"], &[]);
    let two = promtail(&[&job(shop), &job("tenant: { value: office }"), &job("")]);
    let wanted = "rules: - where: source: files/a name: shop - where: source: files/b name: office default: own";
    check(&two.replace("url: 'http://l'", "{ url: 'http://l', tenant_id: own }"), &[wanted], &[]);
    let nested = format!("{team}, match: {{ selector: '{{site=\"x\"}}', stages: [ {shop} ] }}");
    check(&promtail(&[&job(&nested)]), &["rules: - where: site: x name: shop from: [ team ] default: fake"], &[]);
    check(&promtail(&[&job(&format!("{shop}, {team}"))]), &["- where: team:  name: shop from: [ team ]"], &[]);
    // The second job has the label too, but did not use it.
    check(&promtail(&[&job(team), &job("")]), &["- where: source: files/b name: fake from: [ team ]"], &[]);
}

#[test]
fn a_tenant_that_the_destination_could_not_see_is_stored_with_the_line() {
    let parsed = job("json: { expressions: { customer: '' } }, tenant: { source: customer }");
    check(&promtail(&[&parsed]), &["metadata: tenant_1: customer", "from: [ tenant_1 ]"], &[]);
    let dropped = job("tenant: { label: team }, labeldrop: [ team ]");
    let wanted = ["source: team", "tenant_1: copied - name: a signal: logs relabel:", "from: [ tenant_1 ]"];
    check(&promtail(&[&dropped]), &wanted, &[]);
    let differing = [job("tenant: { value: shop }, tenant: { label: team }"), job("tenant: { label: site }")];
    let wanted =
        ["where: job: a set: tenant_3: shop", "job: b parse: source: site", "[ tenant_1, tenant_2, tenant_3 ]"];
    check(&promtail(&[&differing[0], &differing[1]]), &wanted, &[]);
    let removed = job("tenant: { label: team }, labelallow: [ site, stream ]");
    check(&promtail(&[&removed]), &[], &["its tenant cannot be kept"]);
}

#[test]
fn a_tenant_of_alloy_applies_between_its_sources_and_its_destinations() {
    let ends = write("x") + &write("y");
    let p = "loki.process.p.receiver";
    let shop = process("p", "stage.tenant { value = \"shop\" }", X);
    let text = [file("a", &format!("{p}, {Y}")), shop.clone(), ends].concat();
    assert!(check(&text, &["url: http://x tenant: shop"], &[]).ends_with("url: http://y"));
    let twice = [file("a", &format!("{p}, {X}")), shop.clone(), write("x")].concat();
    check(&twice, &[], &["also reach `loki.write.x` without it"]);
    check(
        &[pods("a", p), pods("b", X), shop, write("x")].concat(),
        &["where: source: pods namespace: a name: shop"],
        &[],
    );
    let labelled = process("p", "stage.static_labels { values = { __tenant_id__ = \"shop\" } }", X);
    check(&[file("a", p), labelled, write("x")].concat(), &["url: http://x tenant: shop"], &[]);
    let rule = format!(
        "loki.relabel \"r\" {{\nrule {{\nsource_labels = [\"namespace\"]\ntarget_label = \"__tenant_id__\"\n}}\n\
         forward_to = [{X}]\n}}\n"
    );
    check(&[pods("a", "loki.relabel.r.receiver"), rule, write("x")].concat(), &["tenant: from: [ namespace ]"], &[]);
}
