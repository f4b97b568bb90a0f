//! The settings of the stages of `process`; `process` applies them.

use crate::unit::{self, FreeText, SizeText};
use crate::{Conditions, Parse, Relabel, StageMetric, StageSum};
use model::signal::Signal;
use process::{Action, Hasher, Level, Pairs, QuotaSettings, Replacement, Secret, StageSignal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The default replacement of `redact`.
const DEFAULT_REPLACEMENT: &str = "***";
/// The value of `with` that requests a hash.
const HASH: &str = "hash";
/// Keys of `redact` that are not fields.
pub(crate) const WITH: &str = "with";
pub(crate) const KEY_FILE: &str = "key_file";

/// A stage that is applied to records before they are stored. It has exactly one action: `parse`, `drop`, `redact`,
/// `transform`, `set`, `delete`, `rename`, `relabel`, `sample`, `quota`, `metric`, `sum` or `line`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// A unique name for the stage. It appears in errors, and in the `rule` label of the records that the stage drops.
    pub name: String,
    /// The signal that this stage applies to, or a list of them.
    pub signal: Signals,
    /// Restricts the stage to records for which every `FIELD: CONDITION` pair holds, or a condition in OTTL, or one of
    /// a list of these. If not set, the stage applies to all records of the signal.
    #[serde(default, rename = "where", skip_serializing_if = "Conditions::is_empty")]
    pub chosen: Conditions,
    /// The context of the paths of OTTL that name none, such as `attributes`. If not set, it is that of the records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Context>,
    /// What happens when a statement or a condition fails for a record. With `ignore`, the default, the record stays as
    /// it was. `silent` also shows no example of the failure. `propagate` refuses the request of a sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_mode: Option<ErrorMode>,
    /// Read fields out of log records: a format such as `auto`, or a map of settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parse: Option<Parse>,
    /// Drop the records that meet these conditions, which are written as in `where`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop: Option<Conditions>,
    /// Replace the matches of each `FIELD: REGEX` or `FIELD: [ DETECTOR ]` pair. The field `*` stands for all values,
    /// and within a name `*` stands for any text. `with: TEXT` sets the replacement, which defaults to `***`.
    /// `with: hash` replaces a match with its hash, keyed with the content of `key_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redact: Option<BTreeMap<String, Redacted>>,
    /// Run statements of OTTL, or groups of them with `context`, `conditions`, `error_mode` and `statements`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<Vec<Statements>>,
    /// Give each OTLP record its own copy of the resource, the scope and the metric that `transform` changes. Records
    /// that write the same values share them again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub flatten_data: bool,
    /// Set attributes or labels, given as `NAME: VALUE` pairs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, FreeText>>")]
    pub set: Option<BTreeMap<String, String>>,
    /// Remove the attributes, labels and fields of a line with these names, in which `*` stands for any text.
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
    /// Count the log records or spans in a metric, or measure one of their fields (docs/guides/derived-metrics.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<StageMetric>,
    /// Replace series with their sums (docs/guides/derived-metrics.md). Such a stage runs after those of other kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<StageSum>,
    /// Replace each OTLP log record with the line and the labels that Alloy's `otelcol.exporter.loki` makes of it. The
    /// later stages, the search and all destinations get that entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<EntryFormat>,
}

/// The form to which the stage `line` converts OTLP log records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum EntryFormat {
    AlloyJson,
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

/// A statement of OTTL, or a group of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Statements {
    One(String),
    Group(StatementGroup),
}

/// Statements that share their conditions and a cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatementGroup {
    /// Replaces the stage's `context` for this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Context>,
    /// Restricts the group to the records for which one of these conditions holds.
    #[serde(default, skip_serializing_if = "Conditions::is_empty")]
    pub conditions: Conditions,
    /// Replaces the stage's `error_mode` for this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_mode: Option<ErrorMode>,
    /// The statements, in the order in which they run.
    pub statements: Vec<String>,
}

/// The level at which statements run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Context {
    Resource,
    Scope,
    Log,
    Span,
    SpanEvent,
    Metric,
    DataPoint,
}

impl From<Context> for Level {
    fn from(context: Context) -> Level {
        match context {
            Context::Resource => Level::Resource,
            Context::Scope => Level::Scope,
            Context::Log => Level::Log,
            Context::Span => Level::Span,
            Context::SpanEvent => Level::Event,
            Context::Metric => Level::Metric,
            Context::DataPoint => Level::Point,
        }
    }
}

/// What happens when a statement or a condition fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum ErrorMode {
    Ignore,
    Silent,
    Propagate,
}

fn error_mode(mode: Option<ErrorMode>) -> process::ErrorMode {
    match mode {
        None | Some(ErrorMode::Ignore) => process::ErrorMode::Ignore,
        Some(ErrorMode::Silent) => process::ErrorMode::Silent,
        Some(ErrorMode::Propagate) => process::ErrorMode::Propagate,
    }
}

/// A regular expression, or a list of detectors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Redacted {
    Text(#[schemars(with = "FreeText")] String),
    Detectors(Vec<String>),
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

/// A signal, or a list of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Signals {
    One(Records),
    Several(Vec<Records>),
}

