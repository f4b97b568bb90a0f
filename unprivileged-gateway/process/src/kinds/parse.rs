//! The `parse` stage reads fields out of the line, or out of a field that an earlier stage has read.
//!
//! In an OTLP record, labels and metadata become attributes. What the later stages need beyond that is carried in two
//! private fields of the record, which [`crate::lifted`] removes after the last stage.

use super::{Effect, StageKind};
use crate::StageSignal;
use crate::attributes::{self, any_text};
use crate::check::StageValidator;
use crate::forms::RecordView;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use expression::{Arena, Draft, Name, Record};
use logs::level;
use logs::parse::{Parsed, Parser, Settings};
use logs::time::Reference;
use logs::time::timeline::Timeline;
use model::edit::{EditError, FieldEdit};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value, copy_fields, fixed64_key, put_bytes, put_varint, varint_key};

/// A time that is written with whole seconds is less exact than the sender's time within that second.
const SECOND_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(super) struct Parse {
    parser: Parser,
    source: Name,
}

impl Parse {
    pub(super) fn new(settings: &Settings, check: &mut StageValidator<'_>) -> Option<Parse> {
        if check.signal() != StageSignal::Logs {
            check.error("parse", "applies only to logs", "write `signal: logs`");
        }
        if settings.multiline.is_some() {
            check.selects_whole_files("parse.multiline");
        }
        let source = Name::new(settings.source.as_deref().unwrap_or("line"), model::signal::Signal::Logs);
        Some(Parse {
            parser: check.parser(settings)?,
            source: source.or_else(|| check.compiler.name("parse.source", settings.source.as_deref()?))?,
        })
    }

    fn text<'a>(&self, record: &'a dyn Record, arena: &'a Arena) -> &'a [u8] {
        self.source.get(&Draft::new(record, arena)).and_then(|value| value.to_text(arena)).unwrap_or_default()
    }

    fn record(
        &self,
        view: &RecordView<'_>,
        timeline: &mut Timeline,
        tally: &mut RuleTally<'_>,
    ) -> Result<FieldEdit, EditError> {
        let arena = Arena::default();
        let text = self.text(view, &arena);
        let mut sent_at = 0;
        let mut severity = 0;
        let mut has_severity_text = false;
        for field in Fields(view.content) {
            match field? {
                (log_record::TIME_UNIX_NANO, Value::Fixed64(at)) => sent_at = at,
                (log_record::SEVERITY_NUMBER, Value::Varint(number)) => severity = number,
                (log_record::SEVERITY_TEXT, Value::Bytes(name)) => has_severity_text = !name.is_empty(),
                _ => {}
            }
        }
        let is_of_writing = sent_at > 0;
        let received_at = tally.all.now;
        let reference = Reference { at: if is_of_writing { sent_at } else { received_at }, is_of_writing, received_at };
        let mut parsed = self.parser.parse(text, reference);
        if let Some(failure) = parsed.failure {
            tally.fail_to_parse(failure);
        }
        // The journal gives every line of a service's output the priority `info`.
        let is_journal = view.is_from_journal() == Ok(true);
        if severity == 0 && !has_severity_text || is_journal && severity == level::severity_number("info") {
            parsed.level = parsed.level.or_else(|| level::detect(text).filter(|_| self.parser.reads_fields()));
        }
        if let Some(level) = parsed.level.filter(|_| is_journal && parsed.labels.get(b"level").is_none()) {
            parsed.labels.set(b"level", level.as_bytes());
        }
        parsed.at.take_if(|at| at.is_multiple_of(SECOND_NS) && *at / SECOND_NS == sent_at / SECOND_NS);
        parsed.at = parsed.at.map(|at| timeline.place(Some(at), reference));
        if parsed == (Parsed { failure: parsed.failure, ..Parsed::default() }) {
            return Ok(FieldEdit::Keep);
        }
        rewritten(view.content, &parsed).map(FieldEdit::Put)
    }
}

/// Returns a `LogRecord` with the parsed values in place of its own.
fn rewritten(record: &[u8], parsed: &Parsed) -> Result<Vec<u8>, EditError> {
    let is_stored = |name: &[u8]| parsed.labels.get(name).or(parsed.metadata.get(name)).is_some();
    let without_attributes = attributes::without(record, log_record::ATTRIBUTES, is_stored)?;
    let without_matched =
        attributes::without(without_attributes.as_deref().unwrap_or(record), log_record::MATCHED_FIELD, |name| {
            parsed.matched.get(name).is_some()
        })?;
    let own = without_matched.as_deref().or(without_attributes.as_deref()).unwrap_or(record);
    let mut out = Vec::with_capacity(record.len() + 128);
    if let Some(at) = parsed.at {
        out.push(fixed64_key(log_record::TIME_UNIX_NANO));
        out.extend_from_slice(&at.to_le_bytes());
    }
    if let Some(level) = parsed.level {
        out.push(varint_key(log_record::SEVERITY_NUMBER));
        put_varint(&mut out, level::severity_number(level));
        put_bytes(&mut out, log_record::SEVERITY_TEXT, level.to_ascii_uppercase().as_bytes());
    }
    if let Some(line) = &parsed.line {
        put_bytes(&mut out, log_record::BODY, &any_text(line));
    }
    copy_fields(&mut out, own, |number| match number {
        log_record::TIME_UNIX_NANO => parsed.at.is_none(),
        log_record::SEVERITY_NUMBER | log_record::SEVERITY_TEXT => parsed.level.is_none(),
        log_record::BODY => parsed.line.is_none(),
        log_record::TRACE_ID => parsed.trace_id.is_none(),
        log_record::SPAN_ID => parsed.span_id.is_none(),
        _ => true,
    });
    let metadata = parsed.metadata.iter().filter(|(name, _)| parsed.labels.get(name.as_bytes()).is_none());
    for (name, value) in parsed.labels.iter().chain(metadata) {
        attributes::append(&mut out, log_record::ATTRIBUTES, name, value);
    }
    if let Some(id) = &parsed.trace_id {
        put_bytes(&mut out, log_record::TRACE_ID, id);
    }
    if let Some(id) = &parsed.span_id {
        put_bytes(&mut out, log_record::SPAN_ID, id);
    }
    for (name, _) in parsed.labels.iter() {
        put_bytes(&mut out, log_record::LABEL_NAME, name.as_bytes());
    }
    for (name, value) in parsed.matched.iter() {
        attributes::append(&mut out, log_record::MATCHED_FIELD, name, value);
    }
    Ok(out)
}

impl StageKind for Parse {
    fn can_drop(&self) -> bool {
        false
    }

    fn parser(&self) -> Option<&Parser> {
        Some(&self.parser)
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        let mut timeline = Timeline::default();
        pass.records(&mut |record, tally| self.record(record, &mut timeline, tally))
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.arena.reset();
        let record = line.draft.as_record(line.frame, line.labels);
        let parsed = self.parser.parse(self.text(&record, line.arena), line.draft.reference);
        if let Some(failure) = parsed.failure {
            line.tally.fail_to_parse(failure);
        }
        let is_empty = parsed == Parsed { failure: parsed.failure, ..Parsed::default() };
        line.draft.merge(&self.parser, parsed);
        if is_empty { Effect::Matched } else { Effect::Changed }
    }

    fn series(&self, _: &mut SeriesView<'_>) -> Effect {
        Effect::Matched
    }
}
