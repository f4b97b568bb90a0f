//! The destinations of a WAL and their cursors.
//!
//! Invariants: a destination exists once its record is synced; its name is written twice, so one bad sector does not
//! lose it; deletion follows the cursors on disk, which may lag those in memory.

use crate::group::RunningTotals;
use crate::origin::{ReceivedRange, Stream, Watermark, Watermarks};
use crate::wire::{Put, Take};
use std::collections::BTreeMap;

/// A frame's done set lists the destinations that skip it. An ID there has this prefix if another node has delivered
/// the frame, and no prefix if the destination was excluded.
pub(crate) const DELIVERED_PREFIX: char = '+';

/// The first byte of a snapshot.
const SNAPSHOT_VERSION: u8 = 1;

// The first byte of a destination record encodes its `DestinationOp`.
const OP_ADD: u8 = 1;
const OP_CHANGE: u8 = 2;
const OP_DELETE: u8 = 3;

/// The external name of a destination, in the form "kind/name".
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DestinationId(String);

impl DestinationId {
    pub fn new(kind: &str, name: &str) -> DestinationId {
        DestinationId(format!("{kind}/{name}"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the ID as it appears in a done set once another node has delivered the frame.
    pub fn delivered(&self) -> DestinationId {
        DestinationId(format!("{DELIVERED_PREFIX}{}", self.0))
    }

    /// The part after the slash.
    pub fn name(&self) -> &str {
        self.0.split_once('/').map_or("", |(_, name)| name)
    }

    /// The part before the slash.
    pub fn kind(&self) -> &str {
        self.0.split('/').next().unwrap_or_default()
    }
}

impl AsRef<str> for DestinationId {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for DestinationId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum StartAt {
    /// The destination starts after the newest stored frame.
    #[default]
    Now,
    /// The destination starts at the oldest stored frame.
    Oldest,
}

/// The policy for the backlog of a destination that is removed from the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OnRemove {
    /// The destination stays registered until it is configured again or an operator runs `wal forget`. The status shows
    /// the size and age of its backlog.
    #[default]
    Keep,
    /// The backlog is dropped, and a tombstone records its size.
    Discard,
}

/// A configured destination.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Destination {
    /// The kind of destination, such as "loki", "otlp" or "view".
    pub kind: String,
    pub name: String,
    /// The start position, which applies only to the first registration.
    pub from: StartAt,
    /// The previous name, within the same kind.
    pub was: Option<String>,
    pub on_remove: OnRemove,
}

impl Destination {
    pub fn id(&self) -> DestinationId {
        DestinationId::new(&self.kind, &self.name)
    }
}

/// A destination's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Cursor {
    /// The lowest unfinished sequence number.
    pub seq: u64,
    /// The number of records in all frames before `seq`.
    pub items: u64,
    /// The payload bytes of all frames before `seq`. Between known positions this is estimated from the number of
    /// records.
    pub bytes: u64,
    /// For logs, everything below this number has been sent, although a line that began earlier may still be
    /// incomplete.
    pub sent_upto: u64,
}

impl Cursor {
    /// The cursor that has passed all frames in `totals`.
    pub(crate) fn at(totals: RunningTotals) -> Cursor {
        Cursor { seq: totals.next_seq, items: totals.items, bytes: totals.bytes, sent_upto: 0 }
    }

    fn write(&self, out: &mut Vec<u8>) {
        for value in [self.seq, self.items, self.bytes, self.sent_upto] {
            out.u64(value);
        }
    }

    pub(crate) fn read(input: &mut Take<'_>) -> Option<Cursor> {
        Some(Cursor { seq: input.u64()?, items: input.u64()?, bytes: input.u64()?, sent_upto: input.u64()? })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RegisteredDestination {
    /// A random ID that does not change with renames. Cursor records refer to it.
    pub(crate) uid: u64,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) on_remove: OnRemove,
    pub(crate) registered_at: u64,
    pub(crate) cursor: Cursor,
    /// The cursor that is on disk, or `None` until the registration is synced.
    pub(crate) synced: Option<Cursor>,
    pub(crate) configured: bool,
}

impl RegisteredDestination {
    pub(crate) fn id(&self) -> DestinationId {
        DestinationId::new(&self.kind, &self.name)
    }

