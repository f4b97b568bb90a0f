//! Compiles the text of a search, as people type it, to a [`Condition`].
//!
//! | term | matches if |
//! |---|---|
//! | `word`, `"two words"`, `pre*`, `/regex/` | a text of the record contains it ([`Record::any_text`], [`Needle`]) |
//! | `key=value`, `key:value`, `key!=value` | the field ([`Lookup`]) has this whole value, or has not |
//! | `key>=500`, `duration>1s`, `level>=warn` | the field compares so |
//! | `a b`, `a AND b`, `a OR b`, `NOT a`, `-a`, `(a)` | as usual |
//! | `key=~"regex"`, `{key="value"} \|= "text"` | as in Loki ([`logql`]) |
//!
//! Invariants: no text is an error, and a pasted text of several words matches a record that contains it, whatever
//! operators it happens to have. The latter does not hold for the condition of a rule, because a record that merely
//! quotes the condition must not match it.

mod logql;
pub mod mistake;
mod syntax;

pub use crate::tree::term::{Edge, Lookup, NUMBER_DIGITS_MIN, Needle};
pub(crate) use logql::Reading;
pub(crate) use syntax::{WORDS_MAX, is_too_long};

use crate::tree::Expr;
use crate::tree::term::{Exact, ExactTest, FieldTerm, Form, Key, Operator, Purpose, Term, Text, Word};
use crate::{Condition, Record};
use logql::LogQuery;
use model::signal::Signal;
use std::sync::Arc;
use syntax::Syntax;

#[derive(Clone, Debug)]
pub struct Query {
    /// The conditions that must all hold.
    wanted: Condition,
    /// The conditions of which none may hold.
    excluded: Vec<Condition>,
    /// The whole text as one term, if its operators could keep it from matching itself.
    pasted: Option<Condition>,
    /// The search in words, such as `contains "timeout" and level is "error"`.
    pub description: String,
    /// The texts to highlight in a matching record.
    pub highlights: Vec<String>,
    pub required: Required,
    /// The names of the fields that it tests.
    pub keys: Vec<String>,
}

/// A necessary condition for a match, by which a search can skip records without evaluating the query.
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
        let is_clear = matches!(logql::parse(text, Reading::Loki), Some(Ok(LogQuery { doubt: None, .. })));
        let reading = if is_clear && signal == Signal::Logs { Reading::Loki } else { Reading::Search };
        let (syntax, word_count) = match logql::parse(text, reading) {
            Some(Ok(query)) => (query.syntax, syntax::words(text).count()),
            _ => syntax::parse(text),
        };
        let mut compiler =
            Compiler { signal, purpose, is_single_word: word_count == 1, collected: Collected::default() };
        let parts = match &syntax {
            Syntax::All(parts) => &parts[..],
            only => std::slice::from_ref(only),
        };
        let parts: Vec<Compiled> = parts.iter().map(|part| compiler.compile(part, false)).collect();
        let Compiled { expr, description, mut required, .. } = join_parts(parts, " and ", Expr::All, Required::All);
        let Collected { highlights, keys, has_operator } = compiler.collected;

        let terms = if let Expr::All(terms) = expr { terms } else { vec![expr] };
        let mut wanted = Vec::new();
        let mut excluded = Vec::new();
        for term in terms {
            match term {
                Expr::Not(inner) => excluded.push(Condition(*inner)),
                _ => wanted.push(Condition(term)),
            }
        }

        let mut pasted = None;
        if purpose == Purpose::Search && word_count > 1 && has_operator {
            let word = Word::complete(&Text { text: text.trim().to_owned(), is_quoted: true }, signal);
            let as_pasted = Required::Text { needle: word.needle.clone(), may_be_id: false };
            required = Required::Any(vec![required, as_pasted]);
            pasted = Some(Condition(Expr::Term(Box::new(Term::Word(word)))));
        }

        Query { wanted: Condition::all(wanted), excluded, pasted, description, highlights, required, keys }
    }

    pub fn into_condition(self) -> Condition {
        let mut conditions = Vec::new();
        if !self.wanted.selects_all() {
            conditions.push(self.wanted);
        }
        for excluded in self.excluded {
            conditions.push(Condition(Expr::Not(Box::new(excluded.0))));
        }
        Condition::all(conditions)
    }

    pub fn selects_all(&self) -> bool {
        self.wanted.selects_all() && self.excluded.is_empty()
    }

    /// Whether any term is not an exclusion.
    pub fn has_wanted_term(&self) -> bool {
        !self.wanted.selects_all()
    }

    /// Whether the record matches. One that cannot be read does not.
    pub fn matches(&self, record: &dyn Record) -> bool {
        let holds = |condition: &Condition| condition.holds(record) == Ok(true);
        self.selects_all()
            || holds(&self.wanted) && !self.excluded.iter().any(holds)
            || self.pasted.as_ref().is_some_and(holds)
    }
}

