//! Checks that discovery and pod metadata keep their meaning in a conversion, or that the difference is reported.

use super::meaning::{MIMIR, OTLP, OUT, check, collector};

fn prometheus(job: &str) -> String {
    format!("remote_write: [ {{ url: 'http://m' }} ]\nscrape_configs: [ {{ job_name: j, {job} }} ]\n")
}

const PATH: &str = "source_labels: [ ~pod_uid ], target_label: __path__, replacement: '/var/log/pods/*$1/*/*.log'";

/// Returns a Promtail file whose one job has these keys of its discovery and these rules.
pub(crate) fn promtail(discovery: &str, rules: &[&str], more: &str) -> String {
    let rules = rules
        .iter()
        .chain([&PATH])
        .map(|rule| format!("{{ {rule} }}").replace('~', "__meta_kubernetes_"))
        .collect::<Vec<_>>();
    format!(
        "clients: [ {{ url: 'http://l' }} ]\nscrape_configs: [ {{ kubernetes_sd_configs: [ {{ role: pod, \
        {discovery} }} ], \
         relabel_configs: [ {} ], {more} }} ]\n",
        rules.join(", ")
    )
}

#[test]
fn every_role_becomes_a_job_with_its_settings_and_rules() {
    for role in ["node", "pod", "service", "endpoints", "endpointslice", "ingress"] {
        let job = format!(
            "scheme: https, bearer_token_file: /token, tls_config: {{ insecure_skip_verify: true }}, \
             kubernetes_sd_configs: [ {{ role: {role} }} ], relabel_configs: [ {{ action: labelmap, regex: a }} ], \
             metric_relabel_configs: [ {{ action: labeldrop, regex: b }} ]"
        );
        let wanted = format!(
            "scrape: kubernetes: j: role: {role} interval: 1m names: utf8 scheme: https auth: bearer_file: /token \
             tls: insecure: true labels: job: j relabel: - regex: a action: labelmap metric_relabel: - regex: b"
        );
        check(&prometheus(&job), &["kubernetes: {}", &wanted], &[]);
    }
    assert!(!check(&prometheus("kubernetes_sd_configs: [ { role: pods } ]"), &[], &["not a role"]).contains("role:"));
}

#[test]
fn namespaces_selectors_and_attached_metadata_are_carried_over() {
    let found = "kubernetes_sd_configs: [ { role: pod, namespaces: { names: [ a ], own_namespace: true }, \
        selectors: [ { role: pod, label: 'x in (y)', field: status.phase=Running } ], \
        attach_metadata: { node: true, namespace: false } }, { role: node, namespaces: { names: [ a ] } } ]";
    let first = "j: role: pod namespaces: [ a ] own_namespace: true selectors: - role: pod label: x in (y) \
        field: status.phase=Running attach_metadata: node: true interval: 1m";
    check(&prometheus(found), &[first, "j-2: role: node interval: 1m names: utf8 labels: job: j"], &[]);
    let receiver = "prometheus: { config: { scrape_configs: [ { kubernetes_sd_configs: [ { role: pod, \
        selectors: [ { role: pod, field: 'spec.nodeName=${env:NODE},status.phase=Running' } ] } ] } ] }, \
        target_allocator: {} }";
    check(&collector(receiver, "", OUT, ""), &["field: spec.nodeName=${NODE},status.phase=Running"], &["allocator"]);
}

#[test]
fn another_api_server_is_a_loss() {
    let with = |keys: &str| prometheus(&format!("kubernetes_sd_configs: [ {{ role: pod, {keys} }} ]"));
    check(&with("api_server: 'https://kubernetes.default.svc:443', tls_config: { ca_file: /a }"), &[], &[]);
    check(&with("api_server: 'https://other', bearer_token: hunter2"), &[], &["the gateway's own cluster"]);
    check(
        &with("kubeconfig_file: /a }, { role: node, kubeconfig_file: /b"),
        &["kubeconfig: /a"],
        &["another kubeconfig"],
    );
}

#[test]
fn the_credentials_of_http_discovery_stay_apart_from_those_of_the_targets() {
    let job = "bearer_token_file: /targets, \
        http_sd_configs: [ { url: 'https://me:hunter2@list/a', refresh_interval: 5m, tls_config: { ca_file: /ca } } ]";
    let server = "http: j: url: https://list/a refresh: 5m discovery: auth: basic: user: me password_file:";
    let result = check(
        &prometheus(job),
        &[server, "tls: ca_file: /ca interval: 1m names: utf8 auth: bearer_file: /targets"],
        &[],
    );
    assert!(!result.contains("hunter2") && !result.contains("kubernetes"), "{result}");
}

