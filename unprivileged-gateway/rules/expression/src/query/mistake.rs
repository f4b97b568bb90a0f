//! Recognises the operators of other query languages in a search, and writes it as this one would have it.
//!
//! Such a text is still a valid search, in which those operators are words. It then rarely finds what was meant.

use super::logql::{self, Doubt, LogQuery, Reading};
use super::syntax::{Syntax, is_name, is_too_long, parse, split_key, words};
use crate::tree::term::{FieldTerm, Operator, Purpose};
use crate::{DERIVED_NAMES, SHORT_NAMES};
use model::signal::Signal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// What the text has, such as "`||`, which is searched for as text".
    pub what: String,
    /// The search that was probably meant.
    pub respelled: Option<String>,
    /// For LogQL that Loki reads in another way, how to write what is meant.
    pub ambiguity: Option<&'static str>,
}

/// Returns the first mistake in the text of a search.
pub fn find(text: &str, signal: Signal) -> Option<Mistake> {
    if signal == Signal::Traces && is_traceql(text) {
        return Some(unusable(
            "TraceQL, which is not supported; write terms such as `service=shop duration>100ms`".to_owned(),
        ));
    }
    find_for(text, signal, Purpose::Search)
}

fn unusable(what: String) -> Mistake {
    Mistake { what, respelled: None, ambiguity: None }
}

/// Pasted JSON and selectors of LogQL begin with a brace too.
fn is_traceql(text: &str) -> bool {
    let Some(inner) = text.trim().strip_prefix('{').map(str::trim_start) else { return false };
    if !matches!(logql::parse(text, Reading::Search), Some(Ok(_))) {
        return !inner.starts_with(['"', '\'']) && inner.contains(['=', '<', '>', '~']) || inner == "}";
    }
    let is_own_name = DERIVED_NAMES.iter().any(|known| inner.starts_with(known.name));
    !is_own_name && ["span.", "resource."].iter().any(|scope| inner.starts_with(scope))
}

fn of_logql(query: LogQuery<'_>, signal: Signal, purpose: Purpose) -> Option<Mistake> {
    if let Some(what) = invalid_expression(&query.syntax, purpose) {
        return Some(unusable(what));
    }
    // Loki has no other signal, so those are always read as a search.
    if signal != Signal::Logs {
        return None;
    }
    Some(match query.doubt? {
        Doubt::Unsupported(what) => unusable(format!("LogQL with {what}")),
        Doubt::Ambiguous { what, advice } => {
            Mistake { ambiguity: Some(advice), ..unusable(format!("LogQL with {what}")) }
        }
    })
}

pub(crate) fn find_for(text: &str, signal: Signal, purpose: Purpose) -> Option<Mistake> {
    match logql::parse(text, Reading::Search) {
        Some(Ok(query)) => return of_logql(query, signal, purpose),
        Some(Err(what)) => return Some(unusable(format!("LogQL with {what}"))),
        None if is_too_long(text) => return None,
        None => {}
    }

    let straight = text.replace(['“', '”', '„'], "\"");
    let mut respeller = Respeller { purpose, out: Vec::new(), first: None };
    respeller.add_all(&words(&straight).collect::<Vec<_>>());

    let has_curly_quotes = straight != text && !text.contains('"');
    match respeller.first.or_else(|| has_curly_quotes.then(|| "“".to_owned())) {
        Some(found) => Some(Mistake {
            what: format!("`{found:.40}`, which is not an operator here"),
            respelled: Some(respeller.out.join(" ")),
            ambiguity: None,
        }),
        None => invalid_expression(&parse(text).0, purpose).map(unusable),
    }
}

