//! Finds the configurations in the input files, and recognises their programs by their content.
//!
//! A configuration may be a whole file, a key of a ConfigMap or Secret, part of an operator's object, or the values of
//! a chart, also inside a release or an umbrella chart. Whatever else the wrapper says is reported. Limitation: Helm's
//! templates are not rendered.

mod charts;
mod deployment_values;
mod manifests;

use crate::report::ItemStatus;
use crate::source::{Files, Position, SyntaxError};
use crate::tree::{find, is_unset, items, text};
use crate::value::{Body, Node, Setting, Value};
use crate::yaml_input::{self, exact, typed};
use base64::Engine;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Alloy,
    /// Grafana Agent's static mode.
    Agent,
    Prometheus,
    Promtail,
    Otelcol,
}

impl Program {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Program::Alloy => "Alloy",
            Program::Agent => "Grafana Agent",
            Program::Prometheus => "Prometheus",
            Program::Promtail => "Promtail",
            Program::Otelcol => "the Collector",
        }
    }
}

/// One configuration.
pub(crate) struct Found {
    pub(crate) program: Program,
    /// The name of its file, or its key in the wrapper.
    pub(crate) name: String,
    /// Its start. For Alloy, the whole file of this position is the configuration.
    pub(crate) at: Position,
    /// The settings of a program that reads YAML. Their variables are not parsed yet.
    pub(crate) body: Body,
    /// The object or the values that contain it.
    pub(crate) wrapper: Option<Position>,
    /// The values of Alloy's chart that contain it, or those of another chart in the same form.
    pub(crate) values: Option<Body>,
    /// What is reported if it is converted.
    pub(crate) notes: Vec<Note>,
}

/// A line of the report.
pub(crate) struct Note {
    pub(crate) status: ItemStatus,
    pub(crate) at: Position,
    pub(crate) part: String,
    pub(crate) what: String,
    pub(crate) fix: &'static str,
}

pub(crate) fn note(status: ItemStatus, at: Position, part: &str, what: impl Into<String>, fix: &'static str) -> Note {
    Note { status, at, part: part.to_owned(), what: what.into(), fix }
}

type Searched<T = ()> = Result<T, SyntaxError>;

pub(crate) const RENDER: &str = "convert the output of `helm template` instead";
const IN_OUR_CHART: &str = "set what is still needed in the values of Bulkhead's chart";

/// The kinds of objects that hold the values of a chart, and the possible paths of the values.
const RELEASES: [(&str, &[&str]); 4] = [
    ("HelmRelease", &["spec/values"]),
    ("HelmChart", &["spec/valuesContent"]),
    ("Application", &["spec/source/helm/valuesObject", "spec/source/helm/values"]),
    ("Alloy", &["spec"]),
];

/// The keys of wrappers that change which data is collected or where it goes, with the reason and the fix.
const LOSSES: [(&[&str], &str, &str); 5] = [
    (&CONFIGURATION_KEYS, "is not converted", RENDER),
    (&["valuesFrom", "valueFiles", "parameters", "set"], "holds more values, which were not read", RENDER),
    (&["extraArgs", "extraFlags", "args"], "has flags, which are not converted", "add the equivalent settings"),
    (&["targetAllocator"], "is not converted", "add `scrape.servicemonitors` and `scrape.podmonitors`"),
    (&["ingress", "httproute"], "is not converted", "point an Ingress at the Service of Bulkhead's chart"),
];
/// The keys that hold a part of a configuration, in some version of a chart or at another place in its values.
const CONFIGURATION_KEYS: [&str; 16] = [
    "clients",
    "pipelineStages",
    "pipeline_stages",
    "snippets",
    "scrapeConfigs",
    "scrape_configs",
    "extraScrapeConfigs",
    "remoteWrite",
    "remote_write",
    "ruleFiles",
    "alertRelabelConfigs",
    "exemplars",
    "configMapOverrideName",
    "configFromSecret",
    "processors",
    "connectors",
];
/// The flags that have no effect on the result.
const HARMLESS_FLAGS: [&str; 3] = ["config.expand-env", "web.enable-lifecycle", "log.level"];

