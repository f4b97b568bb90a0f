//! Distributes finished streams over as few pushes as the size limit allows.
//!
//! Pushes that share a stream must be sent one after the other. So a stream is split only if it fits into no push.
//!
//! Invariant: the entries of a stream stay in order, within and across pushes.

use super::Push;
use super::stream::Part;
use model::snappy::Snappy;
use model::wire::put_varint;
use std::cmp::Reverse;

/// Takes the streams of a push, smallest first, and returns them in the order in which to send them, as one or more
/// pushes.
type Arrange<'a> = dyn for<'s> Fn(Vec<Part<'s>>) -> Vec<Vec<Part<'s>>> + 'a;

/// Controls how streams are grouped into pushes.
pub struct Packing<'a> {
    /// Selects the streams to send. The others are discarded; add the same frames again to send them.
    pub keep: &'a dyn Fn(&str) -> bool,
    /// Selects the streams that share their pushes with no other.
    pub alone: &'a dyn Fn(Part<'_>) -> bool,
    pub arrange: &'a Arrange<'a>,
}

impl Default for Packing<'_> {
    fn default() -> Self {
        Packing { keep: &|_| true, alone: &|_| false, arrange: &|parts| vec![parts] }
    }
}

impl Packing<'_> {
    /// Returns pushes of at most `push_bytes` before compression. Only a single block may exceed that.
    pub(super) fn pushes<'s>(&self, streams: impl Iterator<Item = Part<'s>>, push_bytes: usize) -> Vec<Push> {
        let (alone, shared): (Vec<_>, Vec<_>) = streams.partition(|stream| (self.alone)(*stream));
        let sets = alone.into_iter().map(|stream| vec![stream]).chain([shared]);
        let groups = sets.flat_map(|streams| distribute(streams, push_bytes));
        groups.flat_map(self.arrange).map(|parts| push(&parts)).collect()
    }
}

/// The streams of one push.
#[derive(Default)]
struct PushStreams<'s> {
    parts: Vec<Part<'s>>,
    bytes: usize,
}

impl<'s> PushStreams<'s> {
    fn add(&mut self, part: Part<'s>) {
        if part.amount.entries > 0 {
            self.bytes += part.push_bytes();
            self.parts.push(part);
        }
    }
}

fn distribute(mut streams: Vec<Part<'_>>, push_bytes: usize) -> Vec<Vec<Part<'_>>> {
    let needed = streams.iter().map(Part::push_bytes).sum::<usize>().div_ceil(push_bytes);
    let mut groups: Vec<PushStreams<'_>> = (0..needed).map(|_| PushStreams::default()).collect();
    streams.sort_by_key(|stream| Reverse(stream.push_bytes()));
    for mut stream in streams {
        let emptiest = groups.iter_mut().min_by_key(|group| group.bytes);
        if let Some(group) = emptiest.filter(|group| group.bytes + stream.push_bytes() <= push_bytes) {
            group.add(stream);
            continue;
        }
        for group in &mut groups {
            group.add(stream.take_front(push_bytes.saturating_sub(group.bytes), group.parts.is_empty().into()));
        }
        while stream.amount.entries > 0 {
            groups.push_mut(PushStreams::default()).add(stream.take_front(push_bytes, 1));
        }
    }
    groups.retain(|group| !group.parts.is_empty());
    for group in &mut groups {
        group.parts.sort_by_key(|part| part.amount.raw_bytes);
    }
    groups.into_iter().map(|group| group.parts).collect()
}

/// Concatenates streams into one snappy block.
fn push(parts: &[Part<'_>]) -> Push {
    let heads: Vec<Vec<u8>> = parts.iter().map(Part::head).collect();
    let head_bytes: usize = heads.iter().map(Vec::len).sum();
    let raw_bytes = head_bytes + parts.iter().map(|part| part.amount.raw_bytes).sum::<usize>();
    // A head is longer than the key of its literal, and than the length at the start.
    let mut body = Vec::with_capacity(2 * head_bytes + parts.iter().map(|part| part.packed().len()).sum::<usize>());
    put_varint(&mut body, raw_bytes as u64);
    for (head, part) in heads.iter().zip(parts) {
        Snappy::literal(head, &mut body);
        body.extend_from_slice(part.packed());
    }
    let streams = parts.iter().map(|part| part.labels().to_owned()).collect();
    Push { body, raw_bytes, entries: parts.iter().map(|part| part.amount.entries).sum(), streams }
}
