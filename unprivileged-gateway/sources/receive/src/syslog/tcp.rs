//! Reads the connections of a syslog listener, with or without TLS.
//!
//! All connections run on one thread and share its read buffer. A connection holds only the start of an unfinished
//! message, which is charged to the memory budget. At a stop, the sender is told by a half-close, and the connection is
//! read until it is closed or silent, because the sender considers everything delivered that it has written.
//!
//! A *whole* message has its line end, but is held back in case a further line extends it. [`Room`] says how much
//! space the batch and the WAL have: ample space, only a reserve for messages that would otherwise be lost, or none.

use super::SOURCE;
use super::batch::{Sender, Transport};
use super::collector::{Collector, Room};
use super::framing::Framer;
use crate::listener::body::BODY_IDLE;
use crate::listener::connection::{Connection, DRAIN, REPLACED_DRAIN, Service, Stream};
use ipnet::IpNet;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use store::budget::{BudgetShare, Permit};
use telemetry::now_ns;
use telemetry::source::Source;
use tokio::io::{AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

const READ_BYTES: usize = 64 << 10;
/// After a read of this size, the other connections get their turn.
const YIELD_BYTES: usize = 8 << 10;
/// The thread sleeps for this long before it waits for events, so that one read gets many messages. Waking up for each
/// of them would cost several times as much as processing it.
const PAUSE: Duration = Duration::from_millis(20);
/// The thread does not pause after it has read this much, because the buffers of the kernel might fill up meanwhile.
const PAUSE_BELOW_BYTES: usize = 256 << 10;
/// The last message of a read waits this long for a further line.
const FURTHER_LINE_WITHIN: Duration = Duration::from_millis(100);
/// A connection that is being closed is read until it has been silent for this long.
const SILENCE: Duration = Duration::from_millis(250);

pub(super) struct SyslogService {
    collector: Arc<Collector>,
    max_message: usize,
    balancers: Vec<IpNet>,
    /// The number of bytes that were read since the thread was last idle.
    recent_bytes: Arc<AtomicUsize>,
}

impl SyslogService {
    pub(super) fn new(collector: Arc<Collector>, max_message: usize, balancers: Vec<IpNet>) -> SyslogService {
        SyslogService { collector, max_message, balancers, recent_bytes: Arc::default() }
    }

    /// Returns the function that the thread calls before it waits for events.
    pub(super) fn pause(&self) -> impl Fn() + Send + Sync + use<> {
        let recent_bytes = self.recent_bytes.clone();
        move || {
            if (1..PAUSE_BELOW_BYTES).contains(&recent_bytes.swap(0, Ordering::Relaxed)) {
                std::thread::sleep(PAUSE);
            }
        }
    }
}

impl Service for SyslogService {
    fn source(_: &str) -> Source {
        SOURCE
    }

    fn alpn(_: Source) -> &'static [&'static [u8]] {
        &[]
    }

    async fn open(&self, socket: &mut TcpStream, has_tls: bool, connection: &mut Connection) -> bool {
        super::opening::open(socket, has_tls, &self.balancers, connection).await
    }

    async fn serve(&self, stream: impl Stream, connection: Connection) {
        let mut reader = Reader {
            service: self,
            stream,
            sender: Sender::new(connection.sender, Transport::Tcp),
            framer: Framer::new(self.max_message),
            permit: connection.shared.budget.permit(BudgetShare::Ingest),
            unfinished_since: Instant::now(),
        };
        // The reason for closing decides how much room the last reads wait for, and how long they may take.
        let (needed, limit) = tokio::select! {
            // The connection has ended, so the last read goes ahead even if the WAL has no room.
            () = reader.read_to_end(Room::Ample, Phase::Open) => (Room::None, SILENCE),
            // A stop may be a reload that replaces the listener, so it gets the longer limit.
            () = connection.stopped() => (Room::Reserve, REPLACED_DRAIN),
            // Only a connection above `max_connections` has a maximum age.
            () = connection.aged() => (Room::Ample, DRAIN),
        };
        let closing = async {
            let _ = reader.stream.shutdown().await;
            reader.read_to_end(needed, Phase::Closing).await;
        };
        let _ = timeout(limit, closing).await;
    }
}

