//! Parses Prometheus series selectors: `NAME{label="value", other=~"pattern"}`.
//!
//! A missing label matches as the empty string. Patterns are anchored at both ends and always run in linear time.
//! Limitation: the syntax is that of Rust's `regex`, not RE2: `\d` and `\w` match beyond ASCII, and `[a&&b]` is an
//! intersection.

use regex::{Regex, RegexBuilder};

const SELECTOR_BYTES_MAX: usize = 4 << 10;
const MATCHERS_MAX: usize = 32;
/// The maximum size of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 256 << 10;

/// Selects series. `name` is never empty after parsing.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    pub name: String,
    matchers: Vec<Matcher>,
}

#[derive(Clone, Debug)]
struct Matcher {
    label: String,
    test: Test,
    is_negated: bool,
}

#[derive(Clone, Debug)]
enum Test {
    Equal(String),
    Like(Regex),
}

/// The text is not a selector; the message gives the position and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid selector: {0}; the syntax is NAME{{label=\"value\", other=~\"pattern\"}}")]
pub struct BadSelector(String);

fn invalid(what: impl Into<String>) -> BadSelector {
    BadSelector(what.into())
}

impl Selector {
    pub fn parse(text: &str) -> Result<Selector, BadSelector> {
        if text.len() > SELECTOR_BYTES_MAX {
            return Err(invalid(format!("it is longer than {SELECTOR_BYTES_MAX} bytes")));
        }
        let mut rest = text.trim();
        let mut selector = Selector { name: word(&mut rest, true).to_owned(), matchers: Vec::new() };
        rest = rest.trim_start();
        if let Some(inside) = rest.strip_prefix('{') {
            rest = selector.matchers(inside)?.trim_start();
        }
        if !rest.is_empty() {
            return Err(invalid(format!("unexpected `{}` at the end", shown(rest))));
        }
        let named = |matcher: &Matcher| match (&matcher.test, matcher.is_negated) {
            (Test::Equal(name), false) if matcher.label == model::labels::NAME => Some(name.clone()),
            _ => None,
        };
        if selector.name.is_empty() {
            selector.name = selector.matchers.iter().find_map(named).unwrap_or_default();
        }
        if selector.name.is_empty() { Err(invalid("the metric name is missing")) } else { Ok(selector) }
    }

    /// Reads matchers up to the closing brace, and returns the text after it.
    fn matchers<'a>(&mut self, mut rest: &'a str) -> Result<&'a str, BadSelector> {
        loop {
            rest = rest.trim_start();
            if let Some(after) = rest.strip_prefix('}') {
                return Ok(after);
            }
            if self.matchers.len() == MATCHERS_MAX {
                return Err(invalid(format!("it has more than {MATCHERS_MAX} matchers")));
            }
            let is_quoted = rest.starts_with(['"', '\'', '`']);
            let label = if is_quoted { quoted(&mut rest)? } else { word(&mut rest, false).to_owned() };
            if label.is_empty() {
                return Err(invalid(format!("expected a label name at `{}`", shown(rest))));
            }
            rest = rest.trim_start();
            if is_quoted && self.name.is_empty() && rest.starts_with([',', '}']) {
                self.name = label;
                rest = rest.strip_prefix(',').unwrap_or(rest);
                continue;
            }
            let operators = [("=~", true, false), ("!~", true, true), ("!=", false, true), ("=", false, false)];
            let operator = operators.into_iter().find(|(sign, ..)| rest.starts_with(sign));
            let Some((sign, like, is_negated)) = operator else {
                return Err(invalid(format!("expected one of =, !=, =~ or !~ after `{label}`")));
            };
            rest = rest[sign.len()..].trim_start();
            let value = quoted(&mut rest)?;
            let test = if like { Test::Like(pattern(&value)?) } else { Test::Equal(value) };
            self.matchers.push(Matcher { label, test, is_negated });
            rest = rest.trim_start();
            match rest.strip_prefix(',') {
                Some(after) => rest = after,
                None if rest.starts_with('}') => {}
                None => return Err(invalid("expected a comma or a closing brace after a matcher")),
            }
        }
    }

    /// Whether every matcher accepts its label's value. `value_of` returns an empty string for a missing label.
    pub(super) fn matches<'a>(&self, value_of: impl Fn(&str) -> &'a str) -> bool {
        self.matchers.iter().all(|matcher| {
            let value = value_of(&matcher.label);
            let passes = match &matcher.test {
                Test::Equal(wanted) => wanted == value,
                Test::Like(pattern) => pattern.is_match(value),
            };
            passes != matcher.is_negated
        })
    }
}

/// Returns the first characters of a text, for an error message.
fn shown(text: &str) -> String {
    text.chars().take(20).collect()
}

