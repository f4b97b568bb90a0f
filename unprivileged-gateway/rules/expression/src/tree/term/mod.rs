//! The terms of a search: a word that occurs in a record, a test of one of its fields, and the terms of LogQL.

mod exact;
mod lookup;
mod needle;

pub(crate) use exact::{Exact, ExactTerm, ExactTest, Subject};
pub use lookup::Lookup;
use lookup::without_punctuation;
pub(crate) use needle::Form;
pub use needle::{Edge, NUMBER_DIGITS_MIN, Needle};

use crate::record::name::Meaning;
use crate::text_test::{Expected, Quantity, TextTest};
use crate::{Comparison, Draft, Fault, Field, Level, Name, Reads, Value};
use logs::level::{self, LEVELS};
use model::signal::Signal;
use std::sync::Arc;

/// Shorter numbers occur in many IDs, so they are compared with IDs only as the sole term.
const ID_DIGITS_MIN: usize = 6;
/// On a span, a number after `status` refers to these attributes.
const STATUS_CODES: [&str; 3] = ["status", "http.response.status_code", "http.status_code"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    Unequal,
    Greater,
    AtLeast,
    Less,
    AtMost,
}

impl Operator {
    /// The caller negates the result of `Unequal`.
    fn comparison(self) -> Comparison {
        match self {
            Operator::Equal | Operator::Unequal => Comparison::Equal,
            Operator::Greater => Comparison::Greater,
            Operator::AtLeast => Comparison::AtLeast,
            Operator::Less => Comparison::Less,
            Operator::AtMost => Comparison::AtMost,
        }
    }

    fn words(self) -> &'static str {
        match self {
            Operator::Equal => "is",
            Operator::Unequal => "is other than",
            Operator::Greater => "is above",
            Operator::AtLeast => "is at least",
            Operator::Less => "is below",
            Operator::AtMost => "is at most",
        }
    }
}

/// What a search is compiled for. It decides how far the content of a record is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Search,
    Rule,
    /// A field is never read from the text of a record, and the source outranks the record.
    Tenant,
}

/// A word or a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) text: String,
    /// In quotes, `*` and `/` have no special meaning.
    pub(crate) is_quoted: bool,
}

/// The name of a field with the operator after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key<'a> {
    pub(crate) name: &'a str,
    pub(crate) operator: Operator,
    /// The operator as it is written.
    pub(crate) sign: &'a str,
}

#[derive(Clone, Debug)]
pub(crate) enum Term {
    Word(Word),
    Field(FieldTerm),
    Exact(ExactTerm),
}

#[derive(Clone, Debug)]
pub(crate) struct Word {
    pub(crate) needle: Arc<Needle>,
    signal: Signal,
    /// Whether it is also compared with the IDs of the trace and the span.
    pub(crate) may_be_id: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct FieldTerm {
    /// One of them must have a value that passes the test.
    lookups: Vec<Lookup>,
    test: ValueTest,
    /// The term as it is written. It is searched for in a record that does not have the field.
    written: Option<Word>,
    /// Whether the value ends with a sign that a lookup would have removed. The written term is then always tried.
    has_punctuation: bool,
}

#[derive(Clone, Debug)]
enum ValueTest {
    Present,
    Blank,
    Matches(Arc<Needle>),
    Other(TextTest),
}

impl Word {
    pub(crate) fn new(word: &Text, signal: Signal, is_alone: bool) -> Word {
        let digits = word.text.trim_end_matches('*');
        let is_hex = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let may_be_id = is_hex && (is_alone || digits.len() >= ID_DIGITS_MIN);
        Word { needle: Arc::new(Needle::within(word)), signal, may_be_id }
    }

    /// Returns the term for a text whose first and last word are complete.
    pub(crate) fn complete(text: &Text, signal: Signal) -> Word {
        Word { needle: Arc::new(Needle::words(text)), signal, may_be_id: false }
    }

