//! Loki-specific delivery: choosing the streams that get their own push, and handling the entries that Loki rejects.
//!
//! Loki's response covers only the last stream of a push: in the others, entries that exceed a stream limit are dropped
//! silently. So a stream that may be limited, or whose entries may be too old, is sent in a push of its own
//! ([`StreamRates`]).

use crate::push::{Form, Push};
use crate::response::Response;
use model::chunk::FileLabels;
use model::loki::push_response::{self, NO_METADATA, STREAM_LIMIT, STREAM_RATE, TOO_FAR_BEHIND};
use model::loki::pushed::{Change, Pushed};
use model::loki::{Encoder, Filled, Options};
use retry::{Failure, Meaning, Override, Status, Throttle};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

/// The uncompressed size of a push. It is large enough to be efficient, and below Loki's limits for a request, an
/// internal message (4 MiB) and a burst.
pub(crate) const PUSH_BYTES: usize = 1 << 20;
/// The time constant of the moving average of a stream's rate.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// While Loki's limit is unknown, a busy stream needs this many bytes in a batch to get its own push.
const OWN_PUSH_BYTES_MIN: usize = 32 << 10;
/// The rate in bytes per second from which a stream may hit an unknown limit. Loki's default limit is 3 MiB/s.
const BUSY_RATE: f64 = 65_536.0;
/// Older entries may be too far behind their stream. By default, Loki accepts entries up to an hour behind.
const OLD_ENTRY_AGE: Duration = Duration::from_secs(1_800);
/// How long a separate push of a stream's old entries counts as proof that Loki accepts them.
const OLD_PROVEN_FOR: Duration = Duration::from_secs(60);
/// The maximum number of streams that are tracked.
const STREAMS_MAX: usize = 20_000;

/// The label of entries that were too far behind the others of their stream. Its value is this gateway's node.
const LATE: &str = "late";

pub(crate) const OVERRIDES: &[Override] = &[
    // Loki discards everything while its operator blocks ingestion, by default with status 260.
    Override(260..=260, "", Meaning::Failed(Failure::Refused)),
    Override(200..=299, "ingestion blocked", Meaning::Failed(Failure::Refused)),
    Override(500..=500, "normalization for label name", Meaning::Invalid("server_error")),
    Override(500..=500, "label name is empty", Meaning::Invalid("server_error")),
];

/// The estimated rates of the streams sent to one Loki.
#[derive(Default)]
pub(crate) struct StreamRates {
    streams: HashMap<u64, StreamRate>,
    /// Loki's per-stream limit in bytes per second, once a response has reported it.
    limit: Option<f64>,
    /// Each other shard is assumed to send as much of a stream as this one.
    other_shards: usize,
}

struct StreamRate {
    bytes: f64,
    at: Instant,
    old_since: Option<Instant>,
}

impl StreamRates {
    pub(crate) fn new(shards: usize) -> StreamRates {
        StreamRates { other_shards: shards.saturating_sub(1), ..StreamRates::default() }
    }

    pub(crate) fn limit(&mut self, rate: u64) {
        self.limit = Some(rate as f64);
    }

    /// Updates a stream's rate, and returns whether the stream needs its own push. `now_ns` is Unix time.
    pub(crate) fn is_alone(&mut self, stream: Filled<'_>, now: Instant, now_ns: u64) -> bool {
        if self.streams.len() >= STREAMS_MAX {
            self.streams.retain(|_, known| now.duration_since(known.at) < OLD_PROVEN_FOR);
        }
        if self.streams.len() >= STREAMS_MAX {
            self.streams.clear();
        }
        let known = self.streams.entry(xxh3_64(stream.labels.as_bytes())).or_insert(StreamRate {
            bytes: 0.0,
            at: now,
            old_since: None,
        });
        let decay = (-now.duration_since(known.at).as_secs_f64() / RATE_WINDOW.as_secs_f64()).exp();
        let raw_bytes = stream.raw_bytes * (1 + self.other_shards);
        (known.bytes, known.at) = (known.bytes * decay + raw_bytes as f64, now);
        let busy = self.limit.map_or(BUSY_RATE, |limit| BUSY_RATE.min(limit / 2.0));
        let is_busy = known.bytes >= busy && (self.limit.is_some() || raw_bytes >= OWN_PUSH_BYTES_MIN);
        let is_old = stream.oldest.saturating_add(OLD_ENTRY_AGE.as_nanos() as u64) < now_ns;
        let is_proven = known.old_since.is_some_and(|since| now.duration_since(since) < OLD_PROVEN_FOR);
        if is_old && !is_proven {
            known.old_since = Some(now);
        }
        is_busy || is_old && !is_proven
    }
}

