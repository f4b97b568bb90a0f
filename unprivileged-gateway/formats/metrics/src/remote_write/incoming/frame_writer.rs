//! Checks the series of a request one at a time and writes them in the form of protocol 1.0.

use super::super::{ItemCounts, Protocol};
use super::{Decoded, Flaw, HISTOGRAM_BYTES_MAX, Overflow, Skipped};
use crate::series::{
    Family, Histogram, SERIES_BYTES_MAX, SERIES_LABELS_MAX, Type, double, put_exemplar, put_family, put_label, varint,
};
use model::labels::NAME;
use model::proto::remote_write::{exemplar, histogram, sample, time_series, write_request};
use model::proto::remote_write_v2;
use model::wire::{self, Fields, Value, WireError};

/// A series with more samples, histograms and exemplars is written as several entries, since delivery never splits one.
const ENTRY_POINTS_MAX: usize = 1_000;
/// The maximum size of the keys, lengths and numbers around an entry, an exemplar or a family.
const FRAMING_BYTES: usize = 32;
/// The memory that a remembered name or family needs.
const NAME_BYTES: usize = 2 * size_of::<&str>();
const FAMILY_BYTES: usize = 2 * size_of::<(&str, Family<'_>)>();
/// The maximum number of characters of a metric name that an error message quotes.
const NAME_SHOWN_MAX: usize = 100;

type Labels<'a> = Vec<(&'a str, &'a str)>;

/// The reason why a series or a part of it is not written.
enum Failure {
    Invalid(Flaw, &'static str),
    Overflow,
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Failure {
        Failure::Invalid(Flaw::Malformed, error.text())
    }
}

impl From<Overflow> for Failure {
    fn from(Overflow: Overflow) -> Failure {
        Failure::Overflow
    }
}

/// A field of a series. The two protocols number them differently.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Labels,
    Sample,
    Exemplar,
    Histogram,
    Metadata,
    /// Early drafts of 2.0 had one start time for the whole series.
    StartTime,
    Unknown,
}

impl Field {
    fn of(protocol: Protocol, number: u32) -> Field {
        match (protocol, number) {
            (_, time_series::LABELS) => Field::Labels,
            (_, time_series::SAMPLES) => Field::Sample,
            (Protocol::One, time_series::EXEMPLARS) | (Protocol::Two, remote_write_v2::time_series::EXEMPLARS) => {
                Field::Exemplar
            }
            (Protocol::One, time_series::HISTOGRAMS) | (Protocol::Two, remote_write_v2::time_series::HISTOGRAMS) => {
                Field::Histogram
            }
            (Protocol::Two, remote_write_v2::time_series::METADATA) => Field::Metadata,
            (Protocol::Two, remote_write_v2::time_series::CREATED_TIMESTAMP) => Field::StartTime,
            _ => Field::Unknown,
        }
    }
}

/// The data that applies to all points of a series.
#[derive(Default)]
struct Header<'a> {
    labels: Labels<'a>,
    /// An upper bound of the encoded size of the labels.
    label_bytes: usize,
    metadata: &'a [u8],
    start_ms: u64,
}

impl<'a> Header<'a> {
    fn name(&self) -> Option<&'a str> {
        self.labels.iter().find(|(label, _)| *label == NAME).map(|(_, name)| *name)
    }
}

pub(super) struct FrameWriter<'a> {
    protocol: Protocol,
    /// A symbol that is not UTF-8 is `None`.
    symbols: Vec<Option<&'a str>>,
    /// The remaining capacity in bytes.
    remaining: usize,
    decoded: Decoded<'a>,
    /// This buffer is reused between series to avoid allocations.
    labels: Labels<'a>,
}