fn invalid_expression(syntax: &Syntax<'_>, purpose: Purpose) -> Option<String> {
    match syntax {
        Syntax::All(parts) | Syntax::Any(parts) => parts.iter().find_map(|part| invalid_expression(part, purpose)),
        Syntax::Not(inner) => invalid_expression(inner, purpose),
        Syntax::Exact(exact) => {
            let why = exact.compile(Signal::Logs, Purpose::Search).err()?;
            Some(format!("the regex `{:.60}`, which {why}", exact.value))
        }
        Syntax::Field(key, value) if purpose != Purpose::Search => {
            let is_valid = FieldTerm::new(*key, value, Signal::Logs, purpose).is_some();
            let why = "which is neither a number, a duration nor a level";
            (!is_valid).then(|| format!("a comparison of `{:.40}` with `{:.40}`, {why}", key.name, value.text))
        }
        Syntax::Text(_) | Syntax::Field(..) => None,
    }
}

struct Respeller {
    purpose: Purpose,
    out: Vec<String>,
    /// The first text that was replaced.
    first: Option<String>,
}

impl Respeller {
    fn replace(&mut self, found: &str, with: String) {
        self.first.get_or_insert_with(|| found.to_owned());
        self.out.push(with);
    }

    fn add_all(&mut self, mut words: &[&str]) {
        while !words.is_empty() {
            let taken = self.add_phrase(words).unwrap_or_else(|| {
                self.add_word(words[0]);
                1
            });
            words = &words[taken..];
        }
    }

    /// Replaces an operator that takes several words, and returns their number.
    fn add_phrase(&mut self, words: &[&str]) -> Option<usize> {
        let is = |word: &str, wanted: &str| word.eq_ignore_ascii_case(wanted);
        let has_operand = !self.out.is_empty();

        match words {
            [name, not, within, list @ ..] if is_name(name) && is(not, "not") && is(within, "in") => {
                Some(3 + self.add_list(name, "!=", list)?)
            }
            [name, within, list @ ..] if is_name(name) && is(within, "in") => Some(2 + self.add_list(name, "=", list)?),
            [name, sign @ ("=~" | "!~"), value, ..] if is_name(name) => {
                self.replace(&format!(" {sign} "), format!("{name}{sign}{}", quoted(value)));
                Some(3)
            }
            [label, value, ..] if label.strip_suffix(':').is_some_and(|name| self.is_field(name)) => {
                self.first.get_or_insert_with(|| format!("{label} {value}"));
                self.add_word(&format!("{}={value}", label.trim_end_matches(':')));
                Some(2)
            }
            ["|=", value, ..] => {
                self.replace("|=", (*value).to_owned());
                Some(2)
            }
            ["|~", value, ..] => {
                self.replace("|~", format!("/{}/", value.trim_matches(['"', '`'])));
                Some(2)
            }
            [")", ..] if self.purpose != Purpose::Search && !self.out.iter().any(|word| word.contains('(')) => {
                self.first.get_or_insert_with(|| ")".to_owned());
                Some(1)
            }
            [sign, _, ..] => {
                let operator = match *sign {
                    "||" | "|" | "or" | "Or" if has_operand => "OR",
                    "&&" | "&" | "and" | "And" if has_operand => "AND",
                    "!" => "NOT",
                    _ => return None,
                };
                self.replace(sign, operator.to_owned());
                Some(1)
            }
            _ => None,
        }
    }

    /// In a rule, a text such as `error: timeout` is a common way to name a message.
    fn is_field(&self, name: &str) -> bool {
        let is_known = SHORT_NAMES.iter().chain(DERIVED_NAMES).any(|known| known.name == name);
        let is_label = ["app", "env", "environment", "team", "tenant", "stream", "unit"].contains(&name);
        is_name(name) && (self.purpose == Purpose::Search || is_known || is_label || name.contains(['.', '_']))
    }

    /// Replaces `NAME in (a, b)`, and returns the number of words of the list.
    fn add_list(&mut self, name: &str, sign: &str, words: &[&str]) -> Option<usize> {
        let count = 1 + words.iter().position(|word| word.ends_with([')', ']']))?;
        let list = words[..count].join(" ");
        let values: Vec<&str> = list.strip_prefix(['(', '['])?.strip_suffix([')', ']'])?.split(',').collect();

        self.replace("in", format!("{name}{sign}{}", alternatives(&values)));
        Some(count)
    }

