//! `/api/v1/usage/rule`: writes the rule that does one thing to one cause, and shows its effect.
//!
//! Invariant: the texts and the change that is tried are made of the same tree, so the preview is that of the text.
//! Nothing is applied.

use super::causes::{effect, range};
use super::snippet::Node;
use crate::App;
use crate::api_error::{ApiError, json};
use crate::parameters::Query;
use api::parameters::RuleParameters;
use api::{RuleOffer, UsageCause};
use axum::extract::State;
use axum::response::Response;
use config::{Config, DestinationKind};
use expression::MESSAGE_NAME;
use http::StatusCode;
use model::signal::Signal;
use model::visible::is_hidden;
use std::sync::Arc;
use view::usage::{Change, Example, literal, regex_of};
use xxhash_rust::xxh3::xxh3_64;

const DEFAULT_PERCENT: f64 = 10.0;
/// The highest budget, since an offered sum is only meant to remove labels.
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
const RETAIN: &str = "6h";
/// The maximum length of the readable part of a rule's name.
const NAME_CHARS_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Hold,
    Sample,
    Count,
    Merge,
    Sum,
    Drop,
    /// Deletes an attribute. All others are about records.
    Delete,
}

/// The actions that a release can undo come first.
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
        let has_metrics = || config.send.all().any(|(_, to)| to.signals().contains(&Signal::Metrics));
        // A destination has one `repeats`, which a second rule would replace.
        let can_merge = || {
            let has_repeats = config.send.find(destination).is_some_and(|to| to.common().repeats.is_some());
            !has_repeats && !is_edge(destination)
        };
        match (self, signal) {
            (_, Signal::Profiles) => false,
            (Action::Hold | Action::Drop, _) | (Action::Sum, Signal::Metrics) => true,
            (Action::Sum, _) | (_, Signal::Metrics) => false,
            (Action::Sample | Action::Delete, _) => true,
            (Action::Count, _) => has_metrics(),
            (Action::Merge, _) => signal == Signal::Logs && can_merge(),
        }
    }
}

fn is_edge(destination: &str) -> bool {
    destination.split('/').next() == Some(DestinationKind::Edge.name())
}

/// Helm writes its values again without quotes, so a reference to a variable could not be kept as text.
fn is_plain_name(name: &str) -> bool {
    !name.contains("${") && !name.contains(|c| c == '*' || is_hidden(c))
}

fn signal_named(name: &str) -> Option<Signal> {
    Signal::ALL.into_iter().find(|signal| signal.name() == name)
}

/// Returns the names of the actions that make sense for a cause.
pub(super) fn actions(config: &Config, destination: &str, signal: &str, cause: &UsageCause) -> Vec<String> {
    // No rule can select the lines whose first word is too long to be shown, or name an attribute with a wildcard.
    let is_fixed = FIELDS_AS_METADATA.contains(&&*cause.name) || !is_plain_name(&cause.name);
    if cause.name == "…" || cause.is_attribute && is_fixed {
        return Vec::new();
    }
    let has = |is_wanted: fn(&str) -> bool| cause.labels.iter().any(|label| is_wanted(&label.name));
    let has_label = has(|name| name != "le") && !has(|name| name == "quantile") && !cause.name.ends_with("_created");
    let applies = |action: Action| {
        signal_named(signal).is_some_and(|it| action.applies(config, destination, it))
            && (action != Action::Sum || has_label)
            && (action == Action::Delete) == cause.is_attribute
    };
    ACTIONS.into_iter().filter(|(_, action)| applies(*action)).map(|(name, _)| name.to_owned()).collect()
}

/// A rule, in the places of the configuration that it belongs to.
struct Rule {
    action: Action,
    signal: Signal,
    name: String,
    /// The destination as `KIND/NAME`, and its new settings.
    destination: String,
    of_destination: Option<Node>,
    stage: Option<Node>,
    needs_retention: bool,
}

