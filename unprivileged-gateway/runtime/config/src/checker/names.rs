//! Validates the names that several sections contain: those of entries, labels and namespaces.

use super::Checker;
use crate::kubernetes::is_namespace;

/// The maximum length of a destination's name, which becomes a label and part of file names.
pub(crate) const NAME_CHARS_MAX: usize = 63;

pub(crate) fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
        && name.len() <= NAME_CHARS_MAX
}

pub(crate) fn is_label(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    has_valid_start && name.chars().all(is_allowed) && !name.starts_with("__")
}

/// Checks the names of the labels below `path`.
pub(crate) fn label_names<'a>(
    checker: &mut Checker<'_>,
    path: &str,
    names: impl Iterator<Item = &'a String>,
    allows_utf8: bool,
) {
    for name in names.filter(|name| !is_label(name)) {
        let help = match (name.is_empty() || name.starts_with("__"), allows_utf8) {
            (false, true) => continue,
            (false, false) => "use letters, digits and `_`, or add `names: utf8`",
            (true, _) => "use letters, digits and `_`, and do not start with a digit or `__`",
        };
        checker.error(&format!("{path}.{name}"), format!("`{name}` is not a valid label name"), help);
    }
}

/// Checks the list of namespaces at `path`.
pub(crate) fn namespaces(checker: &mut Checker<'_>, path: &str, names: &[String]) {
    for (at, name) in names.iter().enumerate().filter(|(_, name)| !is_namespace(name)) {
        let help = "use one name per entry, with lower-case letters, digits and `-`; patterns are not supported";
        checker.error(&format!("{path}.{at}"), format!("`{name}` is not a valid namespace name"), help);
    }
}
