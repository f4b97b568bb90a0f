//! Converts the record processing of other collectors to stages of `process`.
//!
//! The order is kept. Our expressions match whole labels and have no negation, so theirs are rewritten ([`within`],
//! [`all_except`]); a step without an exact equivalent is reported. Limitation: there are no lookarounds, so "does not
//! contain" cannot be expressed for a line.

pub(crate) mod lines;
pub(crate) mod otel;
mod ottl;
mod selector;

use crate::conversion::{Conversion, SourceSection, slug};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// Pairs of a field and an expression, all of which must match. A field may occur twice.
pub(crate) type Tests = Vec<(String, String)>;

/// The fix for a redaction rule that is not converted.
pub(crate) const UNHIDDEN: &str =
    "the secrets that it redacted now reach the backends; add a `redact` stage to `process` before you switch";

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Drop(Tests),
    Redact {
        field: String,
        regex: String,
        with: Option<String>,
        hash: bool,
    },
    Set(String, Text),
    Delete(Vec<String>),
    /// The old name and the new one.
    Rename(String, String),
    /// The percentage that is kept.
    Sample(String),
    Relabel(Vec<Yaml>),
}

/// Appends a stage. Returns false if it has too many conditions on one field.
pub(crate) fn put(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    stem: &str,
    signal: &str,
    chosen: &Tests,
    action: &Action,
) -> bool {
    let (mut here, mut inner) = (Map::default(), Map::default());
    let own: &[(String, String)] = if let Action::Drop(tests) = action { tests } else { &[] };
    for (is_own, (field, regex)) in chosen.iter().map(|test| (false, test)).chain(own.iter().map(|test| (true, test))) {
        // A `drop` stage has conditions in both `where` and `drop`, and any condition may be in either.
        let places = if is_own { [&mut inner, &mut here] } else { [&mut here, &mut inner] };
        let is_drop = matches!(action, Action::Drop(_));
        let mut free = places.into_iter().take(if is_drop { 2 } else { 1 }).filter(|place| !place.has(field));
        let Some(to) = free.next() else { return false };
        to.put(field, Yaml::text(regex.as_str()));
        if regex.starts_with("(?:|[^") || regex.starts_with("(?:[^") {
            to.note(field, "matches everything except the values in the old file");
        }
    }
    let (key, value) = match action {
        Action::Drop(_) => ("drop", inner.into()),
        Action::Redact { field, regex, with, hash } => {
            inner.put(field, Yaml::text(regex.as_str()));
            inner.put_if_set("with", with.as_deref().map(Yaml::text).or(hash.then(|| Yaml::word("hash"))));
            inner.put_if_set("key_file", hash.then(|| Yaml::text(conversion.hash_key(part))));
            ("redact", inner.into())
        }
        Action::Set(name, value) => {
            inner.put(name, Yaml::Text(value.clone()));
            ("set", inner.into())
        }
        Action::Delete(names) => ("delete", Yaml::List(names.iter().map(|name| Yaml::text(name.as_str())).collect())),
        Action::Rename(old, new) => {
            inner.put(old, Yaml::text(new.as_str()));
            ("rename", inner.into())
        }
        Action::Sample(share) => ("sample", Yaml::word(share)),
        Action::Relabel(rules) => ("relabel", Yaml::List(rules.clone())),
    };
    if matches!(action, Action::Sample(_)) && !conversion.sampled.insert(signal.to_owned()) {
        let what = format!(
            "stages that sample {signal} select the same records, so two of them together keep the smaller percentage"
        );
        conversion.changed(part, what, "set the second stage to the product of both percentages");
    }
    let name = conversion.stage_name(&slug(stem));
    let mut out = Map::default();
    out.put("name", Yaml::text(name.as_str()));
    out.note("name", part.id);
    out.put("signal", Yaml::word(signal));
    if !here.is_empty() {
        out.put("where", here);
    }
    out.put(key, value);
    conversion.out.extend("process", vec![out.into()]);
    conversion.kept(part, &format!("process ({name})"));
    true
}

/// Formats a percentage for `sample`, or returns `None` if it is out of range.
pub(crate) fn percent(share: f64) -> Option<String> {
    // Ten digits exceed any program's precision, and hide the rounding error of binary fractions.
    let rounded = format!("{share:.10}");
    let short = if rounded.contains('.') { rounded.trim_end_matches('0').trim_end_matches('.') } else { &rounded };
    (0.0..=100.0).contains(&share).then(|| format!("{short}%"))
}

const META: &str = r"\.+*?()|[]{}^$";

