//! The fields that a stage can match: `line`, `name`, `level`, or any attribute or label.
//!
//! Kubernetes metadata has a label name and an attribute name, and either matches both. A missing field is empty.

use crate::StageSignal;
use crate::condition::Test;
use model::aliases::ALIASES;
use model::labels::NAME;
use std::borrow::Cow;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Line,
    Name,
    Level,
    /// Only the route of a destination has this field and the next two.
    Source,
    SenderTenant,
    TracePercent,
    Attribute {
        attribute: String,
        /// The name, sanitised for use as a series label.
        label: String,
        alias: Option<&'static str>,
    },
}

impl Field {
    pub(crate) fn new(name: &str) -> Field {
        match name {
            "line" => Field::Line,
            "name" => Field::Name,
            "level" => Field::Level,
            _ => Field::attribute(name),
        }
    }

    pub(crate) fn attribute(name: &str) -> Field {
        let alias = ALIASES.iter().find_map(|(label, attribute)| match name {
            _ if name == *label => Some(*attribute),
            _ if name == *attribute => Some(*label),
            _ => None,
        });
        let label = if name == NAME { name.to_owned() } else { model::metric_names::label(name) };
        Field::Attribute { attribute: name.to_owned(), label, alias }
    }

    /// Whether the records of a signal have this field.
    pub(crate) fn is_of(&self, signal: StageSignal) -> bool {
        match self {
            Field::Line | Field::Level => signal == StageSignal::Logs,
            Field::Name => signal != StageSignal::Logs,
            Field::TracePercent => signal == StageSignal::Traces,
            Field::Source | Field::SenderTenant | Field::Attribute { .. } => true,
        }
    }

    /// Whether the value comes from a part of the record other than its attributes.
    pub(crate) fn is_content(&self) -> bool {
        matches!(self, Field::Line | Field::Level | Field::Name | Field::TracePercent)
    }

    /// Returns the names of the attribute that this field refers to, if it is one.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let names = match self {
            Field::Attribute { attribute, alias, .. } => [Some(attribute.as_str()), *alias],
            _ => [None, None],
        };
        names.into_iter().flatten()
    }

    /// Returns the labels of a series that can hold this field, in order of preference.
    pub(crate) fn series_names(&self) -> impl Iterator<Item = &str> {
        let names = match self {
            Field::Name => [Some(NAME), None, None],
            Field::Attribute { attribute, label, alias } => {
                [Some(attribute.as_str()), Some(label.as_str()).filter(|label| label != attribute), *alias]
            }
            _ => [None; 3],
        };
        names.into_iter().flatten()
    }

    /// Whether this field refers to the attribute with this name.
    pub(crate) fn is(&self, name: &[u8]) -> bool {
        self.names().any(|own| own.as_bytes() == name)
    }
}

/// Fields with the tests that they must pass. An empty list matches every record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions(pub(crate) Vec<(Field, Test)>);

impl Conditions {
    pub(crate) fn fields(&self) -> impl Iterator<Item = &Field> {
        self.0.iter().map(|(field, _)| field)
    }

    /// Whether all conditions match. `get` is called for a field only if the preceding conditions matched.
    pub(crate) fn pass<'a, E>(&self, mut get: impl FnMut(&Field) -> Result<Cow<'a, [u8]>, E>) -> Result<bool, E> {
        for (field, test) in &self.0 {
            if !test.holds(&get(field)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
