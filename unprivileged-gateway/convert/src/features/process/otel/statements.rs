//! Copies the statements of the processor `transform`, after checking each with the gateway's own compiler.

use super::{ProcessorContext, singular};
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::UNHIDDEN;
use crate::features::process::ottl::{Token, tokens};
use crate::features::process::scope::Scope;
use crate::graph::{Action, DestinationKind, Signal, Tests};
use crate::names::looks_secret;
use crate::source::Position;
use crate::value::{Body, Piece, Setting, Text, Value, as_text};
use crate::yaml_output::{Map, Yaml};
use process::{Level, Selector, Stage, StagePipeline, StageSignal, StatementGroup};

#[derive(Default)]
pub(super) struct Group {
    pub(super) context: Option<String>,
    pub(super) error_mode: Option<String>,
    pub(super) conditions: Vec<Text>,
    pub(super) statements: Vec<(Position, Text)>,
}

impl ProcessorContext<'_> {
    pub(super) fn transform(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let one = singular(self.signal);
        let name = format!("{one}_statements");
        // A newer syntax has one `statements` block with a list for each signal.
        let later = part.each("statements").flat_map(|block| block.body.all(one));
        let mut all: Vec<Group> =
            part.body.all(&name).chain(later).flat_map(|entry| groups(entry, "statements")).collect();
        let destinations = &conversion.graph.destinations;
        let has_labels = self.signal == Signal::Logs
            && destinations.of(DestinationKind::Loki).next().is_some()
            && destinations.all().iter().all(|to| !to.id.kind.lists_signals() || !to.signals.contains(&Signal::Logs));
        let mut copies = 0;
        for group in all.iter_mut().filter(|_| has_labels) {
            copies += group.statements.extract_if(.., |(_, text)| text.plain().is_some_and(copies_a_name)).count();
        }
        if copies > 0 {
            conversion.changed(part, "log streams automatically get the labels `namespace`, `pod` and `container`", "");
        }
        self.write_groups(conversion, part, all);
    }

    /// Writes one stage. Unsupported statements are reported but never quoted, because they may contain secrets.
    pub(super) fn write_groups(self, conversion: &mut Conversion, part: SourceSection<'_>, all: Vec<Group>) {
        let mut items = Vec::new();
        for mut group in all {
            for (at, text) in std::mem::take(&mut group.statements) {
                if let Some(name) = secret_name(&text) {
                    conversion.lost(
                        part,
                        at,
                        format!("`{name}` may be a secret and was not copied"),
                        "add it manually",
                    );
                } else if is_valid(self.signal, group.context.as_deref(), &group.conditions, Some(&text)) {
                    group.statements.push((at, text));
                } else {
                    let fix = if hides(&text) {
                        UNHIDDEN
                    } else {
                        "add it to a stage `transform`; `gateway check` then says what is missing"
                    };
                    conversion.lost(part, at, format!("a statement for {} is not supported", self.signal), fix);
                }
            }
            if matches!(self.scope, Scope::Records(tests) if !tests.is_empty()) && group.context.is_none() {
                group.context = group.shared_context().map(str::to_owned);
            }
            let follows_statement = matches!(items.last(), Some(Yaml::Text(_)));
            items.extend(group.into_items(follows_statement));
        }
        if !items.is_empty() {
            let mut keys = Map::default();
            keys.put_if_set("error_mode", error_mode(part));
            if self.signal == Signal::Logs && conversion.flag(part, "flatten_data") == Some(true) {
                keys.put("flatten_data", Yaml::word("true"));
            }
            keys.put("transform", Yaml::List(items));
            self.write(conversion, part, &Tests::new(), &Action::Ottl(keys));
        }
    }
}

impl Group {
    /// Returns the context if it is above the records. A stage's `where` would otherwise move it to the records.
    fn shared_context(&self) -> Option<&'static str> {
        let texts = self.conditions.iter().chain(self.statements.iter().map(|(_, text)| text));
        let all: String = texts.map(example).collect();
        let has = |context: &&str| all.contains(&format!("{context}."));
        let is_of_records = ["log", "span", "spanevent", "datapoint"].iter().any(has);
        ["metric", "scope", "resource"].into_iter().find(has).filter(|_| !is_of_records)
    }

    fn into_items(self, follows_statement: bool) -> Vec<Yaml> {
        let statements: Vec<Yaml> = self.statements.iter().map(|(_, text)| written(text)).collect();
        let mut keys = Map::default();
        keys.put_if_set("context", self.context.map(Yaml::word));
        keys.put_if_set("error_mode", self.error_mode.map(Yaml::word));
        keys.put_if_set(
            "conditions",
            (!self.conditions.is_empty()).then(|| Yaml::List(self.conditions.iter().map(written).collect())),
        );
        if statements.is_empty() || keys.is_empty() && !follows_statement {
            return statements;
        }
        keys.put("statements", Yaml::List(statements));
        vec![keys.into()]
    }
}

