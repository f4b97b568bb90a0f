//! Validates the stages of `process`.
//!
//! An attribute may have any name, so only near misses of `line` and `level` get a warning.

use super::conditions;
use super::parse::check_in_stage;
use crate::checker::Checker;
use crate::process::{AboveQuota, KEY_FILE, WITH};
use crate::suggest::nearest;
use crate::{Config, Records, Stage};
use model::signal::Signal;
use process::{CompileOptions, Hasher, Selector, StageFinding};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum length of a stage's name.
const NAME_CHARS_MAX: usize = 64;
/// Names that other tools have for the properties of a span, with ours.
const SPAN_PROPERTIES: [(&str, &str); 4] =
    [("status.code", "status"), ("status_code", "status"), ("duration_ms", "duration"), ("span.kind", "kind")];
/// Other common names for the text and the level of a line.
const OTHER_NAMES: [(&str, &str); 6] = [
    ("body", "line"),
    ("message", "line"),
    ("msg", "line"),
    ("content", "line"),
    ("severity", "level"),
    ("detected_level", "level"),
];

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let mut names = BTreeSet::new();
    let mut is_parsed = config.logs.as_ref().is_some_and(|logs| logs.parsers().next().is_some());
    let mut stages = Vec::new();
    let mut places = Vec::new();
    for (at, stage) in config.process.iter().enumerate() {
        let path = format!("process.{at}");
        let name = &stage.name;
        if name.is_empty() || name.chars().count() > NAME_CHARS_MAX || name.contains(char::is_control) {
            let message = format!(
                "`{path}.name` is empty, is longer than {NAME_CHARS_MAX} characters, or contains a control character"
            );
            checker.error(&format!("{path}.name"), message, "use a short name, such as no-health");
        }
        if !names.insert(name) {
            let message = format!("two stages of `process` are named `{name}`");
            checker.error(
                &format!("{path}.name"),
                message,
                "give each stage a unique name, because dropped records are counted by stage name",
            );
        }
        check_signals(&path, stage, checker);
        match stage.actions()[..] {
            // A mistyped action already has a finding.
            [] if stage.action_keys().iter().any(|key| checker.is_tainted(&format!("{path}.{key}"))) => {}
            [] => {
                let message = format!("stage `{name}` has no action");
                checker.error(&path, message, format!("add one of {}", stage.action_keys().join(", ")));
            }
            ["line"] => check_line(config, at, checker),
            [_] => {
                let selectors =
                    [stage.chosen.selector("where"), stage.drop.clone().unwrap_or_default().selector("drop")];
                for selector in &selectors {
                    conditions::check_operators(checker, &path, selector);
                }
                check_unused_keys(&path, stage, &selectors, checker);
                check_field_names(&path, stage, &selectors, is_parsed, checker);
                is_parsed |= stage.parse.is_some();
                if let Some(parse) = &stage.parse {
                    check_in_stage(parse, &format!("{path}.parse"), checker);
                }
                check_hash_key(config, &path, stage, checker);
                check_quota(config, &path, stage, checker);
                super::derived_stages::check(config, at, stage, checker);
                stages.extend(stage.compiled(Hasher(Arc::new(|_| 0))));
                places.resize(stages.len(), path);
            }
            [first, second, ..] => {
                let message = format!("stage `{name}` has both `{first}` and `{second}`");
                checker.error(
                    &format!("{path}.{second}"),
                    message,
                    "split it into two stages, in the order in which they should run",
                );
            }
        }
    }
    for (stage, path) in stages.iter().zip(&places) {
        check_edges_are_covered(config, path, stage, checker);
        super::hidden_routes::check(config, path, stage, checker);
        let mut earlier = config.process.iter().take_while(|other| other.name != stage.name);
        if stage.signal.signal() == Signal::Logs && earlier.any(|other| other.line.is_some()) {
            check_after_line(config, path, stage, checker);
        } else {
            super::label_stages::check(config, path, stage, checker);
        }
    }

    let sources = conditions::sources(config);
    for StageFinding { at, finding } in
        process::findings(&stages, CompileOptions { sources: Some(&sources), ..CompileOptions::default() })
    {
        let subject = format!("stage `{}`: `{}`", stages[at].name, finding.key);
        conditions::report(config, checker, &places[at], &subject, finding);
    }
}

