//! The messages between members and the chunks of the journal, as `docs/wire.md` specifies them.
//!
//! Times are those of the steady clock of the member that the field names.

use crate::summary::{Summary, Threshold, TraceId};
use prost::Message as _;
use std::collections::BTreeMap;

const ID_BYTES: usize = size_of::<TraceId>();
/// The maximum number of traces in one chunk.
const CHUNK_TRACES_MAX: usize = 16_384;
/// The time of arrival is rounded to this unit.
const AGE_UNIT_MS: u64 = 10;

/// What one member tells another in each round.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    /// The name of the OTLP destination.
    #[prost(string, tag = "1")]
    pub destination: String,
    #[prost(string, tag = "2")]
    pub sender: String,
    /// A number that changes whenever the sender has lost its memory.
    #[prost(fixed64, tag = "3")]
    pub incarnation: u64,
    #[prost(uint64, tag = "4")]
    pub now_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub report: Option<Report>,
    #[prost(message, repeated, tag = "6")]
    pub kept: Vec<Chunk>,
    /// It is present only if the receiver now has all traces that the sender has kept.
    #[prost(message, optional, tag = "7")]
    pub verdict: Option<Verdict>,
    /// For a node that is no member: the sender's time up to which it has decided all spans.
    #[prost(uint64, tag = "8")]
    pub decided_ms: u64,
    #[prost(bool, tag = "9")]
    pub is_last: bool,
    /// In a last message: the sender's time up to which it has decided without each member, which it cannot tell them.
    #[prost(btree_map = "string, uint64", tag = "11")]
    pub missed_ms: BTreeMap<String, u64>,
    /// Whether the sender has handed over all its spans after its last message. Earlier versions have used the tag 10.
    #[prost(bool, tag = "12")]
    pub has_left: bool,
}

/// The summaries of the receiver's traces in a range of the sender's WALs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    /// The value of [`Ack::session`].
    #[prost(fixed64, tag = "1")]
    pub session: u64,
    /// The range of sequence numbers in each shard.
    #[prost(uint64, repeated, tag = "2")]
    pub from: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    pub to: Vec<u64>,
    /// The sender has now reported all spans up to this time of its own.
    #[prost(uint64, tag = "4")]
    pub through_ms: u64,
    /// The time to which those of the parts are relative.
    #[prost(uint64, tag = "5")]
    pub base_ms: u64,
    #[prost(message, repeated, tag = "6")]
    pub parts: Vec<Part>,
}

/// A [`Summary`], in a form in which usual values are short.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Part {
    #[prost(fixed64, tag = "1")]
    id_high: u64,
    #[prost(fixed64, tag = "2")]
    id_low: u64,
    #[prost(uint64, tag = "3")]
    age: u64,
    #[prost(uint64, tag = "4")]
    conditions: u64,
    #[prost(uint32, tag = "5")]
    further_spans: u32,
    #[prost(sint64, optional, tag = "6")]
    start_before_base_ns: Option<i64>,
    #[prost(int64, tag = "7")]
    duration_ns: i64,
    #[prost(uint64, tag = "8")]
    sampling: u64,
    #[prost(uint32, tag = "9")]
    bytes: u32,
    #[prost(fixed32, tag = "10")]
    route: u32,
}

