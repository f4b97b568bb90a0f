//! Handles one connection on the probe socket. After the handshake it sends frames and receives acknowledgements
//! ([`AckValidator`]), keeps and the gateway's settings.
//!
//! The socket is non-blocking. If the client does not read a frame within the timeout, the connection is closed, so a
//! stalled client costs only one frame of memory beyond the outbox.

use super::reconnect_delay::Limits;
use super::{ready, status, wait};
use crate::outbox::{Outbox, OutgoingFrame};
use ipc::{ACK_BYTES, Ack, AckValidator, Hello, Intervals, Message, encode_head};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags};
use nix::sys::socket::{MsgFlags, recvmsg, send};
use std::io::IoSliceMut;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECORDS_PER_READ: usize = 64;

#[derive(Debug)]
pub(super) enum Disconnect {
    /// The client violated the protocol.
    ProtocolError(String),
    /// The client disconnected without a protocol error.
    Closed(String),
    Stopping,
}

pub(super) struct Client<'a> {
    stream: UnixStream,
    outbox: &'a Outbox,
    validator: &'a mut AckValidator,
    limits: Limits,
    /// See [`Hello::pods_on_request`].
    pods_on_request: bool,
    /// The frame being written, the bytes written so far, and when writing began.
    out: Option<(OutgoingFrame, usize, Instant)>,
    /// The bytes of an incomplete acknowledgement.
    partial: Vec<u8>,
    greeted: Instant,
    next_status: Instant,
    status_interval: Duration,
    /// The start of the current second, and the records received in it.
    second: (Instant, u32),
}