impl Signals {
    pub(crate) fn as_written(&self) -> &[Records] {
        match self {
            Signals::One(only) => std::slice::from_ref(only),
            Signals::Several(all) => all,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Signal> {
        self.as_written().iter().map(|records| records.signal())
    }

    pub fn contains(&self, signal: Signal) -> bool {
        self.iter().any(|own| own == signal)
    }
}

/// The settings of one action of a stage.
enum ActionSettings<'a> {
    Parse(&'a Parse),
    Drop(&'a Conditions),
    Redact(&'a BTreeMap<String, Redacted>),
    Transform(&'a [Statements]),
    Set(&'a BTreeMap<String, String>),
    Delete(&'a [String]),
    Rename(&'a BTreeMap<String, String>),
    Relabel(&'a [Relabel]),
    Sample(&'a str),
    Quota(&'a Quota),
    Metric(&'a StageMetric),
    Sum(&'a StageSum),
    Line,
}

impl Records {
    pub fn signal(self) -> Signal {
        self.stage_signal().signal()
    }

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
    /// Returns the key of every action, with its settings if the stage has it.
    fn action_settings(&self) -> [(&'static str, Option<ActionSettings<'_>>); 13] {
        // Every field is named, so that a new one does not compile until it is handled here.
        let Stage {
            name: _,
            signal: _,
            chosen: _,
            context: _,
            error_mode: _,
            flatten_data: _,
            parse,
            drop,
            redact,
            transform,
            set,
            delete,
            rename,
            relabel,
            sample,
            quota,
            metric,
            sum,
            line,
        } = self;
        [
            ("parse", parse.as_ref().map(ActionSettings::Parse)),
            ("drop", drop.as_ref().map(ActionSettings::Drop)),
            ("redact", redact.as_ref().map(ActionSettings::Redact)),
            ("transform", transform.as_deref().map(ActionSettings::Transform)),
            ("set", set.as_ref().map(ActionSettings::Set)),
            ("delete", delete.as_deref().map(ActionSettings::Delete)),
            ("rename", rename.as_ref().map(ActionSettings::Rename)),
            ("relabel", relabel.as_deref().map(ActionSettings::Relabel)),
            ("sample", sample.as_deref().map(ActionSettings::Sample)),
            ("quota", quota.as_ref().map(ActionSettings::Quota)),
            ("metric", metric.as_ref().map(ActionSettings::Metric)),
            ("sum", sum.as_ref().map(ActionSettings::Sum)),
            ("line", line.map(|_| ActionSettings::Line)),
        ]
    }

    /// Returns the keys of all actions.
    pub(crate) fn action_keys(&self) -> [&'static str; 13] {
        self.action_settings().map(|(key, _)| key)
    }

    /// Returns the keys of the actions that are set.
    pub(crate) fn actions(&self) -> Vec<&'static str> {
        self.action_settings().into_iter().filter(|(_, settings)| settings.is_some()).map(|(key, _)| key).collect()
    }

    /// Returns the file that contains the key for `with: hash`.
    pub fn key_file(&self) -> Option<PathBuf> {
        self.redact_setting(KEY_FILE).map(PathBuf::from)
    }

    pub(crate) fn redact_setting(&self, key: &str) -> Option<&str> {
        if let Redacted::Text(text) = self.redact.as_ref()?.get(key)? { Some(text) } else { None }
    }

    /// Returns the groups of `transform`. Statements that follow each other outside of a group form one.
    fn groups(&self, items: &[Statements]) -> Vec<process::StatementGroup> {
        let plain = process::StatementGroup {
            key: "transform".to_owned(),
            context: self.context.map(Level::from),
            error_mode: error_mode(self.error_mode),
            flatten_data: self.flatten_data,
            ..Default::default()
        };
        let mut groups: Vec<process::StatementGroup> = Vec::new();
        for (at, item) in items.iter().enumerate() {
            let key = format!("transform.{at}");
            match (item, groups.last_mut().filter(|last| last.key == plain.key)) {
                (Statements::One(text), Some(last)) => last.statements.push((key, text.clone())),
                (Statements::One(text), None) => {
                    groups.push(process::StatementGroup { statements: vec![(key, text.clone())], ..plain.clone() })
                }
                (Statements::Group(group), _) => {
                    let statements = group.statements.iter().enumerate();
                    groups.push(process::StatementGroup {
                        context: group.context.or(self.context).map(Level::from),
                        selector: group.conditions.selector(&format!("{key}.conditions")),
                        statements: statements
                            .map(|(at, text)| (format!("{key}.statements.{at}"), text.clone()))
                            .collect(),
                        error_mode: error_mode(group.error_mode.or(self.error_mode)),
                        flatten_data: self.flatten_data,
                        key,
                    });
                }
            }
        }
        groups
    }

    /// Returns the fraction that `sample` keeps, from 0 to 1.
    pub fn share(&self) -> Option<f64> {
        share(self.sample.as_ref()?)
    }

    pub fn is_hashed(&self) -> bool {
        self.redact_setting(WITH) == Some(HASH)
    }

    /// Converts the stage for `process`, once for each of its signals. The result is empty for `line`, which the store
    /// applies. `hasher` is used by `with: hash`.
    pub fn compiled(&self, hasher: Hasher) -> Vec<process::Stage> {
        let Some(action) = self.action(hasher) else { return Vec::new() };
        let stage = |records: &Records| process::Stage {
            selector: self.chosen.selector("where"),
            context: self.context.map(Level::from),
            error_mode: error_mode(self.error_mode),
            ..process::Stage::new(&self.name, records.stage_signal(), action.clone())
        };
        self.signal.as_written().iter().map(stage).collect()
    }

    fn action(&self, hasher: Hasher) -> Option<Action> {
        Some(match self.action_settings().into_iter().find_map(|(_, settings)| settings)? {
            ActionSettings::Parse(parse) => Action::Parse(Box::new(parse.of_stage())),
            ActionSettings::Drop(tests) => Action::Drop(tests.selector("drop")),
            ActionSettings::Redact(redact) => self.redaction(redact, hasher),
            ActionSettings::Transform(items) => Action::Transform(self.groups(items)),
            ActionSettings::Set(values) => Action::Set(pairs(values)),
            ActionSettings::Delete(names) => Action::Delete(names.to_vec()),
            ActionSettings::Rename(names) => Action::Rename(pairs(names)),
            ActionSettings::Relabel(rules) => Action::Relabel(rules.iter().map(Relabel::rule).collect()),
            ActionSettings::Sample(text) => Action::Sample(share(text).unwrap_or(f64::NAN)),
            ActionSettings::Quota(Quota { per, rate, burst, above }) => Action::Quota(QuotaSettings {
                per: per.clone(),
                bytes_per_s: *rate,
                burst_bytes: burst.unwrap_or(rate.saturating_mul(10)),
                refuses: *above == AboveQuota::Refuse,
            }),
            ActionSettings::Metric(metric) => Action::Metric(metric.of_stage()),
            ActionSettings::Sum(sum) => Action::Sum(sum.of_stage()),
            ActionSettings::Line => return None,
        })
    }

    fn redaction(&self, redact: &BTreeMap<String, Redacted>, hasher: Hasher) -> Action {
        let with = match self.redact_setting(WITH) {
            Some(HASH) => Replacement::Hash(hasher),
            with => Replacement::Text(with.unwrap_or(DEFAULT_REPLACEMENT).to_owned()),
        };
        let secret = |redacted: &Redacted| match redacted.clone() {
            Redacted::Text(expression) => Secret::Expression(expression),
            Redacted::Detectors(names) => Secret::Detected(names),
        };
        let fields = redact.iter().filter(|(name, _)| ![WITH, KEY_FILE].contains(&name.as_str()));
        Action::Redact(fields.map(|(name, redacted)| (name.clone(), secret(redacted))).collect(), with)
    }

    /// Returns the fingerprint of each thing that the stage hides: an expression or a detector of `redact` with its
    /// field, or a name of `delete`. It covers `where`, but neither the stage's name nor the replacement.
    ///
    /// Fingerprints are stored, so they must not change.
    pub fn fingerprints(&self) -> Vec<u32> {
        let mut all = Vec::new();
        self.hiding_only(&mut |fingerprint| {
            all.push(fingerprint);
            false
        });
        all
    }

    /// Returns a stage that hides only the things whose fingerprints are wanted, unless there are none.
    pub fn hiding_only(&self, is_wanted: &mut dyn FnMut(u32) -> bool) -> Option<Stage> {
        // A replacement that repeats a group decides what stays visible.
        let with = self.redact.as_ref().and_then(|redact| redact.get(WITH));
        let with = with.filter(|with| matches!(with, Redacted::Text(text) if text.contains('$')));
        let mut keeps = |thing: [&str; 3]| {
            let text = serde_json::to_vec(&(thing, &self.chosen, with)).unwrap_or_default();
            // Stored marks may have 0 and 1, which stand for no stage.
            is_wanted((xxhash_rust::xxh3::xxh3_64(&text) as u32).max(2))
        };
        let mut stage = self.clone();
        if let Some(names) = &mut stage.delete {
            names.retain(|name| keeps(["delete", name, ""]));
            return if names.is_empty() { None } else { Some(stage) };
        }

        let is_setting = |key: &str| [WITH, KEY_FILE].contains(&key);
        let redact = stage.redact.as_mut()?;
        redact.retain(|field, redacted| match redacted {
            _ if is_setting(field) => true,
            Redacted::Text(expression) => keeps(["expression", field, expression]),
            Redacted::Detectors(names) => {
                names.retain(|name| keeps(["detector", field, name]));
                !names.is_empty()
            }
        });
        if redact.keys().all(|key| is_setting(key)) { None } else { Some(stage) }
    }
}

/// Parses a percentage such as `10%` into a fraction.
pub(crate) fn share(text: &str) -> Option<f64> {
    let number = text.strip_suffix('%')?;
    let plain =
        number.starts_with(|c: char| c.is_ascii_digit()) && number.chars().all(|c| c.is_ascii_digit() || c == '.');
    number.parse::<f64>().ok().filter(|_| plain).map(|percent| percent / 100.0)
}
