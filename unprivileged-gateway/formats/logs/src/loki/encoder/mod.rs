//! Assigns the records of a request to streams, and collects the records that are rejected.
//!
//! Three nested loops iterate over resources, scopes and records. Each passes down what it computed once
//! ([`EncodedResource`], then [`ScopeContext`]). Encoding can stop between two records and resume there.

use super::entry::{self, EncoderCaches, EntrySize, ScopeContext};
use super::metadata::MetadataLevel;
use super::resource::{self, ByHash, Cache, EncodedResource, ResourceEnrichment};
use super::stream::{BLOCK_BYTES, Stream};
use super::{
    DistinctTimes, EncodeResult, LimitViolation, Limits, LineFormat, Options, Packing, Push, RejectedRecord,
    ResumePoint, duplicate_fields, fit,
};
use model::any_value::EncodeError;
use model::envelope::IntakeMetadata;
use model::proto::otlp::{instrumentation_scope, logs_data, resource_logs, scope_logs};
use model::snappy::Snappy;
use model::wire::{Fields, Value, WireError};
use model::{Malformed, otlp};
use std::sync::Arc;

mod alloy_records;
pub(super) mod file_lines;
mod line_metadata;
pub(super) mod meter;

/// Collects the entries for one destination until [`Encoder::finish`] builds pushes from them.
pub struct Encoder {
    options: Options,
    cache: Cache,
    caches: EncoderCaches,
    snappy: Snappy,
    streams: Vec<Stream>,
    by_labels: ByHash<usize>,
    /// Cleared streams whose buffers are reused.
    free_streams: Vec<Stream>,
    spare_bytes: usize,
    scope: MetadataLevel,
    /// The buffer for one line in Alloy's format.
    line: Vec<u8>,
    bytes: usize,
    file_headers: Vec<file_lines::FileStreamHeader>,
    push_bytes: usize,
    block_bytes: usize,
    /// The lines of the current frame. A caller that pauses within a frame keeps them meanwhile.
    pub times: DistinctTimes,
}

/// The maximum memory of the cleared streams that are kept for reuse. They may be a few large ones or many small ones.
const SPARE_BYTES: usize = 4 << 20;

struct RequestContext<'a> {
    seq: u64,
    intake_meta: &'a IntakeMetadata,
    /// The hash of the frame's enrichment.
    seed: u64,
    /// The added attributes of the current resource.
    pod_attributes: &'a [u8],
    until_bytes: usize,
    added: EncodeResult,
    /// The size of the rejected records, which counts towards `until_bytes`.
    rejected_bytes: usize,
}

impl<'a> RequestContext<'a> {
    fn enrichment(&self) -> ResourceEnrichment<'a> {
        let IntakeMetadata { enrichment, promoted, labels, .. } = self.intake_meta;
        ResourceEnrichment { enrichment, promoted, named: labels, pod_attributes: self.pod_attributes }
    }
}

impl Encoder {
    pub fn new(options: Options) -> Encoder {
        Encoder {
            options,
            cache: Cache::default(),
            caches: EncoderCaches::default(),
            snappy: Snappy::default(),
            streams: Vec::new(),
            by_labels: ByHash::default(),
            free_streams: Vec::new(),
            spare_bytes: SPARE_BYTES,
            scope: MetadataLevel::default(),
            line: Vec::new(),
            bytes: 0,
            file_headers: Vec::new(),
            push_bytes: usize::MAX,
            block_bytes: BLOCK_BYTES,
            times: DistinctTimes::default(),
        }
    }

    /// Sets the approximate maximum size of a push before compression. A single entry may exceed it.
    pub fn set_push_bytes(&mut self, push_bytes: usize) {
        self.push_bytes = push_bytes.max(1);
        // Pushes are filled with whole blocks.
        self.block_bytes = BLOCK_BYTES.min(push_bytes / 16);
    }

    /// Disables structured metadata, for a Loki that does not store it. Returns `false` if it was already disabled.
    pub fn omit_metadata(&mut self) -> bool {
        self.file_headers.clear();
        std::mem::take(&mut self.options.limits.metadata_entries) > 0
    }

    /// Adds a whole `ExportLogsServiceRequest` without a size limit. Never panics.
    pub fn add(&mut self, seq: u64, intake_meta: &IntakeMetadata, request: &[u8]) -> EncodeResult {
        self.add_from(seq, intake_meta, request, ResumePoint::default(), usize::MAX)
    }

