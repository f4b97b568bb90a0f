//! The `parse` stage reads fields out of the line, or out of a field that an earlier stage has read.
//!
//! In an OTLP record, labels and metadata become attributes. What the later stages need beyond that is carried in two
//! private fields of the record, which [`crate::lifted`] removes after the last stage.

use super::{Effect, StageKind};
use crate::StageSignal;
use crate::check::StageValidator;
use crate::forms::RecordView;
use crate::lines::{LineView, fields_of_stored};
use crate::otlp::GroupPass;
use crate::parsed_otlp::with_parsed;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use expression::{Arena, Draft, Name, Record};
use logs::level::{self, NO_LEVEL};
use logs::loki::severity_level;
use logs::parse::{History, Parsed, Parser, Settings};
use logs::time::Reference;
use logs::time::timeline::Timeline;
use model::edit::{EditError, FieldEdit};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value};

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(super) struct Parse {
    parser: Parser,
    source: Name,
}

/// What the sender has stated about an OTLP log record.
struct Sent {
    /// The time in Unix nanoseconds, or 0 if there is none.
    at: u64,
    level: Option<&'static str>,
    is_journal: bool,
}

impl Sent {
    fn read(view: &RecordView<'_>) -> Result<Sent, EditError> {
        let mut sent_at = 0;
        let mut severity = 0;
        let mut severity_text = &[][..];
        for field in Fields(view.content) {
            match field? {
                (log_record::TIME_UNIX_NANO, Value::Fixed64(at)) => sent_at = at,
                (log_record::SEVERITY_NUMBER, Value::Varint(number)) => severity = number,
                (log_record::SEVERITY_TEXT, Value::Bytes(name)) => severity_text = name,
                _ => {}
            }
        }

        // The journal gives every line of a service's output the priority `info`, so that counts as no level.
        let is_journal = view.is_from_journal() == Ok(true);
        let has_no_level =
            severity == 0 && severity_text.is_empty() || is_journal && severity == level::severity_number("info");
        let sender_level = if has_no_level { None } else { Some(severity_level(severity as i32, severity_text)) };
        Ok(Sent { at: sent_at, level: sender_level, is_journal })
    }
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

    /// Parses one OTLP record, and writes the fields, the level and the time that were found into it.
    fn record(
        &self,
        view: &RecordView<'_>,
        timeline: &mut Timeline,
        history: &mut History,
        tally: &mut RuleTally<'_>,
    ) -> Result<FieldEdit, EditError> {
        let arena = Arena::default();
        let text = self.text(view, &arena);
        if view.shared.frame.is_stored {
            let parsed = Parsed { matched: fields_of_stored(&self.parser, text), ..Parsed::default() };
            return with_parsed(view.content, &parsed).map(FieldEdit::Put);
        }
        let sent = Sent::read(view)?;

        // A time in the text is judged against the sender's time, or against the time of receipt if the sender gave 0.
        let is_of_writing = sent.at > 0;
        let received_at = tally.all.now;
        let at = if is_of_writing { sent.at } else { received_at };
        let is_placeholder = tally.rule.has_placeholder_times;
        let reference = Reference { at, is_of_writing, is_placeholder, ..Reference::of_receipt(received_at) };

        let mut parsed = self.parser.parse(text, reference, sent.level, history);
        if let Some(failure) = parsed.failure {
            tally.fail_to_parse(failure);
        }

        self.complete_level(&mut parsed, text, &sent);
        if let Some(at) = parsed.at {
            // A time that is written with whole seconds is less exact than the sender's time within that second.
            let is_less_exact = at.is_multiple_of(SECOND_NS) && at / SECOND_NS == sent.at / SECOND_NS;
            parsed.at = if is_less_exact { None } else { Some(timeline.place(Some(at), reference)) };
        }

        if parsed.is_empty() {
            return Ok(FieldEdit::Keep);
        }
        with_parsed(view.content, &parsed).map(FieldEdit::Put)
    }

    /// Detects a level if neither the sender nor the parser has one, and sets the label `level` of a journal entry.
    fn complete_level(&self, parsed: &mut Parsed, text: &[u8], sent: &Sent) {
        if sent.level.is_none() && parsed.level.is_none() && self.parser.reads_fields() {
            parsed.level = level::detect(text);
        }
        // With this value the parser only prevents the detection above.
        if parsed.level == Some(NO_LEVEL) {
            parsed.level = None;
        }
        // A journal entry has a label `level` from its priority, which the parsed level must override.
        if let Some(level) = parsed.level
            && sent.is_journal
            && parsed.labels.get(b"level").is_none()
        {
            parsed.labels.set(b"level", level.as_bytes());
        }
    }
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
        let mut history = History::default();
        pass.records(&mut |record, tally| self.record(record, &mut timeline, &mut history, tally))
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.arena.reset();
        if line.frame.is_stored {
            let record = line.draft.as_record(line.frame, line.labels);
            let fields = fields_of_stored(&self.parser, self.text(&record, line.arena));
            line.draft.matched.extend(fields);
            return Effect::Matched;
        }

        let mut history = line.draft.history_for_next_parser();
        let reference = Reference { is_placeholder: line.tally.rule.has_placeholder_times, ..line.draft.reference };
        let record = line.draft.as_record(line.frame, line.labels);
        let parsed =
            self.parser.parse(self.text(&record, line.arena), reference, line.draft.known_level(), &mut history);
        if let Some(failure) = parsed.failure {
            line.tally.fail_to_parse(failure);
        }
        let is_empty = parsed.is_empty();
        line.draft.merge(&self.parser, parsed, history);
        if is_empty { Effect::Matched } else { Effect::Changed }
    }

    fn series(&self, _: &mut SeriesView<'_>) -> Effect {
        Effect::Matched
    }
}