/// Compares a set of records, such as the spans of a trace, with a query, one record at a time.
#[derive(Clone, Copy, Default)]
pub struct SetMatch {
    has_wanted: bool,
    has_excluded: bool,
    has_pasted: bool,
}

impl SetMatch {
    pub fn add(&mut self, query: &Query, record: &dyn Record) {
        let holds = |condition: &Condition| condition.holds(record) == Ok(true);
        self.has_wanted = self.has_wanted || holds(&query.wanted);
        self.has_excluded = self.has_excluded || query.excluded.iter().any(holds);
        self.has_pasted = self.has_pasted || query.pasted.as_ref().is_some_and(holds);
    }

    /// Whether one record has all wanted terms, and no record has an excluded one.
    pub fn is_match(self) -> bool {
        self.has_wanted && !self.has_excluded || self.has_pasted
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

    let is_key_parsed = matches!(syntax::parse(&term).0, Syntax::Field(found, _) if found.name == key);
    if is_key_parsed && !value.ends_with('\\') { term } else { phrase(value) }
}

/// What the compiler collects from all terms of a search.
#[derive(Default)]
struct Collected {
    highlights: Vec<String>,
    keys: Vec<String>,
    /// Whether the search has more than plain words that must all occur.
    has_operator: bool,
}

struct Compiler {
    signal: Signal,
    purpose: Purpose,
    is_single_word: bool,
    collected: Collected,
}

struct Compiled {
    expr: Expr,
    description: String,
    /// Whether the description needs brackets when it is a part of a longer one.
    is_compound: bool,
    required: Required,
}

impl Compiled {
    fn term(term: Term, description: String, required: Required) -> Compiled {
        Compiled { expr: Expr::Term(Box::new(term)), description, is_compound: false, required }
    }

    fn negated(self) -> Compiled {
        let description = match self.description.strip_prefix("contains ") {
            Some(text) if !self.is_compound => format!("does not contain {text}"),
            _ => format!("not ({})", self.description),
        };
        let expr = Expr::Not(Box::new(self.expr));
        Compiled { expr, description, is_compound: false, required: Required::All(Vec::new()) }
    }

    fn bracketed(&self) -> String {
        if self.is_compound { format!("({})", self.description) } else { self.description.clone() }
    }
}

/// Combines the operands of `AND` or `OR`. A single operand is returned unchanged.
fn join_parts(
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
        if !matches!(syntax, Syntax::Text(_) | Syntax::All(_)) {
            self.collected.has_operator = true;
        }

        match syntax {
            Syntax::All(parts) => join_parts(self.compile_each(parts, is_negated), " and ", Expr::All, Required::All),
            Syntax::Any(parts) => join_parts(self.compile_each(parts, is_negated), " or ", Expr::Any, Required::Any),
            Syntax::Not(inner) => self.compile(inner, !is_negated).negated(),
            Syntax::Text(text) => self.compile_word(text, is_negated),
            // The command line prints the ID of a trace in this form, so people paste it into a search.
            Syntax::Field(key, id) if self.purpose == Purpose::Search && key.name == "trace" && id.text.len() == 32 => {
                self.compile_word(id, is_negated)
            }
            Syntax::Field(key, value) => self.compile_field(*key, value, is_negated),
            Syntax::Exact(exact) => self.compile_exact(exact, is_negated),
        }
    }

