//! Builds the configuration that a chart makes of its values, for the charts of Alloy, Promtail, Prometheus and the
//! OpenTelemetry Collector.
//!
//! The charts' defaults are described here by their effect. Those that cannot be are reported as lost.

use super::deployment_values::{self, COLLECTOR_KEYS, PROMTAIL_DEPLOYMENT, PROMTAIL_KEYS};
use super::{Found, Note, Program, RENDER, Search, Searched, note, rest, with_hint};
use crate::report::ItemStatus;
use crate::source::Position;
use crate::tree::{entry, find, find_mut, has_helm_template, is_unset, list, merge, remove, text};
use crate::value::{Body, Node, Setting, Text, Value, as_text};
use crate::yaml_input::{self, exact};
use std::collections::BTreeSet;

/// The maximum nesting of umbrella charts.
const DEPTH_MAX: usize = 3;

/// The Collector's chart receives on all ports and prints what arrives. Its own metrics are reported instead.
const COLLECTOR: &str = "
receivers:
  otlp: { protocols: { grpc: { endpoint: '0.0.0.0:4317' }, http: { endpoint: '0.0.0.0:4318' } } }
  jaeger: {}
  zipkin: {}
  prometheus: {}
processors: { batch: {}, memory_limiter: {} }
exporters: { debug: {} }
service:
  pipelines:
    logs: { receivers: [otlp], processors: [memory_limiter, batch], exporters: [debug] }
    metrics: { receivers: [otlp, prometheus], processors: [memory_limiter, batch], exporters: [debug] }
    traces: { receivers: [otlp, jaeger, zipkin], processors: [memory_limiter, batch], exporters: [debug] }";

/// The presets of the Collector's chart: the list and the pipelines to which each adds a component, and the component.
const PRESETS: [(&str, &str, &[&str], &str); 6] = [
    (
        "logsCollection",
        "receivers",
        &["logs"],
        "filelog: { include: [/var/log/pods/*/*/*.log], start_at: end, operators: [{ type: container }] }",
    ),
    ("hostMetrics", "receivers", &["metrics"], "hostmetrics: { collection_interval: 10s }"),
    ("kubeletMetrics", "receivers", &["metrics"], "kubeletstats: {}"),
    ("clusterMetrics", "receivers", &["metrics"], "k8s_cluster: {}"),
    ("kubernetesEvents", "receivers", &["logs"], "k8sobjects: { objects: [{ name: events, mode: watch }] }"),
    ("kubernetesAttributes", "processors", &["logs", "metrics", "traces"], K8S_ATTRIBUTES),
];
const K8S_ATTRIBUTES: &str = "k8sattributes: { extract: { otel_annotations: true, metadata: [ k8s.namespace.name, \
    k8s.pod.name, k8s.pod.uid, k8s.node.name, k8s.pod.start_time, k8s.deployment.name, k8s.replicaset.name, \
    k8s.replicaset.uid, k8s.daemonset.name, k8s.daemonset.uid, k8s.job.name, k8s.job.uid, k8s.container.name, \
    k8s.cronjob.name, k8s.statefulset.name, k8s.statefulset.uid, container.image.tag, container.image.name, \
    k8s.cluster.uid, service.namespace, service.name, service.version, service.instance.id ] } }";
/// The options of presets that have no effect on the result.
const HARMLESS_OPTIONS: [&str; 5] =
    ["enabled", "storeCheckpoints", "includeCollectorLogs", "maxRecombineLogSize", "disableLeaderElection"];

/// Promtail's chart reads the logs of all pods. `@` marks the place of a snippet.
const PROMTAIL_JOB: &str = "
- job_name: kubernetes-pods
  kubernetes_sd_configs: [{ role: pod }]
  pipeline_stages: ['@pipelineStages']
  relabel_configs:
    - target_label: __tmp_controller_name
      source_labels: [__meta_kubernetes_pod_controller_name]
      regex: ([0-9a-z-.]+?)(-[0-9a-f]{8,10})?
    - target_label: app
      source_labels:
        - __meta_kubernetes_pod_label_app_kubernetes_io_name
        - __meta_kubernetes_pod_label_app
        - __tmp_controller_name
        - __meta_kubernetes_pod_name
      regex: &first ;*([^;]+)(;.*)?
    - target_label: instance
      source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance, __meta_kubernetes_pod_label_instance]
      regex: *first
    - target_label: component
      source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_component, __meta_kubernetes_pod_label_component]
      regex: *first
    - '@common'
    - '@extraRelabelConfigs'";
