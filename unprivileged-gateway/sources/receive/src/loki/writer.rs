//! Encodes the entries of a push as stored records, in one buffer of fixed capacity.
//!
//! Streams with the same labels are merged, because many logging libraries send each entry as a stream of its own.
//! A *group* holds the entries of such streams, and a *part* is a run of its records that are adjacent in the buffer.
//! The streams A, B, A thus give two groups, of which the first has two parts.
//!
//! The decoder calls [`Writer::begin_stream`], and then for each entry [`Writer::metadata`] before [`Writer::entry`].
//! Once the capacity is exceeded, the writer is *full*: it writes nothing more, and [`Writer::finish`] has no result.

use super::labels::{LEVEL_NAMES, LabelCache, LabelError, StreamLabels};
use bytes::Bytes;
use config::TimeSource;
use logs::level::{self, LEVELS};
use logs::record::{Record, stored};
use model::envelope::LABELS_BYTES_MAX;
use model::labels::LabelsBuilder;
use model::otlp::{is_possible_time, unit_of_time};
use process::Pairs;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of pairs in the structured metadata of an entry. It is twice Loki's default limit.
pub(super) const METADATA_PAIRS_MAX: usize = 256;
/// The metadata that keeps a time that could not be read, or cannot be true.
const ORIGINAL_TIME: &[u8] = b"original_timestamp";
const ORIGINAL_TIME_BYTES_MAX: usize = 64;
/// An upper bound of the size of a stored record without its text and metadata.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// The estimated memory of a frame without its labels and records.
const FRAME_OVERHEAD_BYTES: usize = 768;
/// The estimated memory for each run of entries of a stream.
const PART_OVERHEAD_BYTES: usize = 128;

/// The reason why an entry is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flaw {
    InvalidLabels,
    LabelLimit,
    MetadataLimit,
    Malformed,
}

impl Flaw {
    /// Returns the value of the `reason` label.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Flaw::InvalidLabels => "invalid_label",
            Flaw::LabelLimit => "label_limit",
            Flaw::MetadataLimit => "metadata_limit",
            Flaw::Malformed => "malformed",
        }
    }
}

#[derive(Debug)]
pub(super) struct Skipped {
    pub(super) count: u32,
    /// The position and the problem of the first such entry.
    pub(super) first: String,
}

/// The time of an entry as its sender wrote it.
#[derive(Clone, Copy)]
pub(super) enum SenderTime<'a> {
    /// The time in Unix nanoseconds.
    At(u64),
    /// The text of a time that is invalid. It is empty if the entry has none.
    Unusable(&'a [u8]),
}

pub(super) struct Decoded {
    pub(super) streams: Vec<Stream>,
    /// The number of entries that `relabel` has dropped.
    pub(super) dropped: u32,
    pub(super) skipped: BTreeMap<Flaw, Skipped>,
    /// Whether an entry got another time because its own was unusable.
    pub(super) is_repaired: bool,
    /// The memory that this value and its frames need.
    pub(super) bytes: usize,
}

pub(super) struct Stream {
    pub(super) labels: Pairs,
    pub(super) parts: Vec<Bytes>,
    pub(super) entries: u32,
}

/// The place of an entry in a request. Both numbers count from 1, and an entry number of 0 stands for the whole stream.
#[derive(Clone, Copy, Default)]
struct Position {
    stream: usize,
    entry: usize,
}

/// The entries with one label set.
struct Group {
    labels: Arc<StreamLabels>,
    parts: Vec<Range<usize>>,
    entries: u32,
}

pub(super) struct Writer<'a> {
    cache: &'a LabelCache,
    time: TimeSource,
    received_at: u64,
    pub(super) flags_times_of_receipt: bool,
    out: Vec<u8>,
    /// The maximum of the length of `out` plus `overhead`.
    capacity: usize,
    /// The estimated memory of the groups and parts, apart from their records in `out`.
    overhead: usize,
    is_full: bool,
    groups: Vec<Group>,
    /// The index in `groups` for each text of labels.
    by_text: HashMap<&'a [u8], usize>,
    /// The group of the current stream, or the reason why its entries are skipped.
    current: Result<usize, (Flaw, String)>,
    /// The numbers of the current stream and of its current entry, counted from 1.
    position: Position,
    /// The fields of the current entry. Its metadata keeps its allocation from one entry to the next.
    record: Record<'static>,
    metadata_pairs: usize,
    /// The number of entries in `out`.
    written: u64,
    dropped: u32,
    skipped: BTreeMap<Flaw, Skipped>,
    is_repaired: bool,
}

