//! Validates the stages of `process`.
//!
//! An attribute may have any name, so only near misses of `line` and `level` get a warning.

use super::checker::Checker;
use super::parse::check_in_stage;
use crate::process::{AboveQuota, KEY_FILE, WITH};
use crate::suggest::nearest;
use crate::{Config, Records, Stage};
use process::{Hasher, StagePipeline};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum length of a stage's name.
const NAME_CHARS_MAX: usize = 64;
/// Names that other tools have for the properties of a span, which stages cannot match.
const SPAN_PROPERTIES: [&str; 7] =
    ["status", "status.code", "status_code", "duration", "duration_ms", "kind", "span.kind"];
const ACTIONS: [&str; 9] = ["parse", "drop", "redact", "set", "delete", "rename", "relabel", "sample", "quota"];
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
        match stage.actions()[..] {
            // A mistyped action already has a finding.
            [] if ACTIONS.iter().any(|key| checker.is_tainted(&format!("{path}.{key}"))) => {}
            [] => {
                let message = format!("stage `{name}` has no action");
                checker.error(&path, message, format!("add one of {}", ACTIONS.join(", ")));
            }
            [_] => {
                check_field_names(&path, stage, is_parsed, checker);
                is_parsed |= stage.parse.is_some();
                if let Some(parse) = &stage.parse {
                    check_in_stage(parse, &format!("{path}.parse"), checker);
                }
                check_hash_key(&path, stage, checker);
                check_quota(config, &path, stage, checker);
                stages.extend(stage.compiled(Hasher(Arc::new(|_| 0))));
                places.push(path);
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
    for bad in StagePipeline::new(&stages).err().into_iter().flatten() {
        let (Some(path), Some(stage)) = (places.get(bad.at), stages.get(bad.at)) else { continue };
        let message = format!("stage `{}`: `{}` {}", stage.name, bad.path, bad.why);
        checker.error(&format!("{path}.{}", bad.path), message, bad.help);
    }
}

/// Warns about an attribute name that probably means `line`, `level` or a property of a span. After a parser, a
/// condition on logs may name any field.
fn check_field_names(path: &str, stage: &Stage, is_parsed: bool, checker: &mut Checker<'_>) {
    let all: [(&str, Vec<&String>); 3] = [
        ("where", stage.chosen.keys().collect()),
        ("drop", stage.drop.iter().flat_map(BTreeMap::keys).collect()),
        ("redact", stage.redact.iter().flat_map(BTreeMap::keys).collect()),
    ];
    if stage.signal == Records::Traces {
        let fields = all.iter().flat_map(|(key, fields)| fields.iter().map(move |field| (key, field)));
        for (key, field) in fields.filter(|(_, field)| SPAN_PROPERTIES.contains(&field.as_str())) {
            let message =
                format!("stage `{}` refers to an attribute named `{field}`, not to the span's own", stage.name);
            let help = "a stage can match the name and the attributes of a span, such as `url.path`";
            checker.warning(&format!("{path}.{key}.{field}"), message, help);
        }
    }
    if stage.signal != Records::Logs {
        return;
    }
    for (key, fields) in all.into_iter().filter(|(key, _)| !is_parsed || *key == "redact") {
        for field in fields {
            let words = ["line", "level"].into_iter().chain(OTHER_NAMES.map(|(theirs, _)| theirs));
            let near = nearest(field, words);
            let near =
                near.map(|near| OTHER_NAMES.iter().find(|(theirs, _)| *theirs == near).map_or(near, |(_, ours)| ours));
            if let Some(near) = near.filter(|near| near != field && ![WITH, KEY_FILE].contains(&field.as_str())) {
                let message = format!("stage `{}` refers to an attribute named `{field}`", stage.name);
                checker.warning(&format!("{path}.{key}.{field}"), message, format!("did you mean `{near}`?"));
            }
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

fn check_hash_key(path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let key = format!("{path}.redact");
    match (stage.is_hashed(), stage.key_file()) {
        (true, None) => {
            let message = format!(
                "stage `{}` hashes without a key, so short secrets can be recovered by brute force",
                stage.name
            );
            checker.warning(&format!("{key}.{WITH}"), message, "add `key_file: PATH`, a file with 32 random bytes");
        }
        (false, Some(_)) => {
            let message = format!("stage `{}` has a `key_file` but does not hash", stage.name);
            checker.error(&format!("{key}.{KEY_FILE}"), message, "add `with: hash`, or remove `key_file`");
        }
        _ => {}
    }
}
