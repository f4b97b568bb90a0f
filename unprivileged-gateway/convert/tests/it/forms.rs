//! Configurations inside objects of Kubernetes and values of charts, and the recognition of their programs.

use super::meaning::check;
use super::parts::assert_in;
use convert::{Converted, Input, SourceFormat, convert_in};

const PROMETHEUS: &str = "scrape_configs:\n  - job_name: node\n    static_configs: [{ targets: ['n:9100'] }]\n\
    remote_write: [{ url: 'http://m/push' }]\n";
const PROMTAIL: &str = "clients: [{ url: 'http://l/push' }]\nscrape_configs:\n  - job_name: j\n    journal: {}\n";
const COLLECTOR: &str = "receivers: { otlp: { protocols: { grpc: { endpoint: '0.0.0.0:4317' } } } }\n\
    exporters: { otlp: { endpoint: '${env:TEMPO}:4317' } }\n\
    service: { pipelines: { traces: { receivers: [otlp], exporters: [otlp] } } }\n";
const AGENT: &str = "prometheus:\n  configs:\n    - remote_write: [{ url: 'http://m/push' }]\n      \
    scrape_configs: [{ job_name: a, static_configs: [{ targets: ['a:1'] }] }]\n";
const ALLOY: &str = "// Note: the journal\nloki.source.journal \"j\" { forward_to = [loki.write.l.receiver] }\n\
    loki.write \"l\" {\n  endpoint { url = \"http://l/push\" }\n}\n";

/// Puts `inner` below a path of keys. The last key may end in `: |`.
fn below(path: &str, inner: &str) -> String {
    path.rsplit('/').fold(inner.to_owned(), |inner, key| {
        let head = if key.ends_with('|') { format!("{key}\n") } else { format!("{key}:\n") };
        inner.lines().fold(head, |all, line| all + "  " + line + "\n")
    })
}

fn object(kind: &str, path: &str, inner: &str) -> String {
    format!("apiVersion: v1\nkind: {kind}\nmetadata: {{ name: x }}\n{}", below(path, inner))
}

fn converted(from: SourceFormat, texts: &[&str]) -> Result<Converted, String> {
    let inputs = texts.iter().map(|text| Input { name: "old/file".into(), text: (*text).into() }).collect();
    convert_in("/etc".as_ref(), from, inputs).map_err(|error| error.to_string())
}

fn detected(text: &str) -> Converted {
    converted(SourceFormat::Alloy, &[text]).unwrap_or_else(|error| panic!("{text}\n{error}"))
}

#[track_caller]
fn assert_same(wrapped: &str, plain: &str) {
    let done = detected(wrapped);
    assert_eq!((done.yaml, done.losses), (detected(plain).yaml, Vec::new()), "{wrapped}");
}

#[test]
fn a_configuration_converts_alike_in_every_wrapper() {
    for plain in [PROMETHEUS, PROMTAIL, COLLECTOR, AGENT, ALLOY] {
        assert_in(&detected(plain).yaml, &["send:"]);
        let map = object("ConfigMap", "data/config: |", plain);
        assert_same(&map, plain);
        assert_same(&format!("---\n{}---\n{map}---\n", object("Service", "spec", "a: b")).replace('\n', "\r\n"), plain);
        assert_same(&object("List", "items", &format!("- {}", map.replace('\n', "\n  "))), plain);
        assert_same(&object("Secret", "stringData", &format!("config: {plain:?}")), plain);
        let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, plain);
        assert_same(&object("Secret", "data", &format!("config: {encoded}")), plain);
    }
    for path in ["spec/config", "spec/config: |"] {
        assert_same(&object("OpenTelemetryCollector", path, &COLLECTOR.replace("0.0.0.0", "${env:POD_IP}")), COLLECTOR);
    }
    let unnamed = COLLECTOR.replace("{ endpoint: '0.0.0.0:4317' }", "null");
    assert_same(&object("OpenTelemetryCollector", "spec/config", &unnamed), COLLECTOR);
    check(&below("config/file: |", PROMTAIL), &["collector: config: ", "journal:", "url: http://l/push"], &[]);
    assert_same(&below("serverFiles/prometheus.yml", PROMETHEUS), PROMETHEUS);
    assert_same(&below("agent/configMap/content: |", AGENT), AGENT);
}

