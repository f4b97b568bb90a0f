//! The interface through which the log reader passes on bytes, and learns that the gateway has synced them.

use crate::outbox::Outbox;
use ipc::{Closed, Intervals, Opened, Status};
use std::os::fd::BorrowedFd;

/// The consumer of log bytes; implemented by [`Outbox`].
pub trait LogSink {
    /// Announces a file; its bytes follow.
    fn opened(&self, opened: Opened);
    /// Announces that no more bytes of a file follow.
    fn closed(&self, closed: Closed);
    /// Returns whether `len` more bytes may be queued.
    fn has_log_space(&self, len: usize) -> bool;
    /// Queues the bytes at `offset` of a file; see [`ipc::LogBytes`]. Returns `false` if the sink is stopping.
    fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>, has_more: bool) -> bool;
    /// Returns the file numbers and end offsets that became durable since the last call.
    fn take_durable(&self) -> Vec<(u32, u64)>;
    /// Returns a descriptor that is readable when there is a new acknowledgement, or pods have become wanted.
    fn durable_fd(&self) -> BorrowedFd<'_>;
    /// Returns whether the gateway has asked for pods. See [`super::Options::pods_on_request`].
    fn wants_pods(&self) -> bool;
    fn stopping(&self) -> bool;
    /// Returns a descriptor that is readable once the reader should stop.
    fn stop_fd(&self) -> BorrowedFd<'_>;
    fn status(&self, change: &mut dyn FnMut(&mut Status));
    fn intervals(&self) -> Intervals {
        Intervals::default()
    }
}

impl LogSink for Outbox {
    fn opened(&self, opened: Opened) {
        Outbox::opened(self, opened);
    }
    fn closed(&self, closed: Closed) {
        Outbox::closed(self, closed);
    }
    fn has_log_space(&self, len: usize) -> bool {
        Outbox::has_log_space(self, len)
    }
    fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>, has_more: bool) -> bool {
        Outbox::log_bytes(self, file, offset, bytes, has_more)
    }
    fn take_durable(&self) -> Vec<(u32, u64)> {
        Outbox::take_durable(self)
    }
    fn durable_fd(&self) -> BorrowedFd<'_> {
        Outbox::durable_fd(self)
    }
    fn wants_pods(&self) -> bool {
        Outbox::wants_pods(self)
    }
    fn stopping(&self) -> bool {
        Outbox::stopping(self)
    }
    fn stop_fd(&self) -> BorrowedFd<'_> {
        Outbox::stop_fd(self)
    }
    fn status(&self, change: &mut dyn FnMut(&mut Status)) {
        Outbox::status(self, change);
    }
    fn intervals(&self) -> Intervals {
        Outbox::intervals(self)
    }
}
