//! The names that `set`, `delete` and `rename` write.

use model::aliases::is_same;

/// A name in its attribute and label forms, with its value or new name.
#[derive(Clone, Debug)]
pub(crate) struct Name {
    pub(crate) attribute: String,
    pub(crate) label: String,
    pub(crate) value: String,
    /// The value, sanitised for use as a label name.
    pub(crate) value_label: String,
}

impl Name {
    pub(crate) fn new(name: &str, value: &str) -> Name {
        let label = |name: &str| match name {
            model::labels::NAME => name.to_owned(),
            _ => model::metric_names::label(name),
        };
        Name { attribute: name.to_owned(), label: label(name), value: value.to_owned(), value_label: label(value) }
    }

    pub(crate) fn is(&self, name: &str) -> bool {
        is_same(name, &self.attribute) || is_same(&self.attribute, name)
    }
}