const PROMTAIL_DEFAULTS: &str = "
clients: [{ url: 'http://loki-gateway/loki/api/v1/push' }]
snippets:
  pipelineStages: [{ cri: {} }]
  common:
    - { target_label: node_name, source_labels: [__meta_kubernetes_pod_node_name] }
    - { target_label: namespace, source_labels: [__meta_kubernetes_namespace] }
    - { target_label: pod, source_labels: [__meta_kubernetes_pod_name] }
    - { target_label: container, source_labels: [__meta_kubernetes_pod_container_name] }
    - { target_label: job, source_labels: [namespace, app], separator: / }
    - target_label: __path__
      source_labels: [__meta_kubernetes_pod_uid, __meta_kubernetes_pod_container_name]
      separator: /
      replacement: /var/log/pods/*$1/*.log
    - target_label: __path__
      source_labels: [__meta_kubernetes_pod_annotation_kubernetes_io_config_hash, __meta_kubernetes_pod_container_name]
      separator: /
      regex: (.+/.+)
      replacement: /var/log/pods/*$1/*.log";
/// The keys below `config` that only concern Promtail's own process.
const PROMTAIL_PROCESS: [&str; 5] = ["logLevel", "logFormat", "serverPort", "positions", "enableTracing"];
/// The snippets that the chart's own templates include.
const PROMTAIL_SNIPPETS: [&str; 8] = [
    "pipelineStages",
    "common",
    "extraRelabelConfigs",
    "scrapeConfigs",
    "extraScrapeConfigs",
    "extraLimitsConfig",
    "extraServerConfigs",
    "addScrapeJobLabel",
];
/// The maximum number of places at which snippets are inserted.
const SNIPPETS_MAX: usize = 32;

/// The keys below `server` in Prometheus' chart, and the sections that they become.
const PROMETHEUS_SECTIONS: [(&str, &str); 5] = [
    ("global", "global"),
    ("remoteWrite", "remote_write"),
    ("remoteRead", "remote_read"),
    ("otlp", "otlp"),
    ("alertmanagers", "alerting"),
];

/// The files of rules that Prometheus' chart always lists, even if they are empty.
const PROMETHEUS_RULES: [&str; 4] =
    ["/etc/config/recording_rules.yml", "/etc/config/alerting_rules.yml", "/etc/config/rules", "/etc/config/alerts"];

impl Search<'_> {
    /// Searches the values of a chart, and those of its subcharts. Returns whether it knows one of them.
    pub(super) fn chart(&mut self, at: Position, values: &Body, depth: usize) -> Searched<bool> {
        let has = |paths: &[&str]| paths.iter().any(|path| find(values, path).is_some());
        let alloy = ["alloy", "agent"].iter().find_map(|key| Some((*key, find(values, &format!("{key}/configMap"))?)));
        let is_promtail_file =
            find(values, "config/file").and_then(text).is_some_and(|it| it.contains("scrape_configs:"));
        let mut found = if let Some((key, map)) = alloy {
            let is_known = |name: &str| ["create", "name", "key", "content"].contains(&name);
            self.notes.extend(unknown(values, &format!("{key}/configMap"), is_known));
            let Some(content) = map.body().and_then(|map| map.peek("content")).filter(|it| !is_unset(&it.value)) else {
                self.values = Some((at, values.clone()));
                return Ok(true);
            };
            let start = Position { file: self.files.embed(content.at, text(content).unwrap_or_default()), byte: 0 };
            if super::is_yaml(self.files.text(start.file)) {
                let mut found = Found::new(Program::Agent, "values", start, self.settings(content, exact)?, Some(at));
                found.notes = rest("values", Some(values), &[key]);
                found.notes.extend(rest(key, find(values, key).and_then(Setting::body), &["configMap"]));
                found
            } else {
                let found = Found::new(Program::Alloy, "values", start, Body::default(), Some(at));
                let mut found = Found { values: Some(values.clone()), ..found };
                templates(content.at, &content.value, &mut found.notes);
                found
            }
        } else if has(&["config/clients", "config/snippets", "config/lokiAddress"]) || is_promtail_file {
            self.promtail(at, values)?
        } else if has(&[
            "presets",
            "alternateConfig",
            "config/receivers",
            "config/exporters",
            "config/service/pipelines",
        ]) && !has(&["config/route"])
        {
            self.collector(at, values)?
        } else if has(&["serverFiles", "extraScrapeConfigs", "server/remoteWrite", "server/global/scrape_interval"]) {
            self.prometheus(at, values)?
        } else {
            return self.subcharts(values, depth);
        };
        templates(at, &Value::Map(found.body.clone()), &mut found.notes);
        if found.values.is_none() {
            let fix = "put it below `collector.config` or `gateway.config` in the values of Bulkhead's chart";
            found.notes.push(note(ItemStatus::Changed, at, "values", "the result is a gateway.yaml", fix));
        }
        self.found.push(found);
        Ok(true)
    }

    fn subcharts(&mut self, values: &Body, depth: usize) -> Searched<bool> {
        let mut known = Vec::new();
        for entry in values.0.iter().filter(|entry| depth < DEPTH_MAX && !is_unset(&entry.value)) {
            if entry.body().map_or(Ok(false), |inner| self.chart(entry.at, inner, depth + 1))? {
                known.push(entry.name.as_str());
            }
        }
        let others: Vec<_> = values.0.iter().filter(|entry| !known.contains(&entry.name.as_str())).collect();
        if let Some(first) = others.first().filter(|_| !known.is_empty()) {
            let names = others.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>().join("`, `");
            let what = format!("the values of other charts are not converted: `{names}`");
            self.notes.push(note(ItemStatus::Changed, first.at, "values", what, "keep them in the umbrella chart"));
        }
        Ok(!known.is_empty())
    }

    /// Parses defaults, whose settings are reported at `at`.
    fn implied(&mut self, at: Position, text: &str) -> Searched<Body> {
        yaml_input::parse(text, self.files.imply(at, text), exact)
    }

    fn collector(&mut self, at: Position, values: &Body) -> Searched<Found> {
        let deployment = deployment_values::of_collector(at, values);
        let used: Vec<&str> = ["config", "alternateConfig", "presets", "image"]
            .into_iter()
            .chain(deployment_values::keys(&COLLECTOR_KEYS))
            .collect();
        let mut notes = rest("values", Some(values), &used);
        let whole = find(values, "alternateConfig").filter(|entry| !is_unset(&entry.value));
        if let Some(config) = whole.and(find(values, "config")).filter(|config| !is_unset(&config.value)) {
            let what = "`config` is not converted, because `alternateConfig` replaces it";
            notes.push(note(ItemStatus::Lost, config.at, "values", what, "move what is needed to `alternateConfig`"));
        }
        let given = whole.or(find(values, "config"));
        let start = given.map_or(at, |given| given.at);
        let mut body = if whole.is_some() { Body::default() } else { self.implied(start, COLLECTOR)? };
        let written = given.and_then(Setting::body).cloned().unwrap_or_default();
        if whole.is_none() {
            notes.extend(omit_default_receivers(start, &mut body, &written));
        }
        merge(&mut body, written, true);
        if find(&body, "receivers/prometheus").is_some_and(|own| is_unset(&own.value)) {
            let what = "the chart's job for the Collector's own metrics is omitted";
            notes.push(note(ItemStatus::NotNeeded, start, "values", what, ""));
        }
        let presets = find(values, "presets").and_then(Setting::body).map_or(&[][..], |presets| &presets.0);
        for preset in presets.iter().filter(|preset| !is_unset(&preset.value)) {
            let id = format!("presets.{}", preset.name);
            let Some((_, section, signals, component)) = PRESETS.iter().find(|(name, ..)| *name == preset.name) else {
                notes.push(note(ItemStatus::Lost, preset.at, &id, "this preset is not converted", RENDER));
                continue;
            };
            let options = preset.body().into_iter().flat_map(|options| &options.0);
            for option in options.filter(|it| !is_unset(&it.value) && !HARMLESS_OPTIONS.contains(&it.name.as_str())) {
                notes.push(note(
                    ItemStatus::Lost,
                    option.at,
                    &id,
                    format!("`{}` is not converted", option.name),
                    RENDER,
                ));
            }
            let own_logs = find(values, "presets/logsCollection/includeCollectorLogs");
            if preset.name == "logsCollection" && own_logs.is_none_or(|option| is_unset(&option.value)) {
                let what = "the Collector skipped its own log, but those of Bulkhead's pods are collected";
                let fix = "to skip them, list their directories in `collector.probe.pods.exclude`";
                notes.push(note(ItemStatus::Changed, preset.at, &id, what, fix));
            }
            let mut with_preset = self.implied(preset.at, &format!("{section}: {{ {component} }}"))?;
            merge(&mut with_preset, body, false);
            body = with_preset;
            let name = component.split(':').next().unwrap_or_default();
            for signal in *signals {
                let Some(Value::Map(pipeline)) = find_mut(&mut body, &format!("service/pipelines/{signal}")) else {
                    continue;
                };
                let is_same = |item: &Node| {
                    as_text(&item.value).is_some_and(|it| it.opening().replace('_', "") == name.replace('_', ""))
                };
                if !list(pipeline, section).iter().any(is_same) {
                    let mut all = vec![Node { at: preset.at, value: Value::Text(Text::from(name)) }];
                    all.extend_from_slice(list(pipeline, section));
                    merge(pipeline, Body(vec![entry(section, preset.at, Value::List(all))]), false);
                }
            }
        }
        listen_on_all_addresses(&mut body, start);
        Ok(Found { notes, values: Some(deployment), ..Found::new(Program::Otelcol, "values", start, body, Some(at)) })
    }

    fn promtail(&mut self, at: Position, values: &Body) -> Searched<Found> {
        let deployment = deployment_values::translated(self.implied(at, PROMTAIL_DEPLOYMENT)?, values, &PROMTAIL_KEYS);
        let deployment = Some(deployment);
        let used: Vec<&str> = deployment_values::keys(&PROMTAIL_KEYS).chain(["config"]).collect();
        let mut notes = rest("values", Some(values), &used);
        notes.extend(promtail_rest(values));
        let start = find(values, "config").map_or(at, |config| config.at);
        let mut config = self.implied(start, PROMTAIL_DEFAULTS)?;
        merge(&mut config, find(values, "config").and_then(Setting::body).cloned().unwrap_or_default(), true);
        // A copy of the chart's own `file` has nothing but headings and templates.
        let is_layout =
            |file: &str| file.lines().all(|it| it.contains("{{") || it.trim().is_empty() || it.ends_with(':'));
        if let Some(file) = config.peek("file").filter(|file| !text(file).is_some_and(is_layout)) {
            let body = self.settings(file, exact)?;
            return Ok(Found {
                notes,
                values: deployment,
                ..Found::new(Program::Promtail, "values", file.at, body, Some(at))
            });
        }
        let mut body = Body(remove(&mut config, "clients").into_iter().collect());
        if let Some(url) = remove(&mut config, "lokiAddress") {
            let mut client = find(&config, "snippets/extraClientConfigs")
                .map_or(Ok(Body::default()), |more| self.settings(more, exact))?;
            client.0.push(entry("url", url.at, url.value));
            body = Body(vec![entry("client", url.at, Value::Map(client))]);
        }
        let snippets = config.peek("snippets").and_then(Setting::body).cloned().unwrap_or_default();
        let mut jobs = Vec::new();
        if snippets.peek("scrapeConfigs").is_none() {
            let file = self.files.imply(start, PROMTAIL_JOB);
            jobs = self.jobs(file)?;
        }
        for given in ["scrapeConfigs", "extraScrapeConfigs"].iter().filter_map(|name| snippets.peek(name)) {
            let file = self.files.embed(given.at, &with_markers(text(given).unwrap_or_default(), &snippets));
            jobs.extend(self.jobs(file)?);
        }
        if !insert_snippets(&mut jobs, &snippets) {
            notes.push(note(ItemStatus::Lost, start, "values", "the jobs include too many snippets", RENDER));
        }
        body.0.push(entry("scrape_configs", start, Value::List(jobs)));
        if let Some(limits) = snippets.peek("extraLimitsConfig").filter(|limits| !is_unset(&limits.value)) {
            body.0.push(entry("limits_config", limits.at, Value::Map(self.settings(limits, exact)?)));
        }
        if let Some(label) = snippets.peek("addScrapeJobLabel").filter(|label| !is_unset(&label.value)) {
            notes.push(note(ItemStatus::Lost, label.at, "values", "the label `scrape_job` may be missing", RENDER));
        }
        Ok(Found { notes, values: deployment, ..Found::new(Program::Promtail, "values", start, body, Some(at)) })
    }

    /// Parses a file that is a list of jobs.
    fn jobs(&self, file: usize) -> Searched<Vec<Node>> {
        let all =
            yaml_input::documents(self.files.text(file), file, exact).map_err(|error| with_hint(self.files, error))?;
        let jobs = |node: Node| if let Value::List(jobs) = node.value { jobs } else { vec![node] };
        Ok(all.into_iter().flat_map(jobs).collect())
    }

    fn prometheus(&mut self, at: Position, values: &Body) -> Searched<Found> {
        let used = ["server", "serverFiles", "scrapeConfigs", "extraScrapeConfigs", "scrapeConfigFiles"];
        let mut notes = rest("values", Some(values), &used);
        let server = find(values, "server").and_then(Setting::body);
        notes.extend(rest("server", server, &PROMETHEUS_SECTIONS.map(|(key, _)| key)));
        let mut body = find(values, "serverFiles/prometheus.yml").and_then(Setting::body).cloned().unwrap_or_default();
        let sections = PROMETHEUS_SECTIONS.iter().map(|(key, name)| (server.and_then(|all| all.peek(key)), *name));
        for (given, name) in sections.chain([(values.peek("scrapeConfigFiles"), "scrape_config_files")]) {
            let given = given.filter(|given| !is_unset(&given.value));
            body.0.extend(given.map(|given| entry(name, given.at, given.value.clone())));
        }
        let is_default =
            |file: &Node| as_text(&file.value).is_some_and(|path| PROMETHEUS_RULES.contains(&path.opening()));
        if list(&body, "rule_files").iter().all(is_default) {
            remove(&mut body, "rule_files");
        }
        let files = find(values, "serverFiles").and_then(Setting::body).into_iter().flat_map(|files| &files.0);
        for file in files.filter(|file| file.name != "prometheus.yml" && !is_unset(&file.value)) {
            let fix = "keep rules in the Prometheus or Mimir that stores the samples";
            notes.push(note(ItemStatus::Lost, file.at, "values", format!("`{}` is not converted", file.name), fix));
        }
        let mut jobs = list(&body, "scrape_configs").to_vec();
        let by_name = values.peek("scrapeConfigs");
        match (remove(&mut body, "scrape_configs"), by_name) {
            (_, Some(Setting { value: Value::Null, .. })) => {}
            (Some(own), None) => {
                let what = "these jobs replace the chart's, but versions that have `scrapeConfigs` keep both";
                notes.push(note(
                    ItemStatus::Changed,
                    own.at,
                    "values",
                    what,
                    "with such a version, convert the output of `helm template`",
                ));
            }
            _ => notes.push(note(ItemStatus::Lost, at, "values", "the chart's default jobs are not converted", RENDER)),
        }
        for job in by_name.and_then(Setting::body).iter().flat_map(|all| &all.0).filter(|job| !is_unset(&job.value)) {
            let mut own = Body(vec![entry("job_name", job.at, Value::Text(Text::from(job.name.as_str())))]);
            let mut given = job.body().cloned().unwrap_or_default();
            given.0.retain(|it| it.name != "enabled" && (it.name != "job_name" || !is_unset(&it.value)));
            merge(&mut own, given, false);
            jobs.push(Node { at: job.at, value: Value::Map(own) });
        }
        if let Some(extra) = values.peek("extraScrapeConfigs") {
            let file = self.files.embed(extra.at, text(extra).unwrap_or_default());
            jobs.extend(self.jobs(file)?.into_iter().chain(list(values, "extraScrapeConfigs").iter().cloned()));
        }
        body.0.push(entry("scrape_configs", at, Value::List(jobs)));
        Ok(Found { notes, ..Found::new(Program::Prometheus, "values", at, body, Some(at)) })
    }
}

/// Removes Jaeger and Zipkin from the chart's `defaults` if the values mention them nowhere, and asks about them.
fn omit_default_receivers(at: Position, defaults: &mut Body, written: &Body) -> Option<Note> {
    let path = "service/pipelines/traces";
    let is_removed = find(written, path).is_some_and(|pipeline| pipeline.value == Value::Null);
    if is_removed || find(written, &format!("{path}/receivers")).is_some() {
        return None;
    }

    let mut omitted = vec!["jaeger", "zipkin"];
    omitted.retain(|name| find(written, &format!("receivers/{name}")).is_none_or(|it| it.value == Value::Null));
    let Some(Value::List(receivers)) = find_mut(defaults, &format!("{path}/receivers")) else { return None };
    receivers.retain(|item| !as_text(&item.value).is_some_and(|name| omitted.contains(&name.opening())));

    omitted.retain(|name| find(written, &format!("receivers/{name}")).is_none());
    let what =
        format!("the chart's defaults also received spans with `{}`, and the result does not", omitted.join("` and `"));
    let fix = "if anything sends those protocols, let it use OTLP, or keep a Collector for it";
    (!omitted.is_empty()).then(|| note(ItemStatus::Changed, at, "values", what, fix))
}

/// Reports the keys below a path that are set and not known.
fn unknown(values: &Body, path: &str, is_known: impl Fn(&str) -> bool) -> Vec<Note> {
    let all = find(values, path).and_then(Setting::body).into_iter().flat_map(|body| &body.0);
    let lost = |entry: &Setting| {
        let what = format!("`{}.{}` is not converted", path.replace('/', "."), entry.name);
        note(ItemStatus::Lost, entry.at, "values", what, RENDER)
    };
    all.filter(|entry| !is_known(&entry.name) && !is_unset(&entry.value)).map(lost).collect()
}

/// Reports the keys below `config` in the values of Promtail's chart that do not become part of the configuration.
fn promtail_rest(values: &Body) -> Vec<Note> {
    let has_address = find(values, "config/lokiAddress").is_some();
    let mut notes = unknown(values, "config", |name| match name {
        "clients" => !has_address,
        _ => ["enabled", "file", "snippets", "lokiAddress"].contains(&name) || PROMTAIL_PROCESS.contains(&name),
    });
    let snippet = |name: &str| find(values, &format!("config/snippets/{name}"));
    let jobs = ["scrapeConfigs", "extraScrapeConfigs"].map(|name| snippet(name).and_then(text).unwrap_or_default());
    let words = jobs.iter().flat_map(|jobs| jobs.split([' ', '}', '\n']));
    let included: BTreeSet<&str> = words.filter_map(|word| word.strip_prefix(".Values.config.snippets.")).collect();
    notes.extend(unknown(values, "config/snippets", |name| {
        PROMTAIL_SNIPPETS.contains(&name) || included.contains(name) || has_address && name == "extraClientConfigs"
    }));
    let process = PROMTAIL_PROCESS.iter().filter_map(|name| find(values, &format!("config/{name}")));
    notes.extend(rest("config", Some(&Body(process.chain(snippet("extraServerConfigs")).cloned().collect())), &[]));
    notes
}

/// Replaces the pod's address in listeners, because only the old deployment sets that variable.
fn replace_pod_address(body: &mut Body) {
    for setting in &mut body.0 {
        let is_address = matches!(setting.name.as_str(), "endpoint" | "listen_address");
        let given = text(setting).filter(|given| is_address && given.starts_with(['$', '[']));
        if let Some((_, port)) = given.and_then(|given| given.split_once("POD_IP}")) {
            setting.value = Value::Text(Text::from(format!("0.0.0.0{}", port.trim_start_matches(']'))));
        } else if let Value::Map(inner) = &mut setting.value {
            replace_pod_address(inner);
        }
    }
}

/// Lets listeners use all addresses if they name the pod's. OTLP receivers also do if they name none, as with the
/// operator.
pub(super) fn listen_on_all_addresses(config: &mut Body, at: Position) {
    replace_pod_address(config);
    let Some(Value::Map(receivers)) = find_mut(config, "receivers") else { return };
    for receiver in receivers.0.iter_mut().filter(|it| it.name.split('/').next() == Some("otlp")) {
        let Value::Map(receiver) = &mut receiver.value else { continue };
        for (protocol, port) in [("protocols/grpc", ":4317"), ("protocols/http", ":4318")] {
            let Some(listener) = find_mut(receiver, protocol) else { continue };
            let mut settings = listener.body().cloned().unwrap_or_default();
            if settings.peek("endpoint").and_then(text).is_none() {
                let address = Value::Text(Text::from(format!("0.0.0.0{port}")));
                merge(&mut settings, Body(vec![entry("endpoint", at, address)]), false);
                *listener = Value::Map(settings);
            }
        }
    }
}

/// Reports the strings that Helm would have rendered.
fn templates(at: Position, value: &Value, notes: &mut Vec<Note>) {
    match value {
        Value::Text(text) if has_helm_template(text.opening()) => {
            notes.push(note(ItemStatus::Lost, at, "values", "a Helm template in it was not rendered", RENDER));
        }
        Value::List(items) => {
            for item in items {
                templates(item.at, &item.value, notes);
            }
        }
        Value::Map(body) => {
            for entry in &body.0 {
                templates(entry.at, &entry.value, notes);
            }
        }
        _ => {}
    }
}

/// Turns the lines with which Promtail's jobs include snippets into markers, and keeps the numbers of all lines.
fn with_markers(jobs: &str, snippets: &Body) -> String {
    let mut out = String::new();
    let mut block = None;
    for line in jobs.lines() {
        let action = line.trim().strip_prefix("{{").unwrap_or_default().trim_matches(['-', ' ', '}']);
        let action = action.replace(".Values.config.snippets.", "@");
        let is_off = |name: &str| snippets.peek(name.trim_start_matches('@')).is_none_or(|it| is_unset(&it.value));
        match (action.split_whitespace().collect::<Vec<_>>().as_slice(), &block) {
            (["if" | "with", name], None) if name.starts_with('@') => block = Some((*name).to_owned()),
            (["end"], Some(_)) => block = None,
            (_, Some(name)) if is_off(name) && action != "else" => {}
            (["toYaml", name, "|", "nindent", width], _) if name.starts_with('@') || *name == "." => {
                let name = block.as_deref().filter(|_| *name == ".").unwrap_or(name);
                out += &format!("{}- '{name}'", " ".repeat(width.parse::<u8>().unwrap_or_default().into()));
            }
            _ => out += line,
        }
        out.push('\n');
    }
    out
}

/// Replaces the markers in jobs with the items of their snippets. Returns false if there are too many.
fn insert_snippets(jobs: &mut [Node], snippets: &Body) -> bool {
    let mut places = SNIPPETS_MAX;
    let lists = jobs.iter_mut().filter_map(|job| if let Value::Map(job) = &mut job.value { Some(job) } else { None });
    for setting in lists.flat_map(|job| &mut job.0) {
        let Value::List(all) = &mut setting.value else { continue };
        let expanded = |item: Node| match &item.value {
            Value::Text(marker) if marker.opening().starts_with('@') && places > 0 => {
                places -= 1;
                list(snippets, &marker.opening()[1..]).to_vec()
            }
            _ => vec![item],
        };
        *all = std::mem::take(all).into_iter().flat_map(expanded).collect();
    }
    places > 0
}
