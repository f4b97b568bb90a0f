//! Buffers log bytes, stacks and the status until the gateway acknowledges them.
//!
//! At 4 MiB of log bytes the reader pauses. At 8 MiB of stacks the oldest are dropped and counted. All unacknowledged
//! entries are resent on a new connection, and so are log bytes that the gateway asked to keep. If the process
//! crashes, logs are read again and stacks are lost. The entries of pods are withheld from a gateway that does not want
//! them.

mod logs;
mod profiles;

use ipc::{Closed, Count, Intervals, Opened, Stacks, Status, StreamId};
use logs::{InvalidKeep, LogQueue};
use nix::sys::eventfd::{EfdFlags, EventFd};
use profiles::Ring;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of unacknowledged log bytes at which the reader pauses. See [`Outbox::has_log_space`].
pub const LOG_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum size of the queued stacks.
pub const RING_BYTES_MAX: usize = 8 * 1024 * 1024;

/// An encoded frame that is ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct OutgoingFrame {
    /// The header and the control part.
    pub(crate) head: Vec<u8>,
    /// The bulk part, which is shared with the queue.
    pub(crate) bulk: Arc<Vec<u8>>,
    /// The stream and sequence number, if the message has them.
    pub(crate) number: Option<(StreamId, u64)>,
}

/// The buffer between the producers (log reader and profiler) and the socket thread. Clones share the same buffer.
#[derive(Clone, Debug)]
pub struct Outbox {
    shared: Arc<OutboxCore>,
}

#[derive(Debug)]
struct OutboxCore {
    state: Mutex<OutboxQueues>,
    /// Readable when log bytes were acknowledged or released, or when [`Outbox::wants_pods`] was set.
    durable: EventFd,
    /// Readable when there is something to send.
    work: EventFd,
    /// Permanently readable after [`Outbox::stop`].
    stop: EventFd,
    stopping: AtomicBool,
}

#[derive(Debug, Default)]
struct OutboxQueues {
    logs: LogQueue,
    ring: Ring,
    status: Status,
    intervals: Intervals,
    wants_pods: bool,
    /// Alternates the queue that is polled first, so that neither starves.
    logs_first: bool,
}