    /// Adds a request, starting at `from`, until [`Encoder::bytes`] reaches `until_bytes`. [`EncodeResult::next`] is
    /// then the position at which to continue. An empty encoder always accepts at least one record.
    pub fn add_from(
        &mut self,
        seq: u64,
        intake_meta: &IntakeMetadata,
        request: &[u8],
        from: ResumePoint,
        until_bytes: usize,
    ) -> EncodeResult {
        if from == ResumePoint::default() {
            self.times.clear();
        }
        let seed = resource::enrichment_seed(intake_meta);
        let until_bytes = until_bytes.max(1);
        let mut context = RequestContext {
            seq,
            intake_meta,
            seed,
            pod_attributes: &[],
            until_bytes,
            added: EncodeResult::default(),
            rejected_bytes: 0,
        };
        match self.request(&mut context, request, from) {
            Ok(next) => context.added.next = next,
            Err(error) => context.added.malformed = Some(locate(request, error)),
        }
        context.added
    }

    /// Returns the uncompressed size of the buffered streams.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.streams.iter().all(Stream::is_empty)
    }

    fn request(
        &mut self,
        context: &mut RequestContext,
        request: &[u8],
        from: ResumePoint,
    ) -> Result<Option<ResumePoint>, EncodeError> {
        let mut fields = Fields(request.get(from.resource..).ok_or(WireError::Short)?);
        let mut inner = (from.scope, from.record);
        let mut nth = from.nth;
        loop {
            let resource = request.len() - fields.0.len();
            match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (logs_data::RESOURCE_LOGS, Value::Bytes(b)) => {
                        let (scope, record) = std::mem::take(&mut inner);
                        context.pod_attributes = context.intake_meta.resources.of(nth);
                        if let Some((scope, record)) = self.resource_logs(context, b, scope, record)? {
                            return Ok(Some(ResumePoint { nth, resource, scope, record }));
                        }
                        nth += 1;
                    }
                    (logs_data::RESOURCE_LOGS, _) => return Err(WireError::Type.into()),
                    _ => {}
                },
            }
        }
    }

    fn resource_logs(
        &mut self,
        context: &mut RequestContext,
        b: &[u8],
        from: usize,
        record: usize,
    ) -> Result<Option<(usize, usize)>, EncodeError> {
        let mut merged = Vec::new();
        let resource = singular(b, &mut merged)?;
        let encoded = self.cache.get(resource, context.enrichment(), context.seed, &self.options)?;
        let mut fields = Fields(b.get(from..).ok_or(WireError::Short)?);
        let mut record = record;
        loop {
            let scope = b.len() - fields.0.len();
            match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (resource_logs::SCOPE_LOGS, Value::Bytes(b)) => {
                        if let Some(record) = self.scope_logs(context, b, &encoded, std::mem::take(&mut record))? {
                            return Ok(Some((scope, record)));
                        }
                    }
                    (resource_logs::SCOPE_LOGS, _) => return Err(WireError::Type.into()),
                    _ => {}
                },
            }
        }
    }

    fn scope_logs(
        &mut self,
        context: &mut RequestContext,
        b: &[u8],
        encoded: &Arc<EncodedResource>,
        from: usize,
    ) -> Result<Option<usize>, EncodeError> {
        load_into_cache(b);
        let mut merged = Vec::new();
        let scope = singular(b, &mut merged)?;
        let mut level = std::mem::take(&mut self.scope);
        let result = render_scope(&mut level, scope, &self.options.limits).and_then(|()| {
            let filtered = encoded.metadata.overridden_by(&level).then(|| encoded.metadata.without(&level));
            let resource = filtered.as_ref().unwrap_or(&encoded.metadata);
            let shared = ScopeContext::new(resource, &level, context.intake_meta.received_at);
            self.records(context, b, encoded, scope, &shared, from)
        });
        self.scope = level;
        result
    }

    fn records(
        &mut self,
        context: &mut RequestContext,
        b: &[u8],
        encoded: &Arc<EncodedResource>,
        scope: &[u8],
        shared: &ScopeContext,
        from: usize,
    ) -> Result<Option<usize>, EncodeError> {
        let mut fields = Fields(b.get(from..).ok_or(WireError::Short)?);
        let mut stream = None;
        let mut rejected_scope: Option<Arc<[u8]>> = None;
        let alloy_scope =
            encoded.alloy.as_ref().and_then(|resource| resource.scope(scope, self.options.limits.line_bytes));
        loop {
            let at = b.len() - fields.0.len();
            let record = match fields.next() {
                None => return Ok(None),
                Some(field) => match field? {
                    (scope_logs::LOG_RECORDS, Value::Bytes(record)) => record,
                    (scope_logs::LOG_RECORDS, _) => return Err(WireError::Type.into()),
                    _ => continue,
                },
            };
            if self.bytes.saturating_add(context.rejected_bytes) >= context.until_bytes {
                return Ok(Some(at));
            }
            let violation = match self.options.line {
                LineFormat::Body => self.body_record(&mut context.added, record, encoded, shared, &mut stream),
                LineFormat::AlloyJson => self.alloy_record(context, record, encoded, scope, alloy_scope.as_ref()),
            };
            if let Err((violation, labels, line)) = violation {
                let rejected = RejectedRecord {
                    seq: context.seq,
                    reason: violation.reason,
                    detail: violation.detail,
                    labels,
                    line,
                    encoded: encoded.clone(),
                    scope: rejected_scope.get_or_insert_with(|| Arc::from(scope)).clone(),
                    record: record.to_vec(),
                };
                context.rejected_bytes += rejected.weight(context.added.rejected_records.last());
                context.added.rejected_records.push(rejected);
            }
        }
    }

    /// Adds a record with its body as the line. `stream` caches the stream index across the records of a scope.
    #[inline]
    fn body_record(
        &mut self,
        added: &mut EncodeResult,
        record: &[u8],
        encoded: &Arc<EncodedResource>,
        shared: &ScopeContext,
        stream: &mut Option<usize>,
    ) -> Result<(), Rejection> {
        let index = match *stream {
            Some(index) => index,
            None => *stream.insert(self.stream(&encoded.labels, encoded.labels_hash)),
        };
        let Encoder { options, caches, streams, snappy, bytes, times, .. } = self;
        let limits = &options.limits;
        let Some(stream) = streams.get_mut(index) else { return Ok(()) };
        let before = stream.entries.len();
        let out = &mut stream.entries;
        let mut totals = entry::entry(out, record, shared, caches, limits);
        if totals == Err(EncodeError::DuplicateField) {
            out.truncate(before);
            totals = duplicate_fields::entry(out, record, shared, caches, limits);
        }
        match totals {
            Ok(mut totals) if encoded.violation.is_none() => {
                totals.at = times.place(&mut out[before..], encoded.labels_hash, totals.line_hash, totals.at);
                if !totals.fits(limits) {
                    fit::fit(out, before, limits);
                    totals.cut = true;
                }
                *bytes += out.len() - before;
                added.entries += 1;
                added.cut += u32::from(totals.cut);
                stream.added(totals.at, totals.line_bytes + totals.size - totals.level_bytes, self.block_bytes, snappy);
                Ok(())
            }
            totals => {
                let violation = violation(totals.err(), encoded);
                let line = entry::line_of(&out[before..]);
                out.truncate(before);
                Err((violation, encoded.labels.clone(), line))
            }
        }
    }

    /// Returns the index of the stream with these labels, and creates the stream if necessary.
    fn stream(&mut self, labels: &Arc<str>, hash: u64) -> usize {
        let cached = self.by_labels.get(&hash).copied();
        if let Some(index) = cached
            && self.streams.get(index).is_some_and(|s| Arc::ptr_eq(&s.labels, labels) || s.labels == *labels)
        {
            return index;
        }
        // After a hash collision, the later label set is found by a linear search.
        if cached.is_some()
            && let Some(index) = self.streams.iter().position(|s| s.labels == *labels)
        {
            return index;
        }
        let mut stream = self.free_streams.pop().unwrap_or_default();
        stream.labels = labels.clone();
        self.bytes += labels.len();
        self.streams.push(stream);
        self.by_labels.entry(hash).or_insert(self.streams.len() - 1);
        self.streams.len() - 1
    }

    /// Builds pushes from all entries added since the last call, and clears the encoder. The output is deterministic.
    pub fn finish(&mut self, packing: &Packing<'_>) -> Vec<Push> {
        let kept = self.streams.iter_mut().filter(|stream| !stream.is_empty() && (packing.keep)(&stream.labels));
        let streams = kept.map(|stream| {
            stream.end_block(&mut self.snappy);
            stream.whole()
        });
        let pushes = packing.pushes(streams, self.push_bytes);
        self.clear();
        pushes
    }

    /// Returns an empty encoder with the same settings, whose entries this one can [`Encoder::append`].
    pub fn helper(&self) -> Encoder {
        let Encoder { push_bytes, block_bytes, .. } = *self;
        Encoder { push_bytes, block_bytes, spare_bytes: SPARE_BYTES / 4, ..Encoder::new(self.options.clone()) }
    }

    /// Adds the entries of a helper after those of this encoder.
    pub fn append(&mut self, later: &Encoder) {
        self.bytes += later.bytes;
        for stream in &later.streams {
            // `Encoder::stream` counts the labels if they are new.
            self.bytes -= stream.labels.len();
            let index = self.stream(&stream.labels, resource::labels_hash(&stream.labels));
            self.streams[index].append(stream, self.block_bytes, &mut self.snappy);
        }
    }

    /// Discards all entries.
    pub fn clear(&mut self) {
        self.bytes = 0;
        self.by_labels.clear();
        self.caches.severities.release_oversized();

        let mut kept_bytes: usize = self.free_streams.iter().map(Stream::memory).sum();
        for mut stream in self.streams.drain(..) {
            stream.clear();
            if kept_bytes + stream.memory() <= self.spare_bytes {
                kept_bytes += stream.memory();
                self.free_streams.push(stream);
            }
        }
    }
}

