//! The terms of LogQL, in which case matters and a missing label is empty.

use super::{Lookup, Operator, Purpose};
use crate::record::name::Meaning;
use crate::text_test::{Expected, Quantity, TextTest, go_duration_ns, with_canonical_levels};
use crate::{Draft, Fault, Level, Name, Reads, Value};
use logs::loki::extracted::LineParser;
use model::pattern::{Budget, PatternError, Search};
use model::signal::Signal;

const REGEX_BYTES_MAX: usize = 1 << 20;

/// A term as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exact {
    pub(crate) subject: Subject,
    pub(crate) test: ExactTest,
    pub(crate) value: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// A label or an attribute.
    Label(String),
    /// The same, or else a field in the content of the record.
    Field(String),
    /// A label as Loki has it after these parsers.
    Parsed(String, Vec<LineParser>),
    /// Any part of a line. In another signal it is any part of the texts that a word is searched in.
    Line,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExactTest {
    Text,
    Expression,
    /// The value is a number or a duration.
    Quantity(Operator),
}

#[derive(Clone, Debug)]
pub(crate) struct ExactTerm {
    /// This is `None` for the texts of a record that is not a line.
    pub(crate) lookup: Option<Lookup>,
    test: Test,
    /// In a selector, a label named `level` is compared as it is written, and outranks the record's level.
    level_label: Option<Box<ExactTerm>>,
    signal: Signal,
}

#[derive(Clone, Debug)]
enum Test {
    Text(TextTest),
    Quantity(Operator, Quantity),
}

impl Exact {
    pub(crate) fn name(&self) -> Option<&str> {
        match &self.subject {
            Subject::Label(name) | Subject::Field(name) | Subject::Parsed(name, _) => Some(name),
            Subject::Line => None,
        }
    }

    pub(crate) fn describe(&self) -> String {
        let value = &self.value;
        match (self.name(), self.test) {
            (Some(name), ExactTest::Text) if value.is_empty() => format!("{name} has no value"),
            (Some(name), ExactTest::Text) => format!("{name} is exactly \"{value}\""),
            (Some(name), ExactTest::Expression) => format!("all of {name} matches /{value}/"),
            (name, ExactTest::Quantity(operator)) => {
                format!("{} {} {value}", name.unwrap_or_default(), operator.words())
            }
            (None, ExactTest::Text) => format!("contains exactly \"{value}\""),
            (None, ExactTest::Expression) => format!("contains a match of /{value}/"),
        }
    }

    pub(crate) fn compile(&self, signal: Signal, purpose: Purpose) -> Result<ExactTerm, PatternError> {
        let lookup = match &self.subject {
            Subject::Label(name) => Some(Lookup::new(name, signal).without_content()),
            Subject::Field(name) => Some(Lookup::new(name, signal)),
            Subject::Parsed(name, parsers) => Some(Lookup::in_loki(name, parsers)),
            Subject::Line => (signal == Signal::Logs).then(|| Lookup::new("line", signal)),
        };
        let lookup = lookup.map(|it| if purpose == Purpose::Tenant { it.preferring_source() } else { it });

        let budget = &mut Budget::of(REGEX_BYTES_MAX);
        let is_level = lookup.as_ref().is_some_and(|lookup| lookup.meaning() == Some(Meaning::Level));
        let value = if is_level { &with_canonical_levels(&self.value) } else { &self.value };
        let test = match (&self.subject, self.test) {
            (Subject::Line, ExactTest::Text) => TextTest::Within(Search::new(&regex::escape(value), budget)?),
            (Subject::Line, ExactTest::Expression) => TextTest::Within(Search::new(value, budget)?),
            (_, ExactTest::Text) => TextTest::OneOf(vec![value.clone()]),
            (_, ExactTest::Expression) => TextTest::whole(value, budget)?,
            (_, ExactTest::Quantity(operator)) => {
                let bound = Quantity::read(value).expect("the parser has read the quantity");
                return Ok(ExactTerm { lookup, test: Test::Quantity(operator, bound), level_label: None, signal });
            }
        };

        let mut level_label = None;
        if let Subject::Label(name) = &self.subject
            && is_level
        {
            let as_written = Exact { subject: Subject::Parsed(name.clone(), Vec::new()), ..self.clone() };
            level_label = Some(Box::new(as_written.compile(signal, purpose)?));
        }
        Ok(ExactTerm { lookup, test: Test::Text(test), level_label, signal })
    }
}

impl ExactTerm {
    pub(super) fn holds(&self, draft: &Draft<'_>) -> Result<bool, Fault> {
        if let Some(term) = &self.level_label
            && let Some(label) = &term.lookup
            && !label.get(draft)?.is_blank()
        {
            return term.holds(draft);
        }

        match (&self.lookup, &self.test) {
            (Some(lookup), Test::Text(test)) => test.holds(lookup.get(draft)?, draft.arena),
            (Some(lookup), Test::Quantity(operator, bound)) => match lookup.get(draft)? {
                Value::Nil => Ok(false),
                value => Ok(compares(&String::from_utf8_lossy(value.to_text(draft.arena)?), *operator, *bound)),
            },
            (None, Test::Text(TextTest::Within(search))) => {
                draft.record.any_text(self.signal, draft.arena, &mut |text| search.is_match(text))
            }
            (None, _) => Ok(false),
        }
    }

    pub(super) fn expectation(&self) -> Option<(&Name, Expected<'_>)> {
        let Test::Text(test) = &self.test else { return None };
        Some((&self.lookup.as_ref()?.name, test.expected()?))
    }

    pub(super) fn add_reads(&self, reads: &mut Reads) {
        if let Some(term) = &self.level_label {
            term.add_reads(reads);
        }
        match &self.lookup {
            Some(lookup) => lookup.add_reads(reads),
            None => reads.level = reads.level.max(Level::of_records(self.signal)),
        }
    }
}

fn compares(text: &str, operator: Operator, bound: Quantity) -> bool {
    let found = if bound.is_duration { go_duration_ns(text).map(|ns| ns as f64 / 1e9) } else { text.parse().ok() };
    // Loki selects a line whose value it cannot convert, and gives it the label `__error__`.
    let Some(value) = found else { return true };
    let holds = operator.comparison().holds(Quantity { value, ..bound }, bound);
    if operator == Operator::Unequal { !holds } else { holds }
}
