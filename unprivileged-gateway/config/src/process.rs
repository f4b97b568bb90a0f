//! Reads and checks the stages of `process`; `model::process` applies them.
//!
//! An attribute may have any name, so only near misses of `line` and `level` get a warning.

use crate::checker::Checker;
use crate::suggest::nearest;
use crate::unit::FreeText;
use crate::{Config, Relabel};
use model::process::{Action, Hasher, Pairs, Replacement, StagePipeline, StageSignal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The maximum length of a stage's name.
const NAME_CHARS_MAX: usize = 64;
/// The default replacement of `redact`.
const DEFAULT_REPLACEMENT: &str = "***";
/// The value of `with` that requests a hash.
const HASH: &str = "hash";
/// Keys of `redact` that are not fields.
const WITH: &str = "with";
const KEY_FILE: &str = "key_file";
const ACTIONS: [&str; 7] = ["drop", "redact", "set", "delete", "rename", "relabel", "sample"];
/// Other common names for the text and the level of a line.
const OTHER_NAMES: [(&str, &str); 6] = [
    ("body", "line"),
    ("message", "line"),
    ("msg", "line"),
    ("content", "line"),
    ("severity", "level"),
    ("detected_level", "level"),
];

/// A stage that is applied to records before they are stored. It has exactly one action: `drop`, `redact`, `set`,
/// `delete`, `rename`, `relabel` or `sample`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// A unique name for the stage. It appears in errors, and in the `rule` label of the records that the stage drops.
    pub name: String,
    /// The signal that this stage applies to.
    pub signal: Records,
    /// Restricts the stage to records that match every `FIELD: REGEX` pair. If not set, the stage applies to all
    /// records of the signal.
    #[serde(default, rename = "where", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub chosen: BTreeMap<String, String>,
    /// Drop the records that match every `FIELD: REGEX` pair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub drop: Option<BTreeMap<String, String>>,
    /// Replace the matches of each `FIELD: REGEX` pair. `with: TEXT` sets the replacement, which defaults to `***`.
    /// `with: hash` replaces a match with its hash, keyed with the content of `key_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub redact: Option<BTreeMap<String, String>>,
    /// Set attributes or labels, given as `NAME: VALUE` pairs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub set: Option<BTreeMap<String, String>>,
    /// Remove the attributes or labels with these names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete: Option<Vec<String>>,
    /// Rename attributes or labels, given as `OLD: NEW` pairs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub rename: Option<BTreeMap<String, String>>,
    /// Apply relabelling rules, in the syntax of Prometheus' `relabel_configs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relabel: Option<Vec<Relabel>>,
    /// Keep this percentage of the traces, log records or series, such as `10%`, and drop the rest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<String>,
}

/// Signals whose records can be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Records {
    Logs,
    Traces,
    Metrics,
}

impl Records {
    fn stage_signal(self) -> StageSignal {
        match self {
            Records::Logs => StageSignal::Logs,
            Records::Traces => StageSignal::Traces,
            Records::Metrics => StageSignal::Metrics,
        }
    }
}

fn pairs(map: &BTreeMap<String, String>) -> Pairs {
    map.iter().map(|(name, value)| (name.clone(), value.clone())).collect()
}

impl Stage {
    /// Returns the keys of the actions that are set.
    fn actions(&self) -> Vec<&'static str> {
        let given = [
            ("drop", self.drop.is_some()),
            ("redact", self.redact.is_some()),
            ("set", self.set.is_some()),
            ("delete", self.delete.is_some()),
            ("rename", self.rename.is_some()),
            ("relabel", self.relabel.is_some()),
            ("sample", self.sample.is_some()),
        ];
        given.into_iter().filter(|(_, given)| *given).map(|(key, _)| key).collect()
    }

    /// Returns the file that contains the key for `with: hash`.
    pub fn key_file(&self) -> Option<PathBuf> {
        self.redact.as_ref()?.get(KEY_FILE).map(PathBuf::from)
    }

    /// Returns the fraction that `sample` keeps, from 0 to 1.
    pub fn share(&self) -> Option<f64> {
        share(self.sample.as_ref()?)
    }

    fn is_hashed(&self) -> bool {
        self.redact.as_ref().and_then(|redact| redact.get(WITH)).is_some_and(|with| with == HASH)
    }

    /// Converts the stage for `model::process`, or returns `None` if it has no action. `hasher` is used by `with:
    /// hash`.
    pub fn compiled(&self, hasher: Hasher) -> Option<model::process::Stage> {
        let action = if let Some(tests) = &self.drop {
            Action::Drop(pairs(tests))
        } else if let Some(redact) = &self.redact {
            let mut fields = redact.clone();
            fields.remove(KEY_FILE);
            let with = match fields.remove(WITH) {
                Some(with) if with == HASH => Replacement::Hash(hasher),
                with => Replacement::Text(with.unwrap_or_else(|| DEFAULT_REPLACEMENT.to_owned())),
            };
            Action::Redact(pairs(&fields), with)
        } else if let Some(values) = &self.set {
            Action::Set(pairs(values))
        } else if let Some(names) = &self.delete {
            Action::Delete(names.clone())
        } else if let Some(names) = &self.rename {
            Action::Rename(pairs(names))
        } else if let Some(rules) = &self.relabel {
            Action::Relabel(rules.iter().map(Relabel::rule).collect())
        } else {
            Action::Sample(share(self.sample.as_ref()?).unwrap_or(f64::NAN))
        };
        let chosen = pairs(&self.chosen);
        Some(model::process::Stage {
            name: self.name.clone(),
            signal: self.signal.stage_signal(),
            selector: chosen,
            action,
        })
    }
}

/// Parses a percentage such as `10%` into a fraction.
fn share(text: &str) -> Option<f64> {
    let number = text.strip_suffix('%')?;
    let plain =
        number.starts_with(|c: char| c.is_ascii_digit()) && number.chars().all(|c| c.is_ascii_digit() || c == '.');
    number.parse::<f64>().ok().filter(|_| plain).map(|percent| percent / 100.0)
}

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let mut names = BTreeSet::new();
    let (mut stages, mut places) = (Vec::new(), Vec::new());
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
                check_field_names(&path, stage, checker);
                check_hash_key(&path, stage, checker);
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

/// Warns about an attribute name that probably means `line` or `level`.
fn check_field_names(path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    if stage.signal != Records::Logs {
        return;
    }
    for (key, fields) in
        [("where", Some(&stage.chosen)), ("drop", stage.drop.as_ref()), ("redact", stage.redact.as_ref())]
    {
        for field in fields.into_iter().flat_map(BTreeMap::keys) {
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
