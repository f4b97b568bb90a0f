//! Compiles the text of a search, as people type it, to a [`Condition`].
//!
//! | term | matches if |
//! |---|---|
//! | `word`, `"two words"`, `pre*`, `/regex/` | a text of the record contains it ([`Record::any_text`], [`Needle`]) |
//! | `key=value`, `key:value`, `key!=value` | the field ([`Lookup`]) has this whole value, or has not |
//! | `key>=500`, `duration>1s`, `level>=warn` | the field compares so |
//! | `a b`, `a AND b`, `a OR b`, `NOT a`, `-a`, `(a)` | as usual |
//!
//! Invariants: no text is an error, and a pasted text of several words matches a record that contains it, whatever
//! operators it happens to have. The latter does not hold in a rule, which a record must not meet by quoting it.

mod syntax;

pub use crate::tree::term::{Edge, Lookup, NUMBER_DIGITS_MIN, Needle};
pub(crate) use syntax::{WORDS_MAX, is_too_long};

use crate::tree::Expr;
use crate::tree::term::{FieldTerm, Form, Key, Operator, Purpose, Term, Text, Word};
use crate::{Condition, Record};
use model::signal::Signal;
use std::sync::Arc;
use syntax::Syntax;

#[derive(Clone, Debug)]
pub struct Query {
    /// The conditions that must all hold, and those of which none may hold.
    wanted: Condition,
    excluded: Vec<Condition>,
    /// The whole text as one term, if its operators could keep it from matching itself.
    pasted: Option<Condition>,
    /// The search in words, such as `contains "timeout" and level is "error"`.
    pub description: String,
    /// The texts that a reader wants to see in a result.
    pub highlights: Vec<String>,
    pub required: Required,
    /// The names of the fields that it tests.
    pub keys: Vec<String>,
}

/// What a record must have to match, as far as that can be said without reading it.
#[derive(Clone, Debug)]
pub enum Required {
    All(Vec<Required>),
    Any(Vec<Required>),
    /// One of its texts matches. With `may_be_id`, the ID of its trace or span may match instead.
    Text {
        needle: Arc<Needle>,
        may_be_id: bool,
    },
    /// The field with this name matches, or else one of its texts has the name and the value.
    Value {
        key: Box<str>,
        needle: Arc<Needle>,
    },
}

impl Query {
    pub fn new(text: &str, signal: Signal) -> Query {
        Query::compile(text, signal, Purpose::Search)
    }

    pub(crate) fn compile(text: &str, signal: Signal, purpose: Purpose) -> Query {
        let (syntax, words) = syntax::parse(text);
        let mut compiler = Compiler { signal, purpose, is_alone: words == 1, found: Found::default() };
        let parts = match &syntax {
            Syntax::All(parts) => &parts[..],
            only => std::slice::from_ref(only),
        };
        let parts: Vec<Compiled> = parts.iter().map(|part| compiler.compile(part, false)).collect();
        let Compiled { expr, description, mut required, .. } = joined(parts, " and ", Expr::All, Required::All);
        let mut wanted = Vec::new();
        let mut excluded = Vec::new();
        for part in if let Expr::All(parts) = expr { parts } else { vec![expr] } {
            match part {
                Expr::Not(inner) => excluded.push(Condition(*inner)),
                _ => wanted.push(Condition(part)),
            }
        }
        let Found { highlights, keys, has_operator } = compiler.found;
        let pasted = (purpose == Purpose::Search && words > 1 && has_operator).then(|| {
            let word = Word::complete(&Text { text: text.trim().to_owned(), is_quoted: true }, signal);
            let as_pasted = Required::Text { needle: word.needle.clone(), may_be_id: false };
            required = Required::Any(vec![required.clone(), as_pasted]);
            Condition(Expr::Term(Box::new(Term::Word(word))))
        });
        Query { wanted: Condition::all(wanted), excluded, pasted, description, highlights, required, keys }
    }

    pub(crate) fn into_condition(self) -> Condition {
        let excluded = self.excluded.into_iter().map(|condition| Condition(Expr::Not(Box::new(condition.0))));
        let wanted = Some(self.wanted).filter(|wanted| !wanted.selects_all());
        Condition::all(wanted.into_iter().chain(excluded).collect())
    }

    pub fn selects_all(&self) -> bool {
        self.wanted.selects_all() && self.excluded.is_empty()
    }

    /// Whether any term is not an exclusion.
    pub fn has_wanted_term(&self) -> bool {
        !self.wanted.selects_all()
    }

    /// A record that cannot be read does not match.
    pub fn matches(&self, record: &dyn Record) -> bool {
        self.selects_all() || self.matches_among(&[record])
    }

    /// Whether one record has all wanted terms, and no record has an excluded one.
    pub fn matches_among(&self, records: &[&dyn Record]) -> bool {
        let in_any = |condition: &Condition| records.iter().any(|record| condition.holds(*record) == Ok(true));
        in_any(&self.wanted) && !self.excluded.iter().any(in_any) || self.pasted.as_ref().is_some_and(in_any)
    }
}

/// Returns the term that matches a text as it is.
pub fn phrase(text: &str) -> String {
    // A backslash would hide the closing quote.
    format!("\"{}\"", text.trim_end_matches('\\').replace('"', "\\\""))
}

/// Returns the term for the value of a field. If the key cannot be written, the term also matches other records.
pub fn field_term(key: &str, value: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_.-@/".contains(c);
    let is_bare = value.starts_with(char::is_alphanumeric) && value.chars().all(is_plain);
    let term = format!("{key}={}", if is_bare { value.to_owned() } else { phrase(value) });
    let is_understood = matches!(syntax::parse(&term).0, Syntax::Field(found, _) if found.name == key);
    if is_understood && !value.ends_with('\\') { term } else { phrase(value) }
}

