//! What policies need to know of a trace. It has a fixed size, and summaries can be merged in any order.

use model::passthrough_hasher::PassthroughHasher;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// The bytes of a trace ID in big-endian order.
pub type TraceId = u128;
/// The first 32 of the 56 bits of OpenTelemetry's rejection threshold. It is 0 unless a trace is kept by chance.
pub type Threshold = u32;
/// A table whose keys come from [`key`].
pub type ByKey<V> = HashMap<u64, V, BuildHasherDefault<PassthroughHasher>>;

pub(crate) const RANDOMNESS_BITS: u32 = 56;
/// A root span that seems older may come from a wrong clock.
const RECENT_MS: u64 = 15 * 60_000;
/// The clock of a span may be ahead of the gateways' by this much.
const SKEW_MS: u64 = 60_000;

/// Returns the hash by which a trace is found in tables and on the ring.
pub fn key(id: TraceId) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&id.to_be_bytes())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Bit n is set if a span meets the n-th condition of the policies.
    pub conditions: u64,
    /// The earliest start and the latest end in Unix nanoseconds, or 0 if no span has one.
    pub start_ns: u64,
    pub end_ns: u64,
    /// What the spans' trace states say: [`Summary::HAS_THRESHOLD`], or [`Summary::HAS_RANDOMNESS`] with its value.
    pub sampling: u64,
    pub spans: u32,
    pub bytes: u32,
    /// The hash of the service and the name of the root span, with [`Summary::ROOT`], or else of the earliest span.
    /// If no policy reads it, it has only that bit.
    pub route: u32,
}

impl Summary {
    pub const HAS_THRESHOLD: u64 = 1 << RANDOMNESS_BITS;
    pub const HAS_RANDOMNESS: u64 = 2 << RANDOMNESS_BITS;
    pub const ROOT: u32 = 1 << 31;

    pub fn merge(&mut self, other: &Summary) {
        // A start of 0 wraps around, so that it is the latest.
        let start = |it: &Summary| it.start_ns.wrapping_sub(1);
        let rank = |it: &Summary| (it.route & Summary::ROOT == 0, start(it), it.route);
        if self.spans == 0 || rank(other) < rank(self) {
            self.route = other.route;
        }
        self.start_ns = start(self).min(start(other)).wrapping_add(1);
        self.end_ns = self.end_ns.max(other.end_ns);
        self.conditions |= other.conditions;
        self.sampling = self.sampling.max(other.sampling);
        self.spans = self.spans.saturating_add(other.spans);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }

    /// Returns a time before which the trace has no spans, if its root span has begun recently, and otherwise 0.
    pub(crate) fn since_ms(&self, now_ms: u64) -> u64 {
        let start_ms = self.start_ns / 1_000_000;
        let is_recent = (now_ms.saturating_sub(RECENT_MS)..=now_ms).contains(&start_ms);
        if is_recent && self.route & Summary::ROOT != 0 { start_ms.saturating_sub(SKEW_MS) } else { 0 }
    }

    pub(crate) fn duration_ns(&self) -> u64 {
        if self.start_ns == 0 { 0 } else { self.end_ns.saturating_sub(self.start_ns) }
    }

    /// Returns the 56 random bits that OpenTelemetry compares with a threshold.
    pub(crate) fn randomness(&self, id: TraceId) -> u64 {
        let source = if self.sampling >= Summary::HAS_RANDOMNESS { self.sampling } else { id as u64 };
        source & (Summary::HAS_THRESHOLD - 1)
    }
}