impl<'a> Client<'a> {
    pub(super) fn new(
        stream: UnixStream,
        outbox: &'a Outbox,
        validator: &'a mut AckValidator,
        limits: Limits,
    ) -> std::io::Result<Client<'a>> {
        stream.set_nonblocking(true)?;
        let now = Instant::now();
        let partial = Vec::with_capacity(ACK_BYTES);
        Ok(Client {
            stream,
            outbox,
            validator,
            limits,
            pods_on_request: false,
            out: None,
            partial,
            greeted: now,
            next_status: now,
            status_interval: limits.status,
            second: (now, 0),
        })
    }

    pub(super) fn serve(&mut self, hello: &Hello) -> Disconnect {
        self.pods_on_request = hello.pods_on_request;
        self.put(Message::Hello(hello.clone()));
        let mut open = false;
        loop {
            if self.outbox.stopping() {
                return Disconnect::Stopping;
            }
            if !open && self.validator.is_synchronised() {
                open = true;
                self.outbox.connected();
            }
            let now = Instant::now();
            let wait_for = match self.due(open, now) {
                Ok(wait_for) => wait_for,
                Err(why) => return Disconnect::ProtocolError(why),
            };
            if self.out.is_none() && open {
                self.refill(now);
            }
            if let Err(ended) = self.step(wait_for) {
                return ended;
            }
        }
    }

    /// Returns the time until the next deadline, or an error if a deadline has passed.
    fn due(&self, open: bool, now: Instant) -> Result<Duration, String> {
        let mut soonest = self.status_interval;
        if let Some((_, _, since)) = &self.out {
            let left = (*since + self.limits.send).saturating_duration_since(now);
            if left.is_zero() {
                return Err(format!("the client did not read a frame within {:?}", self.limits.send));
            }
            soonest = soonest.min(left);
        }
        if open && self.out.is_none() {
            soonest = soonest.min(self.next_status.saturating_duration_since(now));
        } else if !open {
            let left = (self.greeted + self.limits.first).saturating_duration_since(now);
            if left.is_zero() {
                return Err(format!("the client did not complete the handshake within {:?}", self.limits.first));
            }
            soonest = soonest.min(left);
        }
        Ok(soonest)
    }

    fn refill(&mut self, now: Instant) {
        if now >= self.next_status {
            self.next_status = now + self.status_interval;
            self.put(Message::Status(Box::new(status(self.outbox))));
        } else {
            self.outbox.idle();
            self.out = self.outbox.next().map(|item| (item, 0, now));
        }
    }

    fn put(&mut self, message: Message) {
        match encode_head(0, &message, 0) {
            Ok(head) => {
                self.out = Some((OutgoingFrame { head, bulk: Arc::default(), number: None }, 0, Instant::now()));
            }
            Err(e) => tracing::error!(
                "failed to encode a message for the gateway and skipped it: {e}; please report this bug"
            ),
        }
    }

    /// Waits for the socket, then reads the available acknowledgements and writes as much as fits.
    fn step(&mut self, wait_for: Duration) -> Result<(), Disconnect> {
        let flags = if self.out.is_some() { PollFlags::POLLIN | PollFlags::POLLOUT } else { PollFlags::POLLIN };
        let work = if self.out.is_some() { PollFlags::empty() } else { PollFlags::POLLIN };
        let mut fds = [
            PollFd::new(self.stream.as_fd(), flags),
            PollFd::new(self.outbox.stop_fd(), PollFlags::POLLIN),
            PollFd::new(self.outbox.work_fd(), work),
        ];
        wait(&mut fds, wait_for).map_err(|e| Disconnect::ProtocolError(format!("poll failed: {e}")))?;
        if !ready(&fds[0]) {
            return Ok(());
        }
        self.receive()?;
        self.write()
    }

    fn disconnect(&self, why: String) -> Disconnect {
        // Disconnecting before the handshake is complete counts as a protocol error.
        if self.validator.is_synchronised() {
            Disconnect::Closed(why)
        } else {
            Disconnect::ProtocolError(format!("{why} before the handshake was complete"))
        }
    }

    fn receive(&mut self) -> Result<(), Disconnect> {
        let mut buffer = [0u8; ACK_BYTES * RECORDS_PER_READ];
        let mut parts = [IoSliceMut::new(&mut buffer)];
        // Without a buffer for ancillary data, the kernel closes any descriptors that a client attaches and sets
        // MSG_CTRUNC.
        let got = match recvmsg::<()>(self.stream.as_raw_fd(), &mut parts, None, MsgFlags::MSG_DONTWAIT) {
            Ok(got) => (got.bytes, got.flags.contains(MsgFlags::MSG_CTRUNC)),
            Err(Errno::EAGAIN | Errno::EINTR) => return Ok(()),
            Err(e) => return Err(self.disconnect(e.to_string())),
        };
        match got {
            (_, true) => Err(Disconnect::ProtocolError("the client sent ancillary data, which is not allowed".into())),
            (0, _) => Err(self.disconnect("the client closed the connection".into())),
            (n, _) => self.records(&buffer[..n]),
        }
    }

    fn records(&mut self, mut bytes: &[u8]) -> Result<(), Disconnect> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(ACK_BYTES - self.partial.len()));
            self.partial.extend_from_slice(now);
            bytes = later;
            let Ok(record) = <[u8; ACK_BYTES]>::try_from(self.partial.as_slice()) else { return Ok(()) };
            self.partial.clear();
            self.apply(Ack::from_bytes(record)).map_err(Disconnect::ProtocolError)?;
        }
        Ok(())
    }

    /// Applies one message of the gateway. The error describes the violation.
    fn apply(&mut self, ack: Ack) -> Result<(), String> {
        // The outbox limits keeps by the number of frames that it has sent.
        if let Some((file, offset)) = ack.as_keep() {
            return self.outbox.keep(file, offset).map_err(|violation| violation.to_string());
        }
        if self.second.0.elapsed() >= Duration::from_secs(1) {
            self.second = (Instant::now(), 0);
        }
        self.second.1 += 1;
        if self.second.1 > self.limits.records_per_second {
            let limit = self.limits.records_per_second;
            return Err(format!("the client sent more than {limit} acknowledgements in one second"));
        }

        if let Some(intervals) = ack.as_delay().map(Intervals::of) {
            self.status_interval = intervals.poll;
            self.outbox.set_intervals(intervals);
            return Ok(());
        }
        if let Some(are_wanted) = ack.as_pods() {
            // The queue can be rearranged only while none of it has been sent on this connection.
            if !self.pods_on_request || self.validator.is_synchronised() {
                return Err("the client chose whether pods are read, unasked or after the handshake".to_owned());
            }
            self.outbox.set_wants_pods(are_wanted);
            return Ok(());
        }
        let (index, seq) = self.validator.validate(ack).map_err(|violation| violation.to_string())?;
        self.outbox.durable(index, seq).map_err(|violation| violation.to_string())
    }

    fn write(&mut self) -> Result<(), Disconnect> {
        while let Some((item, done, _)) = &mut self.out {
            let rest = match item.head.get(*done..) {
                Some(head) if !head.is_empty() => head,
                _ => &item.bulk[*done - item.head.len()..],
            };
            if rest.is_empty() {
                if let Some((index, seq)) = item.number {
                    self.validator.sent(index, seq);
                }
                self.out = None;
                break;
            }
            match send(self.stream.as_raw_fd(), rest, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL) {
                Ok(n) => *done += n,
                Err(Errno::EAGAIN | Errno::EINTR) => break,
                Err(e) => return Err(self.disconnect(e.to_string())),
            }
        }
        Ok(())
    }
}
