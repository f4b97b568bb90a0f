//! Serves the probe socket to one gateway at a time.
//!
//! The peer is checked once per connection. One thread polls the socket, the outbox and the stop signal. A protocol
//! violation delays the next connection.

mod client;
mod listen;
mod reconnect_delay;

pub use listen::{ListenError, ListeningSocket};
pub use reconnect_delay::Limits;

use crate::outbox::Outbox;
use crate::process_status;
use client::{Client, Disconnect};
use ipc::peer::{Peer, PeerPolicy};
use ipc::{AckValidator, Hello};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use reconnect_delay::ReconnectDelay;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::{Duration, Instant};

#[derive(Debug)]
pub struct SocketServer {
    pub listener: UnixListener,
    /// The user and group that may connect.
    pub rule: PeerPolicy,
    /// The first message to each client.
    pub hello: Hello,
    pub limits: Limits,
}

/// Rounds a timeout up to whole milliseconds, so that the loop does not spin during the last one.
fn timeout(wait: Duration) -> PollTimeout {
    let ms = wait.as_micros().div_ceil(1000);
    i32::try_from(ms).ok().and_then(|ms| PollTimeout::try_from(ms).ok()).unwrap_or(PollTimeout::MAX)
}

/// Calls `poll`, and treats EINTR as a timeout.
fn wait(fds: &mut [PollFd<'_>], for_: Duration) -> nix::Result<()> {
    match poll(fds, timeout(for_)) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(e) => Err(e),
    }
}

fn ready(fd: &PollFd<'_>) -> bool {
    fd.any().unwrap_or(true)
}

impl SocketServer {
    /// Serves one client after another until the outbox stops or the listening socket fails.
    pub fn run(self, outbox: &Outbox) -> std::io::Result<()> {
        self.listener.set_nonblocking(true)?;
        let began = Instant::now();
        let mut validator = AckValidator::default();
        let mut delay = ReconnectDelay::new(self.limits);
        loop {
            let pause = delay.pause(began.elapsed());
            let listen = if pause.is_zero() { PollFlags::POLLIN } else { PollFlags::empty() };
            let mut fds =
                [PollFd::new(self.listener.as_fd(), listen), PollFd::new(outbox.stop_fd(), PollFlags::POLLIN)];
            wait(&mut fds, if pause.is_zero() { Duration::from_secs(60) } else { pause })?;
            if outbox.stopping() {
                return Ok(());
            }
            if !pause.is_zero() || !ready(&fds[0]) {
                continue;
            }
            let stream = match self.listener.accept() {
                Ok((stream, _)) => stream,
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => continue,
                Err(e)
                    if matches!(Errno::from_raw(e.raw_os_error().unwrap_or(0)), Errno::ECONNABORTED | Errno::EINTR) =>
                {
                    continue;
                }
                // Running out of descriptors or memory is temporary, and the listener still works.
                Err(e) => {
                    tracing::warn!("failed to accept a connection: {e}");
                    delay.ended(&Disconnect::ProtocolError(e.to_string()), began.elapsed());
                    continue;
                }
            };
            let ended = self.client(stream, outbox, &mut validator);
            delay.ended(&ended, began.elapsed());
            match ended {
                Disconnect::ProtocolError(why) => tracing::warn!(
                    wait_ms = u64::try_from(delay.pause(began.elapsed()).as_millis()).unwrap_or(u64::MAX),
                    "closed a connection on the probe socket: {why}"
                ),
                Disconnect::Closed(why) => tracing::info!("the gateway disconnected: {why}"),
                Disconnect::Stopping => return Ok(()),
            }
        }
    }

    fn client(&self, stream: UnixStream, outbox: &Outbox, validator: &mut AckValidator) -> Disconnect {
        let peer = match Peer::of(&stream) {
            Ok(peer) => peer,
            Err(e) => return Disconnect::ProtocolError(format!("cannot read the client's credentials: {e}")),
        };
        if !self.rule.allows(&peer) {
            return Disconnect::ProtocolError(format!(
                "user {} (pid {}) is neither the peer user nor in the peer group; see --peer-uid and --peer-group",
                peer.uid, peer.pid
            ));
        }
        validator.connected();
        let mut client = match Client::new(stream, outbox, validator, self.limits) {
            Ok(client) => client,
            Err(e) => return Disconnect::ProtocolError(e.to_string()),
        };
        tracing::info!(uid = peer.uid, pid = peer.pid, "a gateway connected");
        let ended = client.serve(&self.hello);
        outbox.disconnected();
        ended
    }
}

/// Returns the current status, including the process's own resource use. Each report of the files is returned once.
pub(crate) fn status(outbox: &Outbox) -> ipc::Status {
    let mut files = None;
    outbox.status(|status| {
        process_status::update(status);
        files = status.files.take();
    });
    let mut status = outbox.snapshot();
    status.files = files;
    status.at_ns = process_status::unix_ns();
    status
}

#[cfg(test)]
mod tests;
