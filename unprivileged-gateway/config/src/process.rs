//! Reads and checks the stages of `process`; `process` applies them.
//!
//! An attribute may have any name, so only near misses of `line` and `level` get a warning.

use crate::checker::Checker;
use crate::suggest::nearest;
use crate::unit::{self, FreeText, SizeText};
use crate::{Config, Parse, Relabel};
use process::Comparison::{AtLeast, AtMost, Equal, Greater, Less};
use process::{Action, FieldConditions, Hasher, Pairs, QuotaSettings, Replacement, StagePipeline, StageSignal};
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

/// A stage that is applied to records before they are stored. It has exactly one action: `parse`, `drop`, `redact`,
/// `set`, `delete`, `rename`, `relabel`, `sample` or `quota`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// A unique name for the stage. It appears in errors, and in the `rule` label of the records that the stage drops.
    pub name: String,
    /// The signal that this stage applies to.
    pub signal: Records,
    /// Restricts the stage to records for which every `FIELD: CONDITION` pair holds. A condition is a regular
    /// expression or a comparison. If not set, the stage applies to all records of the signal.
    #[serde(default, rename = "where", skip_serializing_if = "BTreeMap::is_empty")]
    pub chosen: BTreeMap<String, Condition>,
    /// Read fields out of log records: a format such as `auto`, or a map of settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
    /// Drop the records for which every `FIELD: CONDITION` pair holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop: Option<BTreeMap<String, Condition>>,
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
    /// Limit the bytes per second of each namespace, service or tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

/// A limit for the bytes per second that each sender may store on this gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    /// The field whose values each have this quota: `namespace`, `service`, `tenant`, or any label or attribute.
    /// Records without a value are not limited. If not set, all records of the stage share the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<String>,
    /// The number of bytes per second.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub rate: u64,
    /// The number of bytes that may arrive above the rate before the quota acts. Defaults to ten times `rate`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<SizeText>")]
    pub burst: Option<u64>,
    /// What happens above the quota. `refuse` makes a sender retry later, and keeps the records of sources that cannot
    /// be refused. `sample` drops records of any source until the rate is met.
    pub above: AboveQuota,
}

/// What happens to records above a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum AboveQuota {
    Refuse,
    Sample,
}

/// A regular expression, or a map of comparisons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Condition {
    Regex(#[schemars(with = "FreeText")] String),
    Comparisons(Comparisons),
}

/// Conditions on one field, which must all hold. A bound is a number, or a duration such as `250ms`. A value that is
/// not of the same kind satisfies no bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Comparisons {
    /// The value is greater than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<Bound>,
    /// The value is greater than or equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ge: Option<Bound>,
    /// The value is less than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<Bound>,
    /// The value is less than or equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub le: Option<Bound>,
    /// The value is numerically equal to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eq: Option<Bound>,
    /// The value does not match this regular expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<FreeText>")]
    pub not: Option<String>,
}

/// A number or a duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Bound {
    Number(serde_json::Number),
    Text(String),
}

impl JsonSchema for Bound {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Bound".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": ["string", "number"] })
    }
}

impl Bound {
    fn into_text(self) -> String {
        match self {
            Bound::Number(number) => number.to_string(),
            Bound::Text(text) => text,
        }
    }
}

pub(crate) fn conditions(map: &BTreeMap<String, Condition>) -> FieldConditions {
    let compiled = |condition: &Condition| match condition.clone() {
        Condition::Regex(expression) => expression.as_str().into(),
        Condition::Comparisons(Comparisons { gt, ge, lt, le, eq, not }) => {
            let bounds = [(Greater, gt), (AtLeast, ge), (Less, lt), (AtMost, le), (Equal, eq)];
            let bounds =
                bounds.into_iter().filter_map(|(comparison, bound)| Some((comparison, bound?.into_text()))).collect();
            process::Condition { matches: None, not, bounds }
        }
    };
    map.iter().map(|(name, condition)| (name.clone(), compiled(condition))).collect()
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
            ("parse", self.parse.is_some()),
            ("drop", self.drop.is_some()),
            ("redact", self.redact.is_some()),
            ("set", self.set.is_some()),
            ("delete", self.delete.is_some()),
            ("rename", self.rename.is_some()),
            ("relabel", self.relabel.is_some()),
            ("sample", self.sample.is_some()),
            ("quota", self.quota.is_some()),
        ];
        given.into_iter().filter(|(_, given)| *given).map(|(key, _)| key).collect()
    }

    /// Returns the file that contains the key for `with: hash`.
    pub fn key_file(&self) -> Option<PathBuf> {
        self.redact.as_ref()?.get(KEY_FILE).map(PathBuf::from)
    }

    /// Makes `with: hash` use no key.
    pub fn forget_key_file(&mut self) {
        self.redact.iter_mut().for_each(|redact| _ = redact.remove(KEY_FILE));
    }

    /// Returns the fraction that `sample` keeps, from 0 to 1.
    pub fn share(&self) -> Option<f64> {
        share(self.sample.as_ref()?)
    }

    fn is_hashed(&self) -> bool {
        self.redact.as_ref().and_then(|redact| redact.get(WITH)).is_some_and(|with| with == HASH)
    }

    /// Converts the stage for `process`, or returns `None` if it has no action. `hasher` is used by `with:
    /// hash`.
    pub fn compiled(&self, hasher: Hasher) -> Option<process::Stage> {
        let action = if let Some(parse) = &self.parse {
            Action::Parse(Box::new(parse.of_stage()))
        } else if let Some(tests) = &self.drop {
            Action::Drop(conditions(tests))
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
        } else if let Some(Quota { per, rate, burst, above }) = self.quota.clone() {
            let (burst_bytes, refuses) = (burst.unwrap_or(rate.saturating_mul(10)), above == AboveQuota::Refuse);
            Action::Quota(QuotaSettings { per, bytes_per_s: rate, burst_bytes, refuses })
        } else {
            Action::Sample(share(self.sample.as_ref()?).unwrap_or(f64::NAN))
        };
        let chosen = conditions(&self.chosen);
        Some(process::Stage { name: self.name.clone(), signal: self.signal.stage_signal(), selector: chosen, action })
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
    let mut is_parsed = config.logs.as_ref().is_some_and(|logs| logs.parsers().next().is_some());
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
                check_field_names(&path, stage, is_parsed, checker);
                is_parsed |= stage.parse.is_some();
                stage.parse.iter().for_each(|parse| parse.check_in_stage(&format!("{path}.parse"), checker));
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
