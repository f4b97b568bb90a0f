//! Simulates Loki's validation of a push, which determines the stored entries and the response.
//!
//! The checks run in Loki's order: labels and entries in the distributor, the tenant's rate, the size of the message to
//! the ingester, and then each stream's rate and timestamps. As in Loki, the response describes only the last stream.
//! [`Verdict::unreported`] counts the discarded entries that it does not mention. There is one tenant, streams are not
//! sharded, and a duplicate is recognised only if it repeats the last entry of its stream.

mod labels;
pub(super) mod otlp;

use super::bucket::{Bucket, RateLimit};
use super::go_format::{rfc3339, time, whole_size};
use super::moment::Moment;
use super::settings::Loki as Limits;
use crate::wire::Malformed;
use labels::{Labels, normalize};
use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Instant;

/// The maximum number of streams if `max_global_streams_per_user` is 0.
const STREAMS_MAX: usize = 1 << 20;
/// The maximum number of entries that an ingester names in one response.
const NAMED_MAX: usize = 10;
const SECOND_NS: i64 = 1_000_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Stream<'a> {
    /// The labels as they were sent.
    pub(super) labels: Cow<'a, str>,
    pub(super) entries: Vec<Entry<'a>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Entry<'a> {
    pub(super) at_ns: i64,
    pub(super) line: Cow<'a, [u8]>,
    pub(super) metadata: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Verdict {
    /// The HTTP status of the error, or 0 for success.
    pub(super) status: u16,
    pub(super) text: String,
    /// Whether each entry of each stream is stored.
    pub(super) stored: Vec<Vec<bool>>,
    /// The discarded entries by reason, as in `loki_discarded_samples_total`.
    pub(super) discarded: Vec<(&'static str, u64)>,
    /// Discarded entries that the response does not mention.
    pub(super) unreported: u64,
}

struct StreamState {
    bucket: Bucket,
    newest_ns: i64,
    /// The time and hash of the last entry.
    last: Option<(i64, u64)>,
}

/// A Loki with one tenant.
#[derive(Default)]
pub(super) struct Loki {
    tenant: Option<Bucket>,
    streams: HashMap<String, StreamState>,
}

/// A stream that has passed the distributor's checks.
struct ValidStream {
    index: usize,
    labels: String,
    /// The index, size and hash of each entry.
    entries: Vec<(usize, usize, u64)>,
}

/// An ingester's error for an entry: its time, whether it is about the rate, and the reason.
type EntryError = (i64, bool, String);

impl Loki {
    /// Fails if a stream's labels cannot be parsed.
    pub(super) fn push(
        &mut self,
        limits: &Limits,
        streams: &[Stream<'_>],
        moment: Moment,
    ) -> Result<Verdict, Malformed> {
        let Moment { unix_ns: now_ns, instant: now } = moment;
        let mut verdict =
            Verdict { stored: streams.iter().map(|s| vec![false; s.entries.len()]).collect(), ..Verdict::default() };
        let mut errors = GroupedErrors::default();
        let mut blocked = None;
        let mut passed = Vec::new();
        let mut total = 0;
        let mut lines = 0;
        let mut message = 0;
        let labels: Vec<_> =
            streams.iter().map(|s| Labels::parse(&s.labels).ok_or(Malformed)).collect::<Result<_, _>>()?;
        for (index, (stream, labels)) in streams.iter().zip(labels).enumerate() {
            let count = stream.entries.len() as u64;
            let labels = labels.with_service_name();
            let printed = labels.to_string();
            if count == 0 {
                continue;
            }
            if let Err((reason, text)) = check_labels(limits, &labels, &printed) {
                verdict.discard(reason, count);
                errors.add(text, count);
                continue;
            }
            if now_ns / SECOND_NS < limits.block_ingestion_until_s as i64 {
                verdict.discard("blocked_ingestion", count);
                blocked = Some(blocked.unwrap_or(0) + count);
                continue;
            }
            let mut entries = Vec::with_capacity(stream.entries.len());
            let mut bytes = printed.len() + 16;
            for (position, entry) in stream.entries.iter().enumerate() {
                if let Err((reason, text)) = check_entry(limits, entry, &printed, now_ns) {
                    verdict.discard(reason, 1);
                    errors.add(text, 1);
                    continue;
                }
                let (size, encoded, hash) = match measure(entry) {
                    Ok(measured) => measured,
                    // This fails the whole push, including the earlier streams.
                    Err(text) => return Ok(Verdict { status: 500, text, ..verdict }),
                };
                total += size;
                lines += 1;
                bytes += encoded;
                entries.push((position, size, hash));
            }
            if !entries.is_empty() {
                message += bytes + prefix(bytes);
                passed.push(ValidStream { index, labels: printed, entries });
            }
        }
        let invalid = errors.count;
        if invalid > 0 {
            verdict.status = 400;
            verdict.text = errors.print();
            verdict.unreported = blocked.unwrap_or(0);
        } else if let (Some(count), status) = (blocked, limits.block_ingestion_status_code) {
            let until = rfc3339(limits.block_ingestion_until_s as i64 * SECOND_NS);
            match status {
                200 => verdict.unreported = count,
                _ => {
                    verdict.status = status;
                    verdict.text =
                        format!("ingestion blocked for user 'fake' until '{until}' with status code '{status}'");
                }
            }
        }
        if passed.is_empty() {
            return Ok(verdict);
        }
        let rate = limits.ingestion_rate_mb * 1_048_576.0;
        let burst = (limits.ingestion_burst_size_mb * 1_048_576.0).floor();
        let tenant = self.tenant.get_or_insert_with(|| Bucket::new(rate, burst, now));
        if !tenant.take(RateLimit { rate, burst }, total as f64, now) {
            verdict.discard("rate_limited", lines);
            let text = format!(
                "ingestion rate limit exceeded for user fake (limit: {} bytes/sec) while attempting to ingest \
                 '{lines}' lines totaling '{total}' bytes, reduce log volume or contact your Loki administrator to \
                 see if the limit can be increased",
                rate as u64
            );
            return Ok(Verdict { status: 429, text, unreported: 0, ..verdict });
        }
        let max = limits.grpc_server_max_recv_msg_size;
        if message > max {
            let text = format!(
                "rpc error: code = ResourceExhausted desc = grpc: received message larger than max ({message} vs. \
                 {max})"
            );
            return Ok(Verdict { status: 500, text, unreported: 0, ..verdict });
        }
        self.ingest(limits, streams, &passed, now, invalid, &mut verdict);
        Ok(verdict)
    }

    /// Simulates the ingester, which handles each stream separately. Only the last stream's error becomes the response.
    fn ingest(
        &mut self,
        limits: &Limits,
        streams: &[Stream<'_>],
        passed: &[ValidStream],
        now: Instant,
        invalid: u64,
        verdict: &mut Verdict,
    ) {
        for (n, stream) in passed.iter().enumerate() {
            let stored = &mut verdict.stored[stream.index];
            let entries = &streams[stream.index].entries;
            let before: u64 = verdict.discarded.iter().map(|(_, count)| count).sum();
            let error = match self.stream(limits, &stream.labels, now) {
                Some(known) => {
                    let (entry_errors, late) = known.append(limits, stream, entries, now, stored);
                    verdict.discard("too_far_behind", late);
                    verdict.discard(
                        "per_stream_rate_limit",
                        entry_errors.iter().filter(|(_, is_rate, _)| *is_rate).count() as u64,
                    );
                    error_text(&entry_errors, stream.entries.len(), &stream.labels)
                }
                None => {
                    verdict.discard("stream_limit", stream.entries.len() as u64);
                    Some((
                        429,
                        format!(
                            "maximum active stream limit exceeded when trying to create stream {}, reduce the number \
                             of active streams (reduce labels or reduce label values), or contact your Loki \
                             administrator to see if the limit can be increased, user: 'fake'",
                            stream.labels
                        ),
                    ))
                }
            };
            let discarded = verdict.discarded.iter().map(|(_, count)| count).sum::<u64>() - before;
            match error {
                Some((status, text)) if n + 1 == passed.len() => {
                    verdict.status = status;
                    verdict.text = text;
                    verdict.unreported += invalid;
                }
                _ => verdict.unreported += discarded,
            }
        }
    }

    fn stream(&mut self, limits: &Limits, labels: &str, now: Instant) -> Option<&mut StreamState> {
        let max = if limits.max_global_streams_per_user > 0 { limits.max_global_streams_per_user } else { STREAMS_MAX };
        if !self.streams.contains_key(labels) {
            if self.streams.len() >= max {
                return None;
            }
            let rate = limits.per_stream_rate_limit as f64;
            let burst = limits.per_stream_rate_limit_burst as f64;
            let known = StreamState { bucket: Bucket::new(rate, burst, now), newest_ns: 0, last: None };
            self.streams.insert(labels.to_owned(), known);
        }
        self.streams.get_mut(labels)
    }
}

impl Verdict {
    fn discard(&mut self, reason: &'static str, count: u64) {
        match self.discarded.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, sum)) => *sum += count,
            None if count > 0 => self.discarded.push((reason, count)),
            None => {}
        }
    }
}

impl StreamState {
    /// Marks the kept entries in `stored`. Returns the errors, and the number of entries that were too far behind.
    fn append(
        &mut self,
        limits: &Limits,
        stream: &ValidStream,
        entries: &[Entry<'_>],
        now: Instant,
        stored: &mut [bool],
    ) -> (Vec<EntryError>, u64) {
        let rates =
            RateLimit { rate: limits.per_stream_rate_limit as f64, burst: limits.per_stream_rate_limit_burst as f64 };
        let limited = |position: usize, size: usize| {
            let text = format!(
                "Per stream rate limit exceeded (limit: {}/sec) while attempting to ingest for stream '{}' totaling \
                 {}, consider splitting a stream via additional labels or contact your Loki administrator to see if \
                 the limit can be increased",
                whole_size(limits.per_stream_rate_limit),
                stream.labels,
                whole_size(size as u64)
            );
            (entries[position].at_ns, true, text)
        };
        let mut newest = self.newest_ns;
        let mut last = self.last;
        let mut entry_errors = Vec::new();
        let mut kept = Vec::new();
        let mut late = 0;
        let mut bytes = 0;
        for &(position, size, hash) in &stream.entries {
            let at_ns = entries[position].at_ns;
            if last == Some((at_ns, hash)) {
                continue;
            }
            if !limits.shard_streams && !self.bucket.take(rates, size as f64, now) {
                entry_errors.push(limited(position, size));
                continue;
            }
            let oldest = newest - i64::from(limits.max_chunk_age_s) * SECOND_NS / 2;
            if newest != 0 && at_ns < oldest {
                let text = format!(
                    "entry too far behind, entry timestamp is: {}, oldest acceptable timestamp is: {}",
                    rfc3339(at_ns),
                    rfc3339(oldest)
                );
                entry_errors.push((at_ns, false, text));
                late += 1;
                continue;
            }
            newest = newest.max(at_ns);
            last = Some((at_ns, hash));
            bytes += size;
            kept.push((position, size));
        }
        if limits.shard_streams && !self.bucket.take(rates, bytes as f64, now) {
            return (kept.into_iter().map(|(position, size)| limited(position, size)).collect(), late);
        }
        self.newest_ns = newest;
        self.last = last;
        for (position, _) in kept {
            stored[position] = true;
        }
        (entry_errors, late)
    }
}

/// Returns the response of an ingester, which has the status of the last error.
fn error_text(entry_errors: &[EntryError], total: usize, labels: &str) -> Option<(u16, String)> {
    let status = if entry_errors.last()?.1 { 429 } else { 400 };
    let mut text = String::new();
    for (at_ns, _, why) in entry_errors.iter().take(NAMED_MAX) {
        text.push_str(&format!("entry with timestamp {} ignored, reason: '{why}',\n", time(*at_ns)));
    }
    text.push_str(&format!("user 'fake', total ignored: {} out of {total} for stream: {labels}", entry_errors.len()));
    Some((status, text))
}

type Discarded = (&'static str, String);

fn check_labels(limits: &Limits, labels: &Labels, printed: &str) -> Result<(), Discarded> {
    // `service_name` does not count, even if the sender set it.
    let names = labels.0.len() - 1;
    let max = limits.max_label_names_per_series;
    if names > max {
        let text = format!("entry for stream '{printed}' has {names} label names; limit {max}");
        return Err(("max_label_names_per_series", text));
    }
    let mut before = "";
    for (name, value) in &labels.0 {
        if name.len() > limits.max_label_name_length {
            return Err(("label_name_too_long", format!("stream '{printed}' has label name too long: '{name}'")));
        }
        if value.len() > limits.max_label_value_length {
            return Err(("label_value_too_long", format!("stream '{printed}' has label value too long: '{value}'")));
        }
        if name == before {
            return Err(("duplicate_label_names", format!("stream '{printed}' has duplicate label name: '{name}'")));
        }
        before = name;
    }
    Ok(())
}

fn check_entry(limits: &Limits, entry: &Entry<'_>, labels: &str, now_ns: i64) -> Result<(), Discarded> {
    let oldest = now_ns - i64::from(limits.reject_old_samples_max_age_s) * SECOND_NS;
    if limits.reject_old_samples && entry.at_ns < oldest {
        let at = rfc3339(entry.at_ns);
        let oldest = rfc3339(oldest);
        let text = format!(
            "entry for stream '{labels}' has timestamp too old: {at}, oldest acceptable timestamp is: {oldest}"
        );
        return Err(("greater_than_max_sample_age", text));
    }
    if entry.at_ns > now_ns + i64::from(limits.creation_grace_period_s) * SECOND_NS {
        let text = format!("entry for stream '{labels}' has timestamp too new: {}", rfc3339(entry.at_ns));
        return Err(("too_far_in_future", text));
    }
    let is_over = |size: usize, max: usize| max != 0 && size > max;
    let length = entry.line.len();
    let max = limits.max_line_size;
    if is_over(length, max) {
        let text = format!(
            "max entry size '{max}' bytes exceeded for stream '{labels}' while adding an entry with length '{length}' \
             bytes"
        );
        return Err(("line_too_long", text));
    }
    if entry.metadata.is_empty() {
        return Ok(());
    }
    if !limits.allow_structured_metadata {
        let text = format!(
            "stream '{labels}' includes structured metadata, but this feature is disallowed. Please see \
             `limits_config.allow_structured_metadata` or contact your Loki administrator to enable it"
        );
        return Err(("disallowed_structured_metadata", text));
    }
    let sizes = entry.metadata.iter().filter(|(name, _)| name != LEVEL).map(|(name, value)| name.len() + value.len());
    let size = sizes.sum::<usize>();
    let max = limits.max_structured_metadata_size;
    if is_over(size, max) {
        let text = format!(
            "stream '{labels}' has structured metadata too large: '{size}' bytes, limit: '{max}' bytes. Please see \
             `limits_config.max_structured_metadata_size` or contact your Loki administrator to increase it"
        );
        return Err(("structured_metadata_too_large", text));
    }
    let count = entry.metadata.len();
    let max = limits.max_structured_metadata_entries_count;
    if is_over(count, max) {
        let text = format!(
            "stream '{labels}' has too many structured metadata labels: '{count}', limit: '{max}'. Please see \
             `limits_config.max_structured_metadata_entries_count` or contact your Loki administrator to increase it"
        );
        return Err(("structured_metadata_too_many", text));
    }
    Ok(())
}

/// Loki adds this metadata to each entry. It counts only towards the size of the message to the ingester.
const LEVEL: &str = "detected_level";

/// Returns the size of line and metadata, the size in the message to the ingester, and a hash. Fails on an invalid
/// metadata name.
fn measure(entry: &Entry<'_>) -> Result<(usize, usize, u64), String> {
    let field = |length: usize| length + prefix(length);
    let mut hasher = DefaultHasher::new();
    entry.line.hash(&mut hasher);
    let mut size = entry.line.len();
    let mut encoded = 13 + field(entry.line.len());
    let mut has_level = false;
    for (name, value) in &entry.metadata {
        let name = normalize(name)?;
        (&name, value).hash(&mut hasher);
        has_level |= name == LEVEL;
        size += if name == LEVEL { 0 } else { name.len() + value.len() };
        encoded += field(field(name.len()) + field(value.len()));
    }
    encoded += if has_level { 0 } else { field(field(LEVEL.len()) + field("unknown".len())) };
    Ok((size, field(encoded), hasher.finish()))
}

/// Returns the size of a protobuf field's tag and length.
fn prefix(length: usize) -> usize {
    2 + (length.max(1).ilog2() / 7) as usize
}

/// The distributor's errors, with equal ones grouped as `N errors like: ...`.
#[derive(Default)]
struct GroupedErrors {
    texts: Vec<(String, u64)>,
    places: HashMap<String, usize>,
    /// The number of affected entries.
    count: u64,
}

impl GroupedErrors {
    fn add(&mut self, text: String, entries: u64) {
        self.count += entries;
        if let Some(position) = self.places.get(&text) {
            self.texts[*position].1 += 1;
            return;
        }
        self.places.insert(text.clone(), self.texts.len());
        self.texts.push((text, 1));
    }

    fn print(&self) -> String {
        if let [(text, 1)] = &self.texts[..] {
            return text.clone();
        }
        let groups: Vec<_> = self.texts.iter().map(|(text, times)| format!("{times} errors like: {text}")).collect();
        groups.join("; ")
    }
}
