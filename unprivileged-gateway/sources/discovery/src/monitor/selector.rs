//! Selects a monitor's objects by their labels.
//!
//! It examines the object before any meta label is built, and decides as the generated relabelling rules would. Those
//! treat values as regular expressions, so the value `v1.2` matches `v1x2` here too.

use crate::operator::spec::Selector;
use model::pattern::{Budget, Pattern};
use pods::object::Map;

/// A compiled label selector.
#[derive(Clone, Debug)]
pub(super) struct LabelSelector {
    conditions: Vec<(String, Condition)>,
    text: String,
}

#[derive(Clone, Debug)]
enum Condition {
    In(Pattern),
    NotIn(Pattern),
    Exists,
    DoesNotExist,
}

impl LabelSelector {
    pub(super) fn new(selector: &Selector) -> Result<LabelSelector, String> {
        let mut budget = Budget::default();
        let mut pattern = |key: &str, values: &str| {
            Pattern::new(values, &mut budget)
                .map_err(|why| format!("`selector`: the value `{values}` of `{key}` {why}"))
        };
        let mut conditions = Vec::new();
        let mut texts = Vec::new();
        for (key, value) in &selector.match_labels {
            conditions.push((key.clone(), Condition::In(pattern(key, value)?)));
            texts.push(format!("{key}={value}"));
        }
        for one in &selector.match_expressions {
            let condition = match one.operator.as_str() {
                "In" => Condition::In(pattern(&one.key, &one.values.join("|"))?),
                "NotIn" => Condition::NotIn(pattern(&one.key, &one.values.join("|"))?),
                "Exists" => Condition::Exists,
                "DoesNotExist" => Condition::DoesNotExist,
                other => {
                    return Err(format!(
                        "`selector`: `{other}` is not a valid operator; write In, NotIn, Exists or DoesNotExist"
                    ));
                }
            };
            texts.push(match &condition {
                Condition::In(_) | Condition::NotIn(_) => {
                    format!("{} {} ({})", one.key, one.operator.to_lowercase(), one.values.join(","))
                }
                Condition::Exists => one.key.clone(),
                Condition::DoesNotExist => format!("!{}", one.key),
            });
            conditions.push((one.key.clone(), condition));
        }
        Ok(LabelSelector { conditions, text: texts.join(",") })
    }

    /// Returns the selector in the syntax of `kubectl -l`.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn matches(&self, labels: &Map) -> bool {
        self.conditions.iter().all(|(key, condition)| match (condition, labels.get(key)) {
            (Condition::In(pattern), value) => value.is_some_and(|value| pattern.is_match(value)),
            (Condition::NotIn(pattern), value) => !value.is_some_and(|value| pattern.is_match(value)),
            (Condition::Exists, value) => value.is_some(),
            (Condition::DoesNotExist, value) => value.is_none(),
        })
    }
}
