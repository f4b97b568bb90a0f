//! The encoder: which records of a request go into which stream, and what becomes of the rest.
//!
//! Three nested loops, as in the request: resources, scopes, records. Each passes on what it has computed once ([`EncodedResource`], then
//! [`ScopeContext`]) and can stop between two records and resume there.

use super::entry::{self, EncoderCaches, EntrySize, ScopeContext};
use super::metadata::MetadataLevel;
use super::resource::{self, ByHash, Cache, EncodedResource, ResourceEnrichment};
use super::stream::Stream;
use super::value::EncodeError;
use super::{
    EncodeResult, LimitViolation, Limits, Line, Options, Push, RejectedRecord, ResumePoint, alloy, duplicate_fields,
    fit,
};
use crate::envelope::IntakeMetadata;
use crate::snappy::Snappy;
use crate::wire::{Fields, Value, WireError, put_varint};
use crate::{Malformed, otlp};
use std::sync::Arc;

pub(super) mod file_lines;

/// Collects entries of one destination until [`Encoder::finish`] makes pushes of them.
pub struct Encoder {
    options: Options,
    cache: Cache,
    tools: EncoderCaches,
    snappy: Snappy,
    streams: Vec<Stream>,
    /// Parts of streams that are as large as a push may be; the rest of each is in `streams`.
    full: Vec<Stream>,
    by_labels: ByHash<usize>,
    /// Cleared streams whose buffers are used again.
    free_streams: Vec<Stream>,
    scope: MetadataLevel,
    bytes: usize,
    file_headers: Vec<file_lines::FileStreamHeader>,
    push_bytes: usize,
}

/// A stream, or a part of one, that is ready to be sent.
#[derive(Clone, Copy, Debug)]
pub struct Filled<'a> {
    pub labels: &'a str,
    pub entries: u32,
    /// Size before compression.
    pub raw_bytes: usize,
    /// Time of its oldest entry, unix nanoseconds.
    pub oldest: u64,
}

/// Which streams go into which push.
pub struct Packing<'a> {
    /// Which streams are sent. The others are discarded: add the same frames again to send them.
    pub keep: &'a dyn Fn(&str) -> bool,
    /// Streams that get a push of their own.
    pub alone: &'a dyn Fn(Filled<'_>) -> bool,
}

impl Default for Packing<'_> {
    fn default() -> Self {
        Packing { keep: &|_| true, alone: &|_| false }
    }
}

/// Cleared streams that are kept; each holds at most 256 KiB.
const SPARE_STREAMS: usize = 32;

/// The request that is being added.
struct RequestContext<'a> {
    seq: u64,
    intake_meta: &'a IntakeMetadata,
    /// Hash of the frame's enrichment.
    seed: u64,
    /// The added attributes of the current resource.
    tied: &'a [u8],
    until_bytes: usize,
    added: EncodeResult,
    /// Bytes of the rejected records; they count as if they were in the push.
    offenders_bytes: usize,
}

impl<'a> RequestContext<'a> {
    fn known(&self) -> ResourceEnrichment<'a> {
        let IntakeMetadata { enrichment, promoted, labels, .. } = self.intake_meta;
        ResourceEnrichment { enrichment, promoted, named: labels, tied: self.tied }
    }
}

impl Encoder {
    pub fn new(options: Options) -> Encoder {
        Encoder {
            options,
            cache: Cache::default(),
            tools: EncoderCaches::default(),
            snappy: Snappy::default(),
            streams: Vec::new(),
            full: Vec::new(),
            by_labels: ByHash::default(),
            free_streams: Vec::new(),
            scope: MetadataLevel::default(),
            bytes: 0,
            file_headers: Vec::new(),
            push_bytes: usize::MAX,
        }
    }

    /// From now on a push holds about this much at most, if it is more than one entry. Unit: bytes before compression.
    pub fn set_push_bytes(&mut self, push_bytes: usize) {
        self.push_bytes = push_bytes.max(1);
    }

