//! Parses a push that was sent, in order to split it or to remove the entries that Loki rejected.
//!
//! This is only used for failed pushes. Entries keep their order and their exact bytes.

use super::Push;
use crate::record::Record;
use model::edit::{all, last};
use model::proto::google::timestamp;
use model::proto::loki::{entry_adapter, label_pair_adapter, push_request, stream_adapter};
use model::wire::{Fields, Value, WireError, put_bytes};
use std::ops::Range;

/// The maximum uncompressed size of a push that is parsed. The gateway's own pushes are smaller.
const RAW_BYTES_MAX: usize = 64 << 20;

/// The entries of a push, numbered from 0 across its streams.
#[derive(Debug, Default)]
pub struct Pushed {
    raw: Vec<u8>,
    streams: Vec<PushedStream>,
}

#[derive(Debug, Default)]
struct PushedStream {
    labels: Range<usize>,
    entries: Vec<Entry>,
}

/// One entry of a push, with the fields by which a response can identify it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The position of the encoded entry in the push.
    content: Range<usize>,
    /// The entry's time in Unix nanoseconds.
    pub at: u64,
    pub line_bytes: usize,
    /// The number of structured metadata pairs; `pairs_bytes` is the total length of their names and values.
    pub pairs: usize,
    pub pairs_bytes: usize,
}

/// The changes to the selected entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change<'a> {
    /// The name and value of a label to add to their streams.
    pub label: Option<(&'a str, &'a str)>,
    pub without_metadata: bool,
}

impl Pushed {
    /// Parses a snappy-compressed `PushRequest`. Returns `None` if it is invalid or has no entries.
    pub fn read(body: &[u8]) -> Option<Pushed> {
        snap::raw::decompress_len(body).ok().filter(|length| *length <= RAW_BYTES_MAX)?;
        let raw = snap::raw::Decoder::new().decompress_vec(body).ok()?;
        let streams = read(&raw).ok()?;
        Some(Pushed { raw, streams }).filter(|push| push.entries() > 0)
    }

    pub fn raw_bytes(&self) -> usize {
        self.raw.len()
    }

    /// Returns the labels, the index of the first entry, and the entries of each stream.
    pub fn streams(&self) -> impl Iterator<Item = (&str, usize, &[Entry])> {
        let mut first = 0;
        self.streams.iter().map(move |stream| {
            let number = first;
            first += stream.entries.len();
            (str::from_utf8(&self.raw[stream.labels.clone()]).unwrap_or_default(), number, &stream.entries[..])
        })
    }

    pub fn entries(&self) -> usize {
        self.streams.iter().map(|stream| stream.entries.len()).sum()
    }