    fn compile_each(&mut self, parts: &[Syntax<'_>], is_negated: bool) -> Vec<Compiled> {
        parts.iter().map(|part| self.compile(part, is_negated)).collect()
    }

    fn compile_field(&mut self, key: Key<'_>, value: &Text, is_negated: bool) -> Compiled {
        // A span has no level, so a search for `level=error` tests its status.
        let is_status = self.purpose == Purpose::Search
            && self.signal == Signal::Traces
            && key.name == "level"
            && value.text.eq_ignore_ascii_case("error");
        let key = if is_status { Key { name: "status", operator: Operator::Equal, ..key } } else { key };

        // A term that is not a valid test of a field is searched for as text.
        let Some(field) = FieldTerm::new(key, value, self.signal, self.purpose) else {
            let text = format!("{}{}{}", key.name, key.sign, value.text);
            return self.compile_word(&Text { text, is_quoted: true }, is_negated);
        };

        self.collected.keys.push(key.name.to_owned());
        let required = match field.required_value() {
            Some((lookup, needle)) => {
                self.highlight(needle, is_negated);
                Required::Value { key: lookup.key.clone(), needle: needle.clone() }
            }
            None => Required::All(Vec::new()),
        };
        let description = field.describe(key, value);
        Compiled::term(Term::Field(field), description, required)
    }

    fn compile_exact(&mut self, exact: &Exact, is_negated: bool) -> Compiled {
        // An invalid expression is searched for as text.
        let Ok(term) = exact.compile(self.signal, self.purpose) else {
            return self.compile_word(&Text { text: exact.value.clone(), is_quoted: true }, is_negated);
        };
        self.collected.keys.extend(exact.name().map(str::to_owned));

        let mut required = Required::All(Vec::new());
        if exact.test == ExactTest::Text && !exact.value.is_empty() {
            let needle = Arc::new(Needle::plain(&exact.value));
            self.highlight(&needle, is_negated);
            required = match exact.name().zip(term.lookup.as_ref()) {
                Some((_, lookup)) => Required::Value { key: lookup.key.clone(), needle },
                None => Required::Text { needle, may_be_id: false },
            };
        }
        Compiled::term(Term::Exact(term), exact.describe(), required)
    }

    fn compile_word(&mut self, text: &Text, is_negated: bool) -> Compiled {
        let word = Word::new(text, self.signal, self.is_single_word);
        if word.needle.form != Form::Literal || text.is_quoted {
            self.collected.has_operator = true;
        }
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
            self.collected.highlights.push(needle.literal.clone());
        }
    }
}

/// Removes the text within double quotes, so that it is not mistaken for syntax.
fn without_quoted_text(text: &str) -> String {
    let mut outside = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for next in text.chars() {
        if next == '"' && !is_escaped {
            is_quoted = !is_quoted;
        }
        is_escaped = next == '\\' && !is_escaped;
        if !is_quoted || (next == '"' && !outside.ends_with('"')) {
            outside.push(next);
        }
    }
    outside
}

/// Whether a condition has syntax that only OTTL has. A mistake in it is then an error, and it is not read as a search.
pub fn has_signs_of_ottl(text: &str) -> bool {
    if logql::parse(text, Reading::Search).is_some_and(|query| query.is_ok()) {
        return false;
    }

    let outside = without_quoted_text(text);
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
mod logql_tests;
#[cfg(test)]
mod tests;