    /// From now on entries have no structured metadata: this Loki stores none. False: that was already set.
    pub fn leave_out_metadata(&mut self) -> bool {
        self.file_headers.clear();
        std::mem::take(&mut self.options.limits.metadata_entries) > 0
    }

    /// Adds a whole `ExportLogsServiceRequest`, however large it becomes. Never panics, whatever the bytes.
    pub fn add(&mut self, seq: u64, intake_meta: &IntakeMetadata, request: &[u8]) -> EncodeResult {
        self.add_from(seq, intake_meta, request, ResumePoint::default(), usize::MAX)
    }

    /// Adds a request from `from` on until [`Encoder::bytes`] reaches `until_bytes`; then [`EncodeResult::next`] is where to continue. An empty
    /// encoder always takes at least one record.
    pub fn add_from(
        &mut self,
        seq: u64,
        intake_meta: &IntakeMetadata,
        request: &[u8],
        from: ResumePoint,
        until_bytes: usize,
    ) -> EncodeResult {
        let seed = resource::enrichment_seed(intake_meta);
        let until_bytes = until_bytes.max(1);
        let mut job = RequestContext {
            seq,
            intake_meta,
            seed,
            tied: &[],
            until_bytes,
            added: EncodeResult::default(),
            offenders_bytes: 0,
        };
        match self.request(&mut job, request, from) {
            Ok(next) => job.added.next = next,
            Err(error) => job.added.malformed = Some(locate(request, error)),
        }
        job.added
    }