fn check_signals(path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let key = format!("{path}.signal");
    let count = stage.signal.iter().count();
    // An item that is no signal has been reported, and has been replaced with the default.
    let is_repeated = BTreeSet::from_iter(stage.signal.iter()).len() < count && !checker.has_tainted_part(&key);
    if count == 0 || is_repeated {
        let message = format!("stage `{}`: `signal` is empty, or names a signal twice", stage.name);
        checker.error(&key, message, "name each of logs, traces and metrics at most once");
    }
    let keeps_counts = stage.actions().into_iter().find(|action| ["quota", "metric", "sum"].contains(action));
    if let Some(action) = keeps_counts.filter(|_| count > 1) {
        let message = format!("stage `{}`: `{action}` counts the records of one signal", stage.name);
        checker.error(&key, message, "write a stage for each signal");
    }
}

/// Of the stages of a core, the records of its edges pass only `redact` and `delete`.
fn check_edges_are_covered(config: &Config, path: &str, stage: &process::Stage, checker: &mut Checker<'_>) {
    const HIDING_FUNCTIONS: [&str; 4] = ["replace_", "delete_", "keep_", "SHA"];
    let process::Action::Transform(groups) = &stage.action else { return };
    let mut statements = groups.iter().flat_map(|group| &group.statements);
    let hides = statements.any(|(_, text)| HIDING_FUNCTIONS.iter().any(|name| text.contains(name)));
    if !hides || config.receive.edge.is_none() || checker.is_written(&format!("{path}.where.source")) {
        return;
    }
    let message = format!("stage `{}` is a `transform`, which the records of `receive.edge` do not pass", stage.name);
    let help = "hide secrets with `redact` or `delete`; otherwise `where: { source: '.*' }` removes this warning";
    checker.warning(path, message, help);
}

/// The stage `line` converts all records of `receive.otlp`, so it has no conditions and appears once.
fn check_line(config: &Config, at: usize, checker: &mut Checker<'_>) {
    let Stage { name, signal, chosen, .. } = &config.process[at];
    let path = format!("process.{at}");
    if signal.as_written() != [Records::Logs] {
        checker.error(
            &format!("{path}.signal"),
            format!("stage `{name}`: `line` is only for logs"),
            "use `signal: logs`",
        );
    }
    if !chosen.is_empty() {
        let message = format!("stage `{name}`: `line` converts all OTLP log records, so it cannot have `where`");
        checker.error(&format!("{path}.where"), message, "remove `where`");
    }

    if let Some(first) = config.process[..at].iter().find(|stage| stage.line.is_some()) {
        let message = format!("stage `{name}`: stage `{}` has already converted the records", first.name);
        checker.error(&format!("{path}.line"), message, "remove one of the two");
        return;
    }

    let has_labels = |to: crate::DestinationRef<'_>| to.facts().loki.is_some_and(|it| it.attribute_labels.is_some());
    for (destination, to) in config.send.all().filter(|(_, to)| has_labels(*to)) {
        let key = format!("send.{}.{destination}.attribute_labels", to.kind());
        let message = format!("`{key}` has no effect, because stage `{name}` has converted the OTLP records");
        checker.warning(&key, message, "set the hint `loki.resource.labels` in an earlier stage instead");
    }

    if config.receive.otlp.is_none() && !checker.is_tainted("receive") {
        let message = format!("stage `{name}` has no effect, because there is no `receive.otlp`");
        checker.warning(&format!("{path}.line"), message, "remove the stage");
    }
}

fn check_after_line(config: &Config, path: &str, stage: &process::Stage, checker: &mut Checker<'_>) {
    let conditions = stage.conditions().into_iter();
    let names = conditions.flat_map(|(_, selector, context)| process::names_of(selector, Signal::Logs, context));
    conditions::check_in_entries(config, checker, path, &format!("stage `{}`", stage.name), &Vec::from_iter(names));
}