impl<'a> Writer<'a> {
    pub(super) fn new(cache: &'a LabelCache, time: TimeSource, received_at: u64, capacity: usize) -> Writer<'a> {
        Writer {
            cache,
            time,
            received_at,
            flags_times_of_receipt: false,
            out: Vec::with_capacity(capacity),
            capacity,
            overhead: 0,
            is_full: false,
            groups: Vec::new(),
            by_text: HashMap::new(),
            current: Err((Flaw::Malformed, String::new())),
            position: Position::default(),
            record: Record::default(),
            metadata_pairs: 0,
            written: 0,
            dropped: 0,
            skipped: BTreeMap::new(),
            is_repaired: false,
        }
    }

    /// Begins a stream whose labels the sender has written as `text`. `parse` reads that text.
    pub(super) fn begin_stream(&mut self, text: &'a [u8], parse: impl FnOnce() -> Result<LabelsBuilder, String>) {
        self.position = Position { stream: self.position.stream + 1, entry: 0 };
        if self.is_full {
            return;
        }
        if let Some(&group) = self.by_text.get(text) {
            self.current = Ok(group);
            return;
        }
        match self.cache.get(text, parse) {
            Ok(labels) => self.begin_group(text, labels),
            Err(error) => self.current = Err(flaw_of_labels(error)),
        }
    }

    /// Adds the group for labels that are new in this push, and makes it the current one.
    fn begin_group(&mut self, text: &'a [u8], labels: Arc<StreamLabels>) {
        // The frame has a copy of the labels.
        self.overhead += FRAME_OVERHEAD_BYTES + 2 * labels.bytes;
        self.is_full = self.out.len() + self.overhead > self.capacity;

        let group = self.groups.len();
        self.by_text.insert(text, group);
        self.groups.push(Group { labels, parts: Vec::new(), entries: 0 });
        self.current = Ok(group);
    }

    /// Skips a stream whose entries cannot be found. It counts as one entry.
    pub(super) fn skip_stream(&mut self, why: &str) {
        self.position = Position { stream: self.position.stream + 1, entry: 0 };
        count_skipped(&mut self.skipped, self.position, Flaw::Malformed, why);
    }

    pub(super) fn skip_entry(&mut self, why: &str) {
        self.position.entry += 1;
        count_skipped(&mut self.skipped, self.position, Flaw::Malformed, why);
        self.reset_entry();
    }

    /// Adds structured metadata to the next entry.
    ///
    /// The level and the IDs of a trace have their own fields in a record, from which a Loki destination writes the
    /// same pairs again.
    #[inline]
    pub(super) fn metadata(&mut self, name: &[u8], value: &[u8]) {
        self.metadata_pairs += 1;
        let record = &mut self.record;
        if name == b"detected_level"
            && let Some(level) = LEVELS.iter().find(|level| level.as_bytes() == value)
        {
            record.parsed_level = Some(level);
        } else if name == b"trace_id"
            && let Some(id) = id(value)
        {
            record.trace_id = Some(id);
        } else if name == b"span_id"
            && let Some(id) = id(value)
        {
            record.span_id = Some(id);
        } else if self.metadata_pairs <= METADATA_PAIRS_MAX {
            if record.parsed_level.is_none() && LEVEL_NAMES.iter().any(|known| known.as_bytes() == name) {
                record.parsed_level = level::of_value(value);
            }
            record.metadata.set(name, value);
        }
    }

    /// Adds an entry to the current stream.
    #[inline]
    pub(super) fn entry(&mut self, time: SenderTime<'_>, line: &[u8]) {
        self.position.entry += 1;
        if self.is_full {
            self.reset_entry();
            return;
        }
        match &self.current {
            Err((flaw, why)) => count_skipped(&mut self.skipped, Position { entry: 0, ..self.position }, *flaw, why),
            // A stream has no labels if `relabel` has dropped it.
            Ok(group) if self.groups[*group].labels.pairs.is_none() => self.dropped += 1,
            Ok(_) if self.metadata_pairs > METADATA_PAIRS_MAX => {
                let why = format!("the structured metadata has more than {METADATA_PAIRS_MAX} pairs");
                count_skipped(&mut self.skipped, self.position, Flaw::MetadataLimit, &why);
            }
            Ok(group) => self.write(*group, time, line),
        }
        self.reset_entry();
    }

    /// Returns the time with which the current entry is stored. A time that is replaced is kept in its metadata.
    #[inline]
    fn repair_time(&mut self, time: SenderTime<'_>) -> u64 {
        // Loki discards an entry that has the time and the text of another, so each one gets its own nanosecond.
        let receipt = self.received_at + self.written;
        if self.time == TimeSource::Receipt {
            return receipt;
        }
        match time {
            SenderTime::At(at) if is_possible_time(at, self.received_at) || telemetry::kernel_clock::is_doubted() => at,
            SenderTime::At(at) => {
                self.record.metadata.set(ORIGINAL_TIME, at.to_string().as_bytes());
                self.is_repaired = true;
                // The sender may have used a larger unit than nanoseconds. The added nanoseconds keep entries apart
                // as above, and stay below one such unit.
                unit_of_time(at, self.received_at).map_or(receipt, |unit| at * unit + self.written % unit)
            }
            SenderTime::Unusable([]) => receipt,
            SenderTime::Unusable(text) => {
                self.record.metadata.set(ORIGINAL_TIME, &text[..text.len().min(ORIGINAL_TIME_BYTES_MAX)]);
                self.is_repaired = true;
                receipt
            }
        }
    }

    #[inline]
    fn write(&mut self, group: usize, time: SenderTime<'_>, line: &[u8]) {
        let at = self.repair_time(time);
        let group = &mut self.groups[group];
        let start = self.out.len();
        if group.parts.last().is_none_or(|part| part.end != start) {
            self.overhead += PART_OVERHEAD_BYTES;
            group.parts.push(start..start);
        }
        let bytes = RECORD_OVERHEAD_BYTES + self.record.metadata.as_bytes().len() + line.len();
        self.is_full = start + bytes + self.overhead > self.capacity;
        if self.is_full {
            return;
        }

        let Some(part) = group.parts.last_mut() else { return };
        let record = Record {
            at,
            has_time_of_receipt: self.flags_times_of_receipt && at == self.received_at + self.written,
            text: Cow::Borrowed(line),
            parsed_level: self.record.parsed_level.or(group.labels.level),
            trace_id: self.record.trace_id,
            span_id: self.record.span_id,
            metadata: self.record.metadata.borrowed(),
            ..Record::default()
        };
        stored::write(&mut self.out, &record);
        part.end = self.out.len();
        group.entries += 1;
        self.written += 1;
    }

    #[inline]
    fn reset_entry(&mut self) {
        let record = &mut self.record;
        record.metadata.clear();
        record.parsed_level = None;
        record.trace_id = None;
        record.span_id = None;
        self.metadata_pairs = 0;
    }

    /// Returns `None` if the capacity was too small.
    pub(super) fn finish(self) -> Option<Decoded> {
        if self.is_full {
            return None;
        }
        let Writer { out, overhead, groups, dropped, skipped, is_repaired, .. } = self;
        let out = Bytes::from(out);
        let mut streams = Vec::new();
        for Group { labels, parts, entries } in groups {
            if entries > 0
                && let Some(labels) = labels.pairs.clone()
            {
                let parts = parts.into_iter().map(|part| out.slice(part)).collect();
                streams.push(Stream { labels, parts, entries });
            }
        }
        Some(Decoded { streams, dropped, skipped, is_repaired, bytes: out.len() + overhead })
    }
}

fn flaw_of_labels(error: LabelError) -> (Flaw, String) {
    match error {
        LabelError::Invalid(why) => (Flaw::InvalidLabels, format!("invalid labels: {why}")),
        LabelError::TooLarge => (Flaw::LabelLimit, format!("the labels have more than {LABELS_BYTES_MAX} bytes")),
    }
}

#[cold]
fn count_skipped(skipped: &mut BTreeMap<Flaw, Skipped>, position: Position, flaw: Flaw, why: &str) {
    let Position { stream, entry } = position;
    let first = || match entry {
        0 => format!("stream {stream}: {why}"),
        _ => format!("stream {stream}, entry {entry}: {why}"),
    };
    skipped.entry(flaw).or_insert_with(|| Skipped { count: 0, first: first() }).count += 1;
}

/// Reads an ID, unless writing it again would give another text.
fn id<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let mut id = [0; N];
    for (byte, [high, low]) in id.iter_mut().zip(text.as_chunks().0) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    (text.len() == 2 * N && id != [0; N]).then_some(id)
}