    /// Raw size of what [`Encoder::finish`] would send.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.full.is_empty() && self.streams.iter().all(|s| s.count == 0)
    }

    fn request(
        &mut self,
        job: &mut RequestContext,
        request: &[u8],
        from: ResumePoint,
    ) -> Result<Option<ResumePoint>, EncodeError> {
        let mut fields = Fields(request.get(from.resource..).ok_or(WireError::Short)?);
        let (mut inner, mut nth) = ((from.scope, from.record), from.nth);
        loop {
            let resource = request.len() - fields.0.len();
            match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (1, Value::Bytes(b)) => {
                        let (scope, record) = std::mem::take(&mut inner);
                        job.tied = job.intake_meta.resources.of(nth);
                        if let Some((scope, record)) = self.resource_logs(job, b, scope, record)? {
                            return Ok(Some(ResumePoint { nth, resource, scope, record }));
                        }
                        nth += 1;
                    }
                    (1, _) => return Err(WireError::Type.into()),
                    _ => {}
                },
            }
        }
    }

    fn resource_logs(
        &mut self,
        job: &mut RequestContext,
        b: &[u8],
        from: usize,
        record: usize,
    ) -> Result<Option<(usize, usize)>, EncodeError> {
        let mut merged = Vec::new();
        let resource = singular(b, &mut merged)?;
        let known = self.cache.get(resource, job.known(), job.seed, &self.options)?;
        let mut fields = Fields(b.get(from..).ok_or(WireError::Short)?);
        let mut record = record;
        loop {
            let scope = b.len() - fields.0.len();
            match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (2, Value::Bytes(b)) => {
                        if let Some(record) = self.scope_logs(job, b, &known, std::mem::take(&mut record))? {
                            return Ok(Some((scope, record)));
                        }
                    }
                    (2, _) => return Err(WireError::Type.into()),
                    _ => {}
                },
            }
        }
    }

    fn scope_logs(
        &mut self,
        job: &mut RequestContext,
        b: &[u8],
        known: &Arc<EncodedResource>,
        from: usize,
    ) -> Result<Option<usize>, EncodeError> {
        let mut merged = Vec::new();
        let scope = singular(b, &mut merged)?;
        let mut level = std::mem::take(&mut self.scope);
        let done = render_scope(&mut level, scope, &self.options.limits).and_then(|()| {
            let filtered = known.metadata.overridden_by(&level).then(|| known.metadata.without(&level));
            let resource = filtered.as_ref().unwrap_or(&known.metadata);
            let shared = ScopeContext::new(resource, &level, job.intake_meta.received_at);
            self.records(job, b, known, scope, &shared, from)
        });
        self.scope = level;
        done
    }

    fn records(
        &mut self,
        job: &mut RequestContext,
        b: &[u8],
        known: &Arc<EncodedResource>,
        scope: &[u8],
        shared: &ScopeContext,
        from: usize,
    ) -> Result<Option<usize>, EncodeError> {
        let mut fields = Fields(b.get(from..).ok_or(WireError::Short)?);
        let mut stream = None;
        loop {
            let at = b.len() - fields.0.len();
            let record = match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (2, Value::Bytes(record)) => record,
                    (2, _) => return Err(WireError::Type.into()),
                    _ => continue,
                },
            };
            if self.bytes.saturating_add(job.offenders_bytes) >= job.until_bytes {
                return Ok(Some(at));
            }
            let offence = match self.options.line {
                Line::Body => self.body_record(&mut job.added, record, known, shared, &mut stream),
                Line::AlloyJson => self.alloy_record(job, record, known, scope),
            };
            if let Err((offence, labels, line)) = offence {
                let offender = RejectedRecord {
                    seq: job.seq,
                    reason: offence.reason,
                    detail: offence.detail,
                    labels,
                    line,
                    known: known.clone(),
                    scope: scope.into(),
                    record: record.to_vec(),
                };
                job.offenders_bytes += offender.weight();
                job.added.offenders.push(offender);
            }
        }
    }

    /// One record whose line is its body. `stream`: that of the scope's earlier records.
    #[inline]
    fn body_record(
        &mut self,
        added: &mut EncodeResult,
        record: &[u8],
        known: &Arc<EncodedResource>,
        shared: &ScopeContext,
        stream: &mut Option<usize>,
    ) -> Result<(), Refused> {
        let index = match *stream {
            Some(index) => index,
            None => *stream.insert(self.stream(&known.labels, known.labels_hash)),
        };
        let Encoder { options, tools, streams, snappy, bytes, .. } = self;
        let limits = &options.limits;
        let Some(stream) = streams.get_mut(index) else { return Ok(()) };
        let before = stream.entries.len();
        let out = &mut stream.entries;
        let mut weight = entry::entry(out, record, shared, tools, limits);
        if weight == Err(EncodeError::DuplicateField) {
            out.truncate(before);
            weight = duplicate_fields::entry(out, record, shared, tools, limits);
        }
        match weight {
            Ok(mut weight) if known.offence.is_none() => {
                if !weight.fits(limits) {
                    fit::fit(out, before, limits);
                    weight.cut = true;
                }
                *bytes += out.len() - before;
                added.entries += 1;
                added.cut += u32::from(weight.cut);
                stream.added(weight.at);
                stream.pack(snappy);
                if stream.raw_bytes() >= self.push_bytes {
                    self.roll(index);
                }
                Ok(())
            }
            weight => {
                let offence = offence(weight.err(), known);
                let line = entry::line_of(&out[before..]);
                out.truncate(before);
                Err((offence, known.labels.clone(), line))
            }
        }
    }

    /// One record whose line holds everything. See [`alloy`].
    fn alloy_record(
        &mut self,
        job: &mut RequestContext,
        record: &[u8],
        known: &EncodedResource,
        scope: &[u8],
    ) -> Result<(), Refused> {
        let received_at = job.intake_meta.received_at;
        let made = alloy::make(record, &known.enriched, scope, received_at, &self.options)
            .map_err(|error| (offence(Some(error), known), known.labels.clone(), Vec::new()))?;
        let labels: Arc<str> = made.labels.into();
        if let Some(offence) = made.offence {
            return Err((offence, labels, made.line));
        }
        let index = self.stream(&labels, resource::labels_hash(&labels));
        let Some(stream) = self.streams.get_mut(index) else { return Ok(()) };
        let before = stream.entries.len();
        entry::line_entry(&mut stream.entries, &made.line, made.timestamp);
        self.bytes += stream.entries.len() - before;
        stream.added(made.timestamp);
        stream.pack(&mut self.snappy);
        self.roll(index);
        job.added.entries += 1;
        job.added.cut += u32::from(made.cut);
        Ok(())
    }

    /// The stream of a label set, made if it is not there.
    fn stream(&mut self, labels: &Arc<str>, hash: u64) -> usize {
        let known = self.by_labels.get(&hash).copied();
        if let Some(index) = known
            && self.streams.get(index).is_some_and(|s| s.labels == *labels)
        {
            return index;
        }
        // Two label sets with one 64-bit hash: the later one is found by a linear search.
        if known.is_some()
            && let Some(index) = self.streams.iter().position(|s| s.labels == *labels)
        {
            return index;
        }
        let mut stream = self.free_streams.pop().unwrap_or_default();
        (stream.labels, stream.hash) = (labels.clone(), hash);
        self.bytes += labels.len();
        self.streams.push(stream);
        self.by_labels.entry(hash).or_insert(self.streams.len() - 1);
        self.streams.len() - 1
    }

    /// Ends a stream that is as large as a push may be; what follows of it goes into another push.
    fn roll(&mut self, index: usize) {
        let Some(stream) = self.streams.get_mut(index).filter(|stream| stream.raw_bytes() >= self.push_bytes) else {
            return;
        };
        let mut next = self.free_streams.pop().unwrap_or_default();
        (next.labels, next.hash) = (stream.labels.clone(), stream.hash);
        self.full.push(std::mem::replace(stream, next));
    }

    /// Makes pushes of everything added since the last call, and clears it. Same input, same bytes.
    ///
    /// Entries of a stream stay in order, within a push and from push to push. The largest stream of a push is its last one: Loki's response reports
    /// the result for that one, and it is the first to exceed a per-stream limit.
    pub fn finish(&mut self, packing: &Packing<'_>) -> Vec<Push> {
        let mut groups: Vec<Vec<&Stream>> = Vec::new();
        // The group that is being filled, and its size.
        let (mut open, mut open_bytes) = (None, 0);
        for stream in self.full.iter().chain(&self.streams).filter(|s| s.count > 0 && (packing.keep)(&s.labels)) {
            let raw_bytes = stream.raw_bytes();
            let filled = Filled { labels: &stream.labels, entries: stream.count, raw_bytes, oldest: stream.oldest };
            if raw_bytes >= self.push_bytes || (packing.alone)(filled) {
                groups.push(vec![stream]);
                continue;
            }
            let raw_bytes = raw_bytes + stream.labels.len();
            if open.is_none() || open_bytes + raw_bytes > self.push_bytes {
                (open, open_bytes) = (Some(groups.len()), 0);
                groups.push(Vec::new());
            }
            open_bytes += raw_bytes;
            if let Some(group) = open.and_then(|open| groups.get_mut(open)) {
                group.push(stream);
            }
        }
        let snappy = &mut self.snappy;
        let pushes = groups.iter_mut().map(|streams| {
            streams.sort_by_key(|stream| stream.raw_bytes());
            push(streams, snappy)
        });
        let pushes = pushes.collect();
        self.bytes = 0;
        self.by_labels.clear();
        self.tools.severities.forget_long();
        for mut stream in self.full.drain(..).chain(self.streams.drain(..)) {
            if self.free_streams.len() < SPARE_STREAMS {
                stream.clear();
                self.free_streams.push(stream);
            }
        }
        pushes
    }
}