#[test]
fn the_hostname_of_grafanas_charts_becomes_the_name_of_the_node() {
    // This is the flow mode of Grafana Agent, which has `env` in place of `sys.env`.
    let text = "discovery.kubernetes \"k\" {\nrole = \"pod\"\n\
        selectors {\nrole = \"pod\"\nfield = \"spec.nodeName=\" + env(\"HOSTNAME\")\n}\n}\n\
        discovery.relabel \"r\" {\ntargets = discovery.kubernetes.k.targets\n\
        rule {\nsource_labels = [\"__meta_kubernetes_pod_node_name\"]\nregex = env(\"HOSTNAME\")\n\
        action = \"keep\"\n}\n}\n\
        prometheus.scrape \"s\" {\ntargets = discovery.relabel.r.output\n\
        forward_to = [prometheus.remote_write.m.receiver]\n}\n";
    let wanted = ["field: spec.nodeName=${K8S_NODE_NAME}", "regex: ${K8S_NODE_NAME}", "job: prometheus.scrape.s"];
    check(&format!("{text}{MIMIR}"), &wanted, &[]);
}

#[test]
fn components_for_one_kind_of_object_are_joined_or_reported() {
    let two = |first: &str, second: &str| {
        let one = |name: &str, keys: &str| {
            format!(
                "prometheus.operator.probes \"{name}\" {{\nforward_to = [prometheus.remote_write.m.receiver]\n\
                {keys}\n}}\n"
            )
        };
        format!("{}{}{MIMIR}", one("a", first), one("b", second))
    };
    let selector = "selector {\nmatch_labels = { team = sys.env(\"T\") }\n\
        match_expression {\nkey = \"k\"\noperator = \"NotIn\"\nvalues = [\"x\", \"y\"]\n}\n}";
    check(&two("namespaces = [\"a\"]", "namespaces = [\"b\", \"a\"]"), &["probes: namespaces: [ a, b ] interval"], &[]);
    check(&two("namespaces = [\"a\"]", ""), &["probes: interval"], &[]);
    check(&two(selector, ""), &["probes: selector: team=${T},k notin (x,y) interval"], &["there is only one"]);
    check(&two("selector {\nmatch_labels = some.function()\n}", ""), &[], &["`match_labels` comes from"]);
}

#[test]
fn k8sattributes_adds_the_same_values_to_the_same_records() {
    let with = |receiver: &str, extract: &str| {
        collector(receiver, &format!("k8sattributes: {{ extract: {{ {extract} }} }}"), OUT, "")
    };
    let same_name = "labels: [ { tag_name: t, key: n, from: node }, { tag_name: t, key: a/b }, { key: c, from: \
        namespace } ], \
        annotations: [ { tag_name: t, key: d } ]";
    let wanted = [
        "name: t from: [ pod.annotation.d, pod.label.a/b, node.label.n ] to: [ otlp_logs ]",
        "name: k8s.namespace.labels.c from: [ namespace.label.c ]",
    ];
    check(&with(OTLP, same_name), &wanted, &[]);
    check(&with("filelog: { include: [ /var/log/pods/*/*/*.log ] }", "labels: [ key: a ]"), &["to: [ pod_logs ]"], &[]);
    let listed = "logs: [ k8s.cluster.uid, service.name, resource.opentelemetry.io/* ] traces: []";
    check(&with(OTLP, "metadata: [ k8s.cluster.uid, service.name ], otel_annotations: true"), &[listed], &[]);
    for (extract, loss) in [
        ("labels: [ key_regex: 'a.*' ]", "by the expression `a.*`"),
        ("labels: [ { key: a, regex: 'v=(?P<value>.+)' } ]", "by `regex`"),
        ("annotations: [ { key: a, from: deployment } ]", "annotations of a deployment are not supported"),
        ("metadata: [ k8s.pod.name, k8s.unheard.of ]", "`k8s.unheard.of`"),
    ] {
        assert!(!check(&with(OTLP, extract), &[], &[loss]).contains("metadata"), "{extract}");
    }
}

#[test]
fn the_agent_reports_what_is_not_converted() {
    let instance = |url: &str| format!("{{ name: a, host_filter: true, remote_write: [ url: 'http://{url}' ] }}");
    let text = format!("metrics: {{ configs: [ {}, {} ] }}\ntraces: {{ configs: [] }}\n", instance("a"), instance("b"));
    check(&text, &["http://a", "http://b"], &["`host_filter`", "`host_filter`", "--source-format=static"]);
}
