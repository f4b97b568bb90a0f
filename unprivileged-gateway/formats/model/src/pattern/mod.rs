//! Compiles and matches regular expressions.
//!
//! Lists of words, prefixes and suffixes are matched directly. Other expressions are translated ([`re2`]) and compiled,
//! and match in time linear in the text.
//!
//! Limitation: the size of a compiled expression cannot be measured, only limited. Increasing limits are therefore
//! tried, and the smallest one that fits is charged to the [`Budget`] of the rule list.

mod error;
mod re2;

pub use error::PatternError;

use regex::{Captures, Regex, RegexBuilder};

/// The maximum length of an expression that is compiled. A list of plain words has no limit.
const EXPRESSION_BYTES_MAX: usize = 64 * 1024;

/// The size limits in bytes with which compilation is tried.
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
    pub fn of(bytes: usize) -> Budget {
        Budget { bytes }
    }

    /// Tries small limits first and charges the smallest that the expression fits.
    fn compile<T>(&mut self, build: impl Fn(usize) -> Result<T, regex::Error>) -> Result<T, PatternError> {
        for size in SIZES {
            match build(size) {
                Ok(_) if size > self.bytes => break,
                Ok(regex) => {
                    self.bytes -= size;
                    return Ok(regex);
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                // The compiler rejects some expressions that the translation accepts, such as an unknown script.
                Err(e) => {
                    let text = e.to_string();
                    let why = text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
                    return Err(PatternError::Unsupported { why });
                }
            }
        }
        Err(PatternError::TooLarge)
    }
}

/// An unanchored RE2 expression for text that may be invalid UTF-8. `.` does not match a newline.
#[derive(Clone, Debug)]
pub struct Search {
    regex: regex::bytes::Regex,
    /// The group names by number.
    names: Box<[Option<String>]>,
}

impl Search {
    /// Compiles an expression.
    pub fn new(expression: &str, budget: &mut Budget) -> Result<Search, PatternError> {
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(PatternError::SearchTooLong);
        }
        let re2::Translated { text, names } = re2::translate(expression).map_err(|why| PatternError::Syntax { why })?;
        let build = |size: usize| {
            regex::bytes::RegexBuilder::new(&text).size_limit(size).dfa_size_limit(size.max(64 << 10)).build()
        };
        Ok(Search { regex: budget.compile(build)?, names: names.into() })
    }

    pub fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }

    /// Returns the non-overlapping, non-empty matches from left to right.
    pub fn matches(&self, text: &[u8]) -> impl Iterator<Item = std::ops::Range<usize>> {
        self.regex.find_iter(text).map(|found| found.range()).filter(|range| !range.is_empty())
    }

    pub fn group_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().flatten().map(String::as_str)
    }

    /// Returns the number and the name of each named group.
    pub fn numbered_names(&self) -> impl Iterator<Item = (usize, &str)> {
        self.names.iter().enumerate().filter_map(|(number, name)| Some((number, name.as_deref()?)))
    }

    /// Returns the number of groups, including the whole match.
    pub fn group_count(&self) -> usize {
        self.regex.captures_len()
    }

    /// Returns the groups of each match, from left to right. A match may be empty, but not within a character.
    pub fn all_groups<'t>(&self, text: &'t [u8]) -> impl Iterator<Item = regex::bytes::Captures<'t>> {
        self.regex.captures_iter(text).filter(|groups| {
            let whole = groups.get_match();
            !whole.is_empty() || text.get(whole.start()).is_none_or(|byte| byte & 0xc0 != 0x80)
        })
    }

    /// Returns the name and text of each named group that takes part in the first match, if there is a match.
    pub fn named_groups<'t>(&self, text: &'t [u8]) -> Option<impl Iterator<Item = (&str, &'t [u8])>> {
        let groups = self.regex.captures(text)?;
        let names = self.names.iter().enumerate();
        Some(names.filter_map(move |(number, name)| Some((name.as_deref()?, groups.get(number)?.as_bytes()))))
    }
}

/// An RE2 expression that is anchored at both ends. `.` also matches a newline.
#[derive(Clone, Debug)]
pub struct Pattern(Matcher);

#[derive(Clone, Debug)]
enum Matcher {
    /// An expression such as `a|b|c`. The words are sorted by length and then bytewise.
    Words {
        words: Box<[Box<str>]>,
        grouped: bool,
    },
    /// An expression such as `prefix.*suffix`. Group 1, if present, is the whole match or the middle part.
    Around {
        prefix: Box<str>,
        suffix: Box<str>,
        min_len: usize,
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

/// The text that the groups of an expression matched.
#[derive(Debug)]
pub enum Groups<'t> {
    /// The whole match, and the only group.
    Plain(&'t str, Option<&'t str>),
    Captured(Captures<'t>),
}

impl Groups<'_> {
    /// Returns `None` if the group did not participate in the match.
    pub fn get(&self, group: usize) -> Option<&str> {
        match self {
            Groups::Plain(whole, _) if group == 0 => Some(whole),
            Groups::Plain(_, first) => first.filter(|_| group == 1),
            Groups::Captured(captures) => captures.get(group).map(|found| found.as_str()),
        }
    }
}

impl Pattern {
    /// Compiles an expression.
    pub fn new(expression: &str, budget: &mut Budget) -> Result<Pattern, PatternError> {
        if let Some(matcher) = words(expression).or_else(|| around(expression)) {
            return Ok(Pattern(matcher));
        }
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(PatternError::PatternTooLong);
        }
        let re2::Translated { text, names } = re2::translate(expression).map_err(|why| PatternError::Syntax { why })?;
        let anchored = format!("^(?s:{text})$");
        let regex = budget
            .compile(|size| RegexBuilder::new(&anchored).size_limit(size).dfa_size_limit(size.max(64 << 10)).build())?;
        Ok(Pattern(Matcher::Compiled { regex, names: names.into() }))
    }