/// Why a record is in no push, with its labels and its line.
type Refused = (LimitViolation, Arc<str>, Vec<u8>);

impl EntrySize {
    fn fits(&self, limits: &Limits) -> bool {
        self.entries <= limits.metadata_entries && self.size <= limits.metadata_bytes
    }
}

/// `error`: why the record could not be read, if that is the reason.
#[cold]
fn offence(error: Option<EncodeError>, known: &EncodedResource) -> LimitViolation {
    let detail = match (error, &known.offence) {
        (Some(EncodeError::Fault(fault)), _) => fault.text(),
        (Some(EncodeError::DuplicateField), _) => "a singular field appears twice",
        (None, Some(offence)) => return offence.clone(),
        (None, None) => "the record cannot be written",
    };
    LimitViolation { reason: "malformed", detail: detail.to_owned() }
}

/// Concatenates streams under one length.
fn push(streams: &[&Stream], snappy: &mut Snappy) -> Push {
    let heads: Vec<Vec<u8>> = streams.iter().map(|s| s.head()).collect();
    let raw_bytes = heads.iter().map(Vec::len).sum::<usize>() + streams.iter().map(|s| s.raw_bytes()).sum::<usize>();
    let mut body = Vec::new();
    put_varint(&mut body, raw_bytes as u64);
    for (head, stream) in heads.iter().zip(streams) {
        Snappy::literal(head, &mut body);
        stream.write(snappy, &mut body);
    }
    Push {
        body,
        raw_bytes,
        entries: streams.iter().map(|s| s.count).sum(),
        streams: streams.iter().map(|s| s.labels.to_string()).collect(),
    }
}