    /// Returns an entry as a record, with the level that its stream's label or its metadata name.
    pub fn record(&self, entry: &Entry, level_label: &str) -> Record<'_> {
        let content = &self.raw[entry.content.clone()];
        let mut record = Record { at: entry.at, text: last(content, entry_adapter::LINE).into(), ..Record::default() };
        for pair in all(content, entry_adapter::STRUCTURED_METADATA) {
            record.metadata.set(last(pair, label_pair_adapter::NAME), last(pair, label_pair_adapter::VALUE));
        }
        let levels =
            [Some(level_label.as_bytes()), record.metadata.get(b"detected_level"), record.metadata.get(b"level")];
        record.parsed_level = levels.into_iter().flatten().find_map(crate::level::of_value);
        record
    }

    /// Builds a push in which `edit` has changed the text and the metadata of each entry. It gets the labels of the
    /// entry's stream, and returns the new ones.
    pub fn edited(&self, mut edit: impl FnMut(&str, &mut Record<'_>) -> Option<String>) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for (labels, _, entries) in self.streams() {
            for entry in entries {
                let mut record = self.record(entry, "");
                let mut stream = Vec::new();
                put_bytes(&mut stream, stream_adapter::LABELS, edit(labels, &mut record)?.as_bytes());

                let mut content = Vec::new();
                let time = last(&self.raw[entry.content.clone()], entry_adapter::TIMESTAMP);
                put_bytes(&mut content, entry_adapter::TIMESTAMP, time);
                put_bytes(&mut content, entry_adapter::LINE, &record.text);
                for (name, value) in record.metadata.pairs() {
                    let mut pair = Vec::new();
                    put_bytes(&mut pair, label_pair_adapter::NAME, name);
                    put_bytes(&mut pair, label_pair_adapter::VALUE, value);
                    put_bytes(&mut content, entry_adapter::STRUCTURED_METADATA, &pair);
                }
                put_bytes(&mut stream, stream_adapter::ENTRIES, &content);
                put_bytes(&mut out, push_request::STREAMS, &stream);
            }
        }
        snap::raw::Encoder::new().compress_vec(&out).ok()
    }

    /// Builds a push of the entries whose index `chosen` accepts, or returns `None` if there are none.
    pub fn select(&self, change: Change<'_>, chosen: impl Fn(usize) -> bool) -> Option<Push> {
        let mut out = Vec::new();
        let mut entries = 0;
        let mut labels = Vec::new();
        for (text, first, all) in self.streams() {
            let mut content = Vec::new();
            let text = match change.label {
                Some((name, value)) => with_label(text, name, value),
                None => text.to_owned(),
            };
            put_bytes(&mut content, stream_adapter::LABELS, text.as_bytes());
            let before = entries;
            for (_, entry) in all.iter().enumerate().filter(|(i, _)| chosen(first + i)) {
                let whole = &self.raw[entry.content.clone()];
                if change.without_metadata {
                    put_bytes(&mut content, stream_adapter::ENTRIES, &without_metadata(whole));
                } else {
                    put_bytes(&mut content, stream_adapter::ENTRIES, whole);
                }
                entries += 1;
            }
            if entries > before {
                put_bytes(&mut out, push_request::STREAMS, &content);
                labels.push(text);
            }
        }
        let body = snap::raw::Encoder::new().compress_vec(&out).ok()?;
        (entries > 0).then_some(Push { body, entries, raw_bytes: out.len(), streams: labels })
    }
}

fn read(raw: &[u8]) -> Result<Vec<PushedStream>, WireError> {
    let range_of = |part: &[u8]| {
        let start = part.as_ptr() as usize - raw.as_ptr() as usize;
        start..start + part.len()
    };
    let mut streams = Vec::new();
    for field in Fields(raw) {
        let (push_request::STREAMS, Value::Bytes(content)) = field? else { continue };
        let mut stream = PushedStream::default();
        for field in Fields(content) {
            match field? {
                (stream_adapter::LABELS, Value::Bytes(labels)) => stream.labels = range_of(labels),
                (stream_adapter::ENTRIES, Value::Bytes(entry)) => {
                    stream.entries.push(Entry { content: range_of(entry), ..read_entry(entry)? })
                }
                _ => {}
            }
        }
        streams.push(stream);
    }
    Ok(streams)
}

fn read_entry(content: &[u8]) -> Result<Entry, WireError> {
    const SECOND_NS: u64 = 1_000_000_000;
    let mut entry = Entry::default();
    for field in Fields(content) {
        match field? {
            (entry_adapter::TIMESTAMP, Value::Bytes(stamp)) => {
                for field in Fields(stamp) {
                    match field? {
                        (timestamp::SECONDS, Value::Varint(seconds)) => entry.at += seconds.wrapping_mul(SECOND_NS),
                        (timestamp::NANOS, Value::Varint(nanos)) => entry.at += nanos,
                        _ => {}
                    }
                }
            }
            (entry_adapter::LINE, Value::Bytes(line)) => entry.line_bytes = line.len(),
            (entry_adapter::STRUCTURED_METADATA, Value::Bytes(pair)) => {
                entry.pairs += 1;
                for field in Fields(pair) {
                    if let (_, Value::Bytes(text)) = field? {
                        entry.pairs_bytes += text.len();
                    }
                }
            }
            _ => {}
        }
    }
    Ok(entry)
}

fn without_metadata(content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(content.len());
    for field in Fields(content).flatten() {
        if let (number @ (entry_adapter::TIMESTAMP | entry_adapter::LINE), Value::Bytes(value)) = field {
            put_bytes(&mut out, number, value);
        }
    }
    out
}