/// The limit that a rejected record violates, with the record's labels and line.
type Rejection = (LimitViolation, Arc<str>, Vec<u8>);

impl EntrySize {
    fn fits(&self, limits: &Limits) -> bool {
        self.entries <= limits.metadata_entries && self.size <= limits.metadata_bytes
    }
}

/// Describes why a record was rejected. `error` is set if the record could not be parsed.
#[cold]
fn violation(error: Option<EncodeError>, encoded: &EncodedResource) -> LimitViolation {
    let detail = match (error, &encoded.violation) {
        (Some(EncodeError::Fault(fault)), _) => fault.text(),
        (Some(EncodeError::DuplicateField), _) => "a singular field appears twice",
        (None, Some(violation)) => return violation.clone(),
        (None, None) => "the record cannot be encoded",
    };
    LimitViolation { reason: "malformed", detail: detail.to_owned() }
}

/// Reads one byte of each cache line. The CPU overlaps these reads, whereas a walk from one record's length to the next
/// would wait for the memory at every record.
#[inline]
fn load_into_cache(bytes: &[u8]) {
    const CACHE_LINE_BYTES: usize = 64;
    std::hint::black_box(bytes.iter().step_by(CACHE_LINE_BYTES).fold(0, |all, byte| all | byte));
}

/// Returns the resource of a `ResourceLogs` or the scope of a `ScopeLogs`, which have the same field number. Repeated
/// occurrences are concatenated in `merged`, which is how protobuf merges messages.
#[inline]
fn singular<'a>(b: &'a [u8], merged: &'a mut Vec<u8>) -> Result<&'a [u8], WireError> {
    let mut found: Option<&[u8]> = None;
    for field in Fields(b) {
        match field? {
            (resource_logs::RESOURCE, Value::Bytes(b)) => match found {
                None => found = Some(b),
                Some(first) => {
                    if merged.is_empty() {
                        merged.extend_from_slice(first);
                    }
                    merged.extend_from_slice(b);
                }
            },
            (resource_logs::RESOURCE, _) => return Err(WireError::Type),
            _ => {}
        }
    }
    Ok(if merged.is_empty() { found.unwrap_or(&[]) } else { merged })
}