#[test]
fn values_convert_alike_in_every_release() {
    let values = below("alloy/configMap/content: |", ALLOY);
    assert_in(&detected(&values).yaml, &["collector:\n  config:", "http://l/push"]);
    for wrapped in [
        object("HelmRelease", "spec/values", &values),
        object("HelmChart", "spec/valuesContent: |", &values),
        object("Application", "spec/source/helm/valuesObject", &values),
        object("Alloy", "spec", &values),
        values.clone()
            + "  storagePath: /d\n  mounts: { extra: [{ name: d, mountPath: /d }] }\n\
               controller: { volumes: { extra: [{ name: d }] } }",
        format!("grafana: {{ enabled: true }}\n{}", below("monitoring/alloy", &values)),
        format!("alloy: {{ configMap: {{ create: false }} }}\n---\n{}", object("ConfigMap", "data/a.alloy: |", ALLOY)),
    ] {
        assert_same(&wrapped, &values);
    }
}

#[test]
fn keys_of_the_pods_that_are_not_converted_are_reported() {
    let values = below("alloy/configMap/content: |", ALLOY)
        + "serviceAccount: { automountServiceAccountToken: true }\nserviceMonitor: { enabled: true, interval: 5s }\n\
           controller: { type: deployment, autoscaling: { enabled: true, scaleDown: { selectPolicy: Min } } }";
    let expected =
        ["automountServiceAccountToken", "interval", "scaleDown"].map(|key| format!("`{key}` is not converted"));
    assert_in(&detected(&values).report, &expected.each_ref().map(String::as_str));
}

#[test]
fn what_the_wrapper_says_is_reported_at_its_line() {
    let values = below("alloy/configMap/content: |", &format!("{ALLOY}faro.receiver \"{{{{ .Values.a }}}}\" {{ }}"));
    let release = object("HelmRelease", "spec/values", &(values + "controller: { hostNetwork: true, hostPID: false }"));
    let losses = [
        "file:8: values: a Helm template",
        "file:14: faro",
        "file:15: values: `hostNetwork`",
        "file:16: HelmRelease x: `valuesFrom`",
    ];
    check(&(release + "  valuesFrom: [{ name: more }]\n"), &[], &losses);
    let operator = object("OpenTelemetryCollector", "spec/config", COLLECTOR)
        + "  replicas: 2\n  targetAllocator: { enabled: true }\n";
    check(&operator, &[], &["file:10: OpenTelemetryCollector x: `targetAllocator`"]);
    assert_in(&detected(&operator).report, &["are not converted: `replicas`"]);
}

#[test]
fn one_configuration_of_several_is_converted_and_the_others_are_lost() {
    let all = [PROMETHEUS, PROMTAIL, PROMETHEUS].map(|text| object("ConfigMap", "data/c: |", text)).join("---\n");
    check(
        &all,
        &["n:9100"],
        &["file:16: c: this is another configuration, of Promtail", "file:26: c: this is another"],
    );
    let done = converted(SourceFormat::Promtail, &[&all]).expect("one ConfigMap is Promtail's");
    assert!(done.yaml.contains("journal:") && !done.yaml.contains("n:9100"), "{}", done.yaml);
}

#[test]
fn files_are_joined_as_their_program_joins_them() {
    let done = converted(SourceFormat::Otelcol, &[COLLECTOR, "exporters: { otlp: { endpoint: 'later:1' } }"]);
    assert!(done.as_ref().is_ok_and(|done| done.yaml.contains("later:1") && !done.yaml.contains("TEMPO")), "{done:?}");
    let main = format!("{PROMETHEUS}global: {{ scrape_interval: 7s }}\nscrape_config_files: [jobs.yml]");
    let jobs = "scrape_configs: [{ job_name: more, file_sd_configs: [{ files: [t.yml] }] }]";
    let done = converted(SourceFormat::Alloy, &[&main, jobs]).expect("both files are valid");
    assert_eq!((done.yaml.matches("interval: 7s").count(), done.losses), (2, Vec::new()));
    assert_in(&done.yaml, &["/etc/old/t.yml"]);
    let mounted = detected(&object("ConfigMap", "data/p.yml: |", jobs));
    assert!(!mounted.yaml.contains("/etc/old") && mounted.report.contains("`files` is a relative path"));
}

#[test]
fn the_collectors_chart_adds_its_defaults_and_presets() {
    let values = "mode: daemonset\npresets:\n  logsCollection: { enabled: true }\n  hostMetrics: { enabled: false }\n  \
        kubernetesAttributes: { enabled: true, extractAllPodLabels: true }\n  profiling: { enabled: true }\n\
        config:\n  receivers: { otlp: { protocols: { http: null } } }\n  \
        exporters: { otlphttp: { endpoint: 'http://l/otlp' } }\n  \
        service: { pipelines: { traces: null, logs: { exporters: [otlphttp] } } }\n";
    let yaml = [
        "collector: config: kubernetes: attributes: logs: [ k8s.namespace.name,",
        "k8s.statefulset.name",
        "grpc: 0.0.0.0:4317 ",
        "gateway: enabled: false",
        "logs: pods:",
        "otlphttp: endpoint: http://l/otlp protocol: http signals: [ logs ]",
    ];
    let result = check(
        values,
        &yaml,
        &["file:5: presets.kubernetesAttributes: `extractAllPodLabels`", "file:6: presets.profiling"],
    );
    assert!(result.contains("scrape: self: null") && !result.contains("http: auth"), "{result}");
}