/// Says which of the receiver's spans the sender has decided.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Verdict {
    #[prost(fixed64, tag = "1")]
    pub view: u64,
    /// They lie before these positions, and have arrived up to this time of the receiver.
    #[prost(uint64, repeated, tag = "2")]
    pub to: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub arrived_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Ack {
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
    /// The fingerprint of the rules.
    #[prost(fixed64, tag = "2")]
    pub rules: u64,
    /// The hash of the members that take part, with their incarnations.
    #[prost(fixed64, tag = "3")]
    pub view: u64,
    /// It changes whenever the responder forgets its open traces.
    #[prost(fixed64, tag = "4")]
    pub session: u64,
    /// The end of the last report that it has accepted in this session.
    #[prost(uint64, repeated, tag = "5")]
    pub received: Vec<u64>,
    /// It has decided traces without the asker's spans up to this time of the asker.
    #[prost(uint64, tag = "6")]
    pub missed_ms: u64,
    /// Whether a destination of its logs follows these traces.
    #[prost(bool, tag = "7")]
    pub has_followers: bool,
    /// What it has decided without other members, whose spans the asker may take over.
    #[prost(message, repeated, tag = "8")]
    pub missed_others: Vec<Missed>,
    /// The members that have recently left, with their incarnations.
    #[prost(btree_map = "string, fixed64", tag = "9")]
    pub left: BTreeMap<String, u64>,
    /// The time since it has started, if it had no undecided spans then.
    #[prost(uint64, optional, tag = "10")]
    pub empty_ago_ms: Option<u64>,
}

/// Traces were decided without the spans that a member has received up to one time, and has held at another.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Missed {
    #[prost(uint64, tag = "1")]
    pub received_ms: u64,
    #[prost(uint64, tag = "2")]
    pub held_ms: u64,
}

/// Traces that were kept at one time.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Chunk {
    /// The time of the decision, by the member that has made it.
    #[prost(uint64, tag = "1")]
    pub decided_ms: u64,
    #[prost(message, repeated, tag = "2")]
    pub groups: Vec<Group>,
    /// Whether the member in whose journal it is has made the decision.
    #[prost(bool, tag = "3")]
    pub is_own: bool,
    /// Whether the earlier spans of all traces in the chunks before this one have been copied.
    #[prost(bool, tag = "4")]
    pub is_caught_up: bool,
    /// If it is not empty, that holds for all traces but those with these sorted keys.
    #[prost(fixed64, repeated, tag = "5")]
    pub unfinished: Vec<u64>,
}

impl Chunk {
    /// Whether it says that the earlier spans of a trace of an earlier chunk have been copied.
    pub fn has_finished(&self, key: u64) -> bool {
        self.is_caught_up || !self.unfinished.is_empty() && self.unfinished.binary_search(&key).is_err()
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Group {
    #[prost(string, tag = "1")]
    pub policy: String,
    #[prost(uint32, tag = "2")]
    pub threshold: Threshold,
    #[prost(bytes = "vec", tag = "3")]
    pub ids: Vec<u8>,
    /// The root spans show that none of these traces has spans before this time. It is 0 if that is unknown.
    #[prost(uint64, tag = "4")]
    pub since_ms: u64,
}

/// The summaries of a sample of the stored traces, for a preview.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Survey {
    #[prost(message, optional, tag = "1")]
    pub report: Option<Report>,
    /// The sample has the traces whose key begins with this many zero bits.
    #[prost(uint32, tag = "2")]
    pub zeros: u32,
    /// Spans that have arrived before this time may be missing.
    #[prost(uint64, tag = "3")]
    pub from_ms: u64,
}

impl Report {
    pub fn push(&mut self, id: TraceId, summary: &Summary, arrived_ms: u64) {
        let base_ns = self.base_ms.wrapping_mul(1_000_000);
        self.parts.push(Part {
            id_high: (id >> 64) as u64,
            id_low: id as u64,
            age: self.base_ms.saturating_sub(arrived_ms).div_ceil(AGE_UNIT_MS),
            conditions: summary.conditions,
            further_spans: summary.spans.saturating_sub(1),
            start_before_base_ns: (summary.start_ns != 0).then_some(base_ns.wrapping_sub(summary.start_ns) as i64),
            duration_ns: summary.end_ns.wrapping_sub(summary.start_ns) as i64,
            sampling: summary.sampling,
            bytes: summary.bytes,
            route: summary.route,
        });
    }

