//! A request to a backend, and how the retry engine lists and partitions its records.
//!
//! The engine keeps the order of requests that share a *queue*. To find the records that a backend refuses, it splits a
//! request by *source*, which is the program, Loki stream or scrape target that a record comes from.

use crate::queue_square::Line;
use bytes::Bytes;
use logs::loki::pushed::{Change, Pushed};
use metrics::remote_write::{self, ItemCounts, Protocol};
use metrics::translate::to_otlp::samples_in;
use model::divide;
use model::otlp::RequestKind;
use retry::{Record, Request};
use std::ops::Range;
use std::sync::Arc;
use store::quarantine::ItemFormat;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of streams that are listed in a message.
const NAMED_STREAMS_MAX: usize = 20;
/// Series in quarantine are compressed from this size on, because a backlog of them would otherwise grow tenfold.
const COMPRESS_FROM_BYTES: usize = 1 << 10;
/// The planned size of a push. It is large enough to be efficient, and below Loki's limits for a request, an
/// internal message (4 MiB) and a burst.
pub(crate) const PLANNED_BYTES: usize = 1 << 20;
/// [`Push::detach`] copies bodies up to this size. A larger one fills much of its shared buffer, so little is wasted.
const DETACHED_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug)]
pub(crate) struct Push {
    pub(crate) form: Form,
    pub(crate) content: Content,
    /// This is empty for [`Form::Series`]; the method [`Push::body`] returns the body of every form.
    pub(crate) body: Bytes,
    /// The size that limits apply to: compressed for remote write, and otherwise before compression.
    pub(crate) bytes: usize,
    pub(crate) items: u64,
    /// The label sets of Loki's streams, or that of a profile.
    pub(crate) streams: Arc<[String]>,
    queues: Arc<[u64]>,
    pub(crate) unconfirmed: Arc<Unconfirmed>,
    /// The body of an OTLP request as its sender had compressed it.
    pub(crate) original: Option<Bytes>,
    /// The sequence numbers of the frames that contain its records.
    pub(crate) seqs: Range<u64>,
    /// The id of the portion (one tenant's part of a batch) from which it was encoded.
    pub(crate) portion: u64,
    /// The number of exemplars that were removed from it, because the backend has refused them.
    pub(crate) omitted_exemplars: u32,
}

/// How the contents of a request relate to the records in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Records,
    /// OTLP data points that were translated from series. One point may represent several samples.
    TranslatedSeries,
    /// Synthetic zero samples at start times, which are not records of the WAL.
    StartZeros,
}

#[derive(Clone, Debug)]
pub(crate) enum Form {
    /// `is_late` marks entries that were too far behind their stream and have been given another label set.
    Loki {
        is_late: bool,
    },
    Otlp(RequestKind),
    /// The request cannot be split, so its records are accepted or rejected together.
    Whole,
    Series(Protocol, Arc<[TargetPart]>),
}

/// Loki reports limits only for the last stream of a push. These are the busy or new streams before it, by
/// [`source_of`]. They must be sent again if Loki turns out to limit them.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    /// These were encoded before any rate limit was known.
    pub(crate) by_rate: Vec<u64>,
    /// These may be new to Loki, and so exceed its number of streams.
    pub(crate) by_count: Vec<u64>,
    /// The last stream, which reaches a limit no later than they do.
    pub(crate) last: u64,
}

/// Series from one frame.
#[derive(Clone, Debug)]
pub(crate) struct TargetPart {
    /// Identifies the scrape target. All OTLP metrics share one queue, because a series may come in any request.
    pub(crate) queue: u64,
    /// Series that came by remote write use these queues instead.
    pub(crate) line: Option<Line>,
    pub(crate) seq: u64,
    pub(crate) received_at_ns: u64,
    pub(crate) part: remote_write::Part,
}

impl TargetPart {
    fn queues(&self) -> Vec<u64> {
        self.line.map_or_else(|| vec![self.queue], |line| line.queues().collect())
    }
}

/// Returns the engine's id of the source with this label set.
pub(crate) fn source_of(labels: &str) -> u64 {
    xxh3_64(labels.as_bytes())
}