impl<'a> FrameWriter<'a> {
    pub(super) fn new(protocol: Protocol, symbols: Vec<Option<&'a str>>, capacity: usize) -> FrameWriter<'a> {
        let decoded = Decoded { body: Vec::with_capacity(capacity), ..Decoded::default() };
        FrameWriter { protocol, symbols, remaining: capacity, decoded, labels: Vec::new() }
    }

    pub(super) fn finish(mut self) -> Decoded<'a> {
        let Decoded { body, families, written, .. } = &mut self.decoded;
        let mut sorted: Vec<&Family<'_>> = families.values().collect();
        sorted.sort_unstable_by_key(|family| family.name);
        for family in &sorted {
            put_family(body, family.name, family.kind, family.help, family.unit);
        }
        written.families = sorted.len() as u32;
        body.shrink_to_fit();
        self.decoded
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Overflow> {
        self.remaining = self.remaining.checked_sub(bytes).ok_or(Overflow)?;
        Ok(())
    }

    pub(super) fn series(&mut self, series: &'a [u8]) -> Result<(), Overflow> {
        let mut header = Header { labels: std::mem::take(&mut self.labels), ..Header::default() };
        header.labels.clear();
        let outcome = self.read_header(series, &mut header).and_then(|()| Ok(self.put_points(series, &header)?));
        match outcome {
            Ok(()) => {}
            Err(Failure::Overflow) => return Err(Overflow),
            Err(Failure::Invalid(flaw, why)) => {
                let fields = Fields(series).flatten().map(|(number, _)| Field::of(self.protocol, number));
                let records = fields.filter(|field| matches!(field, Field::Sample | Field::Histogram)).count();
                // A series that cannot be read, or that has only exemplars, counts as one record.
                self.skip(flaw, records.max(1) as u32, why, &header);
            }
        }
        self.labels = header.labels;
        Ok(())
    }

    fn skip(&mut self, flaw: Flaw, count: u32, why: &str, header: &Header<'_>) {
        let first = || match header.name() {
            Some(name) => format!("{why} (metric {:?})", name.chars().take(NAME_SHOWN_MAX).collect::<String>()),
            None => why.to_owned(),
        };
        self.decoded.skipped.entry(flaw).or_insert_with(|| Skipped { count: 0, first: first() }).count += count;
    }

    fn read_header(&mut self, series: &'a [u8], header: &mut Header<'a>) -> Result<(), Failure> {
        let mut name_of_label = None;
        for field in Fields(series) {
            let (number, value) = field?;
            match Field::of(self.protocol, number) {
                Field::Labels => self.read_labels(value, &mut name_of_label, &mut header.labels)?,
                Field::Metadata => header.metadata = content(value)?,
                Field::StartTime => header.start_ms = varint(value).unwrap_or(0),
                Field::Sample | Field::Exemplar | Field::Histogram | Field::Unknown => {}
            }
        }
        header.label_bytes = self.finish_labels(&mut header.labels, name_of_label)?;
        header.name().map(drop).ok_or(Failure::Invalid(Flaw::NoName, "a series has no label __name__"))
    }

    /// Reads a labels field of a series or an exemplar. `name` holds a name whose value is in a later field.
    fn read_labels(
        &self,
        field: Value<'a>,
        name: &mut Option<&'a str>,
        labels: &mut Labels<'a>,
    ) -> Result<(), Failure> {
        let mut reference = |number| {
            let text = self.symbol(number)?;
            match name.take() {
                Some(name) => return add_label(labels, name, text),
                None => *name = Some(text),
            }
            Ok(())
        };
        match (self.protocol, field) {
            (Protocol::Two, Value::Varint(number)) => reference(number),
            (Protocol::Two, Value::Bytes(mut packed)) => {
                while !packed.is_empty() {
                    reference(wire::varint(&mut packed)?)?;
                }
                Ok(())
            }
            (Protocol::One, Value::Bytes(label)) => match super::super::read_label(label) {
                Ok((name, value)) => add_label(labels, name, value),
                Err(WireError::Text) => Err(NOT_UTF8),
                Err(error) => Err(error.into()),
            },
            _ => Err(WireError::Type.into()),
        }
    }

    fn symbol(&self, number: u64) -> Result<&'a str, Failure> {
        match usize::try_from(number).ok().and_then(|at| self.symbols.get(at)) {
            Some(text) => text.ok_or(NOT_UTF8),
            None => Err(Failure::Invalid(Flaw::Label, "a label refers to a symbol that is not in the request")),
        }
    }