/// Reads a leading name. Metric names may contain colons.
fn word<'a>(rest: &mut &'a str, colons: bool) -> &'a str {
    let is_valid = |at: usize, c: char| {
        c.is_ascii_alphabetic() || c == '_' || (colons && c == ':') || (at > 0 && c.is_ascii_digit())
    };
    let end = rest.char_indices().find(|(at, c)| !is_valid(*at, *c)).map_or(rest.len(), |(at, _)| at);
    let (word, after) = rest.split_at(end);
    *rest = after;
    word
}

/// Reads a quoted string. Escapes apply in single and double quotes, but not in backticks.
fn quoted(rest: &mut &str) -> Result<String, BadSelector> {
    let quote = rest.chars().next().filter(|c| matches!(c, '"' | '\'' | '`'));
    let Some(quote) = quote else { return Err(invalid("a value must be quoted")) };
    let mut value = String::new();
    let mut characters = rest.char_indices().skip(1);
    while let Some((at, c)) = characters.next() {
        if c == quote {
            *rest = &rest[at + c.len_utf8()..];
            return Ok(value);
        }
        if c != '\\' || quote == '`' {
            value.push(c);
            continue;
        }
        match characters.next() {
            Some((_, 'n')) => value.push('\n'),
            Some((_, 't')) => value.push('\t'),
            Some((_, c @ ('\\' | '"' | '\'' | '`'))) => value.push(c),
            // Prometheus requires `\\.` for a literal dot, but a user who writes `\.` means the same.
            Some((_, c)) => value.extend(['\\', c]),
            None => break,
        }
    }
    Err(invalid("a value has no closing quote"))
}

fn pattern(text: &str) -> Result<Regex, BadSelector> {
    let built = RegexBuilder::new(&format!("^(?s:{text})$")).size_limit(PATTERN_BYTES_MAX).build();
    built.map_err(|e| match e {
        regex::Error::CompiledTooBig(_) => invalid(format!("the pattern `{}` is too large", shown(text))),
        _ => invalid(format!("the pattern `{}` is not a regular expression", shown(text))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(text: &str, labels: &[(&str, &'static str)]) -> bool {
        let selector = Selector::parse(text).unwrap();
        selector.matches(|label| labels.iter().find(|(name, _)| *name == label).map_or("", |(_, value)| value))
    }

    #[test]
    fn a_selector_is_read_as_prometheus_reads_it() {
        let labels = [("cpu", "0"), ("mode", "idle"), ("path", "C:\\\n")];
        for text in [
            "m",
            " m { } ",
            "m{cpu=\"0\"}",
            "m{cpu=\"0\",}",
            "m { cpu = '0' , mode != \"user\" }",
            "m{mode=~\"id.*\"}",
            "m{mode=~\"user|idle\",none=\"\"}",
            "m{none!=\"x\",mode!~\"id\"}",
            "{__name__=\"m\",cpu=\"0\"}",
            "m{path=\"C:\\\\\\n\"}",
        ] {
            let named = |label: &str| if label == "__name__" { "m" } else { "" };
            let selector = Selector::parse(text).unwrap();
            assert_eq!(selector.name, "m", "{text}");
            let of = |label: &str| labels.iter().find(|(name, _)| *name == label).map_or(named(label), |(_, v)| *v);
            assert!(selector.matches(of), "{text}");
        }
        assert!(!matches("m{mode=~\"id\"}", &labels), "patterns are anchored");
        assert!(!matches("m{none=~\".+\"}", &labels));
        assert!(matches("m{path=~`C:\\\\.`}", &labels), "a dot should match a newline");
        assert_eq!(Selector::parse("a:b:c").unwrap().name, "a:b:c");
    }

    #[test]
    fn an_invalid_selector_is_explained_and_never_panics() {
        for text in [
            "",
            "{}",
            "{a=\"b\"}",
            "m{",
            "m{a}",
            "m{a=b}",
            "m{a=\"b}",
            "m{a=\"b\"",
            "m{a=\"b\" c=\"d\"}",
            "m{a=~\"(\"}",
            "m{a=~\"x{1000}{1000}\"}",
            "m} ",
            "rate(m[5m])",
            "m{ä=\"b\"}",
            "m{a=\"\\",
            &"m".repeat(5000),
            &format!("m{{{}}}", "a=\"b\",".repeat(40)),
        ] {
            assert!(Selector::parse(text).is_err(), "{text}");
        }
        assert!(Selector::parse("m{a=~\"[\"}").unwrap_err().to_string().contains("`[` is not a regular expression"));
    }

    #[test]
    fn arbitrary_input_does_not_panic() {
        let mut rng = fastrand::Rng::with_seed(11);
        let pieces =
            ["m", "{", "}", "a", "=", "!", "~", "\"", "'", "`", "\\", ",", " ", "[", "(", "*", "ä", "\0", "x=\"y\""];
        for _ in 0..20_000 {
            let text: String = (0..rng.usize(0..12)).map(|_| pieces[rng.usize(0..pieces.len())]).collect();
            if let Ok(selector) = Selector::parse(&text) {
                assert!(!selector.name.is_empty(), "{text}");
                let _ = selector.matches(|_| "value");
            }
        }
    }
}
