//! `/api/v1/usage/rule`: suggests a rule that reduces what a destination gets, and previews its effect.
//!
//! A *cause* is a row of the usage report: a log pattern, span name, metric or attribute of one service. The user picks
//! a cause and an [`Action`]. The handler [`rule`] builds a [`Rule`] of them, tries it on stored records, and returns
//! it as snippets of configuration to copy. Nothing is applied.
//!
//! Invariant: the snippets and the preview are made of the same [`Node`]s (trees of settings), so they cannot disagree.

use super::causes::{effect, range};
use super::snippet::Node;
use crate::App;
use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use api::parameters::RuleParameters;
use api::{RuleOffer, UsageCause};
use axum::extract::State;
use axum::response::Response;
use config::{Config, DestinationKind, DestinationRef};
use expression::MESSAGE_NAME;
use http::StatusCode;
use model::destination::DestinationClass;
use model::signal::Signal;
use model::visible::is_hidden;
use std::sync::Arc;
use view::usage::{Change, Example, literal, regex_of};
use xxhash_rust::xxh3::xxh3_64;

const DEFAULT_PERCENT: f64 = 10.0;
/// The highest `max_series` of a `sum`. A suggested sum should only remove labels, and not limit the series.
const SUM_SERIES_MAX: u32 = 200_000;
/// Loki gets these fields of a record as metadata. They are not attributes, so no stage can delete them.
const FIELDS_AS_METADATA: [&str; 8] = [
    "trace_id",
    "span_id",
    "detected_level",
    "severity_text",
    "severity_number",
    "event_name",
    "scope_name",
    "scope_version",
];
/// The suggested `storage.retain`, without which held-back records could not be sent later.
const RETAIN: &str = "6h";
/// The maximum length of the readable part of a rule's name.
const NAME_CHARS_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq)]
enum Action {
    /// Stores the records, but holds them back from the destination until `gateway release` sends them.
    Hold,
    /// Holds back all but a percentage.
    Sample,
    /// Holds the records back, and counts them in a metric.
    Count,
    /// Merges repeated lines.
    Merge,
    /// Removes labels of a metric, and adds up the series that become equal.
    Sum,
    /// Removes the records before they are stored.
    Drop,
    /// Deletes an attribute. All others are about records.
    Delete,
}

/// The actions that `gateway release` can undo come first.
const ACTIONS: [(&str, Action); 7] = [
    ("hold", Action::Hold),
    ("sample", Action::Sample),
    ("count", Action::Count),
    ("merge", Action::Merge),
    ("sum", Action::Sum),
    ("drop", Action::Drop),
    ("delete", Action::Delete),
];

impl Action {
    fn applies(self, config: &Config, destination: &str, signal: Signal) -> bool {
        let is_logs_or_traces = matches!(signal, Signal::Logs | Signal::Traces);
        match self {
            Action::Hold | Action::Drop => signal != Signal::Profiles,
            Action::Sample | Action::Delete => is_logs_or_traces,
            Action::Count => is_logs_or_traces && sends_metrics(config),
            Action::Merge => signal == Signal::Logs && can_merge_repeats(config, destination),
            Action::Sum => signal == Signal::Metrics,
        }
    }

    fn suits(self, cause: &UsageCause) -> bool {
        match self {
            Action::Delete => cause.is_attribute,
            Action::Sum => !cause.is_attribute && can_be_summed(cause),
            _ => !cause.is_attribute,
        }
    }
}

fn sends_metrics(config: &Config) -> bool {
    config.send.all().any(|(_, to)| to.signals().contains(&Signal::Metrics))
}

fn can_merge_repeats(config: &Config, destination: &str) -> bool {
    // A destination has one `repeats`, which a second rule would replace.
    let cannot_merge = |to: DestinationRef<'_>| to.common().repeats.is_some() || to.facts().archive.is_some();
    !config.send.find(destination).is_some_and(cannot_merge) && !is_edge(destination)
}

