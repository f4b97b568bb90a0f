//! Converts the record processing of other collectors to stages of `process`.
//!
//! The order is kept. Our expressions match whole labels, so theirs are rewritten ([`within`]); a step without an exact
//! equivalent is reported.

mod choice;
mod fields;
pub(crate) mod layouts;
pub(crate) mod line_metrics;
pub(crate) mod lines;
pub(crate) mod otel;
pub(crate) mod ottl;
pub(crate) mod parser;
pub(crate) mod pipeline;
pub(crate) mod scope;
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

    fn write(&self, out: &mut Map) {
        if self.is_negated {
            out.at(&[&self.field]).put("not", Yaml::text(self.regex.as_str()));
        } else {
            out.put(&self.field, Yaml::text(self.regex.as_str()));
        }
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
    /// The labels that are removed. The line stays as it is.
    Delete(Vec<String>),
    /// The labels of the source that are removed. This costs nothing for each line.
    DeleteOfSource(Vec<String>),
    /// The keys of a stage with OTTL, from `context` on.
    Ottl(Map),
    /// The name of some metadata, and the label whose value it gets where it is missing.
    Default(String, String),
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
    /// The keys of a metric, and conditions in OTTL of which one must hold if there are any.
    Metric {
        metric: Map,
        conditions: Vec<Text>,
    },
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
    let mut here = Map::default();
    let mut inner = Map::default();
    let own: &[Test] = if let Action::Drop(tests) = action { tests } else { &[] };
    let chosen = merged(chosen);
    let own = merged(own);
    for (is_own, test) in chosen.iter().map(|test| (false, test)).chain(own.iter().map(|test| (true, test))) {
        // A `drop` stage has conditions in both `where` and `drop`, and any condition may be in either.
        let places = if is_own { [&mut inner, &mut here] } else { [&mut here, &mut inner] };
        let is_drop = matches!(action, Action::Drop(_));
        let mut free = places.into_iter().take(if is_drop { 2 } else { 1 }).filter(|place| !place.has(&test.field));
        let Some(to) = free.next() else { return false };
        test.write(to);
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
        Action::DeleteOfSource(names) => {
            ("delete", Yaml::List(names.iter().map(|name| Yaml::text(name.as_str())).collect()))
        }
        Action::Ottl(_) => ("", Yaml::List(Vec::new())),
        Action::Default(name, label) => {
            let path = format!("log.attributes[\"{name}\"]");
            let statement = format!("set({path}, resource.attributes[\"{label}\"]) where {path} == nil");
            ("transform", Yaml::List(vec![Yaml::text(statement)]))
        }
        Action::Rename(old, new) => {
            inner.put(old, Yaml::text(new.as_str()));
            ("rename", inner.into())
        }
        Action::Sample(share) => ("sample", Yaml::word(share)),
        Action::Keep(names) | Action::Delete(names) => {
            let is_keep = matches!(action, Action::Keep(_));
            inner.put("action", Yaml::word(if is_keep { "labelkeep" } else { "labeldrop" }));
            let as_label = |name: &String| name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            let names: Vec<String> =
                names.iter().map(|name| if is_keep { exactly(name) } else { as_label(name) }).collect();
            inner.put("regex", Yaml::text(names.join("|")));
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
        Action::Metric { metric, conditions } => {
            here.put_list("any", conditions.iter().cloned());
            ("metric", metric.clone().into())
        }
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
    match action {
        Action::Ottl(keys) => out.add(keys),
        _ => out.put(key, value),
    }
    conversion.out.extend("process", vec![out.into()]);
    conversion.kept(part, &format!("process ({name})"));
    true
}

/// Returns the tests as the value of a `where`, unless there are too many on one field.
pub(crate) fn conditions(tests: &[Test]) -> Option<Map> {
    let mut out = Map::default();
    for test in merged(tests) {
        (!out.has(&test.field)).then(|| test.write(&mut out))?;
    }
    Some(out)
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

/// Returns whether a stage that has been written may change the line, or the label or metadata of this name.
pub(crate) fn may_change(stage: &Map, name: &str) -> bool {
    let has = |path: &[&str]| stage.map(path).is_some_and(|map| map.has(name));
    let is_new_name = |map: &Map| map.entries().any(|(_, new)| new.plain() == Some(name));
    let paths: [&[&str]; 5] = [&["set"], &["rename"], &["redact"], &["parse", "labels"], &["parse", "metadata"]];
    paths.into_iter().any(has)
        || name == "line" && has(&["parse"])
        || stage.map(&["rename"]).is_some_and(is_new_name)
        || matches!(stage.get("delete"), Some(Yaml::List(names)) if names.contains(&Yaml::text(name)))
        || stage
            .get("transform")
            .is_some_and(|all| edits(all, &if name == "line" { "body".into() } else { format!("\"{name}\"") }))
        || name != "line" && crate::relabel::may_write(stage.get("relabel"), name)
}

/// Returns whether one of the statements has this text in its first argument, or in that of `delete_key` in its second.
fn edits(statements: &Yaml, target: &str) -> bool {
    match statements {
        Yaml::List(items) => items.iter().any(|item| edits(item, target)),
        Yaml::Map(group) => group.get("statements").is_some_and(|inner| edits(inner, target)),
        Yaml::Text(text) => {
            let arguments = if text.opening().starts_with("delete_key") { 2 } else { 1 };
            text.opening().split(',').take(arguments).any(|argument| argument.contains(target))
        }
        Yaml::Word(_) => false,
    }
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
        for (regex, wanted) in &all {
            assert_eq!(within(regex), *wanted);
        }
        assert_eq!(words(r"(a\.b|c-d)"), Some(vec!["a.b".to_owned(), "c-d".to_owned()]));
        assert_eq!([words("a.*"), words(r"\d"), words("a|(b)")], [None, None, None]);
        assert_eq!(exactly("a.b/c"), r"a\.b/c");
    }
}