/// Adds a label to a rendered label set, keeping it sorted. An existing label with that name is not changed.
fn with_label(labels: &str, name: &str, value: &str) -> String {
    let mut set: Vec<&str> =
        super::push_response::label_set(labels.get(1..).unwrap_or_default()).map_or(Vec::new(), |s| s.0);
    let label = format!("{name}={value:?}");
    let name_of = |pair: &str| pair.split('=').next().unwrap_or_default().to_owned();
    if set.iter().all(|pair| name_of(pair) != name) {
        set.push(&label);
        set.sort_by_key(|pair| name_of(pair));
    }
    format!("{{{}}}", set.join(", "))
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::label::Labels;
    use super::*;
    use model::wire::put_varint;

    /// Builds a push from streams, each given as an app name and pairs of Unix seconds and line.
    pub(in crate::loki) fn push(streams: &[(&str, &[(u64, &str)])]) -> Vec<u8> {
        let mut raw = Vec::new();
        for (app, lines) in streams {
            let mut labels = Labels::default();
            labels.set("app", app.as_bytes());
            let mut stream = Vec::new();
            put_bytes(&mut stream, 1, labels.finish(&Default::default()).0.as_bytes());
            for (second, line) in *lines {
                let mut stamp = vec![8];
                let mut pair = Vec::new();
                let mut entry = Vec::new();
                put_varint(&mut stamp, *second);
                put_bytes(&mut pair, 1, b"k");
                put_bytes(&mut pair, 2, b"value");
                put_bytes(&mut entry, 1, &stamp);
                put_bytes(&mut entry, 2, line.as_bytes());
                put_bytes(&mut entry, 3, &pair);
                put_bytes(&mut stream, 2, &entry);
            }
            put_bytes(&mut raw, 1, &stream);
        }
        snap::raw::Encoder::new().compress_vec(&raw).expect("the push is below snappy's size limit")
    }

    #[test]
    fn a_selection_holds_its_entries_in_order() {
        let body =
            push(&[("a", &[(1, "one"), (2, "two")]), ("b", &[(3, "three"), (4, "a much longer line than others")])]);
        let whole = Pushed::read(&body).expect("the push is valid");
        assert_eq!((whole.entries(), whole.streams().count()), (4, 2));
        let part = |numbers: Range<usize>| whole.select(Change::default(), |number| numbers.contains(&number));
        let [first, second] = [0..3, 3..4].map(|numbers| part(numbers).expect("the selection is not empty"));
        assert_eq!((first.entries, second.entries), (3, 1));
        assert_eq!(first.streams, [r#"{app="a"}"#, r#"{app="b"}"#]);
        let times = |push: &Push| {
            let read = Pushed::read(&push.body).expect("the push is valid");
            read.streams().flat_map(|(_, _, entries)| entries.iter().map(|e| e.at / 1_000_000_000)).collect::<Vec<_>>()
        };
        assert_eq!([times(&first), times(&second)].concat(), [1, 2, 3, 4]);
    }

    #[test]
    fn selection_can_add_a_label_and_remove_metadata() {
        let whole = Pushed::read(&push(&[("b", &[(1, "one"), (2, "two")])])).expect("the push is valid");
        let change = Change { label: Some(("late", "node \"1\"")), without_metadata: true };
        let push = whole.select(change, |number| number == 1).expect("the selection is not empty");
        assert_eq!(push.streams, [r#"{app="b", late="node \"1\""}"#]);
        let read = Pushed::read(&push.body).expect("the push is valid");
        let (_, _, entries) = read.streams().next().expect("the push has a stream");
        assert_eq!((entries[0].at, entries[0].line_bytes, entries[0].pairs), (2_000_000_000, 3, 0));
        assert!(whole.select(change, |_| false).is_none());
    }

    #[test]
    fn invalid_push_is_read_as_none() {
        assert!(Pushed::read(b"").is_none() && Pushed::read(&[0xff; 30]).is_none());
    }
}
