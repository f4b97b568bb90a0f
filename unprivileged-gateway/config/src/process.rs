//! Reads and checks the stages of `process`; `model::process` applies them.
//!
//! An attribute may have any name, so only near misses of `line` and `level` get a warning.

use crate::check::Checker;
use crate::suggest::nearest;
use crate::unit::FreeText;
use crate::{Config, Relabel};
use model::process::{Action, Hasher, Pairs, Replacement, StagePipeline, StageSignal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// Longest name of a stage, in characters.
const NAME_CHARS_MAX: usize = 64;
/// The default replacement of `redact`.
const STARS: &str = "***";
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

/// One stage: what is done to records before they are recorded. Exactly one of the actions `drop` to `sample`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// Names it in findings, and in the label `rule` of what it drops.
    pub name: String,
    /// Whose records.
    pub signal: Records,
    /// Which of them: FIELD: REGEX, all must match. Absent: every record.
    #[serde(default, rename = "where", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, FreeText>")]
    pub chosen: BTreeMap<String, String>,
    /// Drops records: FIELD: REGEX, all must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub drop: Option<BTreeMap<String, String>>,
    /// Replaces what matches: FIELD: REGEX, and `with: TEXT` (default `***`) or `with: hash`, whose key is in `key_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub redact: Option<BTreeMap<String, String>>,
    /// Writes attributes or labels: NAME: VALUE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub set: Option<BTreeMap<String, String>>,
    /// Removes attributes or labels of these names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete: Option<Vec<String>>,
    /// Renames attributes or labels: OLD: NEW.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub rename: Option<BTreeMap<String, String>>,
    /// Relabelling rules as Prometheus has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relabel: Option<Vec<Relabel>>,
    /// Keeps this share, such as `10%`: of traces, of log records, of series.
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
    fn over(self) -> StageSignal {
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
    /// The keys of the actions that it has.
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

    /// The file with the key for `with: hash`.
    pub fn key_file(&self) -> Option<PathBuf> {
        self.redact.as_ref()?.get(KEY_FILE).map(PathBuf::from)
    }

    /// The part that `sample` keeps, 0 to 1.
    pub fn share(&self) -> Option<f64> {
        share(self.sample.as_ref()?)
    }

    fn is_hashed(&self) -> bool {
        self.redact.as_ref().and_then(|redact| redact.get(WITH)).is_some_and(|with| with == HASH)
    }

    /// The stage in the form of `model::process`; `hasher` is used by `with: hash`. None: it has no action.
    pub fn compiled(&self, hasher: Hasher) -> Option<model::process::Stage> {
        let action = if let Some(tests) = &self.drop {
            Action::Drop(pairs(tests))
        } else if let Some(redact) = &self.redact {
            let mut fields = redact.clone();
            fields.remove(KEY_FILE);
            let with = match fields.remove(WITH) {
                Some(with) if with == HASH => Replacement::Hash(hasher),
                with => Replacement::Text(with.unwrap_or_else(|| STARS.to_owned())),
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
        Some(model::process::Stage { name: self.name.clone(), signal: self.signal.over(), selector: chosen, action })
    }
}

/// `10%` as 0.1.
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
            let message = format!("`{path}.name` has no characters, more than {NAME_CHARS_MAX}, or invalid ones");
            checker.error(&format!("{path}.name"), message, "write a short word, such as no-health");
        }
        if !names.insert(name) {
            let message = format!("two stages of `process` are called `{name}`");
            checker.error(
                &format!("{path}.name"),
                message,
                "what is dropped is counted by this name: give each its own",
            );
        }
        match stage.actions()[..] {
            // A mistyped action already has a finding.
            [] if ACTIONS.iter().any(|key| checker.is_tainted(&format!("{path}.{key}"))) => {}
            [] => {
                let message = format!("stage `{name}` does nothing");
                checker.error(&path, message, format!("add one of {}", ACTIONS.join(", ")));
            }
            [_] => {
                unlikely(&path, stage, checker);
                hashed(&path, stage, checker);
                stages.extend(stage.compiled(Hasher(Arc::new(|_| 0))));
                places.push(path);
            }
            [first, second, ..] => {
                let message = format!("stage `{name}` has both `{first}` and `{second}`");
                checker.error(&format!("{path}.{second}"), message, "make two stages of it, in the order you want");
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
fn unlikely(path: &str, stage: &Stage, checker: &mut Checker<'_>) {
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
                let message = format!("stage `{}` looks at an attribute called `{field}`", stage.name);
                checker.warning(&format!("{path}.{key}.{field}"), message, format!("did you mean `{near}`?"));
            }
        }
    }
}

fn hashed(path: &str, stage: &Stage, checker: &mut Checker<'_>) {
    let key = format!("{path}.redact");
    match (stage.is_hashed(), stage.key_file()) {
        (true, None) => {
            let message = format!("stage `{}` hashes without a key: short secrets can be found by trying", stage.name);
            checker.warning(&format!("{key}.{WITH}"), message, "add `key_file: PATH`, a file with 32 random bytes");
        }
        (false, Some(_)) => {
            let message = format!("stage `{}` has a `key_file` and does not hash", stage.name);
            checker.error(&format!("{key}.{KEY_FILE}"), message, "add `with: hash`, or remove `key_file`");
        }
        _ => {}
    }
}