    fn holds(&self, draft: &Draft<'_>) -> Result<bool, Fault> {
        if draft.record.any_text(self.signal, draft.arena, &mut |text| self.needle.is_in(text))? {
            return Ok(true);
        }
        let ids: &[Field] = match self.signal {
            Signal::Logs if self.may_be_id => &[Field::LogTraceId, Field::LogSpanId],
            Signal::Traces if self.may_be_id => &[Field::TraceId],
            _ => &[],
        };
        for field in ids {
            let id = draft.get(*field)?.to_text(draft.arena)?;
            // A number that happens to be a part of an ID has nothing to do with the record.
            let is_whole_number = self.needle.edges[1] == Edge::Digit;
            if self.needle.is_in(id) && (!is_whole_number || id.len() == self.needle.literal.len()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl FieldTerm {
    /// Returns `None` for a comparison with something that is neither a number, a duration nor a level.
    pub(crate) fn new(key: Key<'_>, value: &Text, signal: Signal, purpose: Purpose) -> Option<FieldTerm> {
        let is_status_code =
            signal == Signal::Traces && key.name == "status" && value.text.starts_with(char::is_numeric);
        let names = if is_status_code {
            STATUS_CODES.map(|name| format!("{}{name}", crate::ATTRIBUTE_PREFIX)).to_vec()
        } else if key.name == "source" && purpose == Purpose::Search {
            // Many loggers have a field with this name.
            vec![key.name.to_owned(), format!("{}{}", crate::ATTRIBUTE_PREFIX, key.name)]
        } else {
            vec![key.name.to_owned()]
        };
        let is_for_tenant = purpose == Purpose::Tenant;
        let lookup = |name: &String| Lookup::new(name, signal);
        let lookups = names.iter().map(lookup).map(|it| if is_for_tenant { it.preferring_source() } else { it });
        let mut lookups: Vec<Lookup> = lookups.collect();
        lookups.extend(lookups[0].without_attribute());
        let test = ValueTest::new(key.operator, value, lookups[0].meaning())?;
        let is_regex = matches!(&test, ValueTest::Matches(needle) if needle.form == Form::Regex);
        let may_be_written = lookups[0].reads_content && !is_regex && !value.text.is_empty();
        let written = may_be_written.then(|| {
            let quote = if value.is_quoted { "\"" } else { "" };
            let text = format!("{}{}{quote}{}{quote}", key.name, key.sign, value.text);
            Word::complete(&Text { text, is_quoted: value.is_quoted }, signal)
        });
        let has_punctuation = without_punctuation(value.text.as_bytes()).len() < value.text.len();
        Some(FieldTerm { lookups, test, written, has_punctuation })
    }

    /// Returns the needle that the value of the field must match, if no other field can match instead.
    pub(crate) fn required_value(&self) -> Option<(&Lookup, &Arc<Needle>)> {
        match (&self.lookups[..], &self.test) {
            ([lookup, others @ ..], ValueTest::Matches(needle)) if others.iter().all(|it| it.key == lookup.key) => {
                Some((lookup, needle))
            }
            _ => None,
        }
    }

    /// Returns the words for the test, such as `is at least 500`.
    pub(crate) fn describe(&self, key: Key<'_>, value: &Text) -> String {
        let Text { text, .. } = value;
        let test = match (&self.test, key.operator) {
            (ValueTest::Present, _) => "has a value".to_owned(),
            (ValueTest::Blank, _) => "has no value".to_owned(),
            (ValueTest::Matches(needle), _) if needle.form != Form::Literal => format!("matches {text}"),
            (ValueTest::Matches(_), _) if self.lookups[0].name.is_line() => format!("contains \"{text}\""),
            (_, Operator::Equal | Operator::Unequal) => format!("is \"{text}\""),
            (_, operator) => format!("{} {text}", operator.words()),
        };
        format!("{} {test}", if self.lookups.len() == STATUS_CODES.len() { "the HTTP status" } else { key.name })
    }

    fn holds(&self, draft: &Draft<'_>) -> Result<bool, Fault> {
        let mut has_value = false;
        for lookup in &self.lookups {
            let value = lookup.get(draft)?;
            has_value |= !value.is_blank();
            if !value.is_blank() && self.test.holds(value, draft)? {
                return Ok(true);
            }
        }
        if has_value && !self.has_punctuation {
            return Ok(false);
        }
        let is_written = |word: &Word| word.holds(draft);
        self.written.as_ref().map_or(Ok(matches!(self.test, ValueTest::Blank)), is_written)
    }
}

impl ValueTest {
    fn new(operator: Operator, value: &Text, meaning: Option<Meaning>) -> Option<ValueTest> {
        let comparison = operator.comparison();
        let level = level::of_value(value.text.as_bytes()).filter(|_| meaning == Some(Meaning::Level));
        if let Some(level) = level {
            return Some(ValueTest::Other(TextTest::OneOf(levels(comparison, level))));
        }
        let quantity = Quantity::read(&value.text);
        Some(match value.text.as_str() {
            _ if comparison != Comparison::Equal => ValueTest::Other(TextTest::Compare(comparison, quantity?)),
            "*" if !value.is_quoted => ValueTest::Present,
            "" => ValueTest::Blank,
            _ if meaning == Some(Meaning::Line) => ValueTest::Matches(Arc::new(Needle::within(value))),
            "unknown" if meaning == Some(Meaning::Level) => ValueTest::Blank,
            _ => match quantity.filter(|_| meaning == Some(Meaning::Duration)) {
                Some(duration) => ValueTest::Other(TextTest::Compare(comparison, duration)),
                None => ValueTest::Matches(Arc::new(Needle::whole(value))),
            },
        })
    }

    fn holds<'a>(&self, value: Value<'a>, draft: &Draft<'a>) -> Result<bool, Fault> {
        match self {
            ValueTest::Present => Ok(true),
            ValueTest::Blank => Ok(false),
            ValueTest::Matches(needle) => Ok(needle.is_in(value.to_text(draft.arena)?)),
            ValueTest::Other(test) => test.holds(value, draft.arena),
        }
    }
}

/// Returns the levels whose severity compares with that of `bound`.
fn levels(comparison: Comparison, bound: &str) -> Vec<String> {
    let severity = |level: &str| Quantity { value: level::severity_number(level) as f64, is_duration: false };
    let is_chosen = |level: &&str| match comparison {
        Comparison::Equal => *level == bound,
        _ => comparison.holds(severity(level), severity(bound)),
    };
    LEVELS.into_iter().filter(is_chosen).map(str::to_owned).collect()
}

impl Term {
    /// Returns the field that it tests, and what it expects there if that can be checked in advance.
    pub(crate) fn expectation(&self) -> Option<(&Name, Expected<'_>)> {
        match self {
            Term::Word(_) => None,
            Term::Exact(exact) => exact.expectation(),
            Term::Field(FieldTerm { lookups, test, .. }) => {
                let expected = match test {
                    ValueTest::Matches(needle) if needle.form == Form::Literal => {
                        Expected::Words(vec![needle.literal.to_lowercase()])
                    }
                    ValueTest::Other(test) => test.expected()?,
                    _ => return None,
                };
                Some((&lookups.first()?.name, expected))
            }
        }
    }

    pub(crate) fn holds(&self, draft: &Draft<'_>) -> Result<bool, Fault> {
        match self {
            Term::Word(word) => word.holds(draft),
            Term::Field(field) => field.holds(draft),
            Term::Exact(exact) => exact.holds(draft),
        }
    }

    pub(crate) fn add_reads(&self, reads: &mut Reads) {
        match self {
            Term::Word(word) => reads.level = reads.level.max(Level::of_records(word.signal)),
            Term::Exact(exact) => exact.add_reads(reads),
            Term::Field(field) => {
                for lookup in &field.lookups {
                    lookup.add_reads(reads);
                }
            }
        }
    }
}
