//! Selects the log records and spans of a release, and identifies each of them (ADR 33). A release sends stored
//! records that a destination has held back, by appending copies of them to the WAL.
//!
//! Invariant: a record has the same [`Candidate::key`] in its original frame and in every copy. Records that are equal
//! in every byte share a key, so the caller must count keys.

use crate::StageSignal;
use crate::forms::{FrameFields, GroupContext, LineRecord, RecordView};
use crate::items::{EditResult, walk};
use crate::otlp::enrichment_table;
use crate::route::{Part, Route, Target};
use expression::query::Query;
use expression::{Condition, Name};
use logs::record::Line;
use memchr::memmem::Finder;
use model::edit::{EditError, FieldEdit, all, last};
use model::envelope::IntakeMetadata;
use model::proto::otlp::{log_record, request, span};
use model::signal::Signal;
use model::wire::{Fields, Value, copy_fields, put_bytes};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::Xxh3;

/// The records that a release is about. All parts must match, and an empty name matches every record.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Selection {
    pub trace_id: Option<[u8; 16]>,
    pub namespace: String,
    pub pod: String,
    pub service: String,
    /// A search, as in the web UI.
    pub search: String,
    /// The records' own times in Unix nanoseconds. A span matches if any part of it is in the range.
    pub time: RangeInclusive<u64>,
}

impl Default for Selection {
    fn default() -> Selection {
        Selection {
            trace_id: None,
            namespace: String::new(),
            pod: String::new(),
            service: String::new(),
            search: String::new(),
            time: 0..=u64::MAX,
        }
    }
}

impl Selection {
    fn condition(&self, signal: Signal) -> Condition {
        // These names mean the same for logs and for spans.
        let names = [
            (Name::attribute("namespace", Signal::Logs), &self.namespace),
            (Name::attribute("pod", Signal::Logs), &self.pod),
            (Name::service(Signal::Logs), &self.service),
        ];
        let names = names.into_iter().filter(|(_, value)| !value.is_empty());
        let mut conditions: Vec<_> = names.map(|(name, value)| Condition::is_one_of(name, [value.clone()])).collect();
        if !self.search.is_empty() {
            conditions.push(Query::new(&self.search, signal).into_condition());
        }
        Condition::all(conditions)
    }
}

/// Reads a trace ID of 32 or 16 hexadecimal digits.
pub fn trace_id(text: &str) -> Option<[u8; 16]> {
    logs::parse::ids::id(text.as_bytes())
}

/// A [`Selection`] that is prepared for many records.
pub struct Matcher {
    selection: Selection,
    /// Finds the trace ID as bytes and as text.
    trace: Option<[Finder<'static>; 2]>,
    pod: Finder<'static>,
    /// They select the namespace, the pod and the service, and apply the search.
    of_lines: Condition,
    of_spans: Condition,
}

impl Matcher {
    pub fn new(selection: &Selection) -> Matcher {
        let finder = |needle: &[u8]| Finder::new(needle).into_owned();
        // A line may have an ID of 64 bits without the zeros that pad it.
        let text = |id: u128| if id >> 64 == 0 { format!("{id:016x}") } else { format!("{id:032x}") };
        Matcher {
            trace: selection.trace_id.map(|id| [finder(&id), finder(text(u128::from_be_bytes(id)).as_bytes())]),
            pod: finder(selection.pod.as_bytes()),
            of_lines: selection.condition(Signal::Logs),
            of_spans: selection.condition(Signal::Traces),
            selection: selection.clone(),
        }
    }

    /// Whether the trace ID occurs in these bytes, or none is selected.
    pub fn has_trace(&self, bytes: &[u8]) -> bool {
        self.trace.as_ref().is_none_or(|forms| forms.iter().any(|form| form.find(bytes).is_some()))
    }

    /// Whether the pod's name occurs in these bytes, or none is selected.
    pub fn has_pod(&self, bytes: &[u8]) -> bool {
        self.pod.find(bytes).is_some()
    }

    /// A log record belongs to a trace if it has its ID, or mentions it anywhere.
    fn matches_record(&self, record: &RecordView<'_>, received_at: u64) -> bool {
        let Selection { trace_id, time, .. } = &self.selection;
        let is_span = record.shared.signal == StageSignal::Traces;
        let is_of_trace = match trace_id {
            Some(id) if is_span => last(record.content, span::TRACE_ID) == id,
            _ => self.has_trace(record.content),
        };
        let condition = if is_span { &self.of_spans } else { &self.of_lines };
        if !is_of_trace || condition.holds(record) != Ok(true) {
            return false;
        }

        let time_in = |number| fixed64(record.content, number).filter(|at| *at != 0);
        let start = if is_span {
            time_in(span::START_TIME_UNIX_NANO)
        } else {
            time_in(log_record::TIME_UNIX_NANO).or_else(|| time_in(log_record::OBSERVED_TIME_UNIX_NANO))
        }
        .unwrap_or(received_at);
        let end = if is_span { time_in(span::END_TIME_UNIX_NANO).unwrap_or(start).max(start) } else { start };
        start <= *time.end() && end >= *time.start()
    }

