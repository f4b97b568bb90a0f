//! Converts one log record to one entry in a single pass. This is the hottest function of the gateway.
//!
//! Fields are written in input order. Only those that belong elsewhere (times, severity, IDs) are kept as slices. Data
//! that all records of a scope share is rendered in advance and copied. Only the output is allocated.
//!
//! Limitation: duplicates cannot be resolved in one pass. Such a record fails with [`EncodeError::DuplicateField`], and
//! the slower [`super::duplicate_fields`] encodes it again.

use super::Limits;
use super::distinct_times::LineHash;
use super::metadata::{Bits, MetadataLevel, NameCache, Pair, lone_string, plain_pair};
use super::severity::{FieldNames, Severities};
use model::any_value::{Any, EncodeError, text};
use model::hex;
use model::proto::google::timestamp;
use model::proto::loki::{entry_adapter, label_pair_adapter, stream_adapter};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value, WireError, close, len_key, open, put_bytes, put_varint, varint_key, varint_len};

/// The marker that is appended to a truncated line.
pub const CUT_MARKER: &[u8] = b"...[cut]";

/// The maximum number of names in a record that are compared linearly. Above it, the slow path is faster.
const NAMES_MAX: usize = 256;

/// The data that all records of a scope share.
pub(super) struct ScopeContext<'a> {
    /// The resource's metadata, without the names that the scope overrides.
    pub(super) resource: &'a MetadataLevel,
    pub(super) scope: &'a MetadataLevel,
    bits: Bits,
    pub(super) received_at: u64,
}

impl<'a> ScopeContext<'a> {
    pub(super) fn new(resource: &'a MetadataLevel, scope: &'a MetadataLevel, received_at: u64) -> ScopeContext<'a> {
        let mut bits = resource.names.bits;
        for &hash in &scope.names.hashes {
            bits.set(hash);
        }
        ScopeContext { resource, scope, bits, received_at }
    }
}

/// Caches that all records share.
#[derive(Default)]
pub(super) struct EncoderCaches {
    pub(super) severities: Severities,
    pub(super) fields: FieldNames,
    names: NameCache,
    /// The hashes of the current record's attribute names.
    seen: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct EntrySize {
    /// The number of structured metadata pairs; `size` is the total length of their names and values.
    pub(super) entries: usize,
    pub(super) size: usize,
    /// The part of `size` that is the level, which Loki's rate limits do not count.
    pub(super) level_bytes: usize,
    pub(super) line_bytes: usize,
    pub(super) line_hash: LineHash,
    pub(super) cut: bool,
    /// The entry's time in Unix nanoseconds.
    pub(super) at: u64,
}

/// The fields of a record that are held back, because an entry has them in a different order.
#[derive(Default)]
pub(super) struct Record<'a> {
    pub(super) time: u64,
    pub(super) observed: u64,
    pub(super) number: i32,
    pub(super) text: &'a [u8],
    pub(super) trace_id: &'a [u8],
    pub(super) span_id: &'a [u8],
    pub(super) event_name: &'a [u8],
    pub(super) flags: u32,
}