/// Renders a scope's attributes, and its name and version as `scope_name` and `scope_version`.
#[inline]
fn render_scope(level: &mut MetadataLevel, scope: &[u8], limits: &Limits) -> Result<(), EncodeError> {
    level.clear();
    match read_scope(level, scope, limits) {
        Err(EncodeError::DuplicateField) => {
            level.clear();
            read_scope(level, &otlp::merged_scope(scope)?, limits)?;
        }
        result => result?,
    }
    level.deduplicate();
    Ok(())
}

fn read_scope(level: &mut MetadataLevel, scope: &[u8], limits: &Limits) -> Result<(), EncodeError> {
    let mut name: &[u8] = &[];
    let mut version: &[u8] = &[];
    for field in Fields(scope) {
        match field? {
            (instrumentation_scope::NAME, Value::Bytes(b)) => name = b,
            (instrumentation_scope::VERSION, Value::Bytes(b)) => version = b,
            (instrumentation_scope::ATTRIBUTES, Value::Bytes(kv)) => level.attribute(kv, limits.metadata_bytes)?,
            (instrumentation_scope::NAME..=instrumentation_scope::ATTRIBUTES, _) => return Err(WireError::Type.into()),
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

/// Finds the position of the error in a malformed request by parsing it again, since the hot path tracks no positions.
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
