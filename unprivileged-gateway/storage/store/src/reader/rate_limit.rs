//! Limits the bytes that all signals of a destination send in a second (`max_rate`).
//!
//! A request is charged when it starts, and the next one waits until that debt is paid. Limitation: the size after
//! compression is known only with the response, so until then a request counts with its size before.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A destination that was idle may send what the rate allows in this time at once.
const BURST: Duration = Duration::from_secs(1);

/// Clones share their state.
#[derive(Clone)]
pub struct RateLimit {
    bytes_per_s: u64,
    /// The time at which all bytes so far are paid for.
    paid_at: Arc<Mutex<Instant>>,
}

impl RateLimit {
    pub fn new(bytes_per_s: u64) -> RateLimit {
        RateLimit { bytes_per_s: bytes_per_s.max(1), paid_at: Arc::new(Mutex::new(telemetry::now())) }
    }

    fn paid_at(&self) -> MutexGuard<'_, Instant> {
        self.paid_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn time_of(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64)
    }

    /// Returns the time before which no request may start, if that is after `now`.
    pub fn blocked_until(&self, now: Instant) -> Option<Instant> {
        Some(*self.paid_at()).filter(|at| *at > now)
    }

    pub fn charge(&self, bytes: u64, now: Instant) {
        let mut paid_at = self.paid_at();
        *paid_at = now.checked_sub(BURST).map_or(*paid_at, |earliest| earliest.max(*paid_at)) + self.time_of(bytes);
    }

    /// Charges for a write that may begin at the returned time. Those who take turns in this way get equal shares.
    pub fn take_turn(&self, bytes: usize, now: Instant) -> Instant {
        let begins = self.blocked_until(now).unwrap_or(now);
        self.charge(bytes as u64, now);
        begins
    }

    /// Returns the bytes that a turn should have at most, so that the others do not wait long.
    pub fn turn_bytes(&self) -> usize {
        (self.bytes_per_s / 8).clamp(1_000, 64 << 10) as usize
    }

    /// Replaces a charge with the size that was really sent.
    pub fn correct(&self, charged: u64, sent: u64) {
        let mut paid_at = self.paid_at();
        *paid_at = (*paid_at + self.time_of(sent)).checked_sub(self.time_of(charged)).unwrap_or(*paid_at);
    }
}