impl<'a> Record<'a> {
    /// Stores a field that is written later. Fails if a known field has the wrong wire type.
    #[inline(always)]
    pub(super) fn take(&mut self, field: (u32, Value<'a>)) -> Result<(), WireError> {
        match field {
            (log_record::TIME_UNIX_NANO, Value::Fixed64(v)) => self.time = v,
            (log_record::SEVERITY_NUMBER, Value::Varint(v)) => self.number = v as i32,
            (log_record::SEVERITY_TEXT, Value::Bytes(v)) => self.text = v,
            (log_record::FLAGS, Value::Fixed32(v)) => self.flags = v,
            (log_record::TRACE_ID, Value::Bytes(v)) => self.trace_id = v,
            (log_record::SPAN_ID, Value::Bytes(v)) => self.span_id = v,
            (log_record::OBSERVED_TIME_UNIX_NANO, Value::Fixed64(v)) => self.observed = v,
            (log_record::EVENT_NAME, Value::Bytes(v)) => self.event_name = v,
            (
                log_record::TIME_UNIX_NANO..=log_record::SEVERITY_TEXT
                | log_record::BODY
                | log_record::ATTRIBUTES
                | log_record::FLAGS..=log_record::EVENT_NAME,
                _,
            ) => return Err(WireError::Type),
            _ => {}
        }
        Ok(())
    }

    /// Returns the event time, or else the observed time, or else the receive time, in Unix nanoseconds.
    #[inline(always)]
    pub(super) fn timestamp(&self, received_at: u64) -> u64 {
        match (self.time, self.observed) {
            (0, 0) => received_at,
            (0, observed) => observed,
            (time, _) => time,
        }
    }
}

/// An all-zero ID counts as unset.
#[inline(always)]
pub(super) fn is_set(id: &[u8]) -> bool {
    id.iter().any(|&b| b != 0)
}

/// Appends the entry of one record.
///
/// On error, the caller must truncate the partial output. [`EncodeError::DuplicateField`] calls for the slow path.
#[inline]
pub(super) fn entry(
    out: &mut Vec<u8>,
    record: &[u8],
    shared: &ScopeContext,
    caches: &mut EncoderCaches,
    limits: &Limits,
) -> Result<EntrySize, EncodeError> {
    let mut fields = Record::default();
    let mut totals = EntrySize {
        entries: shared.resource.entries() + shared.scope.entries(),
        size: shared.resource.size + shared.scope.size,
        ..EntrySize::default()
    };
    let mut names = MetadataNames { bits: shared.bits, shared, own: &mut caches.seen };
    names.own.clear();
    let mut body = false;
    let start = open(out, stream_adapter::ENTRIES);
    let stamp = reserve_timestamp(out);
    for field in Fields(record) {
        match field? {
            // Every known encoder writes the body before the attributes, but metadata before the line is valid too.
            (log_record::BODY, Value::Bytes(any)) => {
                if std::mem::replace(&mut body, true) {
                    return Err(EncodeError::DuplicateField);
                }
                (totals.line_bytes, totals.cut) = line(out, any, limits.line_bytes)?;
                totals.line_hash = LineHash::of(&out[out.len() - totals.line_bytes..]);
            }
            (log_record::ATTRIBUTES, Value::Bytes(kv)) => {
                let Pair { hash, size } = caches.names.attribute(out, kv, limits.metadata_bytes)?;
                names.add(hash)?;
                totals.entries += 1;
                totals.size += size;
            }
            other => fields.take(other)?,
        }
    }
    out.extend_from_slice(&shared.resource.rendered);
    out.extend_from_slice(&shared.scope.rendered);
    field_metadata(out, &fields, &mut names, &mut caches.severities, &caches.fields, &mut totals)?;
    totals.at = fields.timestamp(shared.received_at);
    patch_timestamp(out, stamp, totals.at);
    close(out, start);
    Ok(totals)
}

/// The metadata names seen so far, from the resource, the scope and the record.
struct MetadataNames<'a> {
    bits: Bits,
    shared: &'a ScopeContext<'a>,
    own: &'a mut Vec<u64>,
}

impl MetadataNames<'_> {
    #[inline(always)]
    fn add(&mut self, hash: u64) -> Result<(), EncodeError> {
        if self.bits.set(hash) && self.contains(hash) || self.own.len() >= NAMES_MAX {
            return Err(EncodeError::DuplicateField);
        }
        self.own.push(hash);
        Ok(())
    }

    fn contains(&self, hash: u64) -> bool {
        self.shared.resource.names.contains(hash) || self.shared.scope.names.contains(hash) || self.own.contains(&hash)
    }
}

/// Appends the metadata that comes from the record's fields: severity, IDs and event name.
#[inline(always)]
fn field_metadata(
    out: &mut Vec<u8>,
    fields: &Record,
    names: &mut MetadataNames,
    severities: &mut Severities,
    field_names: &FieldNames,
    totals: &mut EntrySize,
) -> Result<(), EncodeError> {
    let severity = severities.get(fields.number, fields.text);
    for &name in severity.names.iter().take(severity.entries) {
        names.add(name)?;
    }
    out.extend_from_slice(&severity.rendered);
    totals.entries += severity.entries;
    totals.size += severity.size;
    totals.level_bytes = severity.level_bytes;
    for (name, hash, id) in
        [("trace_id", field_names.trace_id, fields.trace_id), ("span_id", field_names.span_id, fields.span_id)]
    {
        if is_set(id) {
            names.add(hash)?;
            id_pair(out, name, id);
            totals.entries += 1;
            totals.size += name.len() + 2 * id.len();
        }
    }
    if !fields.event_name.is_empty() {
        names.add(field_names.event_name)?;
        totals.entries += 1;
        totals.size += plain_pair(out, "event_name", fields.event_name).size;
    }
    Ok(())
}

