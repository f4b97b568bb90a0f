//! Converts the record processing of other collectors to stages of `process`.
//!
//! The order is kept. Our expressions match whole labels, so theirs are rewritten ([`within`]); a step without an exact
//! equivalent is reported.

mod fields;
pub(crate) mod layouts;
pub(crate) mod lines;
pub(crate) mod otel;
pub(crate) mod ottl;
pub(crate) mod parser;
pub(crate) mod pipeline;
mod selector;

use crate::conversion::{Conversion, SourceSection, slug};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// The condition that a field matches an expression, or that it does not.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Test {
    pub(crate) field: String,
    pub(crate) regex: String,
    pub(crate) is_negated: bool,
}

impl Test {
    pub(crate) fn new(field: impl Into<String>, regex: impl Into<String>) -> Test {
        Test { field: field.into(), regex: regex.into(), is_negated: false }
    }

    pub(crate) fn negated(self, is_negated: bool) -> Test {
        Test { is_negated, ..self }
    }

    /// Returns whether `other` is known to hold for every record that passes this test.
    fn implies(&self, other: &Test) -> bool {
        let values = |test: &Test| words(&test.regex).filter(|_| !test.is_negated);
        let is_allowed = |value: &String| match values(other) {
            Some(allowed) => allowed.contains(value),
            None => *other == Test::new(&*self.field, ".+") && !value.is_empty(),
        };
        self.field == other.field && values(self).is_some_and(|values| values.iter().all(is_allowed))
    }
}

/// Conditions that must all hold. A field may occur twice.
pub(crate) type Tests = Vec<Test>;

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
    /// The labels that remain.
    Keep(Vec<String>),
    /// A label, and the relabelling action that changes the case of its value.
    Recase(String, &'static str),
    Relabel(Vec<Yaml>),
    Parse(Map),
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
    let own: &[Test] = if let Action::Drop(tests) = action { tests } else { &[] };
    let (chosen, own) = (merged(chosen), merged(own));
    for (is_own, test) in chosen.iter().map(|test| (false, test)).chain(own.iter().map(|test| (true, test))) {
        // A `drop` stage has conditions in both `where` and `drop`, and any condition may be in either.
        let places = if is_own { [&mut inner, &mut here] } else { [&mut here, &mut inner] };
        let is_drop = matches!(action, Action::Drop(_));
        let mut free = places.into_iter().take(if is_drop { 2 } else { 1 }).filter(|place| !place.has(&test.field));
        let Some(to) = free.next() else { return false };
        match test.is_negated {
            true => to.at(&[&test.field]).put("not", Yaml::text(test.regex.as_str())),
            false => to.put(&test.field, Yaml::text(test.regex.as_str())),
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
        Action::Keep(names) => {
            inner.put("action", Yaml::word("labelkeep"));
            inner.put("regex", Yaml::text(names.iter().map(|name| exactly(name)).collect::<Vec<_>>().join("|")));
            ("relabel", Yaml::List(vec![inner.into()]))
        }
        Action::Recase(name, action) => {
            inner.put("source_labels", Yaml::List(vec![Yaml::text(name.as_str())]));
            inner.put("target_label", Yaml::text(name.as_str()));
            inner.put("action", Yaml::word(action));
            ("relabel", Yaml::List(vec![inner.into()]))
        }
        Action::Relabel(rules) => ("relabel", Yaml::List(rules.clone())),
        Action::Parse(section) => ("parse", section.clone().into()),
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

/// Combines the negated tests of each field, because a stage has one condition for a field.
fn merged(tests: &[Test]) -> Tests {
    let mut out = Tests::new();
    for test in tests {
        match out.iter_mut().find(|other| other.is_negated && test.is_negated && other.field == test.field) {
            Some(other) => other.regex = format!("(?:{})|(?:{})", other.regex, test.regex),
            None => out.push(test.clone()),
        }
    }
    out
}

/// Returns whether a name is valid for a label and for a group of an expression.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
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

/// Formats tests as `a=b c!=d`.
#[cfg(test)]
pub(crate) fn shown(tests: &Tests) -> String {
    let one = |test: &Test| format!("{}{}={}", test.field, if test.is_negated { "!" } else { "" }, test.regex);
    tests.iter().map(one).collect::<Vec<_>>().join(" ")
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
}
