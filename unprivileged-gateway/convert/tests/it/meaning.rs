//! Checks that no port loses its authentication, and that each setting is either converted or reported as lost.

use super::parts::assert_in;
use convert::{Input, SourceFormat, convert_in};

/// Converts a file of any format. The result, without its line ends, must contain each of `yaml`, and must have exactly
/// these `losses`.
#[track_caller]
pub(crate) fn check(text: &str, yaml: &[&str], losses: &[&str]) -> String {
    let input = Input { name: "old/file".into(), text: text.into() };
    let done = convert_in("/etc".as_ref(), SourceFormat::Alloy, vec![input]).unwrap_or_else(|e| panic!("{e}"));
    let lines = done.yaml.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    // Most destinations have these defaults of the old program, which only a few tests are about.
    let is_noise = |line: &str| {
        let key = line.split(' ').next().unwrap_or_default();
        ["proxy: \"off\"", "timeout: 30s"].contains(&line) && !yaml.iter().any(|wanted| wanted.contains(key))
    };
    let result = lines.filter(|line| !is_noise(line)).collect::<Vec<_>>().join(" ").replace('"', "");
    assert_in(&result, yaml);
    assert_in(&done.losses.join("\n"), losses);
    assert_eq!(done.losses.len(), losses.len(), "{:#?}", done.losses);
    result
}

/// Returns a Collector configuration with one logs pipeline. Each argument is `NAME: SETTINGS`.
pub(crate) fn collector(receiver: &str, processor: &str, exporter: &str, extension: &str) -> String {
    let [r, p, e] = [receiver, processor, exporter].map(|part| part.split(':').next().unwrap_or_default());
    format!(
        "receivers: {{ {receiver} }}\nprocessors: {{ {processor} }}\nexporters: {{ {exporter} }}\n\
         extensions: {{ {extension} }}\n\
         service: {{ pipelines: {{ logs: {{ receivers: [{r}], processors: [{p}], exporters: [{e}] }} }} }}\n"
    )
}

pub(crate) const OTLP: &str = "otlp: { protocols: { http: {} } }";
pub(crate) const OUT: &str = "otlp_http: { endpoint: 'http://out' }";
pub(crate) const LOKI: &str = "loki.write \"l\" {\nendpoint { url = \"http://l/push\" }\n}\n";
pub(crate) const MIMIR: &str = "prometheus.remote_write \"m\" {\nexternal_labels = { site = sys.env(\"SITE\") }\n\
    endpoint { url = \"http://m/push\" }\n}\n";

#[test]
fn authenticated_port_stays_authenticated() {
    let guarded = |http: &str, extension| {
        collector(&format!("otlp: {{ protocols: {{ http: {{ {http} }} }} }}"), "", OUT, extension)
    };
    check(
        &guarded("auth: { authenticator: basicauth }", "basicauth: { htpasswd: { file: /u } }"),
        &["auth: basic:"],
        &["htpasswd"],
    );
    check(
        &guarded("auth: { authenticator: bearertokenauth }", "bearertokenauth: { filename: /t }"),
        &["auth: bearer_file: /t"],
        &[],
    );
    check(&guarded("auth: { authenticator: oidc }", "oidc: {}"), &["auth: bearer_file:"], &["no client may send"]);
    check(&guarded("tls: { cert_file: /c, key_file: /k, client_ca_file: /a }", ""), &["auth: mtls"], &[]);
    check(
        &guarded("tls: { cert_file: /c, key_pem: x }", ""),
        &["tls: cert_file: /c key_file: /etc"],
        &["`key` is not stored in a file"],
    );
    let alloy = "otelcol.auth.basic \"a\" {\nusername = \"u\"\npassword = sys.env(\"P\")\n}\n\
        otelcol.receiver.otlp \"in\" {\nhttp { auth = otelcol.auth.basic.a.handler }\ngrpc { }\n\
        output { traces = [otelcol.exporter.otlphttp.o.input] }\n}\n\
        otelcol.exporter.otlphttp \"o\" {\nclient { endpoint = sys.env(\"URL\") }\n}\n\
        loki.source.journal \"j\" { forward_to = [loki.write.l.receiver] }\n";
    let result = check(&format!("{alloy}{LOKI}"), &["auth: basic: user: u password: ${P}"], &["two ports differ"]);
    assert!(!result.contains("tls"), "the scheme is in the variable: {result}");
}