/// Files that describe a collection but contain no configuration: a key that shows it, what they are, and what to do.
const UNSUITABLE: [(&[&str], &str, &str); 4] = [
    (
        &["cluster/name", "externalServices"],
        "values of the k8s-monitoring chart, from which Helm generates Alloy's configuration",
        "convert the ConfigMap of each Alloy, from `helm template` or `kubectl get configmap NAME -o yaml`",
    ),
    (
        &["prometheus/prometheusSpec", "spec/serviceMonitorSelector", "spec/remoteWrite"],
        "settings from which the Prometheus operator generates a configuration",
        "write `scrape.servicemonitors` and `send.remote_write`, or convert the generated file from its pod",
    ),
    (
        &["alloy/configMap", "alloy/alloy/configMap", "spec/values/alloy/configMap"],
        "values of Alloy's chart, but no configuration in `alloy.configMap.content`",
        "also pass the ConfigMap or the file that has the configuration",
    ),
    (&["spec/valuesFrom"], "a release whose values are elsewhere", "pass the values that `valuesFrom` names"),
];

/// The result of the search so far.
pub(crate) struct Search<'a> {
    pub(crate) files: &'a mut Files,
    /// The program that the user named.
    pub(crate) named: Option<Program>,
    pub(crate) found: Vec<Found>,
    /// Values of Alloy's chart whose configuration is elsewhere.
    pub(crate) values: Option<(Position, Body)>,
    pub(crate) notes: Vec<Note>,
    /// The position and the name of each ConfigMap and Secret.
    pub(crate) mountable: Vec<(Position, String)>,
    pub(crate) manifests: Vec<manifests::Manifest>,
    /// The error if no configuration is found in any file.
    pub(crate) nothing: Option<SyntaxError>,
}

/// Returns whether the first line that is not a comment starts YAML or JSON, and not Alloy's syntax.
fn is_yaml(text: &str) -> bool {
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    lines.find(|line| !line.is_empty() && !line.starts_with('#')).is_some_and(|line| {
        let after = line.trim_start_matches(|c: char| c.is_alphanumeric() || "_-.\"' ".contains(c));
        after.starts_with(':') || line.starts_with(['-', '{', '%', '['])
    })
}

/// Adds what to do to an error in a file that is a template, or was copied from Markdown.
pub(crate) fn with_hint(files: &Files, error: SyntaxError) -> SyntaxError {
    let text = files.text(error.at.file);
    let hint = match () {
        () if text.trim_start().starts_with("```") => "; remove the lines of Markdown's code fence",
        () if ["{{", "%{", "{%"].iter().any(|sign| text.contains(sign)) => {
            "; if this is a template of Helm or another tool, render it first"
        }
        () => "",
    };
    SyntaxError { help: error.help + hint, ..error }
}

/// Recognises a program by the keys of its configuration.
fn program_of(body: &Body) -> Option<Program> {
    let has = |body: &Body, paths: &[&str]| paths.iter().any(|path| find(body, path).is_some());
    let reads_logs = |job: &Body| {
        has(job, &["pipeline_stages", "journal", "syslog", "loki_push_api", "kafka", "azure_event_hubs"])
            || items(job, "static_configs").any(|group| has(group, &["labels/__path__"]))
    };
    Some(match () {
        () if has(body, &["metrics/configs", "logs/configs", "traces/configs", "metrics/global"]) => Program::Agent,
        () if has(body, &["prometheus/configs", "loki/configs"]) => Program::Agent,
        () if has(body, &["integrations"]) && has(body, &["metrics/wal_directory", "server"]) => Program::Agent,
        // Alertmanager has a list of `receivers`.
        () if has(body, &["exporters", "service/pipelines"])
            || find(body, "receivers").and_then(Setting::body).is_some() =>
        {
            Program::Otelcol
        }
        () if has(body, &["clients", "client", "positions"]) || items(body, "scrape_configs").any(reads_logs) => {
            Program::Promtail
        }
        () if has(body, &["scrape_configs", "scrape_config_files", "remote_write", "global/scrape_interval"]) => {
            Program::Prometheus
        }
        () => return None,
    })
}

impl Found {
    fn new(program: Program, name: &str, at: Position, body: Body, wrapper: Option<Position>) -> Found {
        Found { program, name: name.to_owned(), at, body, wrapper, values: None, notes: Vec::new() }
    }
}