/// Quantiles and creation times cannot be added up, and a histogram must keep `le`.
fn can_be_summed(metric: &UsageCause) -> bool {
    let has_removable_label = metric.labels.iter().any(|label| label.name != "le");
    let has_quantiles = metric.labels.iter().any(|label| label.name == "quantile");
    has_removable_label && !has_quantiles && !metric.name.ends_with("_created")
}

fn is_edge(destination: &str) -> bool {
    destination.split('/').next().and_then(DestinationKind::class_of) == Some(DestinationClass::Gateway)
}

/// Whether a rule can hold this name literally: it has no wildcard, invisible character or reference to a variable.
/// Quotes would not protect such a reference, because Helm removes them.
fn is_plain_name(name: &str) -> bool {
    !name.contains("${") && !name.contains(|c| c == '*' || is_hidden(c))
}

fn signal_named(name: &str) -> Option<Signal> {
    Signal::ALL.into_iter().find(|signal| signal.name() == name)
}

/// Returns the names of the actions that make sense for a cause.
pub(super) fn actions(config: &Config, destination: &str, signal: &str, cause: &UsageCause) -> Vec<String> {
    // This pattern stands for the lines whose first word is too long to be shown. No rule can select them.
    if cause.name == "…" {
        return Vec::new();
    }
    let can_be_deleted = is_plain_name(&cause.name) && !FIELDS_AS_METADATA.contains(&cause.name.as_str());
    if cause.is_attribute && !can_be_deleted {
        return Vec::new();
    }
    let Some(signal) = signal_named(signal) else { return Vec::new() };

    let usable =
        ACTIONS.into_iter().filter(|(_, action)| action.applies(config, destination, signal) && action.suits(cause));
    usable.map(|(name, _)| name.to_owned()).collect()
}

/// A suggested rule. It consists of settings of the destination, a stage, or both.
struct Rule {
    action: Action,
    signal: Signal,
    name: String,
    /// The destination as `KIND/NAME`.
    destination: String,
    /// The `hold_back` or `repeats` to add to the destination.
    destination_settings: Option<Node>,
    /// The stage to append to `process`.
    stage: Option<Node>,
    /// Whether the snippets must also set `storage.retain`.
    needs_retention: bool,
    /// The name of an archive that gets all of its records.
    archive: Option<String>,
}

/// A rule as text, for each way to configure a gateway.
struct Snippets {
    yaml: String,
    helm: String,
    nix: String,
}

/// Returns the condition that selects the records of the cause.
fn condition(query: &RuleParameters, signal: Signal, action: Action) -> Node {
    // An empty value is tested too: it selects the records that lack the field, and so excludes other causes.
    let mut fields = vec![("namespace", exactly(&query.namespace)), ("service", exactly(&query.service))];
    if action == Action::Delete {
        return Node::map(fields);
    }

    match signal {
        Signal::Logs => {
            fields.push(("level", exactly(&query.level)));
            fields.push((MESSAGE_NAME, Node::Text(regex_of(&query.name))));
            let excluded_patterns: Vec<String> = query.except.lines().map(regex_of).collect();
            if !excluded_patterns.is_empty() {
                fields.push(("not", Node::map([(MESSAGE_NAME, Node::Text(excluded_patterns.join("|")))])));
            }
        }
        Signal::Metrics => fields.push(("name", Node::Text(metric_family_regex(&query.name)))),
        _ => fields.push(("name", exactly(&query.name))),
    }
    Node::map(fields)
}

/// Returns a regular expression that matches only `value`.
fn exactly(value: &str) -> Node {
    Node::Text(literal(value))
}

/// The usage report lists all series of a histogram under `_bucket`, and a pair of count and sum under `_count`.
fn metric_family_regex(name: &str) -> String {
    if let Some(stem) = name.strip_suffix("_bucket") {
        format!("{}_(bucket|count|sum)", literal(stem))
    } else if let Some(stem) = name.strip_suffix("_count") {
        format!("{}_(count|sum)", literal(stem))
    } else {
        literal(name)
    }
}