#[test]
fn promtails_chart_reads_all_pods_with_its_snippets() {
    let values = "config:\n  clients: [{ url: 'http://l/push' }]\n  snippets:\n    \
        pipelineStages: [{ drop: { expression: noise } }]\n    \
        extraRelabelConfigs: [{ source_labels: [__meta_kubernetes_pod_label_team], target_label: team }]\n";
    let kept =
        ["logs: pods:", "line: noise", "[ __meta_kubernetes_pod_label_team ] target_label: team", "url: http://l/push"];
    let labels =
        ["node_name", "component", "target_label: instance", "[ namespace, app ] separator: / target_label: job"];
    let deployment = ["collector: config:", "key: node-role.kubernetes.io/control-plane", "__tmp_controller_name"];
    check(values, &[&kept[..], &labels, &deployment].concat(), &[]);
    let own = "- job_name: pods\n  kubernetes_sd_configs: [{ role: pod }]\n  pipeline_stages:\n    \
        {{- toYaml .Values.config.snippets.pipelineStages | nindent 4 }}\n  relabel_configs:\n    \
        - { target_label: __path__, replacement: /var/log/pods/*/*/*.log }\n    \
        {{- if .Values.config.snippets.addScrapeJobLabel }}\n    - { unheard_of: 1 }\n    {{- end }}\n    \
        {{- with .Values.config.snippets.extraRelabelConfigs }}\n    {{- toYaml . | nindent 4 }}\n    {{- end }}\n";
    let result = check(&format!("{values}    scrapeConfigs: {own:?}\n"), &kept, &[]);
    assert!(!result.contains("node_name"), "{result}");
}

#[test]
fn prometheus_chart_has_jobs_in_three_places_and_defaults_that_are_lost() {
    let values = "server:\n  global: { scrape_interval: 7s }\n  remoteWrite: [{ url: 'http://m/push' }]\n\
        scrapeConfigs:\n  a: { static_configs: [{ targets: ['a:1'] }] }\n  b: { enabled: false }\n\
        serverFiles: { alerts: { groups: [x] }, rules: {} }\n\
        extraScrapeConfigs: |\n  - job_name: c\n    static_configs: [{ targets: ['c:1'] }]\n    unheard_of: 1\n";
    let yaml = ["a: targets: [ a:1 ] interval: 7s", "c: targets: [ c:1 ] interval: 7s", "http://m/push"];
    check(values, &yaml, &["the chart's default jobs", "file:7: values: `alerts`", "file:11: job c: `unheard_of`"]);
}

#[test]
fn the_agents_integrations_are_built_in_or_lost_by_name() {
    let text = "metrics: { global: { scrape_interval: 7s, remote_write: [{ url: 'http://m/push' }] } }\n\
        integrations:\n  node_exporter: { enabled: true }\n  agent: { enabled: false }\n  \
        redis_exporter: { enabled: true }\n";
    let result = check(text, &["host: interval: 7s", "http://m/push"], &["file:5: integrations.redis_exporter"]);
    assert!(!result.contains("self:"), "{result}");
}

#[test]
fn a_file_without_a_configuration_is_refused_with_what_to_pass() {
    for (text, error) in [
        ("services: { loki: { image: x } }".to_owned(), "has no configuration of Alloy, Grafana Agent"),
        (object("ConfigMap", "data", "a: b"), "has no configuration"),
        ("cluster: { name: c }\ndestinations: []".to_owned(), "the ConfigMap of each Alloy"),
        ("prometheus: { prometheusSpec: {} }".to_owned(), "the Prometheus operator"),
        (object("HelmRelease", "spec/values", "alloy: { configMap: { name: c } }"), "also pass the ConfigMap"),
        ("{{- if .Values.on }}\nkind: ConfigMap\n".to_owned(), "render it first"),
        (object("ConfigMap", "data/p.yml: |", "scrape_configs:\n  - a: [\nb: ]]"), "old/file:8"),
        (format!("{PROMETHEUS}---\n{PROMETHEUS}"), "a second YAML document"),
        ("\n".to_owned(), "the file is empty"),
        (format!("```yaml\n{PROMETHEUS}```\n"), "code fence"),
        ("global:\u{a0}{}\n".to_owned(), "no-break space"),
    ] {
        assert_in(&converted(SourceFormat::Alloy, &[&text]).expect_err(&text), &[error]);
    }
}