#[inline(always)]
pub(super) fn id_pair(out: &mut Vec<u8>, name: &str, id: &[u8]) {
    let digits = 2 * id.len();
    out.push(len_key(entry_adapter::STRUCTURED_METADATA));
    put_varint(out, (2 + name.len() + 1 + varint_len(digits as u64) + digits) as u64);
    put_bytes(out, label_pair_adapter::NAME, name.as_bytes());
    out.push(len_key(label_pair_adapter::VALUE));
    put_varint(out, digits as u64);
    hex::append(out, id);
}

/// Appends the line, and returns its length and whether it was truncated.
#[inline(always)]
fn line(out: &mut Vec<u8>, any: &[u8], max: usize) -> Result<(usize, bool), EncodeError> {
    if let Some(line) = lone_string(any)
        && line.len() <= max
    {
        put_bytes(out, entry_adapter::LINE, line);
        return Ok((line.len(), false));
    }
    long_line(out, any, max)
}

#[cold]
fn long_line(out: &mut Vec<u8>, any: &[u8], max: usize) -> Result<(usize, bool), EncodeError> {
    let any = Any::parse(any)?;
    let at = open(out, entry_adapter::LINE);
    text(out, any, max)?;
    let cut = cut(out, at, max);
    let length = out.len() - at;
    close(out, at);
    Ok((length, cut))
}

/// Truncates the output after `start` to `max` bytes including the marker, at a character boundary.
pub(super) fn cut(out: &mut Vec<u8>, start: usize, max: usize) -> bool {
    if out.len() - start <= max {
        return false;
    }
    let marker = if max > CUT_MARKER.len() { CUT_MARKER } else { b"" };
    let mut end = start + max - marker.len();
    while end > start && out[end] & 0xc0 == 0x80 {
        end -= 1; // `end` is inside a character.
    }
    out.truncate(end);
    out.extend_from_slice(marker);
    true
}

/// Reserves space for a timestamp as two padded five-byte varints, and returns its offset.
#[inline(always)]
pub(super) fn reserve_timestamp(out: &mut Vec<u8>) -> usize {
    const SECONDS: u8 = varint_key(timestamp::SECONDS);
    const NANOS: u8 = varint_key(timestamp::NANOS);
    out.extend_from_slice(&[len_key(entry_adapter::TIMESTAMP), 12, SECONDS, 0, 0, 0, 0, 0, NANOS, 0, 0, 0, 0, 0]);
    out.len() - 14
}

#[inline(always)]
pub(super) fn patch_timestamp(out: &mut [u8], at: usize, nanoseconds: u64) {
    const SECOND_NS: u64 = 1_000_000_000;
    // Five groups of seven bits hold 35 bits; u64 nanoseconds are at most 18,446,744,073 seconds.
    put_padded_varint(&mut out[at + 3..at + 8], nanoseconds / SECOND_NS);
    put_padded_varint(&mut out[at + 9..at + 14], nanoseconds % SECOND_NS);
}

#[inline(always)]
fn put_padded_varint(slot: &mut [u8], v: u64) {
    let groups = (0..5).fold(0x8080_8080, |groups, i| groups | (v << i & 0x7f << (8 * i)));
    slot.copy_from_slice(&u64::to_le_bytes(groups)[..5]);
}

/// Returns the line of an entry that was just written, or an empty line if the entry is incomplete.
#[cold]
pub(super) fn line_of(entry: &[u8]) -> Vec<u8> {
    let Some(Ok((_, Value::Bytes(fields)))) = Fields(entry).next() else { return Vec::new() };
    let line = Fields(fields).find_map(|field| match field {
        Ok((entry_adapter::LINE, Value::Bytes(line))) => Some(line.to_vec()),
        _ => None,
    });
    line.unwrap_or_default()
}

/// Appends an entry without structured metadata.
pub(super) fn line_entry(out: &mut Vec<u8>, line: &[u8], timestamp: u64) {
    let start = open(out, stream_adapter::ENTRIES);
    let stamp = reserve_timestamp(out);
    put_bytes(out, entry_adapter::LINE, line);
    patch_timestamp(out, stamp, timestamp);
    close(out, start);
}