/// Names a rule after the words of its cause, with a hash that tells it from similar ones: `shop-cache-miss-3fa2`.
fn name_of(query: &RuleParameters) -> String {
    let words = format!("{} {}", query.service, query.name).to_ascii_lowercase();
    let mut name = String::new();
    for word in words.split(|c: char| !c.is_ascii_alphabetic()) {
        if word.len() > 1 && name.len() + word.len() < NAME_CHARS_MAX {
            name.extend([word, "-"]);
        }
    }
    if name.is_empty() {
        name.push_str("rule-");
    }

    let key =
        [&query.action, &query.namespace, &query.service, &query.level, &query.name].map(String::as_str).join("\n");
    format!("{name}{:04x}", xxh3_64(key.as_bytes()) as u16)
}

impl Rule {
    fn new(query: &RuleParameters, config: &Config) -> Result<Rule, ApiError> {
        let destination = query.destination.clone();
        let signal = signal_named(&query.signal).ok_or(ApiError::bad("signal must be logs, traces or metrics"))?;
        if !destination.contains('/') {
            return Err(ApiError::bad("destination must be KIND/NAME"));
        }
        let usable = ACTIONS.into_iter().filter(|(_, action)| action.applies(config, &destination, signal));
        let Some((_, action)) = usable.clone().find(|(name, _)| *name == query.action) else {
            let names: Vec<&str> = usable.map(|(name, _)| name).collect();
            return Err(ApiError::bad(format!("for these records, the action must be one of {}", names.join(", "))));
        };

        let name = name_of(query);
        let archive =
            config.send.find(&destination).and_then(|to| config.send.complete_archive(to, signal)).map(str::to_owned);
        let (destination_settings, stage, needs_retention) = Default::default();
        let mut rule =
            Rule { action, signal, name, destination, destination_settings, stage, needs_retention, archive };
        rule.add_settings(query)?;

        let is_retained = config.storage.retain.get(&signal).is_some_and(|time| !time.is_zero());
        rule.needs_retention = rule.destination_settings.is_some() && signal != Signal::Metrics && !is_retained;
        Ok(rule)
    }

    /// Sets `destination_settings` and `stage` as the action requires.
    fn add_settings(&mut self, query: &RuleParameters) -> Result<(), ApiError> {
        let condition = condition(query, self.signal, self.action);
        match self.action {
            Action::Hold => self.set_hold_back(vec![("where", condition)]),
            Action::Sample => {
                let sent_share = Node::Text(format!("{}%", percent(query)?));
                self.set_hold_back(vec![("where", condition), ("except", sent_share)]);
            }
            Action::Count => {
                let metric = Node::map([("name", Node::Text(self.name.replace('-', "_")))]);
                self.set_hold_back(vec![("where", condition.clone())]);
                self.set_stage(vec![("where", condition), ("metric", metric)]);
            }
            Action::Merge => {
                let repeats = Node::map([("where", condition), ("ignore_digits", Node::Flag(true))]);
                self.destination_settings = Some(repeats.below(&["repeats"]));
            }
            Action::Sum => {
                let sum = Node::map([("without", labels(query)?), ("max_series", Node::Number(SUM_SERIES_MAX))]);
                self.set_stage(vec![("where", condition), ("sum", sum)]);
            }
            Action::Drop => self.set_stage(vec![("drop", condition)]),
            Action::Delete if !is_plain_name(&query.name) => {
                return Err(ApiError::bad("no rule can name this attribute"));
            }
            Action::Delete => {
                let attributes = Node::List(vec![query.name.as_str().into()]);
                self.set_stage(vec![("where", condition), ("delete", attributes)]);
            }
        }
        Ok(())
    }

    fn set_hold_back(&mut self, settings: Vec<(&str, Node)>) {
        let mut entries = vec![("signal", self.signal.name().into())];
        entries.extend(settings);
        self.destination_settings = Some(Node::map(entries).below(&["hold_back", &self.name]));
    }

