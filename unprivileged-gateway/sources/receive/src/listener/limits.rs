//! Limits on the connections of the listeners of one section.
//!
//! Up to `max_connections` connections stay open, and one non-loopback address may use a quarter of them. Further
//! connections are brief: they are closed after one request, so idle connections cannot lock other senders out. At most
//! [`BRIEF_MAX`] connections are brief at a time, and the rest wait in the kernel's accept queue. Receive windows come
//! from one pool, which is a quarter of the memory budget.

use super::notices::Notices;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Once};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const BRIEF_MAX: usize = 512;
/// The maximum number of brief connections from one non-loopback address. Further ones are closed without a response.
const BRIEF_PER_PEER_MAX: usize = 256;
/// The maximum size of the window of an HTTP/2 connection or the read buffer of an HTTP/1.1 connection, in bytes.
const WINDOW_MAX: u64 = 8 << 20;
const WINDOW_MIN: u64 = 64 << 10;

pub(super) struct Limits {
    section: String,
    max: usize,
    slots: Arc<Semaphore>,
    state: Mutex<ConnectionCounts>,
    warning: Once,
    notices: Notices,
}

#[derive(Default)]
struct ConnectionCounts {
    /// The number of connections that are not brief.
    kept: usize,
    by_peer: HashMap<IpAddr, usize>,
    free_window: u64,
}

/// An admitted connection. Dropping it releases its slot and its window.
pub(crate) struct Admitted {
    limits: Arc<Limits>,
    pub(crate) peer: IpAddr,
    pub(crate) is_brief: bool,
    /// The bytes taken from the pool, or 0 if the pool was exhausted.
    window: u64,
    _slot: OwnedSemaphorePermit,
}

impl Limits {
    pub(super) fn new(section: String, max: usize, budget_bytes: u64) -> Arc<Limits> {
        let state = Mutex::new(ConnectionCounts { free_window: budget_bytes / 4, ..ConnectionCounts::default() });
        let notices = Notices::new(&section);
        Arc::new(Limits {
            notices,
            section,
            max,
            slots: Arc::new(Semaphore::new(max + BRIEF_MAX)),
            state,
            warning: Once::new(),
        })
    }

    /// Waits until one more connection may be accepted.
    pub(super) async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        self.slots.clone().acquire_owned().await.ok()
    }

    /// Returns `None` if the peer has too many connections.
    pub(super) fn admit(self: &Arc<Limits>, peer: IpAddr, slot: OwnedSemaphorePermit) -> Option<Admitted> {
        let mut state = self.state.lock();
        let of_peer =
            if peer.to_canonical().is_loopback() { 0 } else { state.by_peer.get(&peer).copied().unwrap_or(0) };
        let share = self.max.div_ceil(4);
        if of_peer >= share + BRIEF_PER_PEER_MAX {
            return None;
        }
        let is_brief = state.kept >= self.max || of_peer >= share;
        if is_brief {
            self.warning.call_once(|| {
                tracing::warn!(
                    %peer,
                    limit = self.max,
                    per_address = share,
                    "too many connections; new ones are closed early; raise `{}.max_connections`, and set \
                     the limit of open files to twice that value",
                    self.section
                );
            });
        }

        // Each connection takes at most a quarter of what is left, so that later ones get a window too.
        let available = (state.free_window / 4).min(WINDOW_MAX);
        let window = if available >= WINDOW_MIN { available } else { 0 };
        state.free_window -= window;
        if !is_brief {
            state.kept += 1;
        }
        *state.by_peer.entry(peer).or_default() += 1;
        Some(Admitted { limits: self.clone(), peer, is_brief, window, _slot: slot })
    }
}

impl Admitted {
    pub(crate) fn notices(&self) -> &Notices {
        &self.limits.notices
    }

    /// Returns the maximum number of unread bytes that this connection may buffer.
    pub(crate) fn window(&self) -> u64 {
        self.window.max(WINDOW_MIN)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut state = self.limits.state.lock();
        state.free_window += self.window;
        if !self.is_brief {
            state.kept -= 1;
        }
        if let Some(open @ 2..) = state.by_peer.remove(&self.peer) {
            state.by_peer.insert(self.peer, open - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_address_cannot_take_all_connections_or_windows() {
        let limits = Limits::new("receive.otlp".into(), 40, 64 << 20);
        let admit = async |last: u8| limits.admit([192, 0, 2, last].into(), limits.slot().await?);
        let mut open = Vec::new();
        while let Some(admitted) = admit(7).await {
            open.push(admitted);
        }
        assert_eq!((open.iter().filter(|one| !one.is_brief).count(), open.len()), (10, 10 + BRIEF_PER_PEER_MAX));
        assert!(admit(8).await.is_some_and(|other| !other.is_brief));
        assert_eq!((open[0].window(), open[39].window()), (4 << 20, WINDOW_MIN));
        assert!(open.iter().map(|one| one.window).sum::<u64>() <= 16 << 20);
        open.clear();
        assert!(admit(7).await.is_some_and(|again| !again.is_brief && again.window() == 4 << 20));
    }
}
