//! The names that `set`, `delete` and `rename` write.

use expression::Name;
use model::signal::Signal;

/// A name in its attribute and label forms, with its value or new name.
#[derive(Clone, Debug)]
pub(crate) struct WrittenName {
    pub(crate) name: Name,
    pub(crate) attribute: String,
    pub(crate) label: String,
    pub(crate) value: String,
    /// The value, sanitised for use as a label name.
    pub(crate) value_label: String,
    /// The value as the new name of a `rename`.
    pub(crate) new_name: Name,
}

impl WrittenName {
    pub(crate) fn new(name: &str, value: &str, signal: Signal) -> WrittenName {
        let label = |name: &str| match name {
            model::labels::NAME => name.to_owned(),
            _ => model::metric_names::label(name),
        };
        WrittenName {
            name: Name::attribute(name, signal),
            attribute: name.to_owned(),
            label: label(name),
            value: value.to_owned(),
            value_label: label(value),
            new_name: Name::attribute(value, signal),
        }
    }

    /// Whether a label or an attribute has this name, in any spelling that a condition knows.
    pub(crate) fn is(&self, key: impl AsRef<[u8]>) -> bool {
        self.name.finds(key.as_ref())
    }

    /// Returns the keys of the labels that have this name and a value. The one that a condition reads comes first.
    pub(crate) fn spellings_in<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
        let found = labels.filter(|(key, value)| !value.is_empty() && (self.is(key) || *key == self.label));
        let mut keys: Vec<String> = found.map(|(key, _)| key.to_owned()).collect();
        keys.sort_by_key(|key| self.name.labels().position(|own| own == key).unwrap_or(usize::MAX));
        keys
    }
}
