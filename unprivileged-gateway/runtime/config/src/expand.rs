//! Expands `${NAME}` in plain scalars.
//!
//! Expansion follows parsing, so a variable can never add a key or a list. The forms are `${NAME}`, `${NAME:-default}`
//! (which also applies to an empty value), `${NAME:?why}`, and `$${` for a literal `${`. They cannot be nested. Quoted
//! text is not expanded, and gets a warning if it contains a reference.

use crate::finding::Finding;
use crate::size_limit::SizeLimit;
use crate::yaml_tree::{Node, Scalar, Value};

/// Looks up one variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands every plain scalar of a tree in place. A scalar that fails gets a finding and becomes unusable.
pub(super) fn expand(node: &mut Node, lookup: Lookup<'_>, size: &mut SizeLimit, findings: &mut Vec<Finding>) {
    let place = node.place;
    match &mut node.value {
        Value::Map(entries) => {
            for entry in entries.iter_mut() {
                expand(&mut entry.node, lookup, size, findings);
            }
        }
        Value::List(items) => {
            for item in items.iter_mut() {
                expand(item, lookup, size, findings);
            }
        }
        Value::Scalar(_) if size.is_exceeded() => node.value = Value::Unusable,
        Value::Scalar(scalar) if scalar.plain => {
            match substitute(&scalar.text, lookup, &mut |bytes| size.charge(bytes, place, findings)) {
                Ok(None) => {}
                Ok(Some((text, used))) => {
                    if let Some((message, help)) = misread_reference(&scalar.text) {
                        findings.push(Finding::warning("", Some(place), message).help(help));
                    }
                    *scalar = Scalar { text, plain: true, expanded: used };
                }
                Err(failure) => {
                    if let Failure::Invalid { message, help } = failure {
                        findings.push(Finding::error("", Some(place), message).help(help));
                    }
                    node.value = Value::Unusable;
                }
            }
        }
        Value::Scalar(scalar) if has_variable_reference(&scalar.text) => {
            let message = "`${NAME}` is not expanded inside quotes";
            let help = "remove the quotes to expand it; if the value is inside { }, also switch to block style";
            findings.push(Finding::warning("", Some(node.place), message).help(help));
        }
        Value::Scalar(_) | Value::Null | Value::Removed | Value::Unusable => {}
    }
}

/// Why a scalar could not be expanded.
enum Failure {
    Invalid {
        message: String,
        help: String,
    },
    /// The size limit has reported this already.
    TooLarge,
}

/// Returns the expanded text and whether a variable was used, or `None` if the text has no `${`. `charge` checks each
/// value against the size limit.
fn substitute(
    text: &str,
    lookup: Lookup<'_>,
    charge: &mut dyn FnMut(usize) -> bool,
) -> Result<Option<(String, bool)>, Failure> {
    if !text.contains("${") {
        return Ok(None);
    }
    let mut out = String::new();
    let mut rest = text;
    let mut used = false;
    while let Some(at) = rest.find("${") {
        let before = &rest[..at];
        let after = &rest[at + 2..];
        if let Some(kept) = before.strip_suffix('$') {
            out.push_str(kept);
            out.push_str("${");
            rest = after;
            continue;
        }
        out.push_str(before);
        let Some(end) = after.find('}') else {
            let message = "`${` is not closed";
            let help = "write `${NAME}`, or `$${` for a literal `${`";
            return Err(Failure::Invalid { message: message.to_owned(), help: help.to_owned() });
        };
        match split_reference(&after[..end]) {
            Some((name, operator)) => {
                let value =
                    resolve(name, operator, lookup).map_err(|(message, help)| Failure::Invalid { message, help })?;
                if !charge(value.len()) {
                    return Err(Failure::TooLarge);
                }
                out.push_str(&value);
                used = true;
            }
            // This is not a variable name. It may be the ${1} of a relabelling rule.
            None => out.push_str(&rest[at..at + 2 + end + 1]),
        }
        rest = &after[end + 1..];
    }
    out.push_str(rest);
    Ok(Some((out, used)))
}