    /// `labels` are the labels and the metadata of the line's file.
    pub fn matches_line(&self, frame: FrameFields<'_>, line: &Line<'_>, labels: &[(String, String)]) -> bool {
        let Selection { trace_id, time, .. } = &self.selection;
        let texts = [&*line.text, line.metadata.as_bytes()];
        time.contains(&line.at)
            && (line.trace_id == *trace_id || texts.into_iter().any(|text| self.has_trace(text)))
            && self.of_lines.holds(&LineRecord::of(frame, labels, line)) == Ok(true)
    }

    /// Returns the selected records of a request that `keep` accepts.
    pub fn otlp(
        &self,
        signal: StageSignal,
        frame: FrameFields<'_>,
        request: &[u8],
        intake_meta: &IntakeMetadata,
        keep: &mut dyn FnMut(&Candidate<'_>) -> bool,
    ) -> Result<Part, EditError> {
        let mut part = Part::default();
        let mut enrichments = Vec::new();
        let received_at = intake_meta.received_at;
        for (at, content) in all(request, request::RESOURCE_GROUPS).enumerate() {
            let enrichment = intake_meta.resources.of(at);
            let items_before = part.items;
            let edited = walk(GroupContext::of(signal, frame, content, enrichment), &mut |record| {
                let is_kept = self.matches_record(record, received_at)
                    && keep(&Candidate { frame, received_at, form: Form::Otlp(record) });
                if !is_kept {
                    return Ok(FieldEdit::Drop);
                }
                part.items += 1;
                Ok(FieldEdit::Keep)
            })?;
            if part.items > items_before {
                put_bytes(
                    &mut part.body,
                    request::RESOURCE_GROUPS,
                    if let EditResult::New(new) = &edited { new } else { content },
                );
                enrichments.push(enrichment.into());
            }
        }
        if !intake_meta.resources.is_empty() {
            part.resources = enrichment_table(&enrichments);
        }
        Ok(part)
    }
}

fn fixed64(message: &[u8], number: u32) -> Option<u64> {
    let values = Fields(message).readable().filter_map(|field| match field {
        (found, Value::Fixed64(value)) if found == number => Some(value),
        _ => None,
    });
    values.last()
}

/// A selected record.
pub struct Candidate<'a> {
    frame: FrameFields<'a>,
    received_at: u64,
    form: Form<'a>,
}

enum Form<'a> {
    Otlp(&'a RecordView<'a>),
    /// A line with the labels of its file.
    Line(&'a Line<'a>, &'a [(String, String)]),
}

impl<'a> Candidate<'a> {
    pub fn line(frame: FrameFields<'a>, received_at: u64, line: &'a Line<'a>, labels: &'a [(String, String)]) -> Self {
        Candidate { frame, received_at, form: Form::Line(line, labels) }
    }

    pub(crate) fn otlp(record: &'a RecordView<'a>) -> Self {
        Candidate { frame: record.shared.frame, received_at: record.shared.frame.received_at, form: Form::Otlp(record) }
    }

    /// Returns the trace ID of a log record.
    pub fn trace_id(&self) -> Option<u128> {
        let id = match self.form {
            Form::Otlp(record) => last(record.content, log_record::TRACE_ID).try_into().ok(),
            Form::Line(line, _) => line.trace_id.or_else(|| {
                let (_, text) = line.metadata.pairs().find(|(key, _)| *key == b"trace_id")?;
                logs::parse::ids::id(text)
            }),
        };
        id.map(u128::from_be_bytes).filter(|id| *id != 0)
    }

    pub fn is_wanted(&self, route: &Route) -> bool {
        let target = match self.form {
            Form::Otlp(record) => route.target(self.frame, record),
            Form::Line(line, labels) => {
                route.of_record(self.frame, labels, line).unwrap_or_else(|| route.of_labels(self.frame, labels))
            }
        };
        target != Target::Unwanted
    }

    /// Whether this is a line, and the route may want some line of its file.
    pub fn is_file_wanted(&self, route: &Route) -> bool {
        matches!(self.form, Form::Line(_, labels) if route.may_want(self.frame, labels))
    }

    pub fn key(&self) -> u64 {
        let mut hash = Xxh3::new();
        let mut add = |part: &[u8]| {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        };
        match self.form {
            Form::Otlp(RecordView { content, shared, .. }) => {
                // Tail sampling changes the trace state of the spans that it copies.
                let mut own = Vec::with_capacity(content.len());
                copy_fields(&mut own, content, |number| {
                    shared.signal != StageSignal::Traces || number != span::TRACE_STATE
                });
                for part in [&self.received_at.to_le_bytes(), shared.resource, shared.scope, &own] {
                    add(part);
                }
            }
            Form::Line(Line { source, record }, _) => {
                // A line of a file may be closed by any later frame, so that frame's time does not identify it.
                let received_at = if source.is_file() { 0 } else { self.received_at };
                for time in [received_at, record.at] {
                    add(&time.to_le_bytes());
                }
                for (_, value) in &source.written {
                    add(value.as_bytes());
                }
                for part in [&source.id, &*record.text, record.labels.as_bytes(), record.metadata.as_bytes()] {
                    add(part);
                }
            }
        }
        hash.digest()
    }
}