/// Warns about keys that do nothing in this stage.
fn check_unused_keys(path: &str, stage: &Stage, selectors: &[Selector], checker: &mut Checker<'_>) {
    if stage.flatten_data && stage.transform.is_none() {
        let message = format!("`flatten_data` has no effect in stage `{}`, which has no `transform`", stage.name);
        checker.warning(&format!("{path}.flatten_data"), message, "remove the key");
    }

    let mut leaves = selectors.iter().flat_map(Selector::leaves);
    let has_ottl = stage.transform.is_some() || leaves.any(|leaf| matches!(leaf, Selector::Text { .. }));
    for (key, is_set) in
        [("context", stage.context.is_some()), ("error_mode", stage.error_mode.is_some() && stage.parse.is_none())]
    {
        if is_set && !has_ottl {
            let message = format!("`{key}` has no effect in stage `{}`, which has no OTTL", stage.name);
            checker.warning(&format!("{path}.{key}"), message, "remove the key");
        }
    }
    let has_key = |key: &&str| stage.redact.as_ref().is_some_and(|redact| redact.contains_key(*key));
    for key in [WITH, KEY_FILE].into_iter().filter(has_key).filter(|key| stage.redact_setting(key).is_none()) {
        let at = format!("{path}.redact.{key}");
        checker.error(&at, format!("`{at}` must be a string, not a list"), "put the value in quotes");
    }
}

/// Warns about an attribute name that probably means `line`, `level` or a property of a span. After a parser, a
/// condition on logs may name any field.
fn check_field_names(path: &str, stage: &Stage, selectors: &[Selector], is_parsed: bool, checker: &mut Checker<'_>) {
    let mut all: Vec<(String, &str)> =
        selectors.iter().flat_map(Selector::fields).map(|(key, name)| (key.to_owned(), name)).collect();
    all.extend(stage.redact.iter().flat_map(BTreeMap::keys).map(|name| (format!("redact.{name}"), name.as_str())));
    for (key, field) in all.iter().filter(|_| stage.signal.contains(Signal::Traces)) {
        if let Some((_, ours)) = SPAN_PROPERTIES.iter().find(|(theirs, _)| theirs == field) {
            let message =
                format!("stage `{}` refers to an attribute named `{field}`, not to the span's own", stage.name);
            checker.warning(&format!("{path}.{key}"), message, format!("did you mean `{ours}`?"));
        }
    }
    if !stage.signal.contains(Signal::Logs) {
        return;
    }
    for (key, field) in all.into_iter().filter(|(key, _)| !is_parsed || key.starts_with("redact")) {
        let words = ["line", "level"].into_iter().chain(OTHER_NAMES.map(|(theirs, _)| theirs));
        let near = nearest(field, words);
        let near =
            near.map(|near| OTHER_NAMES.iter().find(|(theirs, _)| *theirs == near).map_or(near, |(_, ours)| ours));
        if let Some(near) = near.filter(|near| *near != field && ![WITH, KEY_FILE].contains(&field)) {
            let message = format!("stage `{}` refers to an attribute named `{field}`", stage.name);
            checker.warning(&format!("{path}.{key}"), message, format!("did you mean `{near}`?"));
        }
    }
}

fn check_quota(config: &Config, path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let refuses = stage.quota.as_ref().is_some_and(|quota| quota.above == AboveQuota::Refuse);
    if refuses && config.receivers().is_empty() {
        let message =
            format!("stage `{}` only counts, because this gateway has no senders that it can refuse", stage.name);
        let help = "use `above: sample` for files, the journal and scrapes";
        checker.warning(&format!("{path}.quota.above"), message, help);
    }
}

fn check_hash_key(config: &Config, path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let key = format!("{path}.redact");
    match (stage.is_hashed(), stage.key_file()) {
        (true, None) if config.cluster_key_file().is_none() => {
            let message = format!(
                "stage `{}` hashes without a key, so short secrets could be recovered by brute force",
                stage.name
            );
            let help = "add `key_file: PATH`, and write the key with `head -c 32 /dev/urandom > PATH`";
            checker.error(&format!("{key}.{WITH}"), message, help);
        }
        (false, Some(_)) => {
            let message = format!("stage `{}` has a `key_file` but does not hash", stage.name);
            checker.error(&format!("{key}.{KEY_FILE}"), message, "add `with: hash`, or remove `key_file`");
        }
        _ => {}
    }
}