    /// Sorts and validates the labels, and charges their encoded size to the capacity. Returns that size.
    fn finish_labels(&mut self, labels: &mut Labels<'a>, unpaired: Option<&str>) -> Result<usize, Failure> {
        if unpaired.is_some() {
            return Err(Failure::Invalid(Flaw::Label, "the number of label references is odd"));
        }
        if labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > SERIES_BYTES_MAX {
            return Err(Failure::Invalid(Flaw::LabelLimit, "the labels are too long"));
        }
        let encoded = |texts: usize| texts + 3 + 3 * wire::varint_len(texts as u64 + 8);
        let bytes = labels.iter().map(|(name, value)| encoded(name.len() + value.len())).sum();
        self.spend(bytes)?;
        if !labels.is_sorted_by(|a, b| a.0 < b.0) {
            labels.sort_unstable_by_key(|(name, _)| *name);
            if labels.windows(2).any(|pair| pair[0].0 == pair[1].0) {
                return Err(Failure::Invalid(Flaw::DuplicateLabel, "a label occurs twice"));
            }
        }
        Ok(bytes)
    }

    fn put_points(&mut self, series: &'a [u8], header: &Header<'a>) -> Result<(), Overflow> {
        let mut written = ItemCounts::default();
        let mut points = 0;
        let mut entry = self.open_entry(header)?;
        for (number, value) in Fields(series).flatten() {
            let field = Field::of(self.protocol, number);
            if !matches!(field, Field::Sample | Field::Exemplar | Field::Histogram) {
                continue;
            }
            if points == ENTRY_POINTS_MAX {
                wire::close(&mut self.decoded.body, entry.content_at);
                self.spend(header.label_bytes)?;
                entry = self.open_entry(header)?;
                points = 0;
            }
            let (outcome, count, flaw) = match field {
                Field::Sample => (self.put_sample(value, header), &mut written.samples, Flaw::Malformed),
                Field::Histogram => (self.put_histogram(value, header), &mut written.histograms, Flaw::Histogram),
                _ => (self.put_exemplar(value), &mut written.exemplars, Flaw::Exemplar),
            };
            match outcome {
                Ok(()) => {
                    *count += 1;
                    points += 1;
                }
                Err(Failure::Invalid(_, why)) => self.skip(flaw, 1, why, header),
                Err(Failure::Overflow) => return Err(Overflow),
            }
        }
        match points {
            0 => self.decoded.body.truncate(entry.at),
            _ => wire::close(&mut self.decoded.body, entry.content_at),
        }
        self.decoded.written += written;
        match header.name().filter(|_| written.items() > 0) {
            Some(name) => self.describe(name, header.metadata, written.histograms > 0),
            None => Ok(()),
        }
    }

    fn open_entry(&mut self, header: &Header<'_>) -> Result<OpenEntry, Overflow> {
        // This covers a key and the longest possible length.
        self.spend(6)?;
        let body = &mut self.decoded.body;
        let entry = OpenEntry { at: body.len(), content_at: wire::open(body, write_request::TIMESERIES) };
        for (name, value) in &header.labels {
            put_label(body, name, value);
        }
        Ok(entry)
    }

    fn put_sample(&mut self, sample: Value<'_>, header: &Header<'_>) -> Result<(), Failure> {
        let sample = content(sample)?;
        let mut has_start = false;
        for field in Fields(sample) {
            match field? {
                (sample::VALUE, value) => drop(double(value)?),
                (sample::TIMESTAMP, value) => drop(varint(value)?),
                (sample::START_TIMESTAMP, value) => has_start = varint(value)? != 0,
                _ => {}
            }
        }
        let start_ms = if has_start { 0 } else { header.start_ms };
        Ok(self.put_point(time_series::SAMPLES, sample, sample::START_TIMESTAMP, start_ms)?)
    }

    fn put_histogram(&mut self, histogram: Value<'_>, header: &Header<'_>) -> Result<(), Failure> {
        let invalid = |why| Failure::Invalid(Flaw::Histogram, why);
        let raw = content(histogram)?;
        if raw.len() > HISTOGRAM_BYTES_MAX {
            return Err(invalid("a histogram is larger than 256 KiB"));
        }
        let histogram = Histogram::read(raw).map_err(|malformed| invalid(malformed.what))?;
        histogram.check().map_err(invalid)?;
        let start_ms = if histogram.began_ms.is_some() { 0 } else { header.start_ms };
        Ok(self.put_point(time_series::HISTOGRAMS, raw, histogram::START_TIMESTAMP, start_ms)?)
    }