    fn set_stage(&mut self, settings: Vec<(&str, Node)>) {
        let mut entries = vec![("name", self.name.as_str().into()), ("signal", self.signal.name().into())];
        entries.extend(settings);
        self.stage = Some(Node::map(entries));
    }

    /// Returns the rule in the form that the preview takes, which lists `hold_back` and `repeats` by destination.
    fn change(&self) -> Result<Change, ApiError> {
        let mut change = serde_json::json!({ "process": self.stage.iter().map(Node::json).collect::<Vec<_>>() });
        if let Some(Node::Map(entries)) = &self.destination_settings {
            for (key, settings) in entries {
                change[key] = serde_json::json!({ &self.destination: settings.json() });
            }
        }
        serde_json::from_value(change).map_err(|error| ApiError::bad(format!("the rule is invalid: {error}")))
    }

    /// Returns a map with the section `send`, or an empty one.
    fn send_section(&self) -> Node {
        let Some(settings) = &self.destination_settings else { return Node::map([]) };
        let (kind, name) = self.destination.split_once('/').unwrap_or_default();
        settings.clone().below(&["send", kind, name])
    }

    /// Returns a map with the sections `storage` and `process`, as far as the rule needs them.
    fn storage_and_process(&self) -> Node {
        let mut sections = Vec::new();
        if self.needs_retention {
            sections.push(("storage", Node::from(RETAIN).below(&["retain", self.signal.name()])));
        }
        if let Some(stage) = &self.stage {
            sections.push(("process", Node::List(vec![stage.clone()])));
        }
        Node::map(sections)
    }

    /// The chart has `send` at the top level, except for edge destinations, and the other sections once per workload.
    fn helm_values(&self) -> Node {
        let send = self.send_section();
        let mut values = if is_edge(&self.destination) { send.below(&["collector", "config"]) } else { send };
        if self.stage.is_some() || self.needs_retention {
            for workload in ["gateway", "collector"] {
                values.merge(self.storage_and_process().below(&[workload, "config"]));
            }
        }
        values
    }

    fn snippets(&self) -> Snippets {
        let mut settings = self.storage_and_process();
        settings.merge(self.send_section());
        let note =
            if self.stage.is_some() { "# Append the stage to the list `process`, if there is one.\n" } else { "" };
        Snippets {
            yaml: format!("{note}{}", settings.yaml()),
            helm: format!("{note}{}", self.helm_values().yaml()),
            nix: format!("services.bulkhead.gateway.settings = {};\n", settings.nix(0)),
        }
    }

    /// Returns a file for `gateway test`, which checks that the rule applies to an example record.
    fn test(&self, example: &Example) -> Option<String> {
        let (verb, dropped_by) = match self.action {
            // One record cannot show that repeats are merged, and an example lacks most attributes.
            Action::Merge | Action::Delete => return None,
            Action::Hold | Action::Sample | Action::Count => ("holds back", "hold_back"),
            Action::Sum => ("adds up", self.name.as_str()),
            Action::Drop => ("drops", self.name.as_str()),
        };

        let title = format!("{} {verb} its example", self.name);
        let mut case = vec![("name", Node::Text(title)), test_input(self.signal, example)];
        if self.destination_settings.is_some() {
            case.push(("send", self.destination.as_str().into()));
        }
        if self.action == Action::Sample {
            case.push(("sample", "drop".into()));
        }
        case.push(("expect", Node::map([("dropped", dropped_by.into())])));
        Some(Node::List(vec![Node::map(case)]).below(&["tests"]).yaml())
    }

    fn has_name_in(&self, config: &Config) -> bool {
        let rules = config.send.find(&self.destination).map(|to| to.routing().hold_back).unwrap_or_default();
        rules.contains_key(&self.name) || config.process.iter().any(|stage| stage.name == self.name)
    }

