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
        }
    }

    /// Whether a label or an attribute has this name, or the other one of a name such as `namespace`.
    pub(crate) fn is(&self, key: impl AsRef<[u8]>) -> bool {
        self.name.has_key(key.as_ref())
    }
}