    fn add_word(&mut self, word: &str) {
        let is_bracket = |c| c == '(' || c == ')';
        let start = word.len() - word.trim_start_matches(['(', '-']).len();
        let end = if word[start..].contains('(') { word.len() } else { word.trim_end_matches(is_bracket).len() };
        let term = &word[start..end.max(start)];

        match respelled_term(term) {
            Some((found, with)) => self.replace(found, format!("{}{with}{}", &word[..start], &word[end.max(start)..])),
            None => self.out.push(word.to_owned()),
        }
    }
}

fn quoted(value: &str) -> String {
    format!("\"{}\"", value.trim_matches(['"', '\'', '`']))
}

fn alternatives(values: &[&str]) -> String {
    let values: Vec<&str> = values.iter().map(|value| value.trim()).filter(|value| !value.is_empty()).collect();
    if let [only] = values[..] { only.to_owned() } else { format!("({})", values.join(" OR ")) }
}

/// Splits a term at a sign that is not within double quotes.
fn split_outside_quotes<'t>(term: &'t str, sign: &str) -> Vec<&'t str> {
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in term.match_indices(sign) {
        if term[..at].matches('"').count().is_multiple_of(2) {
            parts.push(&term[start..at]);
            start = at + sign.len();
        }
    }
    parts.push(&term[start..]);
    parts
}

/// Returns the foreign operator of a single word, and the word without it.
fn respelled_term(term: &str) -> Option<(&'static str, String)> {
    let field = split_key(term);
    let value = field.map_or(term, |(_, value)| value);
    if value.starts_with('\'') || value.len() > 1 && value.starts_with('/') && value.ends_with('/') {
        return None;
    }

    let name_end = term.find(['=', '!', '<']).filter(|end| is_name(&term[..*end]));
    match name_end.map(|end| term.split_at(end)) {
        Some((name, rest)) if rest.starts_with("<>") => return Some(("<>", format!("{name}!={}", &rest[2..]))),
        Some((name, rest)) if rest.starts_with("=~") || rest.starts_with("!~") => {
            let (sign, expression) = rest.split_at(2);
            if let Some(inner) = expression.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')) {
                return Some(("~/", format!("{name}{sign}{}", quoted(inner))));
            }
            let is_unquoted = !expression.is_empty() && !expression.starts_with(['"', '`', '/']);
            return is_unquoted.then(|| ("~", format!("{name}{sign}{}", quoted(expression))));
        }
        _ => {}
    }
    if let Some(rest) = term.strip_prefix('!').filter(|rest| rest.starts_with(|c: char| c.is_alphabetic() || c == '"'))
    {
        return Some(("!", format!("-{}", respelled_term(rest).map_or(rest.to_owned(), |(_, term)| term))));
    }

    for (sign, conjunction) in [("||", " OR "), ("&&", " "), ("|", " OR "), (",", " "), (";", " ")] {
        let parts = split_outside_quotes(term, sign);
        let is_list = conjunction == " OR " || sign == ",";
        let terms = || parts.iter().filter(|part| !part.is_empty());

        match field {
            _ if parts.len() == 1 => {}
            Some(_) if terms().all(|part| split_key(part).is_some()) => {
                let joined = terms().copied().collect::<Vec<_>>().join(conjunction);
                return Some((sign, if terms().count() > 1 { format!("({joined})") } else { joined }));
            }
            Some((key, value)) if is_list => {
                let values = alternatives(&split_outside_quotes(value, sign));
                return Some((sign, format!("{}{}{values}", key.name, key.sign)));
            }
            None if sign.starts_with(['|', '&']) && terms().count() == parts.len() => {
                return Some((sign, format!("({})", parts.join(conjunction))));
            }
            _ => {}
        }
    }

    let (key, value) = field?;
    match (key.operator, value.as_bytes()) {
        (Operator::Equal | Operator::Unequal, [class @ b'1'..=b'5', b'x' | b'X', b'x' | b'X']) => {
            Some(("xx", format!("{}{}{}*", key.name, key.sign, char::from(*class))))
        }
        _ => None,
    }
}