#[derive(Default)]
struct Found {
    highlights: Vec<String>,
    keys: Vec<String>,
    /// Whether anything but plain words that must all occur was found.
    has_operator: bool,
}

struct Compiler {
    signal: Signal,
    purpose: Purpose,
    is_alone: bool,
    found: Found,
}

struct Compiled {
    expr: Expr,
    description: String,
    /// Whether the description needs brackets within another.
    is_compound: bool,
    required: Required,
}

impl Compiled {
    fn term(term: Term, description: String, required: Required) -> Compiled {
        Compiled { expr: Expr::Term(Box::new(term)), description, is_compound: false, required }
    }

    fn bracketed(&self) -> String {
        if self.is_compound { format!("({})", self.description) } else { self.description.clone() }
    }
}

fn joined(
    parts: Vec<Compiled>,
    conjunction: &str,
    join: fn(Vec<Expr>) -> Expr,
    require: fn(Vec<Required>) -> Required,
) -> Compiled {
    let parts = match <[Compiled; 1]>::try_from(parts) {
        Ok([only]) => return only,
        Err(parts) => parts,
    };
    let description = parts.iter().map(Compiled::bracketed).collect::<Vec<_>>().join(conjunction);
    let (exprs, required) = parts.into_iter().map(|part| (part.expr, part.required)).unzip();
    Compiled { expr: join(exprs), description, is_compound: true, required: require(required) }
}

impl Compiler {
    fn compile(&mut self, syntax: &Syntax<'_>, is_negated: bool) -> Compiled {
        self.found.has_operator |= !matches!(syntax, Syntax::Text(_) | Syntax::All(_));
        let mut each = |parts: &[Syntax<'_>]| parts.iter().map(|part| self.compile(part, is_negated)).collect();
        match syntax {
            Syntax::All(parts) => joined(each(parts), " and ", Expr::All, Required::All),
            Syntax::Any(parts) => joined(each(parts), " or ", Expr::Any, Required::Any),
            Syntax::Not(inner) => {
                let inner = self.compile(inner, !is_negated);
                let description = match inner.description.strip_prefix("contains ").filter(|_| !inner.is_compound) {
                    Some(text) => format!("does not contain {text}"),
                    None => format!("not ({})", inner.description),
                };
                let expr = Expr::Not(Box::new(inner.expr));
                Compiled { expr, description, is_compound: false, required: Required::All(Vec::new()) }
            }
            Syntax::Text(text) => self.word(text, is_negated),
            // The commands print the ID of a trace in this form.
            Syntax::Field(key, id) if self.purpose == Purpose::Search && key.name == "trace" && id.text.len() == 32 => {
                self.word(id, is_negated)
            }
            Syntax::Field(key, value) => {
                let is_status = self.purpose == Purpose::Search
                    && self.signal == Signal::Traces
                    && key.name == "level"
                    && value.text.eq_ignore_ascii_case("error");
                let key = &if is_status { Key { name: "status", operator: Operator::Equal, ..*key } } else { *key };
                let Some(field) = FieldTerm::new(*key, value, self.signal, self.purpose) else {
                    let text = format!("{}{}{}", key.name, key.sign, value.text);
                    return self.word(&Text { text, is_quoted: true }, is_negated);
                };
                self.found.keys.push(key.name.to_owned());
                let required = field.required_value().map_or(Required::All(Vec::new()), |(lookup, needle)| {
                    self.highlight(needle, is_negated);
                    Required::Value { key: lookup.key.clone(), needle: needle.clone() }
                });
                let description = field.describe(*key, value);
                Compiled::term(Term::Field(field), description, required)
            }
        }
    }

    fn word(&mut self, text: &Text, is_negated: bool) -> Compiled {
        let word = Word::new(text, self.signal, self.is_alone);
        self.found.has_operator |= word.needle.form != Form::Literal || text.is_quoted;
        self.highlight(&word.needle, is_negated);
        let description = match word.needle.form {
            Form::Literal => format!("contains \"{}\"", text.text),
            Form::Wildcard | Form::Regex => format!("contains a match of {}", text.text),
        };
        let required = Required::Text { needle: word.needle.clone(), may_be_id: word.may_be_id };
        Compiled::term(Term::Word(word), description, required)
    }

    fn highlight(&mut self, needle: &Needle, is_negated: bool) {
        if !is_negated && !needle.literal.is_empty() {
            self.found.highlights.push(needle.literal.clone());
        }
    }
}

/// Whether a condition has something that only OTTL has. A mistake in it is then an error, and not a search.
pub fn has_signs_of_ottl(text: &str) -> bool {
    let mut outside = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for next in text.chars() {
        is_quoted ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        if !is_quoted || next == '"' && !outside.ends_with('"') {
            outside.push(next);
        }
    }
    let words: Vec<&str> = outside.split_whitespace().collect();
    let is_operator = |word: &&str| ["=", "!=", "<", "<=", ">", ">=", "and", "or", "not"].contains(word);
    let is_call = |(at, _): (usize, &str)| {
        let name = outside[..at].rsplit(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default();
        !["", "NOT", "AND", "OR"].contains(&name)
    };
    outside.contains("==")
        || words.iter().any(|word| word.trim_end_matches(')').ends_with("!=nil"))
        || outside.contains("[\"")
        || words.iter().any(is_operator)
        || outside.match_indices('(').any(is_call)
}

#[cfg(test)]
mod tests;
