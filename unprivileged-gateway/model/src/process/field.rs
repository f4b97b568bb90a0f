//! The fields that a stage can match: `line`, `name`, `level`, or any attribute or label.
//!
//! Kubernetes' names are written in two ways, as labels and as attributes; either finds both. A missing field is the empty text.

use super::StageSignal;
use crate::relabel::{Budget, Pattern, Search};
use std::borrow::Cow;

/// The two spellings of one name.
const ALSO: [(&str, &str); 5] = [
    ("namespace", "k8s.namespace.name"),
    ("pod", "k8s.pod.name"),
    ("container", "k8s.container.name"),
    ("node", "k8s.node.name"),
    ("hostname", "host.name"),
];

/// What OpenTelemetry calls a label of ours; other names are the same there.
pub(crate) fn as_attribute(label: &str) -> &str {
    ALSO.iter().find(|(known, _)| *known == label).map_or(label, |(_, attribute)| attribute)
}

/// Whether a label and an attribute are the same field.
pub(crate) fn is_same(label: &str, attribute: &str) -> bool {
    label == attribute || as_attribute(label) == attribute
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Line,
    Name,
    Level,
    Known {
        attribute: String,
        /// As the name of a label of series.
        label: String,
        also: Option<&'static str>,
    },
}

impl Field {
    pub(super) fn new(name: &str) -> Field {
        match name {
            "line" => Field::Line,
            "name" => Field::Name,
            "level" => Field::Level,
            _ => {
                let also = ALSO.iter().find_map(|(label, attribute)| match name {
                    _ if name == *label => Some(*attribute),
                    _ if name == *attribute => Some(*label),
                    _ => None,
                });
                let label =
                    if name == crate::labels::NAME { name.to_owned() } else { crate::metric_names::label(name) };
                Field::Known { attribute: name.to_owned(), label, also }
            }
        }
    }

    /// Whether records of a signal have it.
    pub(super) fn is_of(&self, signal: StageSignal) -> bool {
        match self {
            Field::Line | Field::Level => signal == StageSignal::Logs,
            Field::Name => signal != StageSignal::Logs,
            Field::Known { .. } => true,
        }
    }

    /// Whether an attribute of this name is meant.
    pub(super) fn is(&self, name: &[u8]) -> bool {
        match self {
            Field::Known { attribute, also, .. } => {
                attribute.as_bytes() == name || also.is_some_and(|also| also.as_bytes() == name)
            }
            _ => false,
        }
    }
}

#[derive(Clone, Debug)]
enum Expression {
    /// The whole value.
    Whole(Pattern),
    /// Anywhere in it.
    Within(Search),
}

/// Fields with what each must match; none: always true.
#[derive(Clone, Debug, Default)]
pub(super) struct Conditions(Vec<(Field, Expression)>);

impl Conditions {
    /// `Err`: why the expression cannot be used, without its subject.
    pub(super) fn add(&mut self, field: Field, expression: &str, budget: &mut Budget) -> Result<(), String> {
        let expression = match field {
            Field::Line => Expression::Within(Search::new(expression, budget)?),
            _ => Expression::Whole(Pattern::new(expression, budget)?),
        };
        self.0.push((field, expression));
        Ok(())
    }

    /// Whether all match. `get` is called for a field only if those before it matched.
    pub(super) fn pass<'a, E>(&self, mut get: impl FnMut(&Field) -> Result<Cow<'a, [u8]>, E>) -> Result<bool, E> {
        for (field, expression) in &self.0 {
            let value = get(field)?;
            let matches = match expression {
                Expression::Within(search) => search.is_match(&value),
                Expression::Whole(pattern) => pattern.is_match(&String::from_utf8_lossy(&value)),
            };
            if !matches {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