    /// Yields each trace with its time of arrival, which is never later than the real one.
    pub fn traces(&self) -> impl Iterator<Item = (TraceId, Summary, u64)> {
        let base_ns = self.base_ms.wrapping_mul(1_000_000);
        self.parts.iter().map(move |part| {
            let Part { conditions, sampling, bytes, route, .. } = *part;
            let start_ns = part.start_before_base_ns.map_or(0, |before| base_ns.wrapping_sub(before as u64));
            let end_ns = start_ns.wrapping_add(part.duration_ns as u64);
            let spans = part.further_spans.saturating_add(1);
            let id = TraceId::from(part.id_high) << 64 | TraceId::from(part.id_low);
            let arrived_ms = self.base_ms.saturating_sub(part.age.saturating_mul(AGE_UNIT_MS));
            (id, Summary { conditions, start_ns, end_ns, sampling, spans, bytes, route }, arrived_ms)
        })
    }
}

impl Group {
    pub fn ids(&self) -> impl Iterator<Item = TraceId> {
        self.ids.as_chunks::<ID_BYTES>().0.iter().map(|id| TraceId::from_be_bytes(*id))
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(TraceId) -> bool) {
        self.ids = self.ids().filter(|id| is_kept(*id)).flat_map(TraceId::to_be_bytes).collect();
    }
}

impl Chunk {
    /// Appends the chunk in the form of the journal: its length, its checksum and its bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        let bytes = self.encode_to_vec();
        out.extend((bytes.len() as u32).to_le_bytes());
        out.extend(xxhash_rust::xxh3::xxh3_64(&bytes).to_le_bytes());
        out.extend(bytes);
    }

    /// Takes the next chunk of a journal. Returns `None` at its end, and if the chunk is incomplete or damaged.
    pub fn read(journal: &mut &[u8]) -> Option<Chunk> {
        let (length, rest) = journal.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let is_intact = xxhash_rust::xxh3::xxh3_64(bytes) == u64::from_le_bytes(*checksum);
        let chunk = Chunk::decode(bytes).ok().filter(|_| is_intact)?;
        *journal = rest;
        Some(chunk)
    }
}

/// Collects the traces that a member keeps, by policy, by threshold, and by whether their beginning is known.
#[derive(Default)]
pub(crate) struct Decisions(BTreeMap<String, BTreeMap<(Threshold, bool), Group>>);

impl Decisions {
    pub(crate) fn add(&mut self, id: TraceId, policy: &str, threshold: Threshold, since_ms: u64) {
        let by_threshold = match self.0.get_mut(policy) {
            Some(known) => known,
            None => self.0.entry(policy.to_owned()).or_default(),
        };
        let group = by_threshold.entry((threshold, since_ms > 0)).or_default();
        group.threshold = threshold;
        group.since_ms = if group.ids.is_empty() { since_ms } else { since_ms.min(group.since_ms) };
        group.ids.extend(id.to_be_bytes());
    }

    pub(crate) fn take(&mut self, decided_ms: u64) -> Vec<Chunk> {
        let mut chunks: Vec<Chunk> = Vec::new();
        let mut room = 0;
        for (policy, by_threshold) in std::mem::take(&mut self.0) {
            for Group { threshold, ids, since_ms, .. } in by_threshold.into_values() {
                for ids in ids.chunks(CHUNK_TRACES_MAX * ID_BYTES) {
                    let bytes = ids.len() + policy.len() + 2 * ID_BYTES;
                    let group = Group { policy: policy.clone(), threshold, ids: ids.to_vec(), since_ms };
                    match chunks.last_mut().filter(|_| bytes <= room) {
                        Some(chunk) => chunk.groups.push(group),
                        None => {
                            chunks.push(Chunk { decided_ms, groups: vec![group], is_own: true, ..Chunk::default() });
                            room = CHUNK_TRACES_MAX * ID_BYTES;
                        }
                    }
                    room = room.saturating_sub(bytes);
                }
            }
        }
        chunks
    }
}