    pub(crate) fn has_unsaved_cursor(&self) -> bool {
        self.synced != Some(self.cursor)
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.u64(self.uid);
        out.text(self.kind.as_bytes());
        out.text(self.name.as_bytes());
        // This is a mask of signals, reserved for a WAL that holds several. 0 means the WAL's own signal.
        out.u8(0);
        out.u8(u8::from(self.on_remove == OnRemove::Discard));
        out.u64(self.registered_at);
        self.cursor.write(out);
    }

    pub(crate) fn read(input: &mut Take<'_>) -> Option<RegisteredDestination> {
        let uid = input.u64()?;
        let kind = input.string()?;
        let name = input.string()?;
        let _signals = input.u8()?;
        let on_remove = if input.u8()? == 1 { OnRemove::Discard } else { OnRemove::Keep };
        let registered_at = input.u64()?;
        let cursor = Cursor::read(input)?;

        Some(RegisteredDestination {
            uid,
            kind,
            name,
            on_remove,
            registered_at,
            cursor,
            synced: None,
            configured: false,
        })
    }
}

/// The destination kind of the local view, which is evictable unless the options specify otherwise.
pub(crate) const EVICTABLE_KIND: &str = "view";

/// Returns the lowest cursor of the destinations that are not evictable, and so always prevent deletion.
pub(crate) fn oldest_needed<'a>(
    destinations: impl IntoIterator<Item = &'a RegisteredDestination>,
    evictable: &[String],
) -> Option<Cursor> {
    destinations
        .into_iter()
        .filter(|destination| !evictable.contains(&destination.kind))
        .map(|destination| destination.cursor)
        .min_by_key(|cursor| cursor.seq)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DestinationOp {
    Add,
    /// The name or `on_remove` has changed.
    Change,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DroppedBacklog {
    /// The number of undelivered records.
    pub items: u64,
    /// The payload bytes of those records.
    pub bytes: u64,
}

/// Encodes the payload of a destination record. `dropped` is the backlog that a tombstone drops.
pub(crate) fn destination_payload(
    op: DestinationOp,
    destination: &RegisteredDestination,
    dropped: DroppedBacklog,
) -> Vec<u8> {
    let mut out = Vec::new();
    out.u8(match op {
        DestinationOp::Add => OP_ADD,
        DestinationOp::Change => OP_CHANGE,
        DestinationOp::Delete => OP_DELETE,
    });
    destination.write(&mut out);
    out.u64(dropped.items);
    out.u64(dropped.bytes);
    out
}

pub(crate) fn cursor_payload(uid: u64, cursor: &Cursor) -> Vec<u8> {
    let mut out = Vec::new();
    out.u64(uid);
    cursor.write(&mut out);
    out
}

pub(crate) fn gap_payload(range: &ReceivedRange) -> Vec<u8> {
    let mut out = Vec::new();
    range.stream.write(&mut out);
    out.u64(range.from);
    out.u64(range.to);
    out.text(range.text.as_bytes());
    out
}

pub(crate) fn snapshot(
    totals: &RunningTotals,
    destinations: &BTreeMap<u64, RegisteredDestination>,
    marks: &Watermarks,
) -> Vec<u8> {
    let mut out = Vec::with_capacity(256 + destinations.len() * 128 + marks.len() * 80);
    out.u8(SNAPSHOT_VERSION);
    for value in [totals.next_seq, totals.items, totals.bytes] {
        out.u64(value);
    }

    out.u32(destinations.len() as u32);
    for destination in destinations.values() {
        destination.write(&mut out);
    }

    out.u32(marks.len() as u32);
    for (stream, mark) in marks {
        stream.write(&mut out);
        out.u64(mark.touched_at);
        out.text(mark.text.as_bytes());
        out.u32(mark.ranges.len() as u32);
        for (from, to) in &mark.ranges {
            out.u64(*from);
            out.u64(*to);
        }
    }

    out
}

/// Reads the range of a gap record, which counts as received.
pub(crate) fn read_gap(payload: &[u8], at: u64) -> Option<ReceivedRange> {
    let mut input = Take(payload);
    Some(ReceivedRange {
        stream: Stream::read(&mut input)?,
        from: input.u64()?,
        to: input.u64()?,
        at,
        text: String::new(),
    })
}

/// The live state of a WAL, as stored in a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LiveState {
    pub(crate) next_seq: u64,
    /// The totals of all frames ever appended, in records and in payload bytes.
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    /// The destinations by UID.
    pub(crate) destinations: BTreeMap<u64, RegisteredDestination>,
    pub(crate) marks: Watermarks,
}

impl LiveState {
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let totals = RunningTotals { next_seq: self.next_seq, items: self.items, bytes: self.bytes };
        snapshot(&totals, &self.destinations, &self.marks)
    }

    pub(crate) fn read(payload: &[u8]) -> Option<LiveState> {
        let mut input = Take(payload);
        if input.u8()? != SNAPSHOT_VERSION {
            return None;
        }

        let mut state =
            LiveState { next_seq: input.u64()?, items: input.u64()?, bytes: input.u64()?, ..LiveState::default() };
        for _ in 0..input.u32()? {
            let destination = RegisteredDestination::read(&mut input)?;
            state.destinations.insert(destination.uid, destination);
        }

        for _ in 0..input.u32()? {
            let stream = Stream::read(&mut input)?;
            let mut mark = Watermark { touched_at: input.u64()?, text: input.string()?, ranges: Vec::new() };
            for _ in 0..input.u32()? {
                mark.ranges.push((input.u64()?, input.u64()?));
            }
            state.marks.insert(stream, mark);
        }
        Some(state)
    }

    /// Replays a destination record. Returns false if it cannot be decoded.
    pub(crate) fn replay_destination(&mut self, payload: &[u8]) -> bool {
        let mut input = Take(payload);
        let Some(op) = input.u8() else { return false };
        let Some(recorded) = RegisteredDestination::read(&mut input) else { return false };

        match op {
            OP_ADD | OP_CHANGE => match self.destinations.get_mut(&recorded.uid) {
                Some(destination) => {
                    destination.kind = recorded.kind;
                    destination.name = recorded.name;
                    destination.on_remove = recorded.on_remove;
                }
                None => {
                    self.destinations.insert(recorded.uid, recorded);
                }
            },
            OP_DELETE => {
                self.destinations.remove(&recorded.uid);
            }
            _ => return false,
        }
        true
    }

    /// Replays a cursor record, but never moves a cursor back. Returns false if the record cannot be decoded.
    pub(crate) fn replay_cursor(&mut self, payload: &[u8]) -> bool {
        let mut input = Take(payload);
        let Some(uid) = input.u64() else { return false };
        let Some(cursor) = Cursor::read(&mut input) else { return false };

        if let Some(destination) = self.destinations.get_mut(&uid)
            && cursor.seq >= destination.cursor.seq
        {
            destination.cursor = Cursor { sent_upto: destination.cursor.sent_upto.max(cursor.sent_upto), ..cursor };
        }
        true
    }
}

/// Files not seen for this long are forgotten at the next snapshot.
pub(crate) const FILE_MEMORY_NS: u64 = 7 * 24 * 3600 * 1_000_000_000;
/// The maximum number of files with a watermark. The least recently seen are forgotten first.
pub(crate) const FILES_MAX: usize = 65_536;
/// The maximum number of probe starts with a watermark.
pub(crate) const STACK_STREAMS_MAX: usize = 1_024;
/// The maximum number of boots of journals with a watermark. Their readers release those that a journal has lost.
pub(crate) const JOURNAL_STREAMS_MAX: usize = 16_384;

/// The maximum number of other nodes' epochs with a watermark. Senders release finished ones, unless they never
/// reconnect.
pub(crate) const HOP_STREAMS_MAX: usize = 16_384;

/// Removes expired watermarks, and the oldest ones beyond the limits.
pub(crate) fn prune(marks: &mut Watermarks, expired_before: u64) {
    marks.retain(|stream, mark| !matches!(stream, Stream::File(_)) || mark.touched_at >= expired_before);
    prune_oldest(marks, FILES_MAX, |stream| matches!(stream, Stream::File(_)));
    prune_oldest(marks, STACK_STREAMS_MAX, |stream| matches!(stream, Stream::Stack(_)));
    prune_oldest(marks, JOURNAL_STREAMS_MAX, |stream| matches!(stream, Stream::Journal(_)));
    prune_oldest(marks, HOP_STREAMS_MAX, |stream| matches!(stream, Stream::Gateway(..)));
}

/// Removes the least recently used watermarks of one kind of stream until `max` of them are left.
fn prune_oldest(marks: &mut Watermarks, max: usize, is_of_kind: impl Fn(&Stream) -> bool) {
    let mut times: Vec<u64> =
        marks.iter().filter(|(stream, _)| is_of_kind(stream)).map(|(_, mark)| mark.touched_at).collect();
    if times.len() <= max {
        return;
    }

    let mut excess = times.len() - max;
    times.sort_unstable();
    let newest_pruned = times[excess - 1];

    marks.retain(|stream, mark| {
        let is_pruned = excess > 0 && is_of_kind(stream) && mark.touched_at <= newest_pruned;
        if is_pruned {
            excess -= 1;
        }
        !is_pruned
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::FileKey;

    fn registered() -> RegisteredDestination {
        RegisteredDestination {
            uid: 4,
            kind: "loki".into(),
            name: "a".into(),
            on_remove: OnRemove::Discard,
            registered_at: 5,
            cursor: Cursor { seq: 6, items: 7, bytes: 8, sent_upto: 9 },
            synced: None,
            configured: false,
        }
    }

    #[test]
    fn a_snapshot_round_trips_and_truncation_is_detected() {
        let mut s = LiveState { next_seq: 1, items: 2, bytes: 3, ..LiveState::default() };
        s.destinations.insert(4, registered());
        let mark = Watermark { ranges: vec![(0, 4), (9, 12)], touched_at: 8, text: "c".into() };
        s.marks.insert(Stream::Journal([3; 16]), mark);
        let b = s.snapshot();
        assert_eq!(LiveState::read(&b), Some(s));
        for cut in 0..b.len() {
            assert_eq!(LiveState::read(&b[..cut]), None);
        }
    }

    #[test]
    fn a_cursor_never_moves_back_and_a_tombstone_removes_it() {
        let mut s = LiveState::default();
        let d = registered();
        assert!(s.replay_destination(&destination_payload(DestinationOp::Add, &d, DroppedBacklog::default())));
        assert!(s.replay_cursor(&cursor_payload(4, &Cursor { seq: 10, ..Cursor::default() })));
        assert!(s.replay_cursor(&cursor_payload(4, &Cursor { seq: 8, ..Cursor::default() })));
        assert!(s.replay_destination(&destination_payload(
            DestinationOp::Change,
            &RegisteredDestination { name: "b".into(), ..d.clone() },
            DroppedBacklog::default()
        )));
        assert_eq!((s.destinations[&4].cursor.seq, s.destinations[&4].name.as_str()), (10, "b"));
        assert_eq!(s.destinations[&4].cursor.sent_upto, 9);
        assert!(s.replay_destination(&destination_payload(
            DestinationOp::Delete,
            &d,
            DroppedBacklog { items: 1, bytes: 2 }
        )));
        assert!(s.destinations.is_empty());
    }

    #[test]
    fn only_the_watermarks_of_old_files_are_pruned() {
        let mut marks = Watermarks::new();
        for i in 0..FILES_MAX as u32 + 10 {
            let file = FileKey { id: [0; 16], generation: i };
            ReceivedRange { stream: Stream::File(file), from: 0, to: 1, at: 1000 + u64::from(i), text: String::new() }
                .apply(&mut marks);
        }
        ReceivedRange { stream: Stream::Stack([1; 16]), from: 0, to: 1, at: 0, text: String::new() }.apply(&mut marks);
        prune(&mut marks, 0);
        assert_eq!(marks.len(), FILES_MAX + 1);
        assert!(!marks.contains_key(&Stream::File(FileKey { id: [0; 16], generation: 9 })));
        prune(&mut marks, u64::MAX);
        assert_eq!(marks.len(), 1);
    }
}
