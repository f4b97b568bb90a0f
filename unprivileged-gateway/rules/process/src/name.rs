//! The names that `set`, `delete`, `rename` and `relabel` read and write.

use expression::Name;
use model::metric_names;
use model::signal::Signal;

/// A name in its attribute and label forms, with the value that `set` gives it.
#[derive(Clone, Debug)]
pub(crate) struct WrittenName {
    pub(crate) name: Name,
    pub(crate) attribute: String,
    pub(crate) label: String,
    pub(crate) value: String,
}

impl WrittenName {
    pub(crate) fn new(name: &str, value: &str, signal: Signal) -> WrittenName {
        WrittenName {
            name: Name::attribute(name, signal),
            attribute: name.to_owned(),
            label: if name == model::labels::NAME { name.to_owned() } else { metric_names::label(name) },
            value: value.to_owned(),
        }
    }

    /// Whether a label or an attribute has this name, in any spelling that a condition or a backend knows.
    #[inline]
    pub(crate) fn is(&self, key: &str) -> bool {
        self.name.finds(key.as_bytes()) || self.is_label_of(key)
    }

    /// Whether a key and this name become the same label.
    #[inline]
    pub(crate) fn is_label_of(&self, key: &str) -> bool {
        // Only these keys change their length when they become a label.
        let is_odd = !key.is_ascii() || key.starts_with(|first: char| !first.is_ascii_alphabetic());
        key == self.attribute
            || key == self.label
            || self.name.is_spelt(key.as_bytes())
            || is_odd && metric_names::label(key) == self.attribute
    }
}