impl Push {
    fn new(form: Form, body: Bytes, items: u64, seqs: Range<u64>) -> Push {
        Push {
            form,
            content: Content::Records,
            bytes: body.len(),
            body,
            items,
            streams: Arc::default(),
            queues: Arc::default(),
            unconfirmed: Arc::default(),
            original: None,
            seqs,
            portion: 0,
            omitted_exemplars: 0,
        }
    }

    /// Sets the kind of content. The items of translated series are the samples in the body.
    pub(crate) fn holding(self, content: Content) -> Push {
        let items = if content == Content::TranslatedSeries { samples_in(&self.body) } else { self.items };
        Push { content, items, ..self }
    }

    pub(crate) fn loki(push: logs::loki::Push, is_late: bool, seqs: Range<u64>) -> Push {
        let logs::loki::Push { body, entries, raw_bytes, streams } = push;
        let queues = streams.iter().map(|labels| source_of(labels)).collect();
        let push = Push::new(Form::Loki { is_late }, body.into(), entries.into(), seqs);
        Push { bytes: raw_bytes, streams: streams.into(), queues, ..push }
    }

    pub(crate) fn otlp(kind: RequestKind, body: Bytes, items: u64, seqs: Range<u64>) -> Push {
        // Receivers of metrics accept the samples of a series only in order, so all their requests share one queue.
        let queues = if kind == RequestKind::Metrics { Arc::from([0]) } else { Arc::default() };
        Push { queues, ..Push::new(Form::Otlp(kind), body, items, seqs) }
    }

    /// Returns a request with all records of a frame. `bytes` is its size before compression, and `labels` names its
    /// source.
    pub(crate) fn whole(body: Vec<u8>, bytes: usize, labels: String, frame: &wal::Frame) -> Push {
        let push = Push::new(Form::Whole, body.into(), frame.items.into(), frame.seq..frame.seq + 1);
        Push { bytes, streams: [labels].into(), ..push }
    }

    pub(crate) fn series(protocol: Protocol, parts: Vec<TargetPart>) -> Push {
        let seqs = parts.first().map_or(0, |first| first.seq)..parts.last().map_or(0, |last| last.seq + 1);
        let items = parts.iter().map(|target| u64::from(target.part.tally.items())).sum();
        let bytes = parts.iter().map(|target| target.part.bytes()).sum();
        let queues = parts.iter().flat_map(TargetPart::queues).collect();
        Push { bytes, queues, ..Push::new(Form::Series(protocol, parts.into()), Bytes::new(), items, seqs) }
    }

    pub(crate) fn body(&self) -> Bytes {
        match &self.form {
            Form::Series(_, parts) => remote_write::body(parts.iter().map(|target| &target.part)).into(),
            Form::Loki { .. } | Form::Otlp(_) | Form::Whole => self.body.clone(),
        }
    }

    pub(crate) fn body_bytes(&self) -> u64 {
        (if let Form::Series(..) = self.form { self.bytes } else { self.body.len() }) as u64
    }

    /// Returns the format and the bytes that the quarantine stores. `format` is that of the destination's requests.
    pub(crate) fn for_quarantine(&self, format: ItemFormat) -> (ItemFormat, Bytes) {
        let Form::Series(protocol, parts) = &self.form else { return (format, self.body.clone()) };

        let plain: Bytes = parts.iter().flat_map(|entry| entry.part.plain(*protocol)).collect();
        if plain.len() >= COMPRESS_FROM_BYTES
            && let Ok(compressed) = snap::raw::Encoder::new().compress_vec(&plain)
        {
            return (ItemFormat::RemoteWrite, compressed.into());
        }
        (format, plain)
    }

    /// Returns whether batches should be sized so that they fill such requests to [`PLANNED_BYTES`].
    pub(crate) fn has_planned_size(&self) -> bool {
        matches!(self.form, Form::Loki { .. })
    }

    /// Returns the number of its items that stand for records of the WAL.
    pub(crate) fn counted_items(&self) -> u64 {
        if self.content == Content::StartZeros { 0 } else { self.items }
    }

    /// Copies a small body, which may otherwise keep a whole read of the WAL in memory.
    pub(crate) fn detach(&mut self) {
        for body in self.original.iter_mut().chain([&mut self.body]) {
            if body.len() <= DETACHED_BYTES_MAX && !body.is_unique() {
                *body = Bytes::copy_from_slice(body);
            }
        }
    }

