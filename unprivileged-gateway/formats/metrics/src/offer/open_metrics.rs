//! Decides how a metric is written so that a page is valid OpenMetrics 1.0.
//!
//! That format reserves names and restricts values which Prometheus accepts, and a strict parser rejects the whole page
//! for one violation. A metric that breaks a rule of its type is therefore written without a type. It keeps every
//! sample, and loses its exemplars.

use super::{Family, Kind, Point, Role, SUFFIXES};
use model::attributes;
use std::borrow::Cow;
use std::collections::BTreeMap;

pub(super) const TOTAL: &str = "_total";
pub(super) const CREATED: &str = "_created";

type Families = BTreeMap<String, Family>;

/// How a metric appears on a page of text.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    /// The metric has its type, and includes these series of start times.
    Typed { created: Option<&'a Family> },
    /// Each series name is a metric of the type `unknown`.
    Untyped,
    /// The series are the start times of another metric, which includes them.
    Included,
}

pub(super) fn form<'a>(name: &str, family: &Family, families: &'a Families) -> Form<'a> {
    let stem = match family.kind {
        Kind::Gauge => return Form::Typed { created: None },
        Kind::Unknown if is_included(name, families) => return Form::Included,
        Kind::Unknown => return Form::Untyped,
        Kind::Histogram | Kind::Summary => name,
        Kind::Counter => match name.strip_suffix(TOTAL) {
            Some(stem) if !stem.is_empty() && !is_taken(stem, families) => stem,
            _ => return Form::Untyped,
        },
    };

    let created = families.get(&format!("{stem}{CREATED}"));
    let has_clash = created.is_some_and(|created| !has_start_times_of(created, family));
    if has_clash || !family.members.values().all(|points| has_valid_values(family.kind, points)) {
        return Form::Untyped;
    }
    Form::Typed { created }
}

/// Returns whether a metric has this name, or reserves it for one of its series.
fn is_taken(name: &str, families: &Families) -> bool {
    let has_parts = |stem: &str| families.get(stem).is_some_and(|family| family.kind.has_parts());
    let has_start_times = |stem: &str| has_parts(stem) || families.contains_key(&format!("{stem}{TOTAL}"));

    families.contains_key(name)
        || SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)).any(has_parts)
        || name.strip_suffix(CREATED).is_some_and(has_start_times)
}

fn is_included(name: &str, families: &Families) -> bool {
    let Some(stem) = name.strip_suffix(CREATED) else { return false };
    let owner = match families.get_key_value(stem) {
        Some(entry) if entry.1.kind.has_parts() => Some(entry),
        _ => families.get_key_value(&format!("{stem}{TOTAL}")).filter(|(_, owner)| owner.kind == Kind::Counter),
    };

    owner.is_some_and(|(name, owner)| matches!(form(name, owner, families), Form::Typed { .. }))
}

/// Prometheus forwards the start times that it has scraped as series without metadata.
fn has_start_times_of(created: &Family, owner: &Family) -> bool {
    created.kind == Kind::Unknown && created.members.keys().all(|labels| owner.members.contains_key(labels))
}

/// Checks the series of one label set of a counter, a histogram or a summary.
fn has_valid_values(kind: Kind, points: &[Point]) -> bool {
    let mut bucket = 0.0;
    let mut last_bound = None;
    let mut has_negative_bound = false;
    let mut has_sum = false;
    let mut count = None;

    for (role, value, _) in super::text::samples(points) {
        let is_valid = match role {
            Role::Value | Role::Native => value >= 0.0,
            Role::Quantile(quantile) => (0.0..=1.0).contains(&quantile) && (value >= 0.0 || value.is_nan()),
            Role::Bucket(_) | Role::Count => value >= bucket && value.fract() == 0.0,
            Role::Sum => value >= 0.0 && !has_negative_bound,
        };
        if !is_valid {
            return false;
        }

        match role {
            Role::Bucket(bound) => {
                bucket = value;
                last_bound = Some(bound);
                has_negative_bound |= bound < 0.0;
            }
            Role::Sum => has_sum = true,
            Role::Count => count = Some(value),
            Role::Value | Role::Native | Role::Quantile(_) => {}
        }
    }

    let is_complete = last_bound == Some(f64::INFINITY) && has_sum == count.is_some();
    kind != Kind::Histogram || is_complete && count.is_none_or(|count| count == bucket)
}

pub(super) fn is_reserved(label: &str) -> bool {
    label.starts_with("__")
}

/// Puts `key` before a reserved label name, as often as is needed to make it unique among `labels`.
pub(super) fn label_name<'a>(name: &'a str, labels: &[u8]) -> Cow<'a, str> {
    if !is_reserved(name) {
        return Cow::Borrowed(name);
    }

    let mut renamed = format!("key{name}");
    while attributes::pairs(labels).any(|(other, _)| other == renamed) {
        renamed.insert_str(0, "key");
    }
    Cow::Owned(renamed)
}
