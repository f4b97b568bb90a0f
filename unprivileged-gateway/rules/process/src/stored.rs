//! Visits the stored records of a frame in any form, for the readers that count them or that merge equal ones.

use crate::forms::{FrameFields, GroupContext, LineRecord, RecordView, SeriesLabels, SeriesRecord};
use crate::items::{EditResult, walk};
use crate::route::Part;
use crate::{StageSignal, otlp, series};
use expression::{Arena, Field, Map, Record, Value};
use logs::loki::RecordParts;
use logs::record::{self, stored};
use model::attributes;
use model::edit::{EditError, FieldEdit, all, last};
use model::envelope::{FrameKind, IntakeMetadata};
use model::labels::NAME;
use model::proto::otlp::{histogram_data_point, log_record, metric, request};
use model::proto::remote_write::{label, time_series, write_request};
use model::wire::put_bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The field of a `SummaryDataPoint` that holds its quantiles.
const QUANTILE_VALUES: u32 = 6;

/// A frame whose records are whole, which those of a chunk of a file are not.
#[derive(Clone, Copy)]
pub struct StoredFrame<'a> {
    pub kind: FrameKind,
    pub raw: &'a [u8],
    pub intake_meta: &'a IntakeMetadata,
    pub source: &'a str,
    /// The labels and the metadata that its lines share.
    pub labels: &'a [(String, String)],
}

/// What becomes of a record in [`StoredFrame::select`].
pub enum Choice<'a> {
    Keep,
    Drop,
    /// Keeps a log record, and gives it this attribute.
    Add(&'a str, &'a str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The records are only visited, and the result of the walk is of no use.
    Visit,
    /// The chosen records are written to the result.
    Select,
}

enum Form<'a> {
    Otlp(&'a RecordView<'a>),
    Line(LineRecord<'a>, &'a record::Record<'a>),
    Series(SeriesRecord<'a>),
}

/// A log record, a span, a data point or a series.
pub struct Stored<'a> {
    form: Form<'a>,
    /// A hash of its source, and of its resource and scope or its stream.
    sender: u64,
}

impl StoredFrame<'_> {
    pub fn visit(&self, visit: &mut dyn FnMut(&Stored<'_>)) {
        // A stored request has been validated, and the rest of a damaged one is skipped.
        let _ = self.walk(Mode::Visit, &mut |record| {
            visit(record);
            Choice::Keep
        });
    }

    /// Returns the chosen records, without the metadata of series.
    pub fn select<'c>(&self, choose: &mut dyn FnMut(&Stored<'_>) -> Choice<'c>) -> Result<Part, EditError> {
        self.walk(Mode::Select, choose)
    }

    /// Calls `choose` for each record.
    fn walk<'c>(&self, mode: Mode, choose: &mut dyn FnMut(&Stored<'_>) -> Choice<'c>) -> Result<Part, EditError> {
        let frame = FrameFields::of(self.source, self.intake_meta);
        let sender = hash_parts(0, [frame.source.as_bytes(), frame.sender_tenant.as_bytes()]);

        match self.kind {
            FrameKind::OtlpLogs => self.walk_otlp(StageSignal::Logs, sender, mode, choose),
            FrameKind::OtlpTraces => self.walk_otlp(StageSignal::Traces, sender, mode, choose),
            FrameKind::OtlpMetrics => self.walk_otlp(StageSignal::Metrics, sender, mode, choose),
            FrameKind::LogRecords => Ok(self.walk_lines(frame, sender, mode, choose)),
            FrameKind::Series => Ok(self.walk_series(frame, sender, mode, choose)),
            FrameKind::LogChunk
            | FrameKind::Pprof
            | FrameKind::PyroscopeIngest
            | FrameKind::Quarantined
            | FrameKind::Derived => Ok(Part::default()),
        }
    }

    fn walk_lines<'c>(
        &self,
        frame: FrameFields<'_>,
        sender: u64,
        mode: Mode,
        choose: &mut dyn FnMut(&Stored<'_>) -> Choice<'c>,
    ) -> Part {
        let labels = self.labels.iter().flat_map(|(name, value)| [name, value]);
        let sender = hash_parts(sender, labels.map(String::as_bytes));

        let mut part = Part::default();
        for mut line in stored::records(self.raw) {
            let form = Form::Line(LineRecord::of(frame, self.labels, &line), &line);
            let choice = choose(&Stored { form, sender });
            match choice {
                Choice::Drop => continue,
                Choice::Keep => {}
                Choice::Add(name, value) => line.metadata.set(name.as_bytes(), value.as_bytes()),
            }

            part.items += 1;
            if mode == Mode::Select {
                stored::write(&mut part.body, &line);
            }
        }
        part
    }

    fn walk_series<'c>(
        &self,
        frame: FrameFields<'_>,
        sender: u64,
        mode: Mode,
        choose: &mut dyn FnMut(&Stored<'_>) -> Choice<'c>,
    ) -> Part {
        let mut part = Part::default();
        for encoded in all(self.raw, write_request::TIMESERIES) {
            let form = Form::Series(SeriesRecord { frame, encoded, labels: SeriesLabels::AsReceived });
            let choice = choose(&Stored { form, sender });
            if mode == Mode::Select && !matches!(choice, Choice::Drop) {
                part.items += series::samples(encoded);
                put_bytes(&mut part.body, write_request::TIMESERIES, encoded);
            }
        }
        part
    }

    fn walk_otlp<'c>(
        &self,
        signal: StageSignal,
        sender: u64,
        mode: Mode,
        choose: &mut dyn FnMut(&Stored<'_>) -> Choice<'c>,
    ) -> Result<Part, EditError> {
        let frame = FrameFields::of(self.source, self.intake_meta);
        let mut part = Part::default();
        let mut enrichments = Vec::new();
        for (at, content) in all(self.raw, request::RESOURCE_GROUPS).enumerate() {
            let shared = GroupContext::of(signal, frame, content, self.intake_meta.resources.of(at));
            let sender = hash_parts(sender, [shared.resource, shared.enrichment]);
            let items_before = part.items;
            let edited = walk(shared, &mut |record| {
                let stored = Stored { form: Form::Otlp(record), sender: hash_parts(sender, [record.shared.scope]) };
                // A later oneof variant of its metric replaces this point, so it is neither visited nor counted.
                if !record.is_effective {
                    return Ok(FieldEdit::Keep);
                }
                let edit = match choose(&stored) {
                    Choice::Drop => return Ok(FieldEdit::Drop),
                    Choice::Keep => FieldEdit::Keep,
                    Choice::Add(name, value) => {
                        let mut content = record.content.to_vec();
                        attributes::append(&mut content, record.attributes(), name, value);
                        FieldEdit::Put(content)
                    }
                };
                part.items += 1;
                Ok(edit)
            })?;
            if mode == Mode::Select && part.items > items_before {
                let content = if let EditResult::New(new) = &edited { new } else { content };
                put_bytes(&mut part.body, request::RESOURCE_GROUPS, content);
                enrichments.push(shared.enrichment.into());
            }
        }
        if mode == Mode::Select && !self.intake_meta.resources.is_empty() {
            part.resources = otlp::enrichment_table(&enrichments);
        }
        Ok(part)
    }
}