    /// Returns the parts of a remote-write request. Other forms have none.
    pub(crate) fn target_parts(&self) -> &[TargetPart] {
        if let Form::Series(_, parts) = &self.form { parts } else { &[] }
    }

    pub(crate) fn tally(&self) -> ItemCounts {
        let mut tally = ItemCounts::default();
        for target in self.target_parts() {
            tally += target.part.tally;
        }
        tally
    }

    /// Describes the source of the records for users, or returns an empty string if it is unknown.
    pub(crate) fn source(&self) -> String {
        match &self.form {
            Form::Otlp(_) => divide::first_program(&self.body),
            Form::Series(protocol, parts) => {
                parts.first().map(|target| target.part.first_labels(*protocol)).unwrap_or_default()
            }
            Form::Loki { .. } | Form::Whole => self.streams[..self.streams.len().min(NAMED_STREAMS_MAX)].join(" "),
        }
    }

    /// Returns a Loki push with some entries of this one.
    pub(crate) fn with_entries(&self, push: logs::loki::Push, is_late: bool) -> Push {
        Push {
            portion: self.portion,
            unconfirmed: self.unconfirmed.clone(),
            ..Push::loki(push, is_late, self.seqs.clone())
        }
    }

    fn partition_loki(&self, is_late: bool, part_of: &[usize], parts: usize) -> Option<Vec<Push>> {
        let pushed = Pushed::read(&self.body)?;
        let mut pushes = Vec::with_capacity(parts);
        for index in 0..parts {
            let entries = pushed.select(Change::default(), |entry| part_of.get(entry) == Some(&index))?;
            pushes.push(self.with_entries(entries, is_late));
        }
        Some(pushes)
    }

    fn partition_otlp(&self, kind: RequestKind, part_of: &[usize]) -> Option<Vec<Push>> {
        let parts = divide::partition(kind, &self.body, part_of)?.into_iter();
        Some(parts.map(|part| Push::otlp(kind, part.body.into(), part.items.into(), self.seqs.clone())).collect())
    }
}

fn partition_series(protocol: Protocol, targets: &[TargetPart], part_of: &[usize], parts: usize) -> Option<Vec<Push>> {
    let mut targets_by_push = vec![Vec::new(); parts];
    // Each target consumes the indices of its own records.
    let mut push_indices = part_of.iter().copied();
    for target in targets {
        for (index, series) in target.part.partition(protocol, &mut push_indices) {
            targets_by_push.get_mut(index)?.push(TargetPart { part: series, ..*target });
        }
    }
    Some(targets_by_push.into_iter().map(|targets| Push::series(protocol, targets)).collect())
}

impl Request for Push {
    fn bytes(&self) -> usize {
        self.bytes
    }

    fn queues(&self) -> &[u64] {
        &self.queues
    }

    /// Without its original last stream, a part of a push would not learn that Loki has limited the others (ADR 34).
    fn solitary_sources(&self) -> Vec<u64> {
        let Unconfirmed { by_rate, by_count, last } = &*self.unconfirmed;
        // The queues of a Loki push are its streams, in order.
        let Some((own_last, preceding)) = self.queues.split_last() else { return Vec::new() };
        if own_last == last {
            return Vec::new();
        }
        preceding.iter().copied().filter(|stream| by_rate.contains(stream) || by_count.contains(stream)).collect()
    }

    fn records(&self) -> Vec<Record> {
        let record = |source, stream| Record { source, stream, time_s: 0 };
        match &self.form {
            Form::Loki { .. } => {
                let push = Pushed::read(&self.body).unwrap_or_default();
                let mut records = Vec::new();
                for (labels, _, entries) in push.streams() {
                    let source = source_of(labels);
                    let times_s = entries.iter().map(|entry| entry.at / 1_000_000_000);
                    records.extend(times_s.map(|time_s| Record { source, stream: source, time_s }));
                }
                records
            }
            Form::Otlp(kind) => {
                divide::record_ids(*kind, &self.body).iter().map(|id| record(id.program, id.series)).collect()
            }
            Form::Whole => self.streams.iter().map(|labels| record(source_of(labels), source_of(labels))).collect(),
            Form::Series(protocol, parts) => {
                let ids = parts.iter().flat_map(|target| target.part.series_ids(*protocol));
                ids.map(|id| Record { time_s: id.time_s, ..record(id.target, id.series) }).collect()
            }
        }
    }

