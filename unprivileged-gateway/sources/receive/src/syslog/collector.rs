//! Holds the batch that the UDP and TCP threads of a listener fill, and tells them when to stop reading.
//!
//! TCP stops first, because its senders can wait. The remaining room is for UDP, whose messages would be lost, and for
//! connections that are being closed.

use super::batch::{Batch, Encoder};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// A batch of this size is appended at once, and TCP is not read until then.
const FULL_BYTES: usize = 1 << 20;
/// Nothing is read while the batch has this size.
const RESERVE_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Room {
    None,
    /// There is room only for messages that would otherwise be lost.
    Reserve,
    Ample,
}

pub(super) struct Collector {
    state: Mutex<PendingMessages>,
    room: watch::Sender<Room>,
    /// This is notified when an empty batch gets a message.
    pub(super) begun: Notify,
    pub(super) full: Notify,
}

struct PendingMessages {
    encoder: Encoder,
    wal_room: Room,
}

impl Collector {
    /// There is no room until [`Collector::set_wal_room`] is called.
    pub(super) fn new(encoder: Encoder) -> Collector {
        let state = Mutex::new(PendingMessages { encoder, wal_room: Room::None });
        let room = watch::Sender::new(Room::None);
        Collector { state, room, begun: Notify::new(), full: Notify::new() }
    }

    pub(super) fn has_room(&self, needed: Room) -> bool {
        *self.room.borrow() >= needed
    }

    pub(super) async fn wait_for_room(&self, needed: Room) {
        let _ = self.room.subscribe().wait_for(|room| *room >= needed).await;
    }

    /// Lets `add` add messages that have been read, whether there is room or not.
    pub(super) fn add(&self, add: impl FnOnce(&mut Encoder)) {
        let mut state = self.state.lock();
        let was_empty = state.encoder.batch().is_empty();
        add(&mut state.encoder);
        if was_empty && !state.encoder.batch().is_empty() {
            self.begun.notify_one();
        }
        if state.encoder.batch().bytes >= FULL_BYTES {
            self.full.notify_one();
            self.publish_room(&state);
        }
    }

    pub(super) fn take_batch(&self) -> Batch {
        let mut state = self.state.lock();
        let batch = state.encoder.take_batch();
        self.publish_room(&state);
        batch
    }

    pub(super) fn set_wal_room(&self, room: Room) {
        let mut state = self.state.lock();
        state.wal_room = room;
        self.publish_room(&state);
    }

    fn publish_room(&self, state: &PendingMessages) {
        let in_batch = match state.encoder.batch().bytes {
            ..FULL_BYTES => Room::Ample,
            FULL_BYTES..RESERVE_BYTES => Room::Reserve,
            _ => Room::None,
        };
        let room = in_batch.min(state.wal_room);
        self.room.send_if_modified(|published| std::mem::replace(published, room) != room);
    }
}
