//! Advances positions when the gateway has synced their bytes.
//!
//! A *stream* is the content of one log file, and its *position* is the stored offset from which a restart reads it. An
//! *announcement* is the part between an [`ipc::Opened`] and its [`ipc::Closed`], and has a number of its own. Bytes
//! are *durable* once the gateway has acknowledged that they are synced. An announcement is *done* when it is closed
//! and all its bytes are durable.
//!
//! One stream may be announced several times, for example after a line without a newline was sent. The gateway may
//! acknowledge a later announcement before an earlier one, so a position follows the oldest one that is not done. The
//! work per acknowledgement does not depend on the number of files.

use crate::pod_log::identity::Id;
use crate::pod_log::positions::{FilePosition, Positions};
use std::collections::{HashMap, VecDeque};

/// The ID and generation by which the gateway knows a stream. They stay the same when its position is moved.
type StreamName = (Id, u32);

/// Where [`Positions`] stores a position. A position moves to another key, for example when its file gets new content.
type PositionKey = Id;

/// An announcement that is open, has bytes that are not durable, or follows such an announcement.
struct Announcement {
    stream: StreamName,
    sent_offset: u64,
    durable_offset: u64,
    is_closed: bool,
    /// Whether the file was read to its end and will not grow.
    is_ended: bool,
}

/// The announcements of one stream, oldest first.
struct Chain {
    key: PositionKey,
    numbers: VecDeque<u32>,
}

#[derive(Default)]
pub(in crate::pod_log) struct Unacked {
    announcements: HashMap<u32, Announcement>,
    chains: HashMap<StreamName, Chain>,
    /// The number of bytes that were sent and are not durable.
    bytes: u64,
}

fn name_of(position: &FilePosition) -> StreamName {
    (position.id, position.generation)
}

impl Unacked {
    pub(in crate::pod_log) fn has_bytes(&self) -> bool {
        self.bytes > 0
    }

    /// Returns whether the stream of a position was sent to its end, although not all of it is durable yet.
    pub(super) fn is_ending(&self, position: &FilePosition) -> bool {
        let last = self.chains.get(&name_of(position)).and_then(|chain| chain.numbers.back());
        last.and_then(|number| self.announcements.get(number)).is_some_and(|last| last.is_ended)
    }

    /// Records that the position under `key` was announced as file `number`.
    pub(super) fn opened(&mut self, number: u32, key: PositionKey, position: &FilePosition) {
        let stream = name_of(position);
        let at = position.sent_end;
        let new = Announcement { stream, sent_offset: at, durable_offset: at, is_closed: false, is_ended: false };
        self.announcements.insert(number, new);
        let chain = self.chains.entry(stream).or_insert_with(|| Chain { key, numbers: VecDeque::new() });
        chain.key = key;
        chain.numbers.push_back(number);
    }

    /// Records that a position is now stored under `key`.
    pub(super) fn moved(&mut self, position: &FilePosition, key: PositionKey) {
        self.chains.entry(name_of(position)).and_modify(|chain| chain.key = key);
    }

    pub(super) fn sent(&mut self, number: u32, end: u64) {
        let Some(announcement) = self.announcements.get_mut(&number) else { return };
        self.bytes += end - announcement.sent_offset;
        announcement.sent_offset = end;
    }

    /// Records the end of an announcement. `is_ended` means that the file was read to its end and will not grow.
    pub(super) fn closed(&mut self, number: u32, is_ended: bool, positions: &mut Positions) {
        let Some(announcement) = self.announcements.get_mut(&number) else { return };
        announcement.is_closed = true;
        announcement.is_ended = is_ended;
        let stream = announcement.stream;
        self.advance_position(stream, positions);
    }

    pub(super) fn durable(&mut self, number: u32, end: u64, positions: &mut Positions) {
        let Some(announcement) = self.announcements.get_mut(&number) else { return };
        let end = end.clamp(announcement.durable_offset, announcement.sent_offset);
        self.bytes -= end - announcement.durable_offset;
        announcement.durable_offset = end;
        let stream = announcement.stream;
        self.advance_position(stream, positions);
    }

    /// Advances a stream's position to its first byte that is not durable, and forgets the announcements before it.
    fn advance_position(&mut self, stream: StreamName, positions: &mut Positions) {
        let Some(chain) = self.chains.get_mut(&stream) else { return };
        while let Some(&number) = chain.numbers.front()
            && let Some(oldest) = self.announcements.get(&number)
        {
            let is_done = oldest.is_closed && oldest.durable_offset == oldest.sent_offset;
            let is_ended = is_done && oldest.is_ended && chain.numbers.len() == 1;
            // The key may belong to another stream by now.
            if positions.current(&chain.key).is_some_and(|position| name_of(position) == stream) {
                positions.advance(&chain.key, |position| {
                    position.advance(oldest.durable_offset);
                    position.ended |= is_ended;
                });
                if is_ended {
                    positions.followed.remove(&chain.key);
                }
            }
            if !is_done {
                return;
            }
            self.announcements.remove(&number);
            chain.numbers.pop_front();
        }
        self.chains.remove(&stream);
    }
}