impl Search<'_> {
    /// Searches one of the user's files.
    pub(crate) fn file(&mut self, file: usize) -> Searched {
        let start = Position { file, byte: 0 };
        let name = self.files.name(file).to_owned();
        if self.named.is_none() && !is_yaml(self.files.text(file)) {
            self.found.push(Found::new(Program::Alloy, &name, start, Body::default(), None));
            return Ok(());
        }
        let documents =
            yaml_input::documents(self.files.text(file), file, typed).map_err(|e| with_hint(self.files, e))?;
        let before = (self.found.len(), self.values.is_some());
        let is_single = documents.len() <= 1;
        let mut unsuitable = None;
        for Node { at, value } in &documents {
            let Some(body) = value.body() else { continue };
            let has = |paths: &[&str]| paths.iter().any(|path| find(body, path).is_some());
            unsuitable = unsuitable.or(UNSUITABLE.iter().find(|(paths, ..)| has(paths)).map(|it| (*at, it)));
            match program_of(body) {
                _ if has(&["kind"]) && has(&["apiVersion"]) => self.object(*at, body)?,
                Some(program) => {
                    let program = self.named.filter(|_| program != Program::Agent).unwrap_or(program);
                    let body = yaml_input::parse(self.files.text(file), file, exact)?;
                    self.found.push(Found::new(program, &name, start, body, None));
                }
                None => drop(self.chart(*at, body, 0)?),
            }
        }
        if before.0 < self.found.len() {
            return Ok(());
        }
        let is_object = documents.iter().any(|one| one.value.body().is_some_and(|body| body.peek("kind").is_some()));
        let error = match (unsuitable, self.named) {
            (Some((at, (_, what, help))), _) => SyntaxError::new(at, format!("this file has {what}"), *help),
            (None, Some(program)) if is_single && !is_object => {
                let body = yaml_input::parse(self.files.text(file), file, exact)?;
                self.found.push(Found::new(program, &name, start, body, None));
                return Ok(());
            }
            (None, _) => SyntaxError::new(
                documents.first().map_or(start, |first| first.at),
                "this file has no configuration of Alloy, Grafana Agent, Promtail, Prometheus or the Collector",
                "check that this is the right file; for the values of a chart, convert the output of `helm template`",
            ),
        };
        if before.1 == self.values.is_some() && !is_object {
            self.notes.push(note(
                ItemStatus::Lost,
                error.at,
                "file",
                &error.message,
                "check that it is the right file",
            ));
        }
        self.nothing.get_or_insert(error);
        Ok(())
    }

    /// Returns the settings of an entry that is a map, or a string with YAML.
    fn settings(&mut self, entry: &Setting, scalar: yaml_input::Scalar) -> Searched<Body> {
        let Some(text) = text(entry) else { return Ok(entry.body().cloned().unwrap_or_default()) };
        let file = self.files.embed(entry.at, text);
        yaml_input::parse(text, file, scalar).map_err(|error| with_hint(self.files, error))
    }

    /// Searches an object of Kubernetes.
    fn object(&mut self, at: Position, object: &Body) -> Searched {
        let named = |path: &str| find(object, path).and_then(text).unwrap_or_default();
        let kind = named("kind");
        let before = self.found.len();
        let id = format!("{kind} {}", named("metadata/name"));
        let release = RELEASES.iter().find(|(name, _)| *name == kind).map_or(&[][..], |(_, paths)| paths);
        match (kind, find(object, "spec/config")) {
            ("List", _) => {
                return items(object, "items")
                    .try_for_each(|item| self.object(item.0.first().map_or(at, |key| key.at), item));
            }
            ("ConfigMap" | "Secret", _) => {
                self.mountable.push((at, named("metadata/name").to_owned()));
                self.data(at, &id, object, kind == "Secret")?;
            }
            ("OpenTelemetryCollector", Some(config)) => {
                let mut found = Found::new(Program::Otelcol, &id, config.at, self.settings(config, exact)?, Some(at));
                charts::listen_on_all_addresses(&mut found.body, config.at);
                found.notes = rest(&id, find(object, "spec").and_then(Setting::body), &["config"]);
                self.found.push(found);
            }
            _ => {
                let mut sources = release.iter().filter_map(|path| Some((path, find(object, path)?)));
                if let Some((path, entry)) = sources.next() {
                    let values = self.settings(entry, typed)?;
                    let (above, key) = path.rsplit_once('/').unwrap_or_default();
                    let is_chart = self.chart(entry.at, &values, 0)?;
                    let beside = rest(&id, find(object, above).and_then(Setting::body), &[key]);
                    self.notes.extend(beside.into_iter().filter(|note| is_chart && note.status == ItemStatus::Lost));
                    if is_chart {
                        let fix = "let it install Bulkhead's chart";
                        self.notes.push(note(ItemStatus::Changed, at, &id, "only its values were converted", fix));
                        return Ok(());
                    }
                }
            }
        }
        if before == self.found.len() {
            self.manifests.push(manifests::Manifest { at, body: object.clone() });
            let (what, fix) = match kind {
                "Deployment" | "DaemonSet" | "StatefulSet" | "Pod" => {
                    ("its flags, variables and volumes are not converted", IN_OUR_CHART)
                }
                _ => ("it has no configuration to convert", "keep it if something else needs it"),
            };
            self.notes.push(note(ItemStatus::Changed, at, &id, what, fix));
        }
        Ok(())
    }

    /// Searches the keys of a ConfigMap or a Secret.
    fn data(&mut self, at: Position, id: &str, object: &Body, is_secret: bool) -> Searched {
        let before = self.found.len();
        let mut others = Vec::new();
        for section in ["data", "stringData"] {
            for entry in find(object, section).and_then(Setting::body).iter().flat_map(|data| &data.0) {
                let mut content = text(entry).unwrap_or_default().to_owned();
                if is_secret && section == "data" {
                    let bytes = base64::engine::general_purpose::STANDARD.decode(content.trim());
                    content = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
                }
                let file = self.files.embed(entry.at, &content);
                let has_line =
                    |starts: &[&str]| content.lines().any(|line| starts.iter().any(|it| line.starts_with(it)));
                let found = match yaml_input::parse(&content, file, exact) {
                    _ if [".alloy", ".river"].iter().any(|end| entry.name.ends_with(end)) => {
                        Some((Program::Alloy, Body::default()))
                    }
                    _ if !is_yaml(&content)
                        && content.contains(['{'])
                        && has_line(&["prometheus.", "loki.", "otelcol."]) =>
                    {
                        Some((Program::Alloy, Body::default()))
                    }
                    Ok(body) => program_of(&body).map(|program| (program, body)),
                    Err(error) if has_line(&["scrape_configs:", "exporters:", "metrics:", "logs:"]) => {
                        return Err(with_hint(self.files, error));
                    }
                    Err(_) => None,
                };
                match found {
                    Some((program, body)) => {
                        self.found.push(Found::new(program, &entry.name, Position { file, byte: 0 }, body, Some(at)))
                    }
                    None if is_unset(&entry.value) || matches!(content.trim(), "{}" | "false") => {}
                    None => {
                        let fix = "mount it as before if the new configuration refers to it";
                        let what = format!("`{}` is not a configuration and was not converted", entry.name);
                        others.push(note(ItemStatus::Changed, entry.at, id, what, fix));
                    }
                }
            }
        }
        if let Some(found) = self.found.get_mut(before) {
            found.notes.append(&mut others);
        }
        Ok(())
    }
}

