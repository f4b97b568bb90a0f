//! An expression that must match a whole text.
//!
//! Lists of words, prefixes and suffixes are matched directly; all others are translated ([`re2`]) and compiled, for time
//! linear in the text.
//!
//! Limitation: the size of a compiled expression cannot be measured, only limited. So it is tried with small limits first, and the smallest that it
//! fits is charged to the [`Budget`] of its list.

use super::re2;
use regex::{Captures, Regex, RegexBuilder};

/// Longest expression that is compiled. Unit: bytes. A list of plain words has no limit.
const EXPRESSION_BYTES_MAX: usize = 64 * 1024;

/// Sizes of a compiled expression that are tried, in bytes.
const SIZES: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 8 << 20];

/// The total compiled size that the expressions of one list may have.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    bytes: usize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { bytes: 16 << 20 }
    }
}

impl Budget {
    /// Tries small limits first and charges the smallest that the expression fits.
    fn compile<T>(&mut self, build: impl Fn(usize) -> Result<T, regex::Error>) -> Result<T, String> {
        for size in SIZES {
            match build(size) {
                Ok(_) if size > self.bytes => break,
                Ok(regex) => {
                    self.bytes -= size;
                    return Ok(regex);
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                // What the translation lets through and the compiler refuses, such as an unknown script.
                Err(e) => {
                    let text = e.to_string();
                    let why = text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
                    return Err(format!("cannot be compiled: {why}"));
                }
            }
        }
        Err("takes too much memory when compiled; repeat less, or make several lists of the rules".to_owned())
    }
}

/// An unanchored expression for text that may be invalid UTF-8. RE2's syntax; `.` does not match a newline.
#[derive(Clone, Debug)]
pub struct Search(regex::bytes::Regex);

impl Search {
    /// The error is a sentence without its subject: `has ...`.
    pub fn new(expression: &str, budget: &mut Budget) -> Result<Search, String> {
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(format!("is longer than {} KiB; make several stages of it", EXPRESSION_BYTES_MAX / 1024));
        }
        let text = re2::translate(expression)?.text;
        let build = |size: usize| {
            regex::bytes::RegexBuilder::new(&text).size_limit(size).dfa_size_limit(size.max(64 << 10)).build()
        };
        budget.compile(build).map(Search)
    }

    pub fn is_match(&self, text: &[u8]) -> bool {
        self.0.is_match(text)
    }

    /// Where it matches, from left to right and without overlap; empty matches are skipped.
    pub fn matches(&self, text: &[u8]) -> impl Iterator<Item = std::ops::Range<usize>> {
        self.0.find_iter(text).map(|found| found.range()).filter(|range| !range.is_empty())
    }
}

/// A compiled expression: RE2's syntax, anchored at both ends, `.` matches a line end too.
#[derive(Clone, Debug)]
pub struct Pattern(Shape);

#[derive(Clone, Debug)]
enum Shape {
    /// `a|b|c`; sorted by length, then by letters.
    Words {
        words: Box<[Box<str>]>,
        grouped: bool,
    },
    /// `prefix.*suffix`; group 1, if there is one, is the whole or what is between.
    Around {
        prefix: Box<str>,
        suffix: Box<str>,
        least: usize,
        group: Option<Span>,
    },
    Compiled {
        regex: Regex,
        names: Box<[Option<String>]>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Span {
    Whole,
    Middle,
}

/// What the groups of an expression matched.
#[derive(Debug)]
pub(super) enum Groups<'t> {
    /// The whole, and the only group.
    Plain(&'t str, Option<&'t str>),
    Captured(Captures<'t>),
}

impl Groups<'_> {
    /// None if the group took no part in the match.
    pub(super) fn get(&self, group: usize) -> Option<&str> {
        match self {
            Groups::Plain(whole, _) if group == 0 => Some(whole),
            Groups::Plain(_, first) => first.filter(|_| group == 1),
            Groups::Captured(captures) => captures.get(group).map(|found| found.as_str()),
        }
    }
}

impl Pattern {
    /// The error is a sentence without its subject: `has ...`.
    pub fn new(expression: &str, budget: &mut Budget) -> Result<Pattern, String> {
        if let Some(shape) = words(expression).or_else(|| around(expression)) {
            return Ok(Pattern(shape));
        }
        if expression.len() > EXPRESSION_BYTES_MAX {
            let most = EXPRESSION_BYTES_MAX / 1024;
            return Err(format!("is longer than {most} KiB and no plain list of words; make several rules of it"));
        }
        let re2::Translated { text, names } = re2::translate(expression)?;
        let anchored = format!("^(?s:{text})$");
        let regex = budget
            .compile(|size| RegexBuilder::new(&anchored).size_limit(size).dfa_size_limit(size.max(64 << 10)).build())?;
        Ok(Pattern(Shape::Compiled { regex, names: names.into() }))
    }

    pub fn is_match(&self, text: &str) -> bool {
        match &self.0 {
            Shape::Words { words, .. } => {
                words.binary_search_by(|word| (word.len(), &**word).cmp(&(text.len(), text))).is_ok()
            }
            Shape::Around { prefix, suffix, least, .. } => middle(text, prefix, suffix, *least).is_some(),
            Shape::Compiled { regex, .. } => regex.is_match(text),
        }
    }