impl Outbox {
    pub fn new() -> io::Result<Outbox> {
        let new_event_fd = || EventFd::from_flags(EfdFlags::EFD_NONBLOCK | EfdFlags::EFD_CLOEXEC);
        Ok(Outbox {
            shared: Arc::new(OutboxCore {
                state: Mutex::default(),
                durable: new_event_fd()?,
                work: new_event_fd()?,
                stop: new_event_fd()?,
                stopping: AtomicBool::new(false),
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, OutboxQueues> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Announces a file. The announcement is repeated on every new connection until the file is closed.
    ///
    /// A file number must not be reused while the probe runs, because acknowledgements can arrive long after
    /// [`Outbox::closed`].
    pub fn opened(&self, opened: Opened) {
        self.lock().logs.opened(opened);
        self.wake_sender();
    }

    /// Records that all bytes of a file were passed to [`Outbox::log_bytes`].
    pub fn closed(&self, closed: Closed) {
        self.lock().logs.closed(closed);
        self.wake_sender();
    }

    /// Returns whether `len` more log bytes fit into the window. Bytes that the gateway asked to keep do not count.
    pub fn has_log_space(&self, len: usize) -> bool {
        self.lock().logs.has_space(len)
    }

    /// Queues the bytes at `offset` of an announced file, split into frames. It never blocks, so the caller must ask
    /// [`Outbox::has_log_space`] first. Returns `false` without queueing them if the outbox is stopping.
    pub fn log_bytes(&self, file: u32, offset: u64, bytes: Vec<u8>, has_more: bool) -> bool {
        if self.stopping() {
            return false;
        }
        self.lock().logs.bytes(file, offset, bytes, has_more);
        self.wake_sender();
        true
    }

    /// Returns the file numbers and end offsets that became durable since the last call.
    pub fn take_durable(&self) -> Vec<(u32, u64)> {
        let mut state = self.lock();
        // The descriptor is reset under the lock, so that a later acknowledgement makes it readable again.
        let _ = self.shared.durable.read();
        state.logs.take_durable()
    }

    /// Returns a descriptor that is readable when [`Outbox::take_durable`], [`Outbox::has_log_space`] or
    /// [`Outbox::wants_pods`] may have a new result.
    pub fn durable_fd(&self) -> BorrowedFd<'_> {
        self.shared.durable.as_fd()
    }

    /// Queues the stacks of one window without blocking. If the ring is full, the oldest are dropped and their samples
    /// counted.
    pub fn stacks(&self, stacks: Stacks, bulk: Vec<u8>) {
        self.lock().ring.push(stacks, bulk);
        self.wake_sender();
    }

    /// Returns the fill ratio of the stacks ring, from 0 to 1. The profiler lowers its rate as the ring fills.
    pub fn stacks_fill(&self) -> f64 {
        self.lock().ring.fill()
    }

    /// Updates the status that is sent every second. The outbox overwrites the fields that it counts itself: sent,
    /// durable and waiting log bytes, and the ring's figures.
    pub fn status(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.lock().status);
    }

    /// Returns the intervals for the delay that the latest gateway has allowed.
    pub fn intervals(&self) -> Intervals {
        self.lock().intervals
    }

    pub(crate) fn set_intervals(&self, intervals: Intervals) {
        self.lock().intervals = intervals;
    }

    /// Returns whether the latest gateway has asked for the logs of pods. That lasts while no gateway is connected.
    pub fn wants_pods(&self) -> bool {
        self.lock().wants_pods
    }

    /// Records whether the gateway wants pods; call before [`Outbox::connected`].
    pub(crate) fn set_wants_pods(&self, wants_pods: bool) {
        let mut state = self.lock();
        state.wants_pods = wants_pods;
        if wants_pods {
            state.logs.restore_pods();
        } else {
            state.logs.withhold_pods();
        }
        self.wake_reader();
    }

    pub fn stopping(&self) -> bool {
        self.shared.stopping.load(Ordering::Acquire)
    }

    /// Stops the outbox permanently and wakes all waiting threads.
    pub fn stop(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        let _ = self.shared.stop.write(1);
        self.wake_sender();
    }

    /// Returns a descriptor that is permanently readable after [`Outbox::stop`].
    pub fn stop_fd(&self) -> BorrowedFd<'_> {
        self.shared.stop.as_fd()
    }

    /// Wakes the socket thread.
    fn wake_sender(&self) {
        // The write fails only if the counter is full, and then the descriptor is already readable.
        let _ = self.shared.work.write(1);
    }

    /// Returns a descriptor that is readable when [`Outbox::next`] may have a frame.
    pub(crate) fn work_fd(&self) -> BorrowedFd<'_> {
        self.shared.work.as_fd()
    }

    /// Resets [`Outbox::work_fd`]; call before [`Outbox::next`].
    pub(crate) fn idle(&self) {
        let _ = self.shared.work.read();
    }

    /// Records that a client has connected and sent its first acknowledgements. [`Outbox::next`] resumes after them.
    pub(crate) fn connected(&self) {
        let mut state = self.lock();
        state.logs.connected();
        state.ring.connected();
    }

    /// Records that the client has disconnected. [`Outbox::next`] returns `None` until another one connects.
    pub(crate) fn disconnected(&self) {
        let mut state = self.lock();
        state.logs.disconnected();
        state.ring.disconnected();
    }

    /// Records that the gateway has synced `stream` up to `seq`.
    pub(crate) fn durable(&self, stream: StreamId, seq: u64) -> Result<(), InvalidKeep> {
        let mut state = self.lock();
        match stream {
            StreamId::Profiles => state.ring.durable(seq),
            StreamId::Logs => {
                let has_progress = state.logs.acknowledge(seq)?;
                if has_progress {
                    self.wake_reader();
                }
            }
        }
        Ok(())
    }

    /// Records that the gateway has synced a file only up to `offset`, even if it acknowledges later bytes.
    pub(crate) fn keep(&self, file: u32, offset: u64) -> Result<(), InvalidKeep> {
        let mut state = self.lock();
        let has_progress = state.logs.keep(file, offset)?;
        if has_progress {
            self.wake_reader();
        }
        Ok(())
    }

    /// Wakes the log reader.
    fn wake_reader(&self) {
        let _ = self.shared.durable.write(1);
    }

    /// Returns the next frame that has not been sent on the current connection.
    pub(crate) fn next(&self) -> Option<OutgoingFrame> {
        let mut state = self.lock();
        let OutboxQueues { logs, ring, logs_first, .. } = &mut *state;
        *logs_first = !*logs_first;
        if *logs_first { logs.next().or_else(|| ring.next()) } else { ring.next().or_else(|| logs.next()) }
    }

    /// Removes and returns all queued stacks as if a gateway had acknowledged them. Tools and tests use this.
    pub fn take_stacks(&self) -> Vec<(Stacks, Vec<u8>)> {
        self.connected();

        let mut taken = Vec::new();
        while let Some(outgoing) = self.next() {
            let mut decoder = ipc::Decoder::new();
            let encoded = [&outgoing.head[..], &outgoing.bulk[..]].concat();
            if let Ok(Some(frame)) = decoder.feed(&mut &encoded[..])
                && let ipc::Message::Stacks(stacks) = frame.message
            {
                self.lock().ring.durable(frame.seq);
                taken.push((stacks, frame.bulk));
            }
        }

        self.disconnected();
        taken
    }

    /// Returns the current status with the outbox's own counters filled in.
    pub fn snapshot(&self) -> Status {
        let state = self.lock();
        let mut status = state.status.clone();
        state.logs.count(&mut status.log);
        status.ring_bytes = state.ring.bytes() as u64;
        status.ring_max = RING_BYTES_MAX as u64;
        status.stacks_dropped = state.ring.dropped();
        status
    }
}

/// Adds to a named counter in a list of [`Status`], and creates the counter if it is missing.
pub fn add(counts: &mut Vec<Count>, name: &str, amount: u64) {
    match counts.iter_mut().find(|count| count.name == name) {
        Some(count) => count.value += amount,
        None => counts.push(Count { name: name.to_owned(), value: amount }),
    }
}

#[cfg(test)]
mod keep_tests;
#[cfg(test)]
mod tests;