/// Returns an expression that matches exactly this text.
pub(crate) fn exactly(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if META.contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

/// Turns an unanchored expression into one that matches the whole text.
pub(crate) fn within(regex: &str) -> String {
    if regex.starts_with("(?") || has_choice(regex) {
        return format!(".*(?:{regex}).*");
    }
    let (before, core) = regex.strip_prefix('^').map_or((".*", regex), |core| ("", core));
    let is_end = |core: &&str| (core.len() - core.trim_end_matches('\\').len()).is_multiple_of(2);
    let (core, after) = core.strip_suffix('$').filter(is_end).map_or((core, ".*"), |core| (core, ""));
    format!("{before}{core}{after}")
}

/// Returns whether the expression has a `|` outside of all brackets.
fn has_choice(regex: &str) -> bool {
    let (mut depth, mut class, mut chars) = (0_usize, false, regex.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            ']' => class = false,
            _ if class => {}
            '[' => class = true,
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => return true,
            _ => {}
        }
    }
    false
}

/// Returns the alternatives of an expression that consists only of literal words separated by `|`.
pub(crate) fn words(regex: &str) -> Option<Vec<String>> {
    let inner = regex.strip_prefix("(?:").or(regex.strip_prefix('(')).and_then(|rest| rest.strip_suffix(')'));
    let mut all = Vec::new();
    for word in inner.unwrap_or(regex).split('|') {
        let (mut text, mut chars) = (String::new(), word.chars());
        while let Some(c) = chars.next() {
            match c {
                '\\' => text.push(chars.next().filter(|c| !c.is_alphanumeric())?),
                c if META.contains(c) => return None,
                c => text.push(c),
            }
        }
        all.push(text);
    }
    Some(all)
}

/// The maximum total length of the words for [`all_except`], whose expression grows with them.
const EXCLUDED_BYTES_MAX: usize = 200;

/// Returns an expression that matches every text except these, because RE2 has no negation. Returns `None` if the words
/// are too long.
pub(crate) fn all_except(words: &[String]) -> Option<String> {
    if words == [""] {
        return Some(".+".to_owned());
    }
    (words.iter().map(String::len).sum::<usize>() <= EXCLUDED_BYTES_MAX)
        .then(|| others(&words.iter().map(String::as_str).collect::<Vec<_>>()))
}

/// Builds the expression for [`all_except`]. At each character, a different text either ends, has another character, or
/// has the same one and a different rest.
fn others(words: &[&str]) -> String {
    let mut firsts: Vec<char> = words.iter().filter_map(|word| word.chars().next()).collect();
    firsts.sort_unstable();
    firsts.dedup();
    let mut alternatives = Vec::new();
    if !words.contains(&"") {
        alternatives.push(String::new());
    }
    if firsts.is_empty() {
        alternatives.push(".+".to_owned());
    } else {
        let class: String =
            firsts.iter().map(|c| if r"\]^-[".contains(*c) { format!("\\{c}") } else { c.to_string() }).collect();
        alternatives.push(format!("[^{class}].*"));
    }
    for first in firsts {
        let rest: Vec<&str> = words.iter().filter_map(|word| word.strip_prefix(first)).collect();
        alternatives.push(format!("{}{}", exactly(&first.to_string()), others(&rest)));
    }
    if let [only] = alternatives.as_slice() { only.clone() } else { format!("(?:{})", alternatives.join("|")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanchored_expression_becomes_a_whole_match() {
        let all = [
            ("a", ".*a.*"),
            ("^a", "a.*"),
            ("a$", ".*a"),
            ("^a$", "a"),
            (r"a\$", r".*a\$.*"),
            ("^(a|b)$", "(a|b)"),
            ("a|^b$", ".*(?:a|^b$).*"),
            ("(?i)a", ".*(?:(?i)a).*"),
        ];
        all.iter().for_each(|(regex, wanted)| assert_eq!(within(regex), *wanted));
        assert_eq!(words(r"(a\.b|c-d)"), Some(vec!["a.b".to_owned(), "c-d".to_owned()]));
        assert_eq!([words("a.*"), words(r"\d"), words("a|(b)")], [None, None, None]);
        assert_eq!(exactly("a.b/c"), r"a\.b/c");
    }

    #[test]
    fn all_except_matches_every_other_text() {
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(all_except(&owned(&[""])).as_deref(), Some(".+"));
        assert_eq!(all_except(&owned(&["ab"])).as_deref(), Some("(?:|[^a].*|a(?:|[^b].*|b.+))"));
        assert_eq!(all_except(&owned(&["a", "ab"])).as_deref(), Some("(?:|[^a].*|a(?:[^b].*|b.+))"));
        assert_eq!(all_except(&owned(&["x".repeat(300).as_str()])), None);
    }

    #[test]
    fn shares_are_written_without_rounding_errors() {
        let all = [
            (0.1 * 100.0, Some("10%")),
            (0.07 * 100.0, Some("7%")),
            (12.5, Some("12.5%")),
            (100.0, Some("100%")),
            (0.0, Some("0%")),
            (101.0, None),
        ];
        all.iter().for_each(|(share, wanted)| assert_eq!(percent(*share).as_deref(), *wanted));
    }
}