    /// Tells the user what becomes of the records.
    fn note(&self) -> String {
        const IS_FINAL: &str = "This applies to all destinations and cannot be undone";
        match (self.action, self.signal) {
            (Action::Drop | Action::Sum, _) => format!("{IS_FINAL}, because the records are not stored."),
            (Action::Delete, _) => format!("{IS_FINAL}. It also removes a field of that name from lines."),
            (_, Signal::Metrics) => "Metrics that are held back stay in the web UI, but cannot be released.".to_owned(),
            (Action::Merge, _) => "With `ignore_digits`, lines that differ in numbers, such as a status, count as \
                equal. Searches find all lines."
                .to_owned(),
            _ if let Some(archive) = &self.archive => format!(
                "The archive {archive} keeps the records. `gateway release --rule {}` sends the recent ones, and with \
                 `--archive {archive}` and a time range also older ones.",
                self.name
            ),
            _ => format!(
                "The records stay on the disk for `storage.retain`, and `gateway release --rule {}` sends them.",
                self.name
            ),
        }
    }
}

/// Returns the key and the value that describe the example record in a test case.
fn test_input(signal: Signal, example: &Example) -> (&'static str, Node) {
    let Example { text, level, namespace, service, attributes } = example;
    let (key, mut input) = match signal {
        Signal::Logs => ("log", non_empty_fields(&[("line", text), ("level", level)])),
        Signal::Traces => ("span", non_empty_fields(&[("name", text)])),
        _ => ("series", non_empty_fields(&[("__name__", text), ("namespace", namespace)])),
    };

    if signal == Signal::Metrics {
        let mut labels: Vec<_> = attributes.iter().map(|(name, value)| (name.as_str(), value)).collect();
        let has_service_label = attributes.iter().any(|(_, value)| value == service);
        if !has_service_label {
            labels.push(("service_name", service));
        }
        input.merge(non_empty_fields(&labels));
    } else {
        let resource = non_empty_fields(&[("service.name", service), ("k8s.namespace.name", namespace)]);
        input.merge(resource.below(&["resource"]));
    }
    (key, input)
}

fn non_empty_fields(fields: &[(&str, &String)]) -> Node {
    let non_empty = fields.iter().filter(|(_, value)| !value.is_empty());
    Node::map(non_empty.map(|(key, value)| (*key, value.as_str().into())))
}

fn percent(query: &RuleParameters) -> Result<f64, ApiError> {
    let percent = query.percent.unwrap_or(DEFAULT_PERCENT);
    if percent > 0.0 && percent < 100.0 { Ok(percent) } else { Err(ApiError::bad("percent must be between 0 and 100")) }
}

fn labels(query: &RuleParameters) -> Result<Node, ApiError> {
    let labels = query.labels.clone();
    if labels.is_empty() || !labels.iter().all(|label| is_plain_name(label)) {
        return Err(ApiError::bad("no label to remove is named, in `labels` or with --without"));
    }
    Ok(Node::List(labels.into_iter().map(Node::Text).collect()))
}

pub(crate) async fn rule(
    State(app): State<Arc<App>>,
    Query(query): Query<RuleParameters>,
) -> Result<Response, ApiError> {
    let (_, config) = app.parts.wal.store()?;
    let rule = Rule::new(&query, &config)?;
    let change = rule.change()?;

    let is_in_force = change.is_part_of(&config);
    let (mut effect, sums) = effect(&app, &query.range, change).await?;
    if is_in_force {
        effect.from_ms = range(&query.range)?.start;
        effect.notes = vec![format!("The rule `{}` is already in force.", rule.name)];
    } else if rule.has_name_in(&config) {
        effect
            .notes
            .push(format!("This rule replaces the rule `{}`, which has other settings. Remove that one.", rule.name));
    }
    effect.notes.push(rule.note());

    let Snippets { yaml, helm, nix } = rule.snippets();
    let test = sums.example(&rule.destination, rule.signal).and_then(|example| rule.test(example));
    Ok(json(StatusCode::OK, &RuleOffer { effect, yaml, helm, nix, test }))
}
