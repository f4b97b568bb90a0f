//! Converts a Loki push request to JSON, decoding one entry at a time.
//!
//! The field numbers are those of `logproto/push.proto`.

use model::otlp::occurrences;
use model::proto::google::timestamp;
use model::proto::loki::{entry_adapter, label_pair_adapter, push_request, stream_adapter};
use model::wire::{Fields, Value, WireError};
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A valid `PushRequest` that is decompressed and has not been decoded yet.
pub struct Push(Vec<u8>);

impl Push {
    /// Returns `None` if the bytes are not a push request.
    pub(super) fn new(raw: Vec<u8>) -> Option<Push> {
        for bytes in occurrences(&raw, push_request::STREAMS) {
            stream(bytes.ok()?).ok()?.entries.decoded().try_for_each(|entry| entry.map(drop)).ok()?;
        }
        Some(Push(raw))
    }
}

impl Serialize for Push {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(occurrences(&self.0, push_request::STREAMS).flatten().flat_map(stream))
    }
}

#[derive(Serialize)]
struct Stream<'a> {
    labels: Cow<'a, str>,
    entries: Entries<'a>,
}

/// The entries of this encoded stream.
struct Entries<'a>(&'a [u8]);

impl Entries<'_> {
    fn decoded(&self) -> impl Iterator<Item = Result<LokiEntry<'_>, WireError>> {
        occurrences(self.0, stream_adapter::ENTRIES).map(|bytes| entry(bytes?))
    }
}

impl Serialize for Entries<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.decoded().flatten())
    }
}

#[derive(Serialize)]
struct LokiEntry<'a> {
    /// The time in Unix nanoseconds, as a decimal string.
    timestamp: String,
    line: Cow<'a, str>,
    metadata: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
}

fn stream(bytes: &[u8]) -> Result<Stream<'_>, WireError> {
    Ok(Stream { labels: text(bytes, stream_adapter::LABELS)?, entries: Entries(bytes) })
}

fn entry(bytes: &[u8]) -> Result<LokiEntry<'_>, WireError> {
    let pair =
        |pair: Result<_, _>| Ok((text(pair?, label_pair_adapter::NAME)?, text(pair?, label_pair_adapter::VALUE)?));
    Ok(LokiEntry {
        timestamp: last(bytes, entry_adapter::TIMESTAMP)?.map(nanoseconds).transpose()?.unwrap_or_default(),
        line: text(bytes, entry_adapter::LINE)?,
        metadata: occurrences(bytes, entry_adapter::STRUCTURED_METADATA).map(pair).collect::<Result<_, WireError>>()?,
    })
}

fn nanoseconds(timestamp: &[u8]) -> Result<String, WireError> {
    let mut seconds = 0;
    let mut nanos = 0;
    for field in Fields(timestamp) {
        match field? {
            // Seconds are an int64, and are negative before 1970.
            (timestamp::SECONDS, Value::Varint(value)) => seconds = value as i64,
            (timestamp::NANOS, Value::Varint(value)) => nanos = value as i32,
            _ => {}
        }
    }
    Ok((i128::from(seconds) * 1_000_000_000 + i128::from(nanos)).to_string())
}

fn last(message: &[u8], number: u32) -> Result<Option<&[u8]>, WireError> {
    occurrences(message, number).try_fold(None, |_, content| content.map(Some))
}

fn text(message: &[u8], number: u32) -> Result<Cow<'_, str>, WireError> {
    Ok(String::from_utf8_lossy(last(message, number)?.unwrap_or_default()))
}