/// Field 1 of `ResourceLogs` or `ScopeLogs`, wherever it occurs. Several occurrences are concatenated in `merged`: that is how protobuf merges
/// messages.
#[inline]
fn singular<'a>(b: &'a [u8], merged: &'a mut Vec<u8>) -> Result<&'a [u8], WireError> {
    let mut found: Option<&[u8]> = None;
    for field in Fields(b) {
        match field? {
            (1, Value::Bytes(b)) => match found {
                None => found = Some(b),
                Some(first) => {
                    if merged.is_empty() {
                        merged.extend_from_slice(first);
                    }
                    merged.extend_from_slice(b);
                }
            },
            (1, _) => return Err(WireError::Type),
            _ => {}
        }
    }
    Ok(if merged.is_empty() { found.unwrap_or(&[]) } else { merged })
}

/// Attributes of a scope, and its name and version as `scope_name` and `scope_version`.
#[inline]
fn render_scope(level: &mut MetadataLevel, scope: &[u8], limits: &Limits) -> Result<(), EncodeError> {
    level.clear();
    match read_scope(level, scope, limits) {
        Err(EncodeError::DuplicateField) => {
            level.clear();
            read_scope(level, &otlp::merged_scope(scope)?, limits)?;
        }
        done => done?,
    }
    level.settle();
    Ok(())
}

fn read_scope(level: &mut MetadataLevel, scope: &[u8], limits: &Limits) -> Result<(), EncodeError> {
    let (mut name, mut version): (&[u8], &[u8]) = (&[], &[]);
    for field in Fields(scope) {
        match field? {
            (1, Value::Bytes(b)) => name = b,
            (2, Value::Bytes(b)) => version = b,
            (3, Value::Bytes(kv)) => level.attribute(kv, limits.metadata_bytes)?,
            (1..=3, _) => return Err(WireError::Type.into()),
            _ => {}
        }
    }
    for (key, value) in [("scope_name", name), ("scope_version", version)] {
        if !value.is_empty() {
            level.plain(key, value);
        }
    }
    Ok(())
}

/// Where a request that turned out malformed is damaged. Reads it again, since the hot path keeps no positions.
#[cold]
fn locate(request: &[u8], error: EncodeError) -> Malformed {
    let what = match error {
        EncodeError::Fault(fault) => fault.text(),
        EncodeError::DuplicateField => "a singular field appears twice",
    };
    let unknown = Malformed { part: "ExportLogsServiceRequest", what, at: 0 };
    otlp::check(otlp::RequestKind::Logs, request).err().unwrap_or(unknown)
}

#[cfg(test)]
mod tests;