#[test]
fn tenants_credentials_and_addresses_of_exporters_are_carried_over() {
    let exporter = "otlphttp: { logs_endpoint: 'https://o/x/v1/logs', headers: { X-Scope-OrgID: shop }, auth: { \
        authenticator: oauth2client } }";
    let oauth2 = "oauth2client: { client_id: c, client_secret: '${env:S}', token_url: 'https://t' }";
    let wanted = ["endpoint: https://o/x ", "tenant: shop", "oauth2: client_id: c client_secret: ${S}"];
    check(&collector(OTLP, "", exporter, oauth2), &wanted, &[]);
    check(
        &collector(OTLP, "", "otlp_grpc: { endpoint: 'o:1', tls: { insecure: true, ca_file: /a } }", ""),
        &["tls: ca_file: /a"],
        &[],
    );
    check(&collector(OTLP, "", "debug: {}", ""), &["local_view: {}"], &[]);
}

#[test]
fn redaction_rule_is_converted_or_reported_as_lost() {
    let transform =
        |statement: &str| collector(OTLP, &format!("transform: {{ log_statements: [ '{statement}' ] }}"), OUT, "");
    check(&transform(r#"replace_pattern(attributes["u"], "(t)=.", "$$1")"#), &[r"\(t)=.\, \$1\)"], &[]);
    check(&transform(r#"replace_pattern(body, "(?<=t)=", "*")"#), &[], &["now reach the backends"]);
    check(&collector(OTLP, "redaction: {}", OUT, ""), &[], &["now reach the backends"]);
}

#[test]
fn renames_priorities_and_dollars_of_the_collector_mean_the_same() {
    let rename =
        "attributes: { actions: [ { key: b, from_attribute: a, action: upsert }, { key: a, action: delete } ] }";
    check(&collector(OTLP, rename, OUT, ""), &[r"log.attributes[\a\] != nil - delete_key(log.attributes, \a\)"], &[]);
    check(
        &collector("journald: { priority: warning, grep: x }", "", OUT, ""),
        &["min_priority: warning "],
        &["`grep`"],
    );
    let scrape = "prometheus: { config: { scrape_configs: [ { static_configs: [ { targets: [a] } ], relabel_configs: \
        [ { target_label: b, replacement: '$$1$${2}' } ] } ] } }";
    check(&collector(scrape, "", OUT, ""), &["replacement: $1${2}"], &[]);
}

#[test]
fn a_file_of_prometheus_is_read_as_prometheus_reads_it() {
    let text = "global: { scrape_timeout: 30s, external_labels: { a: '${A}', b: 'x-$B', c: '$$C' } }\n\
        remote_write: [ { url: 'http://m' } ]\n\
        scrape_configs:\n- &usual { job_name: a, honor_labels: yes, honor_timestamps: False, \
        track_timestamps_staleness: on,\n    static_configs: [ { targets: [t], labels: { __scheme__: https, x_file: y \
        } } ] }\n\
        - { <<: *usual, job_name: b, scrape_interval: 5s, file_sd_configs: [ { files: [ t/*.yml ] } ] }\n";
    let job = "b: targets: [ t ] interval: 5s timeout: 5s names: utf8 honor_labels: true honor_timestamps: false \
        track_timestamps_staleness: true scheme: https";
    check(text, &[job, "x_file: y", "paths: [ /etc/old/t/*.yml ]", "a: ${A:-} b: x-${B:-} c: $C"], &[]);
    let copied = Input { name: "p.yml".into(), text: "global:\n  scrape_interval:\u{a0}5s\n".into() };
    assert_in(
        &convert::convert(SourceFormat::Prometheus, vec![copied])
            .expect_err("a no-break space should be an error")
            .to_string(),
        &["no-break space", "p.yml:2:19"],
    );
}

#[test]
fn files_that_are_read_differently_are_reported_as_losses() {
    let promtail = |labels: &str, more: &str| {
        format!(
            "clients: [ {{ url: 'http://l' }} ]\nscrape_configs: [ {{ static_configs: [ {{ labels: {{ {labels} }} }} \
             ], {more} }} ]\n"
        )
    };
    check(&promtail("__path__: /var/log/pods/*/*/*.log", "pipeline_stages: [ cri: {} ]"), &["logs: pods:"], &[]);
    check(&promtail("__path__: '/var/log/containers/[ab]-*.log'", ""), &[], &["logs of all are read"]);
    check(&promtail("__path__: /a/*", "encoding: gbk"), &["encoding: gbk"], &[]);
    check(&promtail("__path__: a/*", ""), &[], &["`a/*` is not an absolute path"]);
    check(
        &promtail("__path__: /var/log/containers/*.log, __path_exclude__: '/var/log/containers/[ab]-*'", ""),
        &[],
        &["`/var/log/containers/[ab]-*` is not excluded"],
    );
}

#[test]
fn rules_and_labels_of_alloy_apply_to_the_same_series() {
    let scrape = |targets: &str, more: &str| {
        format!(
            "prometheus.scrape \"s\" {{\ntargets = {targets}\nparams = {{ a = [\"b\"] }}\n\
             forward_to = [prometheus.relabel.r.receiver]\n}}\n\
             prometheus.relabel \"r\" {{\nrule {{ action = \"labelkeep\" }}\n\
             forward_to = [prometheus.remote_write.m.receiver]\n}}\n{MIMIR}{more}"
        )
    };
    let listed = "[{ __address__ = \"t:1\", __param_c = \"d\", instance = constants.hostname }]";
    check(
        &scrape(listed, ""),
        &["params: a: [ b ] c: [ d ]", "instance: ${HOSTNAME}", "target_label: site replacement: ${SITE:-}"],
        &[],
    );
    let module = "shop \"all\" { to = [prometheus.remote_write.m.receiver] }\n";
    check(&scrape(listed, module), &["signal: metrics relabel: - action: labelkeep"], &["shop"]);
    let host = "prometheus.exporter.unix \"h\" { netstat { fields = \"a\" } }\n\
        discovery.relabel \"h\" {\ntargets = prometheus.exporter.unix.h.targets\nrule { target_label = \"job\" }\n}\n";
    check(
        &scrape("discovery.relabel.h.output", host),
        &["where: job: integrations/unix relabel: - target_label: job"],
        &["`netstat` is not supported"],
    );
}

#[test]
fn other_line_ends_are_read_and_broken_yaml_is_reported_as_yaml() {
    let text = format!("// journal\nloki.source.journal \"j\" {{ forward_to = [loki.write.l.receiver] }}\n{LOKI}");
    assert_in(&super::alloy(&text.replace('\n', "\r")).yaml, &["journal:", "http://l/push"]);
    let input = Input { name: "p.yml".into(), text: "global:\n\tscrape_interval: 5s\n".into() };
    assert_in(
        &convert::convert(SourceFormat::Alloy, vec![input])
            .expect_err("a tab in the indentation should be an error")
            .to_string(),
        &["YAML", "p.yml:2"],
    );
}

#[test]
fn a_time_from_a_field_that_nothing_extracts_had_no_effect() {
    let with = |first: &str| {
        format!(
            "clients: [{{ url: 'http://l/push' }}]\nscrape_configs:\n  - job_name: a\n    \
             static_configs: [{{ labels: {{ job: a, __path__: /a.log }} }}]\n    \
             pipeline_stages: [{first}, {{ timestamp: {{ source: when, format: RFC3339 }} }}]\n"
        )
    };
    let text = with("{ json: { expressions: { a: b } } }");
    assert!(!check(&text, &[], &[]).contains("when"));
    assert_in(&super::beside::report(&text), &["no stage extracts `when`"]);
    check(&with("{ unheard_of: {} }"), &[], &["`unheard_of`", "the stage `timestamp`"]);
}
