//! Recognises legacy names, which every receiver accepts.
//!
//! A legacy name has ASCII letters, digits and `_`, and does not begin with a digit; a metric's name may also have `:`.

use super::NAME;

pub(crate) fn is_legacy_char(at: usize, c: char, is_metric: bool) -> bool {
    c.is_ascii_alphabetic() || c == '_' || (c == ':' && is_metric) || (c.is_ascii_digit() && at > 0)
}

pub(crate) fn is_legacy(name: &str, is_metric: bool) -> bool {
    name.bytes().enumerate().all(|(at, byte)| is_legacy_char(at, byte.into(), is_metric))
}

/// Whether every receiver accepts this as the name of a label.
pub fn is_legacy_label(name: &str) -> bool {
    !name.is_empty() && is_legacy(name, false)
}

/// Whether every receiver accepts the name of this label or, if it is `__name__`, its value.
pub fn is_legacy_pair(name: &str, value: &str) -> bool {
    if name == NAME { is_legacy(value, true) } else { is_legacy(name, false) }
}
