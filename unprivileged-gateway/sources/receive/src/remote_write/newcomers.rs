//! Delays senders that have moved here from a leaving member of the cluster.
//!
//! That member still holds older samples of the sender's series, and hands them over within seconds. If newer samples
//! were stored here first, the backend would reject the older ones. Senders that were already here never wait.
//!
//! Limitation: senders are known by their address, so those behind one proxy count as one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The wait covers the longest `shutdown_delay` and a hand-over. It is limited because in a large roll-out some member
/// is always leaving.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// A sender that has been silent for this long has probably been sending to another member.
const FORGET_AFTER: Duration = Duration::from_secs(120);
/// The minimum time between two searches for silent senders.
const TIDY_INTERVAL: Duration = Duration::from_secs(15);
/// Senders beyond this number are not remembered and never wait.
const SENDERS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Newcomers {
    senders: HashMap<IpAddr, Sender>,
    tidied_at: Option<Instant>,
}

struct Sender {
    /// This is `None` once a request of the sender has been admitted.
    waits_since: Option<Instant>,
    seen_at: Instant,
}

impl Newcomers {
    /// Returns false if the request has to wait.
    pub(super) fn admit(&mut self, address: IpAddr, is_member_leaving: bool, now: Instant) -> bool {
        if self.tidied_at.is_none_or(|at| now >= at + TIDY_INTERVAL) {
            self.tidied_at = Some(now);
            self.senders.retain(|_, sender| now < sender.seen_at + FORGET_AFTER);
        }
        if self.senders.len() >= SENDERS_MAX && !self.senders.contains_key(&address) {
            return true;
        }
        let sender = self.senders.entry(address).or_insert(Sender { waits_since: Some(now), seen_at: now });
        sender.seen_at = now;
        let must_wait = is_member_leaving && sender.waits_since.is_some_and(|since| now < since + WAIT_MAX);
        if !must_wait {
            sender.waits_since = None;
        }
        !must_wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_sender_waits_and_only_for_a_limited_time() {
        let mut newcomers = Newcomers::default();
        let start = Instant::now();
        let mut admit = |sender: u8, is_leaving, second| {
            newcomers.admit([192, 0, 2, sender].into(), is_leaving, start + Duration::from_secs(second))
        };
        assert!(admit(1, false, 0));
        assert_eq!([admit(1, true, 1), admit(2, true, 1), admit(3, true, 1)], [true, false, false]);
        assert_eq!([admit(2, false, 2), admit(2, true, 3)], [true, true]);
        assert_eq!([admit(3, true, 90), admit(3, true, 91)], [false, true]);
        assert!(!admit(1, true, 150), "a sender counts as new after a long silence");
    }
}
