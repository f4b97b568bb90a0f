//! Makes log records of messages that are not OTLP, and groups them by their labels.

use super::azure;
use crate::listener::errors::RequestError;
use config::{KafkaSource, MessageEncoding, TimeSource};
use kafka::Incoming;
use logs::record::{Record, stored};
use metrics::relabel::RuleError;
use model::envelope::LABELS_BYTES_MAX;
use model::otlp::is_possible_time;
use process::Pairs;
use process::source_labels::SourceLabels;
use std::borrow::Cow;
use std::collections::HashMap;

const NS_PER_MS: u64 = 1_000_000;
/// An upper bound of the memory of a record beyond its text.
const RECORD_OVERHEAD_BYTES: u64 = 48;

pub(super) struct LineDecoder {
    labels: SourceLabels,
    group: String,
    is_azure: bool,
    keeps_times: bool,
    /// Keys are often unique, so they are compared only if a label depends on them.
    reads_keys: bool,
    /// See [`Record::has_time_of_receipt`].
    pub(super) flags_times_of_receipt: bool,
}

/// The encoded records that have one set of labels.
pub(super) struct Stream {
    pub(super) labels: Pairs,
    pub(super) body: Vec<u8>,
    pub(super) records: u32,
}

#[derive(Default)]
pub(super) struct Streams {
    pub(super) streams: Vec<Stream>,
    /// The number of records that `relabel` has dropped.
    pub(super) dropped: u32,
}

/// The values from which the labels of a record are made.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Fields<'a> {
    topic: &'a str,
    partition: i32,
    key: &'a [u8],
    category: Cow<'a, str>,
    resource: Cow<'a, str>,
}

impl LineDecoder {
    pub(super) fn new(source: &KafkaSource) -> Result<LineDecoder, RuleError> {
        let labels = source.with_label_keys(|keys| keys.compile(KafkaSource::FIELD_PREFIX))?;
        Ok(LineDecoder {
            reads_keys: !source.relabel.is_empty() || labels.copied.iter().any(|(_, field)| field == "message_key"),
            labels,
            group: source.group.clone(),
            is_azure: source.encoding == MessageEncoding::AzureResourceLogs,
            keeps_times: source.time == TimeSource::Sender,
            flags_times_of_receipt: false,
        })
    }

    /// Returns an upper bound of the memory of a message and its records.
    pub(super) fn memory_for(&self, message: &Incoming) -> u64 {
        let commas = if self.is_azure { memchr::memchr_iter(b',', &message.value).count() } else { 0 };
        2 * message.value.len() as u64 + (commas as u64 + 1) * RECORD_OVERHEAD_BYTES
    }

    /// Fails if any message is invalid.
    pub(super) fn decode(&self, messages: &[Incoming], received_at: u64) -> Result<Streams, RequestError> {
        let mut grouping = Grouping {
            decoder: self,
            received_at,
            added: 0,
            by_fields: HashMap::new(),
            by_labels: HashMap::new(),
            out: Streams::default(),
        };
        for message in messages {
            let key = if self.reads_keys { &message.key[..] } else { &[] };
            let fields = Fields { topic: &message.topic, partition: message.partition, key, ..Fields::default() };
            let time_ns = time_of(message, received_at);
            if !self.is_azure {
                let text = message.value.strip_suffix(b"\n").map(|text| text.strip_suffix(b"\r").unwrap_or(text));
                grouping.add(fields, text.unwrap_or(&message.value), time_ns, None)?;
                continue;
            }

            for text in azure::records(&message.value)? {
                let azure::Header { time_ns: own_ns, level, category, resource } = azure::header(text, received_at);
                grouping.add(
                    Fields { category, resource, ..fields.clone() },
                    azure::on_one_line(text).as_bytes(),
                    own_ns.or(time_ns),
                    level,
                )?;
            }
        }
        Ok(grouping.out)
    }

    /// Returns `None` if a rule drops the record.
    fn labels_of(&self, fields: &Fields<'_>) -> Option<Pairs> {
        let (partition, key) = (fields.partition.to_string(), String::from_utf8_lossy(fields.key));
        let values = [fields.topic, &partition, &self.group, &key, &fields.category, &fields.resource];
        self.labels.of(&Vec::from_iter(KafkaSource::FIELDS.into_iter().zip(values)))
    }
}

/// Returns the time of a message, unless it has none or an impossible one.
///
/// Kafka counts in milliseconds, and Loki keeps only one of equal lines with equal times. The offset therefore adds
/// nanoseconds, which are the same if the message is read again.
fn time_of(message: &Incoming, received_at: u64) -> Option<u64> {
    let time_ns = message.time_ms?.checked_mul(NS_PER_MS)?.checked_add(message.offset.unsigned_abs() % NS_PER_MS)?;
    is_possible_time(time_ns, received_at).then_some(time_ns)
}

struct Grouping<'a> {
    decoder: &'a LineDecoder,
    received_at: u64,
    added: u64,
    /// The index of the stream, or `None` for records that are dropped.
    by_fields: HashMap<Fields<'a>, Option<usize>>,
    by_labels: HashMap<Pairs, usize>,
    out: Streams,
}

impl<'a> Grouping<'a> {
    fn add(
        &mut self,
        fields: Fields<'a>,
        text: &[u8],
        time_ns: Option<u64>,
        parsed_level: Option<&'static str>,
    ) -> Result<(), RequestError> {
        let Some(index) = self.stream_of(fields)? else {
            self.out.dropped += 1;
            return Ok(());
        };

        let time_ns = time_ns.filter(|_| self.decoder.keeps_times);
        let record = Record {
            at: time_ns.unwrap_or(self.received_at + self.added),
            has_time_of_receipt: time_ns.is_none() && self.decoder.flags_times_of_receipt,
            text: text.into(),
            parsed_level,
            ..Record::default()
        };
        let stream = &mut self.out.streams[index];
        stored::write(&mut stream.body, &record);
        stream.records += 1;
        self.added += 1;
        Ok(())
    }

    fn stream_of(&mut self, fields: Fields<'a>) -> Result<Option<usize>, RequestError> {
        if let Some(known) = self.by_fields.get(&fields) {
            return Ok(*known);
        }
        let Some(labels) = self.decoder.labels_of(&fields) else {
            self.by_fields.insert(fields, None);
            return Ok(None);
        };
        // A frame needs about as much again for the structure around them.
        if 2 * labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > LABELS_BYTES_MAX {
            return Err(RequestError::TooLarge("the labels of a record are too long".into()));
        }

        let streams = &mut self.out.streams;
        let index = *self.by_labels.entry(labels).or_insert_with_key(|labels| {
            streams.push(Stream { labels: labels.clone(), body: Vec::new(), records: 0 });
            streams.len() - 1
        });
        self.by_fields.insert(fields, Some(index));
        Ok(Some(index))
    }
}