    /// None if it does not match. `wanted`: whether any group but the whole will be requested.
    pub(super) fn groups<'t>(&self, text: &'t str, wanted: bool) -> Option<Groups<'t>> {
        match &self.0 {
            Shape::Compiled { regex, .. } if wanted => regex.captures(text).map(Groups::Captured),
            Shape::Words { grouped: true, .. } => self.is_match(text).then_some(Groups::Plain(text, Some(text))),
            Shape::Around { prefix, suffix, least, group } => {
                let middle = middle(text, prefix, suffix, *least)?;
                Some(Groups::Plain(text, group.map(|span| if span == Span::Whole { text } else { middle })))
            }
            _ => self.is_match(text).then_some(Groups::Plain(text, None)),
        }
    }

    /// The numbers of all groups of a name.
    pub(super) fn groups_named(&self, name: &str) -> Vec<usize> {
        let Shape::Compiled { names, .. } = &self.0 else { return Vec::new() };
        names.iter().enumerate().filter(|(_, known)| known.as_deref() == Some(name)).map(|(at, _)| at).collect()
    }
}

/// What is between prefix and suffix.
fn middle<'t>(text: &'t str, prefix: &str, suffix: &str, least: usize) -> Option<&'t str> {
    text.strip_prefix(prefix)?.strip_suffix(suffix).filter(|middle| middle.len() >= least)
}

/// Whether all characters are literals.
fn plain(text: &str) -> bool {
    text.chars().all(|c| !c.is_ascii() || c.is_ascii_alphanumeric() || "_:;-/,=@ ".contains(c))
}

/// The inside of an expression that is one group as a whole.
fn ungrouped(expression: &str) -> Option<&str> {
    let inside = expression.strip_prefix('(')?.strip_suffix(')')?;
    (!inside.contains(['(', ')', '\\'])).then_some(inside)
}

fn words(expression: &str) -> Option<Shape> {
    let inside = ungrouped(expression);
    let list = inside.unwrap_or(expression);
    let mut words: Vec<&str> = list.split('|').collect();
    if !words.iter().all(|word| plain(word)) {
        return None;
    }
    words.sort_unstable_by_key(|word| (word.len(), *word));
    Some(Shape::Words { words: words.into_iter().map(Box::from).collect(), grouped: inside.is_some() })
}

fn around(expression: &str) -> Option<Shape> {
    let inside = ungrouped(expression);
    let text = inside.unwrap_or(expression);
    let (prefix, rest) = text.split_once('.')?;
    let least = match rest.chars().next()? {
        '*' => 0,
        '+' => 1,
        _ => return None,
    };
    let suffix = rest.get(1..)?;
    let middle = prefix.strip_suffix('(').zip(suffix.strip_prefix(')'));
    let (prefix, suffix) = middle.unwrap_or((prefix, suffix));
    let group = match (inside, middle) {
        (Some(_), _) => Some(Span::Whole),
        (None, Some(_)) => Some(Span::Middle),
        (None, None) => None,
    };
    let around = || Shape::Around { prefix: prefix.into(), suffix: suffix.into(), least, group };
    (plain(prefix) && plain(suffix)).then(around)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pattern(expression: &str) -> Pattern {
        Pattern::new(expression, &mut Budget::default()).unwrap_or_else(|why| panic!("{expression} {why}"))
    }

    proptest! {
        /// The literal fast paths match what the compiled expression would.
        #[test]
        fn simple_expressions_mean_what_the_compiled_ones_do(
            expression in r"\(?[ab;]{0,2}(\|[ab]{0,2}|\(?\.[*+]\)?|)[ab]{0,2}\)?",
            text in "[ab;\n]{0,5}",
        ) {
            let Some(shape) = words(&expression).or_else(|| around(&expression)) else { return Ok(()) };
            let reference = Regex::new(&format!("^(?s:{expression})$")).expect("simple ones are sound");
            let shape = Pattern(shape);
            prop_assert_eq!(shape.is_match(&text), reference.is_match(&text));
            let groups = shape.groups(&text, true);
            let wanted = reference.captures(&text);
            prop_assert_eq!(groups.is_some(), wanted.is_some());
            if let (Some(groups), Some(wanted)) = (groups, wanted) {
                for group in 0..3 {
                    prop_assert_eq!(groups.get(group), wanted.get(group).map(|found| found.as_str()));
                }
            }
        }

        #[test]
        fn no_expression_panics(expression in any::<String>(), special in r"[\\(\[{|^$.*+?})\]:Qpx0-9P<>iE-]{0,12}", text in any::<String>()) {
            for expression in [expression, special] {
                if let Ok(pattern) = Pattern::new(&expression, &mut Budget::default()) {
                    let _ = (pattern.is_match(&text), pattern.groups(&text, true));
                }
            }
        }
    }

    #[test]
    fn common_expressions_are_not_compiled() {
        for expression in ["(.*)", ".+", "(Failed|Succeeded)", "Pod;(.*)", ".*_bucket", "", "true", "(web);true"] {
            let compiled = matches!(pattern(expression).0, Shape::Compiled { .. });
            assert_eq!(compiled, expression == "(web);true", "{expression}");
        }
    }

    #[test]
    fn a_hostile_expression_is_refused_before_it_costs_memory() {
        let mut budget = Budget::default();
        for bomb in [r"\pL{1000}".to_owned(), r"(\pL{30}){30}".to_owned(), "(".repeat(1000), "a?".repeat(50_000)] {
            assert!(Pattern::new(&bomb, &mut budget).is_err(), "{}", bomb.get(..20).unwrap_or(&bomb));
        }
        // Each is fine alone; a list of them is not.
        let together = (0..10_000).take_while(|_| Pattern::new(r"[a-z]{100}x", &mut budget).is_ok()).count();
        assert!((10..2_000).contains(&together), "{together}");
        let names: Vec<String> = (0..20_000).map(|at| format!("metric_{at}")).collect();
        assert!(pattern(&names.join("|")).is_match("metric_19999"));
    }
}