    pub fn is_match(&self, text: &str) -> bool {
        match &self.0 {
            Matcher::Words { words, .. } => {
                words.binary_search_by(|word| (word.len(), &**word).cmp(&(text.len(), text))).is_ok()
            }
            Matcher::Around { prefix, suffix, min_len, .. } => middle(text, prefix, suffix, *min_len).is_some(),
            Matcher::Compiled { regex, .. } => regex.is_match(text),
        }
    }

    /// Returns the groups, or `None` if the text does not match. Without `needs_groups`, only group 0 is reliable.
    pub fn groups<'t>(&self, text: &'t str, needs_groups: bool) -> Option<Groups<'t>> {
        match &self.0 {
            Matcher::Compiled { regex, .. } if needs_groups => regex.captures(text).map(Groups::Captured),
            Matcher::Words { grouped: true, .. } => self.is_match(text).then_some(Groups::Plain(text, Some(text))),
            Matcher::Around { prefix, suffix, min_len, group } => {
                let middle = middle(text, prefix, suffix, *min_len)?;
                Some(Groups::Plain(text, group.map(|span| if span == Span::Whole { text } else { middle })))
            }
            _ => self.is_match(text).then_some(Groups::Plain(text, None)),
        }
    }

    /// Returns the numbers of all groups with this name.
    pub fn groups_named(&self, name: &str) -> Vec<usize> {
        let Matcher::Compiled { names, .. } = &self.0 else { return Vec::new() };
        names.iter().enumerate().filter(|(_, known)| known.as_deref() == Some(name)).map(|(at, _)| at).collect()
    }
}

/// Returns the text between the prefix and the suffix.
fn middle<'t>(text: &'t str, prefix: &str, suffix: &str, min_len: usize) -> Option<&'t str> {
    text.strip_prefix(prefix)?.strip_suffix(suffix).filter(|middle| middle.len() >= min_len)
}

/// Whether all characters are literals.
fn plain(text: &str) -> bool {
    text.chars().all(|c| !c.is_ascii() || c.is_ascii_alphanumeric() || "_:;-/,=@ ".contains(c))
}

/// Returns the content of an expression that consists of a single group.
fn ungrouped(expression: &str) -> Option<&str> {
    let inside = expression.strip_prefix('(')?.strip_suffix(')')?;
    (!inside.contains(['(', ')', '\\'])).then_some(inside)
}

fn words(expression: &str) -> Option<Matcher> {
    let inside = ungrouped(expression);
    let list = inside.unwrap_or(expression);
    let mut words: Vec<&str> = list.split('|').collect();
    if !words.iter().all(|word| plain(word)) {
        return None;
    }
    words.sort_unstable_by_key(|word| (word.len(), *word));
    Some(Matcher::Words { words: words.into_iter().map(Box::from).collect(), grouped: inside.is_some() })
}

fn around(expression: &str) -> Option<Matcher> {
    let inside = ungrouped(expression);
    let text = inside.unwrap_or(expression);
    let (prefix, rest) = text.split_once('.')?;
    let min_len = match rest.chars().next()? {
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
    let around = || Matcher::Around { prefix: prefix.into(), suffix: suffix.into(), min_len, group };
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
            let Some(matcher) = words(&expression).or_else(|| around(&expression)) else { return Ok(()) };
            let reference = Regex::new(&format!("^(?s:{expression})$")).expect("a simple expression is valid");
            let matcher = Pattern(matcher);
            prop_assert_eq!(matcher.is_match(&text), reference.is_match(&text));
            let groups = matcher.groups(&text, true);
            let expected = reference.captures(&text);
            prop_assert_eq!(groups.is_some(), expected.is_some());
            if let (Some(groups), Some(expected)) = (groups, expected) {
                for group in 0..3 {
                    prop_assert_eq!(groups.get(group), expected.get(group).map(|found| found.as_str()));
                }
            }
        }

        #[test]
        fn no_expression_panics(
            expression in any::<String>(),
            special in r"[\\(\[{|^$.*+?})\]:Qpx0-9P<>iE-]{0,12}",
            text in any::<String>(),
        ) {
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
            let compiled = matches!(pattern(expression).0, Matcher::Compiled { .. });
            assert_eq!(compiled, expression == "(web);true", "{expression}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn oversized_expression_is_rejected_before_it_uses_much_memory() {
        let mut budget = Budget::default();
        for bomb in [r"\pL{1000}".to_owned(), r"(\pL{30}){30}".to_owned(), "(".repeat(1000), "a?".repeat(50_000)] {
            assert!(Pattern::new(&bomb, &mut budget).is_err(), "{}", bomb.get(..20).unwrap_or(&bomb));
        }
        // Each expression is accepted alone, but together they exceed the budget.
        let together = (0..10_000).take_while(|_| Pattern::new(r"[a-z]{100}x", &mut budget).is_ok()).count();
        assert!((10..2_000).contains(&together), "{together}");
        let names: Vec<String> = (0..20_000).map(|at| format!("metric_{at}")).collect();
        assert!(pattern(&names.join("|")).is_match("metric_19999"));
    }
}
