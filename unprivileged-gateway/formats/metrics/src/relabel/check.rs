//! Validates a rule before it is compiled, with the same conditions as Prometheus. Each error suggests a fix.

use super::{Action, Rule};
use model::labels::is_legacy_label;

/// Whether this is a legacy label name that may contain `$1` or `${1}` anywhere.
fn is_name_template(name: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut rest = name;
    let mut first = true;
    while let Some(c) = rest.chars().next() {
        let Some(reference) = rest.strip_prefix('$') else {
            if !word(c) || first && c.is_ascii_digit() {
                return false;
            }
            rest = &rest[1..];
            first = false;
            continue;
        };
        let inside = reference.strip_prefix('{').unwrap_or(reference);
        let end = inside.find(|c| !word(c)).unwrap_or(inside.len());
        let closed = inside.len() == reference.len() || inside[end..].starts_with('}');
        if end == 0 || !closed {
            return false;
        }
        rest = &inside[end + usize::from(inside.len() < reference.len())..];
        first = false;
    }
    !first
}

pub(super) fn check(rule: &Rule, allows_utf8: bool) -> Result<(), String> {
    let is_utf8_name = |name: &str| allows_utf8 && !name.is_empty();
    let is_label_name = |name: &str| is_legacy_label(name) || is_utf8_name(name);
    let is_name_template = |name: &str| is_name_template(name) || is_utf8_name(name);
    let defaults = Rule::default();
    let action = rule.action.name();
    let target = rule.target_label.as_str();
    if let Some(invalid) = rule.source_labels.iter().find(|name| !is_label_name(name)) {
        return Err(format!("`{invalid}` in `source_labels` is not a valid label name; use letters, digits and _"));
    }
    let by_name = matches!(rule.action, Action::LabelMap | Action::LabelDrop | Action::LabelKeep);
    let writes = !by_name && !matches!(rule.action, Action::Keep | Action::Drop);
    if writes && target.is_empty() {
        return Err(format!("`{action}` needs `target_label`; set it to a label name"));
    }
    let is_template = rule.action == Action::Replace && target.contains('$');
    if writes && !(is_label_name(target) || is_template && is_name_template(target)) {
        return Err(format!("`{target}` in `target_label` is not a valid label name; use letters, digits and _"));
    }
    match rule.action {
        Action::HashMod if rule.modulus == 0 => {
            Err("`hashmod` needs `modulus`; set it to the number of shards".to_owned())
        }
        Action::LabelMap if !is_name_template(&rule.replacement) => Err(format!(
            "`{}` in `replacement` is not a valid label name; use a value such as $1 or pod_$1",
            rule.replacement
        )),
        Action::Lowercase | Action::Uppercase if rule.replacement != defaults.replacement => {
            Err(format!("`{action}` does not use a replacement; remove `replacement`"))
        }
        Action::KeepEqual | Action::DropEqual => {
            let same = rule.regex == defaults.regex && rule.modulus == 0 && rule.separator == defaults.separator;
            let only_defaults = same && rule.replacement == defaults.replacement;
            only_defaults.then_some(()).ok_or_else(|| {
                format!("`{action}` accepts only `source_labels` and `target_label`; remove the other keys")
            })
        }
        Action::LabelDrop | Action::LabelKeep => {
            let same = rule.source_labels.is_empty() && target.is_empty() && rule.modulus == 0;
            let only_defaults =
                same && rule.separator == defaults.separator && rule.replacement == defaults.replacement;
            only_defaults.then_some(()).ok_or_else(|| {
                format!("`{action}` accepts only `regex`, which is matched against label names; remove the other keys")
            })
        }
        _ => Ok(()),
    }
}