/// Hashes the parts in order, each with the previous hash as its seed.
fn hash_parts<'a>(seed: u64, parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    parts.into_iter().fold(seed, |hash, part| xxh3_64_with_seed(part, hash))
}

/// With `ignores_digits`, `took 5 ms` and `took 120 ms` have the same hash.
fn hash_text(seed: u64, text: &[u8], ignores_digits: bool) -> u64 {
    if ignores_digits {
        hash_parts(seed, text.split(u8::is_ascii_digit).filter(|part| !part.is_empty()))
    } else {
        hash_parts(seed, [text])
    }
}

/// The encoded parts of a record, for the readers that measure it.
pub enum Encoding<'a> {
    /// For a span or a data point, `record` is that.
    Otlp(RecordParts<'a>),
    Line(&'a record::Record<'a>),
    Series(&'a [u8]),
}

impl Stored<'_> {
    pub fn encoding(&self) -> Encoding<'_> {
        match &self.form {
            Form::Otlp(RecordView { content, shared, .. }) => Encoding::Otlp(RecordParts {
                resource: shared.resource,
                pod_attributes: shared.enrichment,
                scope: shared.scope,
                record: content,
            }),
            Form::Line(_, line) => Encoding::Line(line),
            Form::Series(record) => Encoding::Series(record.encoded),
        }
    }

    pub fn record(&self) -> &dyn Record {
        match &self.form {
            Form::Otlp(record) => *record,
            Form::Line(record, _) => record,
            Form::Series(record) => record,
        }
    }

    /// Returns the number of records that it counts as, which is that of the samples for a series.
    pub fn items(&self) -> u32 {
        if let Form::Series(record) = &self.form { series::samples(record.encoded) } else { 1 }
    }

    /// Returns the size of a log record's text and attributes, or the encoded size of any other record.
    pub fn bytes(&self) -> usize {
        match &self.form {
            Form::Otlp(record) if record.shared.signal == StageSignal::Logs => {
                let body = last(record.content, log_record::BODY);
                let text = model::wire::only_bytes(body, model::proto::otlp::any_value::STRING_VALUE).unwrap_or(body);
                text.len() + all(record.content, log_record::ATTRIBUTES).map(<[u8]>::len).sum::<usize>()
            }
            Form::Otlp(record) => record.content.len(),
            Form::Line(_, line) => {
                line.text.len() + line.metadata.pairs().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            }
            Form::Series(record) => record.encoded.len(),
        }
    }

    /// Returns the number of series that a data point or a series is in Prometheus.
    pub fn series(&self) -> usize {
        match &self.form {
            // Each bound has eight bytes. There is a bucket for each, a last one, a count and a sum.
            Form::Otlp(point) if point.data == metric::HISTOGRAM => {
                last(point.content, histogram_data_point::EXPLICIT_BOUNDS).len() / 8 + 3
            }
            // There is a series for each quantile, a count and a sum.
            Form::Otlp(point) if point.data == metric::SUMMARY => all(point.content, QUANTILE_VALUES).count() + 2,
            _ => 1,
        }
    }

    /// Returns the own time of a log record in Unix nanoseconds, or 0 if it has none.
    pub fn time_ns(&self) -> u64 {
        let time = |field| match self.record().field(field, &Arena::default()) {
            Ok(Value::Int(ns @ 1..)) => Some(ns as u64),
            _ => None,
        };
        time(Field::LogTime).or_else(|| time(Field::ObservedTime)).unwrap_or(0)
    }

    /// Returns a hash that equal log records share whatever their times, trace IDs and flags are, and so do the samples
    /// of one series. `ignores_digits` applies to the text and the attributes of the record itself.
    pub fn identity(&self, ignores_digits: bool) -> u64 {
        match &self.form {
            Form::Line(_, line) => self.line_identity(line, ignores_digits),
            Form::Otlp(record) => self.otlp_identity(record, ignores_digits),
            // Adding the hashes makes the order of the labels irrelevant.
            Form::Series(record) => all(record.encoded, time_series::LABELS).map(xxh3_64).fold(0, u64::wrapping_add),
        }
    }

    fn line_identity(&self, line: &record::Record<'_>, ignores_digits: bool) -> u64 {
        let stream = line.stream.map_or("", |stream| stream.name());
        let own = [stream, line.parsed_level.unwrap_or_default()].map(str::as_bytes);
        let mut seed = hash_parts(self.sender, own.into_iter().chain([line.labels.as_bytes()]));
        for (name, value) in line.metadata.pairs() {
            seed = hash_text(hash_parts(seed, [name]), value, ignores_digits);
        }
        hash_text(seed, &line.text, ignores_digits)
    }

    fn otlp_identity(&self, record: &RecordView<'_>, ignores_digits: bool) -> u64 {
        let mut seed = self.sender;
        if ignores_digits {
            self.attributes(&mut |name, value| seed = hash_text(hash_parts(seed, [name]), value, ignores_digits));
        } else {
            seed = hash_parts(seed, all(record.content, record.attributes()));
        }

        match record.shared.signal {
            StageSignal::Logs => {
                let arena = Arena::default();
                let text = |field| record.field(field, &arena).and_then(|it| it.to_text(&arena));
                let [level, body] = [Field::LogLevel, Field::Body].map(|it| text(it).unwrap_or(record.content));
                let event_name = last(record.content, log_record::EVENT_NAME);
                hash_text(hash_parts(seed, [level, event_name]), body, ignores_digits)
            }
            StageSignal::Traces => hash_parts(seed, [record.content]),
            StageSignal::Metrics => hash_parts(seed, [last(record.metric, metric::NAME)]),
        }
    }

    /// Calls `visit` with the attributes or the metadata of the record itself, or with the labels of a series.
    pub fn attributes(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        let arena = Arena::default();
        match &self.form {
            Form::Line(_, line) => {
                for (name, value) in line.labels.pairs().chain(line.metadata.pairs()) {
                    visit(name, value);
                }
            }
            Form::Series(record) => {
                let labels = all(record.encoded, time_series::LABELS);
                let pairs = labels.map(|pair| (last(pair, label::NAME), last(pair, label::VALUE)));
                for (name, value) in pairs.filter(|(name, _)| *name != NAME.as_bytes()) {
                    visit(name, value);
                }
            }
            Form::Otlp(record) => {
                let own = Map::Encoded(record.content, record.attributes()).pairs(&arena).unwrap_or_default();
                for (name, value) in own {
                    visit(name, value.to_text(&arena).unwrap_or_default());
                }
                // In Prometheus, this attribute of the resource becomes a label of each series.
                let instance = record.entry(Field::ResourceAttributes, b"service.instance.id", &arena);
                if let (StageSignal::Metrics, Ok(Some(Value::Text(instance)))) = (record.shared.signal, instance) {
                    visit(b"instance", instance);
                }
            }
        }
    }
}