/// Reads a list of strings or of groups, or one group. `key` is that of the strings in a group.
pub(super) fn groups(entry: &Setting, key: &str) -> Vec<Group> {
    let of_map = |body: &Body| {
        let texts = |key| body.all(key).flat_map(|entry| texts(entry.at, &entry.value));
        let word = |key| texts(key).next().map(|(_, text)| text.opening().to_ascii_lowercase());
        let conditions = texts("conditions").filter(|_| key != "conditions").map(|(_, text)| text).collect();
        Group { context: word("context"), error_mode: word("error_mode"), conditions, statements: texts(key).collect() }
    };
    match &entry.value {
        Value::Map(body) => vec![of_map(body)],
        Value::List(items) if items.iter().all(|item| item.value.body().is_some()) => {
            items.iter().filter_map(|item| item.value.body()).map(of_map).collect()
        }
        other => vec![Group { statements: texts(entry.at, other), ..Group::default() }],
    }
}

/// A value that is no text becomes an empty one, which is reported as unsupported.
fn texts(at: Position, value: &Value) -> Vec<(Position, Text)> {
    match value {
        Value::List(items) => items.iter().flat_map(|item| texts(item.at, &item.value)).collect(),
        other => vec![(at, as_text(other).unwrap_or_default())],
    }
}

/// Returns the processor's mode, unless it is the gateway's default.
pub(super) fn error_mode(part: SourceSection<'_>) -> Option<Yaml> {
    let mode = as_text(&part.body.peek("error_mode")?.value)?;
    let mode = mode.plain().filter(|mode| ["silent", "propagate"].contains(mode))?;
    part.body.take("error_mode");
    Some(Yaml::word(mode))
}

/// Returns a statement as the gateway must read it, in which `$$` is one `$`.
pub(super) fn written(text: &Text) -> Yaml {
    let piece = |piece: &Piece| match piece {
        Piece::Words(words) => Piece::Words(words.replace("$$", "$$$$")),
        variable => variable.clone(),
    };
    Yaml::Text(Text(text.0.iter().map(piece).collect()))
}

/// Returns a text with a value for each variable that is valid as a number and within a string.
fn example(text: &Text) -> String {
    text.0.iter().map(|piece| if let Piece::Words(words) = piece { words.as_str() } else { "1" }).collect()
}

/// Whether the gateway accepts a statement under these conditions, or without one the conditions of a `drop`.
pub(super) fn is_valid(signal: Signal, context: Option<&str>, conditions: &[Text], statement: Option<&Text>) -> bool {
    let levels = [Level::Resource, Level::Scope, Level::Log, Level::Span, Level::Event, Level::Metric, Level::Point];
    let level = levels.into_iter().find(|level| Some(level.name()) == context);
    let signals = [StageSignal::Logs, StageSignal::Traces, StageSignal::Metrics];
    let Some(signal) =
        signals.into_iter().find(|own| own.name() == signal.word()).filter(|_| level.is_some() == context.is_some())
    else {
        return false;
    };
    let selector = Selector::All(
        conditions.iter().map(|text| Selector::Ottl { key: String::new(), text: example(text) }).collect(),
    );
    let action = match statement {
        Some(text) => {
            let statements = vec![(String::new(), example(text))];
            process::Action::Transform(vec![StatementGroup {
                context: level,
                selector,
                statements,
                ..StatementGroup::default()
            }])
        }
        None => process::Action::Drop(selector),
    };
    StagePipeline::new(&[Stage { context: level, ..Stage::new("converted", signal, action) }]).is_ok()
}

/// Returns the key if a statement sets one such as `password` to a literal text that is more than a mask.
fn secret_name(statement: &Text) -> Option<String> {
    match &tokens(statement.plain()?)?[..] {
        [Token::Word(set), _, _, _, Token::Text(key), _, _, Token::Text(value), ..]
            if set == "set" && looks_secret(key) =>
        {
            let is_mask = !value.contains(char::is_alphanumeric) || value.to_ascii_lowercase().contains("redacted");
            (!is_mask).then(|| key.clone())
        }
        _ => None,
    }
}

fn hides(statement: &Text) -> bool {
    ["replace_", "delete_", "keep_", "Remove", "SHA", "MD5", "FNV"]
        .iter()
        .any(|word| statement.opening().contains(word))
}

/// Whether one of the statements of a stage may remove a secret.
pub(super) fn any_hides(statements: &Yaml) -> bool {
    match statements {
        Yaml::List(items) => items.iter().any(any_hides),
        Yaml::Map(group) => group.get("statements").is_some_and(any_hides),
        Yaml::Text(text) => hides(text),
        Yaml::Word(_) => false,
    }
}

/// Returns whether a statement only copies a pod's name, as in `set(attributes["pod"],
/// resource.attributes["k8s.pod.name"])`, which the gateway does automatically.
fn copies_a_name(statement: &str) -> bool {
    let dense: String = statement.chars().filter(|c| !c.is_whitespace()).collect();
    let pairs = [("namespace", "k8s.namespace.name"), ("pod", "k8s.pod.name"), ("container", "k8s.container.name")];
    pairs.iter().any(|(to, from)| {
        let to = ["attributes", "resource.attributes"].map(|place| format!("set({place}[\"{to}\"],"));
        let from = ["attributes", "resource.attributes"].map(|place| format!("{place}[\"{from}\"])"));
        to.iter().any(|to| from.iter().any(|from| dense == format!("{to}{from}")))
    })
}