    /// Copies a sample or a histogram, and adds a start time as `start_field` unless it is 0.
    fn put_point(&mut self, field: u32, raw: &[u8], start_field: u32, start_ms: u64) -> Result<(), Overflow> {
        let key = u64::from(start_field) << 3 | u64::from(wire::VARINT);
        let added = if start_ms == 0 { 0 } else { wire::varint_len(key) + wire::varint_len(start_ms) };
        let length = raw.len() + added;
        self.spend(1 + wire::varint_len(length as u64) + length)?;
        let body = &mut self.decoded.body;
        body.push(wire::len_key(field));
        wire::put_varint(body, length as u64);
        body.extend_from_slice(raw);
        if added > 0 {
            wire::put_varint(body, key);
            wire::put_varint(body, start_ms);
        }
        Ok(())
    }

    fn put_exemplar(&mut self, exemplar: Value<'a>) -> Result<(), Failure> {
        let mut labels = Vec::new();
        let mut name_of_label = None;
        let mut at_ms = 0;
        let mut value = 0.0;
        for field in Fields(content(exemplar)?) {
            match field? {
                (exemplar::LABELS, field) => self.read_labels(field, &mut name_of_label, &mut labels)?,
                (exemplar::VALUE, field) => value = double(field)?,
                (exemplar::TIMESTAMP, field) => at_ms = varint(field)? as i64,
                _ => {}
            }
        }
        let mut encoded = Vec::with_capacity(self.finish_labels(&mut labels, name_of_label)?);
        self.spend(FRAMING_BYTES)?;
        for (name, value) in &labels {
            put_label(&mut encoded, name, value);
        }
        put_exemplar(&mut self.decoded.body, &encoded, at_ms, value);
        Ok(())
    }

    /// Records the name of a series or, in protocol 2, its metadata. Malformed metadata is ignored.
    fn describe(&mut self, name: &'a str, metadata: &[u8], is_native: bool) -> Result<(), Overflow> {
        if self.protocol == Protocol::One {
            return if self.decoded.names.insert(name) { self.spend(NAME_BYTES) } else { Ok(()) };
        }
        let mut family = Family { name, kind: Type::Unknown, help: "", unit: "" };
        for field in Fields(metadata).flatten() {
            match field {
                (remote_write_v2::metadata::TYPE, Value::Varint(kind)) => family.kind = Type::of_number(kind),
                (remote_write_v2::metadata::HELP_REF, Value::Varint(help)) => {
                    family.help = self.symbol(help).unwrap_or_default()
                }
                (remote_write_v2::metadata::UNIT_REF, Value::Varint(unit)) => {
                    family.unit = self.symbol(unit).unwrap_or_default()
                }
                _ => {}
            }
        }
        if matches!(family.kind, Type::Histogram | Type::GaugeHistogram | Type::Summary) && !is_native {
            family.name = ["_bucket", "_count", "_sum"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        }
        let is_empty = family.kind == Type::Unknown && family.help.is_empty() && family.unit.is_empty();
        if is_empty { Ok(()) } else { self.add_family(family) }
    }

    pub(super) fn metadata_v1(&mut self, metadata: &'a [u8]) -> Result<(), Overflow> {
        crate::series::read_family(metadata).map_or(Ok(()), |family| self.add_family(family))
    }

    /// The first metadata entry of a family wins.
    fn add_family(&mut self, family: Family<'a>) -> Result<(), Overflow> {
        if !family.name.is_empty() && !self.decoded.families.contains_key(family.name) {
            self.spend(FAMILY_BYTES + FRAMING_BYTES + family.name.len() + family.help.len() + family.unit.len())?;
            self.decoded.families.insert(family.name, family);
        }
        Ok(())
    }
}

/// The offsets of an unfinished `prometheus.TimeSeries` and of its content.
struct OpenEntry {
    at: usize,
    content_at: usize,
}

const NOT_UTF8: Failure = Failure::Invalid(Flaw::Label, "a label is not valid UTF-8");

fn content(value: Value<'_>) -> Result<&[u8], WireError> {
    if let Value::Bytes(content) = value { Ok(content) } else { Err(WireError::Type) }
}

/// As in Prometheus, a label with an empty value is treated as absent.
fn add_label<'a>(labels: &mut Labels<'a>, name: &'a str, value: &'a str) -> Result<(), Failure> {
    if value.is_empty() {
        Ok(())
    } else if name.is_empty() {
        Err(Failure::Invalid(Flaw::Label, "a label has no name"))
    } else if labels.len() >= SERIES_LABELS_MAX {
        Err(Failure::Invalid(Flaw::LabelLimit, "a series has too many labels"))
    } else {
        labels.push((name, value));
        Ok(())
    }
}
