//! Limits how often the requests of one address wait for the watch.
//!
//! A large cluster nearly always has a pod without an address, so a sender that is not a pod would otherwise wait with
//! every request. An address gets one wait, which its concurrent requests share. If that finds no pod, it gets a second
//! one when another pod has begun to start, and then none until it has been idle for [`REMEMBER_FOR`].

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long records wait for their pod. The kubelet reports an address about a second after the container's start.
pub const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long an idle address is remembered. This is longer than the export interval of most senders.
const REMEMBER_FOR: Duration = Duration::from_secs(3600);
/// The maximum number of remembered addresses. Requests from further addresses do not wait.
const ADDRESSES_MAX: usize = 16_384;
/// A full table is searched for idle addresses at most this often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

struct Wait {
    until: Instant,
    last_request: Instant,
    /// The number of pod starts when the first wait began, or `None` once the second has begun.
    starts: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Waits {
    by_address: HashMap<IpAddr, Wait>,
    swept_at: Option<Instant>,
}

impl Waits {
    /// Returns the end of the wait for a request that arrives `now`. `starts` counts the pods that have begun to start.
    pub(crate) fn begin(&mut self, address: IpAddr, starts: u64, now: Instant) -> Option<Instant> {
        let until = now + WAIT_MAX;
        match self.by_address.get_mut(&address) {
            Some(wait) if now < wait.last_request + REMEMBER_FOR => {
                wait.last_request = now;
                if now >= wait.until && wait.starts.take_if(|before| *before != starts).is_some() {
                    wait.until = until;
                }
                Some(wait.until).filter(|until| now < *until)
            }
            _ => self.has_room(now).then(|| {
                self.by_address.insert(address, Wait { until, last_request: now, starts: Some(starts) });
                until
            }),
        }
    }

    pub(crate) fn end(&mut self, address: IpAddr) {
        self.by_address.remove(&address);
    }

    fn has_room(&mut self, now: Instant) -> bool {
        if self.by_address.len() >= ADDRESSES_MAX && self.swept_at.is_none_or(|at| now >= at + SWEEP_INTERVAL) {
            self.swept_at = Some(now);
            self.by_address.retain(|_, wait| now < wait.last_request + REMEMBER_FOR);
        }
        self.by_address.len() < ADDRESSES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: usize) -> IpAddr {
        IpAddr::from((number as u32).to_be_bytes())
    }

    #[test]
    fn an_address_waits_twice_at_most_however_many_pods_start() {
        let mut waits = Waits::default();
        let start = Instant::now();
        let mut begin = |starts, seconds| {
            waits.begin(address(1), starts, start + Duration::from_secs(seconds)).map(|until| (until - start).as_secs())
        };
        assert_eq!(begin(1, 0), Some(2));
        assert_eq!(begin(2, 1), Some(2), "concurrent requests share the wait");
        assert_eq!(begin(1, 3), None, "no other pod has begun to start");
        assert_eq!(begin(2, 4), Some(6));
        assert!((1..100).all(|n| begin(2 + n, n * 600).is_none()));
        assert!(begin(200, 99 * 600 + REMEMBER_FOR.as_secs()).is_some());
    }

    #[test]
    fn the_table_is_bounded_and_idle_addresses_are_evicted() {
        let mut waits = Waits::default();
        let now = Instant::now();
        let waiting = (0..2 * ADDRESSES_MAX).filter(|n| waits.begin(address(*n), 1, now).is_some()).count();
        assert_eq!((waiting, waits.by_address.len()), (ADDRESSES_MAX, ADDRESSES_MAX));
        assert!(waits.begin(address(3 * ADDRESSES_MAX), 1, now + REMEMBER_FOR).is_some());
        assert_eq!(waits.by_address.len(), 1);
    }
}