/// Entries that Loki has not stored, for one reason.
pub(crate) struct Named {
    /// The entries in the form in which they are to be resent, or unchanged if there is no remedy.
    pub(crate) push: Push,
    pub(crate) remedy: Remedy,
    pub(crate) reason: &'static str,
    /// The part of the response that describes them. It is not masked.
    pub(crate) text: String,
}

pub(crate) enum Remedy {
    None,
    OtherStream,
    WithoutMetadata,
    Slower(Throttle),
}

/// Returns the entries that a response names, if any. Loki has then stored the others.
pub(crate) fn named_entries(push: &Push, response: &Response, node: &str) -> Option<Vec<Named>> {
    let (Form::Loki { is_late }, Status::Http(status @ (400 | 429))) = (&push.form, response.status) else {
        return None;
    };
    let pushed = Pushed::read(&push.body)?;
    let mut named = Vec::new();
    for push_response::Rejected { reason, text, entries } in push_response::rejected(&pushed, &response.message) {
        let select = |change: Change<'_>| pushed.select(change, |number| entries.contains(&number));
        let (mut entries, mut remedy) = (select(Change::default())?, Remedy::None);
        match reason {
            STREAM_RATE | STREAM_LIMIT => {
                let bytes_per_s = push_response::stream_rate(&response.message);
                remedy = Remedy::Slower(Throttle { bytes_per_s, retry_after: response.retry_after });
            }
            // Any other 429 is the limit of the tenant, whatever streams it mentions.
            _ if status == 429 => return None,
            TOO_FAR_BEHIND if !is_late => {
                (entries, remedy) =
                    (select(Change { label: Some((LATE, node)), ..Change::default() })?, Remedy::OtherStream);
            }
            NO_METADATA => {
                let without = select(Change { without_metadata: true, ..Change::default() })?;
                if without.raw_bytes < entries.raw_bytes {
                    (entries, remedy) = (without, Remedy::WithoutMetadata);
                }
            }
            _ => {}
        }
        let push = push.with_entries(entries, *is_late || matches!(remedy, Remedy::OtherStream));
        // Loki writes a line for each entry.
        named.push(Named { push, remedy, reason, text: text.lines().next().unwrap_or_default().to_owned() });
    }
    Some(named).filter(|named| !named.is_empty())
}

pub(crate) fn encoder(config: &config::Loki, files: Arc<FileLabels>) -> Encoder {
    let mut encoder = Encoder::new(options(config, files));
    encoder.set_push_bytes(PUSH_BYTES);
    encoder
}

/// Returns the encoder's options. Together with the WAL records, they determine every byte that is sent.
pub fn options(config: &config::Loki, files: Arc<FileLabels>) -> Options {
    Options {
        files,
        external_labels: config.external_labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
        line: match config.line {
            config::LineFormat::Body => model::loki::LineFormat::Body,
            config::LineFormat::AlloyJson => model::loki::LineFormat::AlloyJson,
        },
        limits: model::loki::Limits {
            line_bytes: config.limits.line as usize,
            label_names: config.limits.label_names as usize,
            label_name_bytes: config.limits.label_name as usize,
            label_value_bytes: config.limits.label_value as usize,
            metadata_bytes: config.limits.metadata as usize,
            metadata_entries: config.limits.metadata_entries as usize,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_that_may_be_limited_or_too_old_gets_its_own_push() {
        let (mut rates, start) = (StreamRates::default(), Instant::now());
        let now_ns = 1_800_000_000_000_000_000;
        let stream = |labels, raw_bytes, age_s: u64| Filled {
            labels,
            entries: 1,
            raw_bytes,
            oldest: now_ns - age_s * 1_000_000_000,
        };
        let second = |n| start + Duration::from_secs(n);
        assert!(!rates.is_alone(stream("quiet", 900, 1), start, now_ns));
        assert!(rates.is_alone(stream("busy", 200 << 10, 1), start, now_ns));
        assert!(!rates.is_alone(stream("busy", 2 << 10, 1), second(20), now_ns), "the stream is no longer busy");
        assert!(rates.is_alone(stream("old", 900, 3_000), start, now_ns));
        assert!(!rates.is_alone(stream("old", 900, 2_990), second(1), now_ns), "Loki has just accepted older entries");
        rates.limit(10 << 10);
        assert!(rates.is_alone(stream("other", 6 << 10, 1), second(2), now_ns), "the rate exceeds half of the limit");
    }

    #[test]
    fn the_rate_of_a_stream_is_estimated_over_all_shards() {
        let stream = Filled { labels: "{}", entries: 1, raw_bytes: 10_000, oldest: 1 };
        assert_eq!([1, 8].map(|shards| StreamRates::new(shards).is_alone(stream, Instant::now(), 1)), [false, true]);
    }
}
