//! The conditions of steps and destinations, and what is known about them without running their expressions.
//!
//! An expression matches the whole value of its field.

use std::collections::BTreeSet;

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

/// Combines the negated tests of each field. Returns `None` if a field still has several, which a `where` cannot hold.
pub(crate) fn merged(tests: &[Test]) -> Option<Tests> {
    let all = with_joined_negations(tests);
    let fields: BTreeSet<&str> = all.iter().map(|test| test.field.as_str()).collect();
    (fields.len() == all.len()).then_some(all)
}

pub(super) fn with_joined_negations(tests: &[Test]) -> Tests {
    let mut out = Tests::new();
    for test in tests {
        match out.iter_mut().find(|other| other.is_negated && test.is_negated && other.field == test.field) {
            Some(other) => other.regex = format!("(?:{})|(?:{})", other.regex, test.regex),
            None => out.push(test.clone()),
        }
    }
    out
}

/// Adds the conditions of the old pipeline to those that select its lines, and omits what they make needless.
pub(crate) fn narrowed(mut scope: Tests, chosen: Tests) -> Tests {
    scope.retain(|mark| !chosen.iter().any(|test| test.implies(mark)));
    [scope, chosen].concat()
}

/// Returns the tests that hold where any of these alternatives does, if there are such.
pub(crate) fn any_of(alternatives: &[Tests]) -> Option<Tests> {
    let first = alternatives.first()?;
    if let Some(widest) = alternatives.iter().find(|tests| tests.is_empty() || alternatives.len() == 1) {
        return Some(widest.clone());
    }
    let mut regexes = Vec::new();
    for tests in alternatives {
        let [test] = &tests[..] else { return None };
        (test.field == first[0].field && !test.is_negated).then_some(())?;
        regexes.extend((!regexes.contains(&&*test.regex)).then_some(&*test.regex));
    }
    Some(vec![Test::new(&*first[0].field, regexes.join("|"))])
}

/// Returns whether it is known that no record meets both sets of conditions.
pub(crate) fn are_disjoint(one: &Tests, other: &Tests) -> bool {
    // Each alternative is known if it is a word, or a word followed by `.*`.
    let starts = |test: &Test| {
        let inner = test.regex.strip_prefix("(?:").and_then(|rest| rest.strip_suffix(')')).unwrap_or(&test.regex);
        let start =
            |regex: &str| Some((words(regex.strip_suffix(".*").unwrap_or(regex))?.pop()?, regex.ends_with('*')));
        inner.split('|').map(start).collect::<Option<Vec<_>>>().filter(|_| !test.is_negated)
    };
    let covers = |(start, is_open): &(String, bool), (word, _): &(String, bool)| {
        if *is_open { word.starts_with(start) } else { word == start }
    };
    let mut pairs = one.iter().flat_map(|a| other.iter().filter(|b| a.field == b.field).map(move |b| (a, b)));
    pairs.any(|(a, b)| match (starts(a), starts(b)) {
        (Some(a), Some(b)) => a.iter().all(|a| b.iter().all(|b| !covers(a, b) && !covers(b, a))),
        _ => false,
    })
}

/// The characters that have a meaning in an expression.
pub(crate) const META: &str = r"\.+*?()|[]{}^$";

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
    let mut depth = 0_usize;
    let mut class = false;
    let mut chars = regex.chars();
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
        let mut text = String::new();
        let mut chars = word.chars();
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
        for (regex, wanted) in &all {
            assert_eq!(within(regex), *wanted);
        }
        assert_eq!(words(r"(a\.b|c-d)"), Some(vec!["a.b".to_owned(), "c-d".to_owned()]));
        assert_eq!([words("a.*"), words(r"\d"), words("a|(b)")], [None, None, None]);
        assert_eq!(exactly("a.b/c"), r"a\.b/c");
    }
}