/// The state of one connection. Dropping it passes on the unfinished message.
struct Reader<'a, S: Stream> {
    service: &'a SyslogService,
    stream: S,
    sender: Sender,
    framer: Framer,
    permit: Permit,
    unfinished_since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The sender may be silent for any time.
    Open,
    /// The sender has been told to close the connection, and reading ends after [`SILENCE`].
    Closing,
}

/// Which of the bytes that the framer holds are passed on.
#[derive(Clone, Copy)]
enum Flush {
    /// The start of a later message is kept.
    WholeMessage,
    Everything,
}

enum Read {
    Bytes(usize),
    NoRoom,
    Closed,
    TimedOut,
}

impl<S: Stream> Reader<'_, S> {
    /// Reads until the connection is closed, fails, or falls silent while it is closing. This is cancel safe.
    /// It pauses while the batch or the WAL has less room than `needed`.
    async fn read_to_end(&mut self, needed: Room, phase: Phase) {
        loop {
            let deadline = self.deadline(phase);
            let reading = poll_fn(|context| self.poll_read(context, needed));
            let read = match deadline {
                Some(deadline) => timeout_at(deadline, reading).await.unwrap_or(Read::TimedOut),
                None => reading.await,
            };
            match read {
                Read::Bytes(YIELD_BYTES..) => tokio::task::yield_now().await,
                Read::Bytes(_) => {}
                Read::NoRoom => {
                    self.service.collector.wait_for_room(needed).await;
                    self.unfinished_since = Instant::now();
                }
                Read::Closed => return,
                Read::TimedOut if phase == Phase::Closing => return,
                // Only the wait for the rest of a message has timed out, so the connection stays open.
                Read::TimedOut if self.framer.holds_whole_message() => self.flush(Flush::WholeMessage),
                Read::TimedOut => self.flush(Flush::Everything),
            }
        }
    }

    /// Returns when the next read times out.
    fn deadline(&self, phase: Phase) -> Option<Instant> {
        if phase == Phase::Closing {
            return Some(Instant::now() + SILENCE);
        }
        if self.framer.unfinished_bytes() == 0 {
            return None;
        }
        // A message whose end never comes must neither be withheld nor keep its memory.
        let wait = if self.framer.holds_whole_message() { FURTHER_LINE_WITHIN } else { BODY_IDLE };
        Some(self.unfinished_since + wait)
    }

    fn poll_read(&mut self, context: &mut Context<'_>, needed: Room) -> Poll<Read> {
        thread_local!(static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]));
        if !self.service.collector.has_room(needed) {
            return Poll::Ready(Read::NoRoom);
        }
        if !self.permit.poll_capacity(context) {
            return Poll::Pending;
        }
        BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            let result = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            let bytes = buffer.filled();
            if result.is_err() || bytes.is_empty() {
                return Poll::Ready(Read::Closed);
            }
            self.push(bytes);
            Poll::Ready(Read::Bytes(bytes.len()))
        })
    }

    fn push(&mut self, bytes: &[u8]) {
        let Reader { service, sender, framer, permit, .. } = self;
        service.recent_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let now = now_ns();
        service.collector.add(|encoder| {
            framer.push(bytes, |message, is_cut| encoder.add(message, is_cut, sender, now));
        });

        let unfinished = framer.unfinished_bytes();
        // Make the permit match what the framer holds. Those bytes are already read, so the charge cannot wait.
        let held = unfinished as u64;
        let charged = permit.bytes();
        if held > charged {
            permit.force_charge(held - charged);
        } else {
            permit.shrink_to(held);
        }

        let began_in_this_read = unfinished <= bytes.len();
        if began_in_this_read || framer.holds_whole_message() {
            self.unfinished_since = Instant::now();
        }
    }

    /// Passes on what the framer holds.
    fn flush(&mut self, extent: Flush) {
        let Reader { service, sender, framer, permit, .. } = self;
        service.collector.add(|encoder| {
            let take = |message: &[u8], is_cut| encoder.add(message, is_cut, sender, now_ns());
            match extent {
                Flush::WholeMessage => framer.release(take),
                Flush::Everything => framer.flush(take),
            }
        });
        permit.shrink_to(framer.unfinished_bytes() as u64);
    }
}

impl<S: Stream> Drop for Reader<'_, S> {
    fn drop(&mut self) {
        self.flush(Flush::Everything);
    }
}
