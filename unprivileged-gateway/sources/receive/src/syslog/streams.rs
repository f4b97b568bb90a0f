//! Finds the stream of a message, and limits the number of streams, because senders choose host and program names.
//!
//! Labels are computed once for each combination of the fields that `field_labels` and `relabel` read. A stream that
//! had no message for an hour no longer counts. A message that exceeds a limit goes to the stream of the fixed labels,
//! and its other labels become metadata.
//!
//! A *stream* is the messages with one set of labels. The *fixed* labels are those that do not depend on the message.
//! The *fields* of a message are the parts of its [`Header`] and the parameters of its structured data.

use config::{RelabelAction, SyslogReceiver};
use logs::record::Fields;
use logs::time::timeline::Timeline;
use metrics::relabel::RuleError;
use process::Pairs;
use process::source_labels::SourceLabels;
use std::collections::HashMap;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The prefix with which the rules see a field.
const PREFIX: &str = "__syslog_message_";
/// The maximum number of streams of one host name, so that one device cannot use up `max_streams`.
pub(super) const HOST_STREAMS_MAX: u32 = 1_000;
/// The maximum size of the names and values of the labels that are not fixed.
const LABEL_BYTES_MAX: usize = 1_024;
/// The cache is emptied when it has this many entries for each stream that is allowed.
const CACHED_PER_STREAM: usize = 2;
const CACHED_MIN: usize = 4_096;
pub(super) const UNUSED_NS: u64 = 3_600_000_000_000;
/// The minimum time between two searches for unused streams.
const SWEEP_NS: u64 = 60_000_000_000;
/// The index of the stream that has only the fixed labels. It counts against no limit.
const FIXED_STREAM: u32 = 0;

const FIELD_COUNT: usize = SyslogReceiver::FIELDS.len();
/// The values of [`SyslogReceiver::FIELDS`], of which the first is the host name.
pub(super) type Header<'a> = [&'a str; FIELD_COUNT];

pub(super) struct Stream {
    pub(super) labels: Arc<Pairs>,
    pub(super) timeline: Timeline,
    /// See [`super::clock::Clock::time_of`].
    pub(super) has_right_zone: bool,
    /// The number of the batch that the stream was last in, and its position there.
    pub(super) group: Option<(u64, usize)>,
    /// The hash of the host name of its first message.
    host: u64,
    used_at: u64,
}

impl Stream {
    fn new(labels: Arc<Pairs>, host: u64, used_at: u64) -> Stream {
        Stream { labels, timeline: Timeline::default(), has_right_zone: false, group: None, host, used_at }
    }
}

/// The result for a message that no rule drops.
pub(super) struct Placed<'a> {
    pub(super) stream: &'a mut Stream,
    /// For each field of the header, whether the labels show it.
    pub(super) is_label: [bool; FIELD_COUNT],
    /// The labels that must become metadata, because of a limit.
    pub(super) demoted: Pairs,
}

/// The fields of structured data that the labels depend on.
enum ReadData {
    /// A `labelmap` rule may read any field.
    All,
    Named(Vec<String>),
}

/// The index of a message's stream, and the value for [`Placed::is_label`].
#[derive(Clone, Copy)]
struct Assignment {
    stream: u32,
    is_label: [bool; FIELD_COUNT],
}

pub(super) struct Streams {
    settings: SourceLabels,
    max_streams: usize,
    /// For each field of the header, whether the labels depend on it.
    is_read: [bool; FIELD_COUNT],
    read_data: ReadData,
    /// The results by the hash of the fields that are read. `None` means that a rule drops the message.
    cache: HashMap<u128, Option<Assignment>>,
    seed: u64,
    /// A buffer for the input of the hash.
    key: Vec<u8>,
    /// The first stream is that of the fixed labels, which is never removed.
    streams: Vec<Stream>,
    by_labels: HashMap<Arc<Pairs>, u32>,
    per_host: HashMap<u64, u32>,
    swept_at: u64,
}

impl Streams {
    pub(super) fn new(config: &SyslogReceiver) -> Result<Streams, RuleError> {
        let mut settings = config.with_label_keys(|keys| keys.compile(PREFIX))?;
        settings.fixed.retain(|(_, value)| !value.is_empty());
        let read = named_fields(config, &settings);
        let reads_all = config.relabel.iter().any(|rule| rule.action == RelabelAction::LabelMap);
        let read_data = if reads_all {
            ReadData::All
        } else {
            let data = read.iter().filter(|field| field.starts_with(SyslogReceiver::DATA_PREFIX));
            ReadData::Named(data.map(|field| (*field).to_owned()).collect())
        };

        let labels = Arc::new(settings.fixed.clone());
        Ok(Streams {
            max_streams: config.max_streams as usize,
            is_read: SyslogReceiver::FIELDS.map(|field| reads_all || read.contains(&field)),
            read_data,
            cache: HashMap::new(),
            seed: fastrand::u64(..),
            key: Vec::new(),
            by_labels: HashMap::from([(labels.clone(), FIXED_STREAM)]),
            streams: vec![Stream::new(labels, 0, 0)],
            per_host: HashMap::new(),
            swept_at: 0,
            settings,
        })
    }