#[test]
fn the_collectors_own_defaults_are_kept_or_reported() {
    let text = "receivers: { otlp: { protocols: { grpc: } } }\nexporters: { loki: { endpoint: 'http://l/push' } }\n\
        service: { pipelines: { logs: { receivers: [otlp], exporters: [loki] } } }\n";
    check(text, &["grpc: 127.0.0.1:4317", "line: alloy_json"], &[]);
    assert_in(&detected(text).report, &["`grpc` listens on loopback only"]);
}

#[test]
fn unknown_keys_in_promtails_values_are_lost() {
    let values = "config:\n  clients: [{ url: 'http://l/push' }]\n  logLevel: warn\n  unheard_of: 1\n  snippets:\n    \
        stages: [{ docker: {} }]\n    extraClientConfigs: 'tenant_id: a'\npipelineStages: [{ docker: {} }]\n";
    let losses = [
        "file:4: values: `config.unheard_of`",
        "file:6: values: `config.snippets.stages`",
        "file:7: values: `config.snippets.extraClientConfigs`",
        "file:8: values: `pipelineStages`",
    ];
    check(values, &["http://l/push"], &losses);
    assert_in(&detected(values).report, &["are not converted: `logLevel`"]);
    check(&(below("config/file: |", PROMTAIL) + "  unheard_of: 1\n"), &[], &["`config.unheard_of`"]);
    let both = "config: { lokiAddress: 'http://a/push', clients: [{ url: 'http://b/push' }] }";
    check(both, &["http://a/push"], &["`config.clients`"]);
    let jobs = "- job_name: pods\n  kubernetes_sd_configs: [{ role: pod }]\n  pipeline_stages:\n    \
        {{- toYaml .Values.config.snippets.mine | nindent 4 }}\n  \
        relabel_configs: [ { target_label: __path__, replacement: /var/log/pods/*/*/*.log } ]\n";
    let own =
        format!("config:\n  snippets:\n    mine: [{{ drop: {{ expression: noise }} }}]\n    scrapeConfigs: {jobs:?}");
    check(&own, &["line: noise"], &[]);
}

#[test]
fn unknown_keys_in_the_values_of_other_charts_are_lost() {
    let alloy = below("alloy/configMap/content: |", ALLOY) + "    unheard_of: 1\n";
    check(&alloy, &[], &["`alloy.configMap.unheard_of`"]);
    check(&(below("agent/configMap/content: |", AGENT) + "  extraArgs: [-x]\n"), &[], &["`extraArgs`"]);
    let both = below("alternateConfig", COLLECTOR) + "config: { processors: { batch: { timeout: 1s } } }";
    check(&both, &[], &["`config` is not converted"]);
    check(&below("alternateConfig", &format!("{COLLECTOR}unheard_of: 1")), &[], &["`unheard_of`"]);
    let prometheus =
        |more: &str| below("serverFiles/prometheus.yml", &format!("{PROMETHEUS}rule_files: [/etc/config/rules{more}]"));
    check(&prometheus(""), &[], &[]);
    check(&prometheus(", /mine/a.yml"), &[], &["does not evaluate rules"]);
    let more = prometheus("") + "ruleFiles: { a: b }\nserver: { exemplars: { max_exemplars: 1 }, remote_write: [a] }";
    check(&more, &[], &["`ruleFiles`", "`exemplars`", "`remote_write`"]);
}

#[test]
fn pod_settings_that_alloys_chart_ignored_are_a_change() {
    let values = below("alloy/configMap/content: |", ALLOY) + "nodeSelector: { pool: a }\n";
    assert!(!check(&values, &[], &[]).contains("pool"));
    assert_in(&detected(&values).report, &["`nodeSelector` is not converted, because Alloy's chart ignores it"]);
}

#[test]
fn a_daemon_set_that_only_reads_events_becomes_the_gateway() {
    let events = "loki.source.kubernetes_events \"e\" { forward_to = [loki.write.l.receiver] }\n";
    let values = |text: &str| below("alloy/configMap/content: |", text);
    let only = values(&format!("{events}{}", super::meaning::LOKI));
    check(&only, &["gateway: ", "events:", "collector: enabled: false"], &[]);
    assert_in(&detected(&only).report, &["the events are read by one of the gateway pods"]);
}