/// Reports the keys of a wrapper that are set and not among the `used` ones.
fn rest(id: &str, wrapper: Option<&Body>, used: &[&str]) -> Vec<Note> {
    let is_harmless = |entry: &Setting| match &entry.value {
        Value::List(flags) => flags.iter().all(|flag| match &flag.value {
            Value::Text(flag) => {
                HARMLESS_FLAGS.iter().any(|known| flag.opening().trim_start_matches('-').starts_with(known))
            }
            _ => false,
        }),
        _ => false,
    };
    let mut notes = Vec::new();
    let mut others = Vec::new();
    for entry in wrapper.iter().flat_map(|body| &body.0) {
        match LOSSES.iter().find(|(names, ..)| names.contains(&entry.name.as_str())) {
            _ if used.contains(&entry.name.as_str()) || is_unset(&entry.value) => {}
            Some((_, what, fix)) if !is_harmless(entry) => {
                notes.push(note(ItemStatus::Lost, entry.at, id, format!("`{}` {what}", entry.name), fix))
            }
            _ => others.push(entry),
        }
    }
    if let Some(first) = others.first() {
        let names = others.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>().join("`, `");
        let what = format!("the settings of the deployment are not converted: `{names}`");
        notes.push(note(ItemStatus::Changed, first.at, id, what, IN_OUR_CHART));
    }
    notes
}
