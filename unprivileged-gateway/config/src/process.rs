//! The settings of the stages of `process`; `process` applies them.

use crate::unit::{self, FreeText, SizeText};
use crate::{Parse, Relabel};
use process::Comparison::{AtLeast, AtMost, Equal, Greater, Less};
use process::{Action, FieldConditions, Hasher, Pairs, QuotaSettings, Replacement, StageSignal};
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
    pub(crate) fn actions(&self) -> Vec<&'static str> {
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
        if let Some(redact) = &mut self.redact {
            redact.remove(KEY_FILE);
        }
    }

    /// Returns the fraction that `sample` keeps, from 0 to 1.
    pub fn share(&self) -> Option<f64> {
        share(self.sample.as_ref()?)
    }

    pub(crate) fn is_hashed(&self) -> bool {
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
            let burst_bytes = burst.unwrap_or(rate.saturating_mul(10));
            let refuses = above == AboveQuota::Refuse;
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