/// Splits the text between the braces into the name and the rest.
fn split_reference(inner: &str) -> Option<(&str, &str)> {
    let end = inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(inner.len());
    let (name, operator) = inner.split_at(end);
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    has_valid_start.then_some((name, operator))
}

fn resolve(name: &str, operator: &str, lookup: Lookup<'_>) -> Result<String, (String, String)> {
    let value = lookup(name);
    let non_empty = value.clone().filter(|value| !value.is_empty());
    if operator.is_empty() {
        let help = format!("set it, or give a default: `${{{name}:-value}}`");
        return value.ok_or((format!("the variable `{name}` is not set"), help));
    }
    if let Some(default) = operator.strip_prefix(":-") {
        if default.contains("${") {
            let help = "use a literal default, because nested variables are not expanded".to_owned();
            return Err((format!("the default of `{name}` contains another variable"), help));
        }
        return Ok(non_empty.unwrap_or_else(|| default.to_owned()));
    }
    if let Some(why) = operator.strip_prefix(":?") {
        let why = if why.is_empty() { "it is required" } else { why };
        return non_empty
            .ok_or((format!("the variable `{name}` is not set: {why}"), format!("set `{name}` and start again")));
    }
    let help = "write `${NAME}`, `${NAME:-default}` or `${NAME:?why}`".to_owned();
    // The text is not quoted, because it may be a part of a secret that was never meant as a reference.
    Err(("this `${` is not a valid variable reference".to_owned(), help))
}

/// Returns the message and the help for the first reference that does not do what it seems to.
fn misread_reference(text: &str) -> Option<(String, &'static str)> {
    for part in text.replace("$${", "").split("${").skip(1) {
        let Some((inner, _)) = part.split_once('}') else { continue };
        let Some((name, operator)) = split_reference(inner.trim_start()) else { continue };
        if inner.starts_with(char::is_whitespace) {
            let message = "a variable is not expanded, because a space follows `${`".to_owned();
            return Some((message, "remove the spaces, or write `$${` for a literal `${`"));
        }
        if operator.starts_with(":-") && operator.contains('{') {
            let message = format!("the default of `{name}` ends at the first `}}`, so the rest is always appended");
            return Some((message, "use a default without braces, or set the variable and remove the default"));
        }
    }
    None
}

fn has_variable_reference(text: &str) -> bool {
    let mut parts = text.split("${").skip(1);
    parts.any(|part| part.find('}').and_then(|end| split_reference(&part[..end])).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(text: &str) -> Result<Option<String>, String> {
        let lookup = |name: &str| match name {
            "A" => Some("one".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        substitute(text, &lookup, &mut |_| true).map(|done| done.map(|(text, _)| text)).map_err(|failure| match failure
        {
            Failure::Invalid { message, .. } => message,
            Failure::TooLarge => unreachable!("this test has no size limit"),
        })
    }

    #[test]
    fn every_form_of_a_variable_is_expanded() {
        let some = |text: &str| Ok(Some(text.to_owned()));
        assert_eq!(run("x-${A}-${A}"), some("x-one-one"));
        assert_eq!(run("${B:-two}${EMPTY:-three}${A:-four}"), some("twothreeone"));
        assert_eq!(run("[${EMPTY}]"), some("[]"));
        assert_eq!(run("${B:-}"), some(""));
        assert_eq!(run("$${A} and $1 and ${1}"), some("${A} and $1 and ${1}"));
        assert_eq!(run("no variable"), Ok(None));
    }

    #[test]
    fn failed_expansion_gives_the_reason() {
        assert_eq!(run("${B}"), Err("the variable `B` is not set".to_owned()));
        assert_eq!(
            run("${B:?ask the cluster team}"),
            Err("the variable `B` is not set: ask the cluster team".to_owned())
        );
        assert_eq!(run("${EMPTY:?}"), Err("the variable `EMPTY` is not set: it is required".to_owned()));
        assert!(run("${A").is_err_and(|message| message.contains("not closed")));
        assert!(run("${A%x}").is_err_and(|message| message.contains("not a valid variable reference")));
        assert!(run("${B:-${A}}").is_err_and(|message| message.contains("another variable")));
    }
}