    /// Splits the push into `parts` pushes. `part_of` has the index of the new push for each record.
    fn partition(&self, part_of: &[usize], parts: usize) -> Option<Vec<Push>> {
        let pushes = match &self.form {
            Form::Whole => None,
            Form::Loki { is_late } => self.partition_loki(*is_late, part_of, parts),
            Form::Otlp(kind) => self.partition_otlp(*kind, part_of),
            Form::Series(protocol, targets) => partition_series(*protocol, targets, part_of, parts),
        };

        let mut pushes: Vec<Push> =
            pushes?.into_iter().map(|push| Push { portion: self.portion, ..push.holding(self.content) }).collect();
        // Only one part inherits this number, so that it is counted once.
        pushes.first_mut()?.omitted_exemplars = self.omitted_exemplars;
        if pushes.len() == parts { Some(pushes) } else { None }
    }

    fn without_extras(&self) -> Option<Push> {
        let Form::Series(protocol, parts) = &self.form else { return None };
        let bare: Vec<_> = parts.iter().map(|target| target.part.without_extras(*protocol)).collect();
        if bare.iter().all(Option::is_none) {
            return None;
        }

        let bare_parts = parts.iter().zip(bare).map(|(target, bare)| match bare {
            Some(part) => TargetPart { part, ..*target },
            None => target.clone(),
        });
        let push = Push::series(*protocol, bare_parts.collect()).holding(self.content);
        Some(Push { portion: self.portion, omitted_exemplars: self.tally().exemplars, ..push })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::wire::put_bytes;
    use retry::{Engine, Next, Options, Order};
    use std::time::{Duration, Instant};

    #[test]
    fn the_parts_of_a_push_have_its_content_and_its_portion() {
        let mut records = Vec::new();
        put_bytes(&mut records, 2, &[2 << 3 | 2, 0].repeat(2));
        let mut body = Vec::new();
        put_bytes(&mut body, 1, &records);
        let whole = Push::otlp(RequestKind::Logs, body.into(), 2, 0..1).holding(Content::StartZeros);
        let parts = Push { portion: 7, ..whole }.partition(&[0, 1], 2).unwrap();
        assert!(parts.iter().all(|part| (part.items, part.counted_items(), part.portion) == (1, 0, 7)));
    }

    #[test]
    fn a_busy_stream_is_sent_alone_if_a_split_has_removed_the_last_stream() {
        let streams = ["quiet", "calm", "busy", "next", "fifth", "sixth", "other", "last"].map(str::to_owned);
        let mut raw = Vec::new();
        for labels in &streams {
            let mut stream = Vec::new();
            put_bytes(&mut stream, 1, labels.as_bytes());
            put_bytes(&mut stream, 2, &[2 << 3 | 2, 1, b'x']);
            put_bytes(&mut raw, 1, &stream);
        }
        let body = snap::raw::Encoder::new().compress_vec(&raw).expect("the push is small");
        let encoded = logs::loki::Push { body, entries: 8, raw_bytes: raw.len(), streams: streams.into() };
        let by_rate = vec![source_of("busy"), source_of("other")];
        let unconfirmed = Arc::new(Unconfirmed { by_rate, by_count: Vec::new(), last: source_of("last") });
        let options = Options {
            order: Order::Any,
            is_idempotent: false,
            concurrency: 8,
            request_bytes: raw.len() - 1,
            window_bytes: 1 << 20,
            lead_bytes: 1 << 20,
            patience: Duration::from_secs(60),
        };
        let mut engine = Engine::new(options, 1);
        let now = Instant::now();
        let mut sent = Vec::new();
        engine.push(Push { unconfirmed, ..Push::loki(encoded, false, 0..1) }, now);
        while let Next::Send(ticket) = engine.next(now) {
            sent.push(ticket.request().streams.join(" "));
        }
        sent.sort();
        assert_eq!(sent, ["busy", "fifth sixth other last", "quiet calm next"]);
    }
}