fn condition(query: &RuleParameters, signal: Signal, action: Action) -> Node {
    // An empty expression selects the records that lack the field, so the rule takes none of another cause.
    let given = |field, value: &str| (field, Node::Text(literal(value)));
    let mut fields = vec![given("namespace", &query.namespace), given("service", &query.service)];
    if action == Action::Delete {
        return Node::map(fields);
    }

    let name = &query.name;
    if signal == Signal::Logs {
        fields.extend([given("level", &query.level), (MESSAGE_NAME, Node::Text(regex_of(name)))]);
        let others: Vec<String> = query.except.lines().map(regex_of).collect();
        fields.extend((!others.is_empty()).then(|| ("not", Node::map([(MESSAGE_NAME, Node::Text(others.join("|")))]))));
        return Node::map(fields);
    }

    let stem = |suffix: &str| name.strip_suffix(suffix).filter(|_| signal == Signal::Metrics).map(literal);
    let regex = match (stem("_bucket"), stem("_count")) {
        (Some(stem), _) => format!("{stem}_(bucket|count|sum)"),
        (_, Some(stem)) => format!("{stem}_(count|sum)"),
        _ => literal(name),
    };
    fields.push(("name", Node::Text(regex)));
    Node::map(fields)
}

/// Joins the first words of a cause, and a hash that tells it from similar ones.
fn name_of(query: &RuleParameters) -> String {
    let texts = [&query.service, &query.name].map(|text| text.to_ascii_lowercase());
    let mut name = String::new();
    for word in texts.iter().flat_map(|text| text.split(|c: char| !c.is_ascii_alphabetic())).filter(|it| it.len() > 1) {
        if name.len() + word.len() < NAME_CHARS_MAX {
            name.extend([word, "-"]);
        }
    }
    let key =
        [&query.action, &query.namespace, &query.service, &query.level, &query.name].map(String::as_str).join("\n");
    format!("{}{:04x}", if name.is_empty() { "rule-" } else { &name }, xxh3_64(key.as_bytes()) as u16)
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
        let condition = condition(query, signal, action);
        let selection = [("signal", signal.name().into()), ("where", condition.clone())];
        let hold_back = |more: Option<(&str, Node)>| {
            Node::map(selection.clone().into_iter().chain(more)).below(&["hold_back", &name])
        };
        let stage = |key: &str, settings: Node| {
            let selection = if key == "drop" { &selection[..1] } else { &selection[..] };
            Node::map(
                [("name", name.as_str().into())].into_iter().chain(selection.iter().cloned()).chain([(key, settings)]),
            )
        };
        let (of_destination, stage) = match action {
            Action::Hold => (Some(hold_back(None)), None),
            Action::Sample => (Some(hold_back(Some(("except", Node::Text(format!("{}%", percent(query)?)))))), None),
            Action::Count => {
                let metric = Node::map([("name", Node::Text(name.replace('-', "_")))]);
                (Some(hold_back(None)), Some(stage("metric", metric)))
            }
            Action::Merge => {
                let repeats = Node::map([("where", condition), ("ignore_digits", Node::Flag(true))]);
                (Some(repeats.below(&["repeats"])), None)
            }
            Action::Sum => {
                let sum = Node::map([("without", labels(query)?), ("max_series", Node::Number(SUM_SERIES_MAX))]);
                (None, Some(stage("sum", sum)))
            }
            Action::Drop => (None, Some(stage("drop", condition))),
            Action::Delete if !is_plain_name(&query.name) => {
                return Err(ApiError::bad("no rule can name this attribute"));
            }
            Action::Delete => (None, Some(stage("delete", Node::List(vec![query.name.as_str().into()])))),
        };
        let is_retained = config.storage.retain.get(&signal).is_some_and(|time| !time.is_zero());
        let needs_retention = of_destination.is_some() && signal != Signal::Metrics && !is_retained;
        Ok(Rule { action, signal, name, destination, of_destination, stage, needs_retention })
    }

    fn change(&self) -> Result<Change, ApiError> {
        let mut change = serde_json::json!({ "process": self.stage.iter().map(Node::json).collect::<Vec<_>>() });
        for (key, settings) in self.of_destination.iter().filter_map(|it| it.json().as_object().cloned()).flatten() {
            change[key] = serde_json::json!({ &self.destination: settings });
        }
        serde_json::from_value(change).map_err(|error| ApiError::bad(format!("the rule is invalid: {error}")))
    }

    /// Returns the settings below `send`, and those that each workload of the chart has for itself.
    fn sections(&self) -> [Node; 2] {
        let (kind, name) = self.destination.split_once('/').unwrap_or_default();
        let send = self.of_destination.clone().map_or(Node::map([]), |settings| settings.below(&["send", kind, name]));
        let retain =
            self.needs_retention.then(|| ("storage", Node::from(RETAIN).below(&["retain", self.signal.name()])));
        let process = self.stage.clone().map(|stage| ("process", Node::List(vec![stage])));
        [send, Node::map(retain.into_iter().chain(process))]
    }

    fn texts(&self) -> [String; 3] {
        let [send, own] = self.sections();
        let mut whole = own.clone();
        whole.merge(send.clone());
        let note =
            if self.stage.is_some() { "# Append the stage to the list `process`, if there is one.\n" } else { "" };
        let mut values = if is_edge(&self.destination) { send.below(&["collector", "config"]) } else { send };
        if self.stage.is_some() || self.needs_retention {
            for workload in ["gateway", "collector"] {
                values.merge(own.clone().below(&[workload, "config"]));
            }
        }
        let nix = format!("services.bulkhead.gateway.settings = {};\n", whole.nix(0));
        [format!("{note}{}", whole.yaml()), format!("{note}{}", values.yaml()), nix]
    }

    /// A test has one record, so none can show that repeats are merged. An example lacks most attributes.
    fn test(&self, example: &Example) -> Option<String> {
        let Example { text, level, namespace, service, attributes } = example;
        let texts = |pairs: &[(&str, &String)]| {
            Node::map(
                pairs.iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (*key, value.as_str().into())),
            )
        };
        let resource =
            Node::map([("resource", texts(&[("service.name", service), ("k8s.namespace.name", namespace)]))]);
        let (key, mut input) = match self.signal {
            Signal::Logs => ("log", texts(&[("line", text), ("level", level)])),
            Signal::Traces => ("span", texts(&[("name", text)])),
            _ => ("series", texts(&[("__name__", text), ("namespace", namespace)])),
        };
        input.merge(if self.signal == Signal::Metrics {
            let mut labels: Vec<(&str, &String)> =
                attributes.iter().map(|(name, value)| (name.as_str(), value)).collect();
            labels.extend(labels.iter().all(|(_, value)| *value != service).then_some(("service_name", service)));
            texts(&labels)
        } else {
            resource
        });
        let (verb, by) = match self.action {
            Action::Merge | Action::Delete => return None,
            Action::Hold | Action::Sample | Action::Count => ("holds back", "hold_back"),
            Action::Sum => ("adds up", self.name.as_str()),
            Action::Drop => ("drops", self.name.as_str()),
        };
        let mut case = vec![("name", Node::Text(format!("{} {verb} its example", self.name))), (key, input)];
        case.extend(self.of_destination.as_ref().map(|_| ("send", self.destination.as_str().into())));
        case.extend((self.action == Action::Sample).then(|| ("sample", "drop".into())));
        case.push(("expect", Node::map([("dropped", by.into())])));
        Some(Node::List(vec![Node::map(case)]).below(&["tests"]).yaml())
    }

    fn has_name_in(&self, config: &Config) -> bool {
        let rules = config.send.find(&self.destination).map(|to| to.routing().hold_back).unwrap_or_default();
        rules.contains_key(&self.name) || config.process.iter().any(|stage| stage.name == self.name)
    }

    fn note(&self) -> String {
        const IS_FINAL: &str = "This applies to all destinations and cannot be undone";
        match (self.action, self.signal) {
            (Action::Drop | Action::Sum, _) => format!("{IS_FINAL}, because the records are not stored."),
            (Action::Delete, _) => format!("{IS_FINAL}. It also removes a field of that name from lines."),
            (_, Signal::Metrics) => "Metrics that are held back stay in the web UI, but cannot be released.".to_owned(),
            (Action::Merge, _) => "With `ignore_digits`, lines that differ in numbers, such as a status, count as \
                equal. Searches find all lines."
                .to_owned(),
            _ => format!(
                "The records stay on the disk for `storage.retain`, and `gateway release --rule {}` sends them.",
                self.name
            ),
        }
    }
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
    let [yaml, helm, nix] = rule.texts();
    let test = sums.example(&rule.destination, rule.signal).and_then(|example| rule.test(example));
    Ok(json(StatusCode::OK, &RuleOffer { effect, yaml, helm, nix, test }))
}