    /// Returns `None` if a rule drops the message. `data` is its structured data, and `now` is in Unix nanoseconds.
    #[inline]
    pub(super) fn place(&mut self, header: &Header<'_>, data: &Fields<'_>, now: u64) -> Option<Placed<'_>> {
        let key = self.hash_of_read_fields(header, data);
        let Some(&cached) = self.cache.get(&key) else { return self.place_by_rules(key, header, data, now) };
        // The cache also remembers that a rule drops the message.
        let assignment = cached?;
        Some(self.use_stream(assignment, Pairs::new(), now))
    }

    /// Marks the assigned stream as used, and returns it.
    #[inline]
    fn use_stream(&mut self, Assignment { stream, is_label }: Assignment, demoted: Pairs, now: u64) -> Placed<'_> {
        let stream = &mut self.streams[stream as usize];
        stream.used_at = now;
        Placed { stream, is_label, demoted }
    }

    #[inline]
    fn hash_of_read_fields(&mut self, header: &Header<'_>, data: &Fields<'_>) -> u128 {
        self.key.clear();
        let mut add = |value: &[u8]| {
            self.key.extend_from_slice(value);
            // This byte does not occur in UTF-8.
            self.key.push(0xff);
        };
        for (value, _) in header.iter().zip(self.is_read).filter(|(_, is_read)| *is_read) {
            add(value.as_bytes());
        }
        match &self.read_data {
            ReadData::Named(names) => {
                for name in names {
                    add(data.get(name.as_bytes()).unwrap_or_default());
                }
            }
            ReadData::All => add(data.as_bytes()),
        }
        xxh3_128_with_seed(&self.key, self.seed)
    }

    /// Does the work of [`Self::place`] after a miss of the cache.
    #[cold]
    fn place_by_rules(&mut self, key: u128, header: &Header<'_>, data: &Fields<'_>, now: u64) -> Option<Placed<'_>> {
        if now.abs_diff(self.swept_at) >= SWEEP_NS {
            self.remove_unused(now);
        }
        if self.cache.len() >= (self.max_streams * CACHED_PER_STREAM).max(CACHED_MIN) {
            self.cache.clear();
        }

        let fields: Vec<(&str, &str)> = SyslogReceiver::FIELDS.into_iter().zip(*header).chain(data.iter()).collect();
        let Some(labels) = self.settings.of(&fields) else {
            self.cache.insert(key, None);
            return None;
        };
        let not_fixed: Pairs = labels.iter().filter(|label| !self.settings.fixed.contains(label)).cloned().collect();
        // The labels show a field if one of them has its value or its name.
        let is_label = std::array::from_fn(|at| {
            let is_label_value = self.is_read[at] && not_fixed.iter().any(|(_, value)| value == header[at]);
            is_label_value || labels.iter().any(|(name, _)| name == SyslogReceiver::FIELDS[at])
        });

        let is_small = not_fixed.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= LABEL_BYTES_MAX;
        let [hostname, ..] = header;
        if is_small && let Some(stream) = self.find_or_add(labels, hostname, now) {
            self.cache.insert(key, Some(Assignment { stream, is_label }));
            return Some(self.use_stream(Assignment { stream, is_label }, Pairs::new(), now));
        }
        // Fall back to the stream of the fixed labels. This is not cached, because the next message may find room.
        Some(self.use_stream(Assignment { stream: FIXED_STREAM, is_label }, not_fixed, now))
    }

    /// Returns `None` if the stream is new and exceeds a limit.
    fn find_or_add(&mut self, labels: Pairs, hostname: &str, now: u64) -> Option<u32> {
        if let Some(index) = self.by_labels.get(&labels) {
            return Some(*index);
        }
        let host = xxh3_64(hostname.as_bytes());
        let is_host_full = self.per_host.get(&host).is_some_and(|count| *count >= HOST_STREAMS_MAX);
        if is_host_full || self.streams.len() > self.max_streams {
            return None;
        }
        let labels = Arc::new(labels);
        let index = self.streams.len() as u32;
        *self.per_host.entry(host).or_default() += 1;
        self.by_labels.insert(labels.clone(), index);
        self.streams.push(Stream::new(labels, host, now));
        Some(index)
    }

    fn remove_unused(&mut self, now: u64) {
        self.swept_at = now;
        let before = self.streams.len();
        self.streams[FIXED_STREAM as usize].used_at = now;
        self.streams.retain(|stream| now.saturating_sub(stream.used_at) < UNUSED_NS);
        // A removal shifts the indexes, so everything that refers to streams is rebuilt.
        if self.streams.len() < before {
            self.cache.clear();
            self.by_labels =
                self.streams.iter().zip(0..).map(|(stream, index)| (stream.labels.clone(), index)).collect();
            self.per_host.clear();
            for stream in &self.streams[1..] {
                *self.per_host.entry(stream.host).or_default() += 1;
            }
        }
    }
}

/// Returns the fields that `field_labels` and `relabel` name.
fn named_fields<'a>(config: &'a SyslogReceiver, settings: &'a SourceLabels) -> Vec<&'a str> {
    let in_rules = config.relabel.iter().flat_map(|rule| rule.source_labels.iter().chain([&rule.target_label]));
    let in_rules = in_rules.filter_map(|label| label.strip_prefix(PREFIX));
    settings.copied.iter().map(|(_, field)| field.as_str()).chain(in_rules).collect()
}
