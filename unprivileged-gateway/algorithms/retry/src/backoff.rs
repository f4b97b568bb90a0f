//! Exponential backoff for operations that are retried indefinitely.

use std::time::Duration;

/// The maximum delay that a server can request.
const HINT_MAX: Duration = Duration::from_secs(300);
/// The minimum of a jittered pause. Shorter pauses would overload the server.
const SHORTEST: Duration = Duration::from_millis(100);

/// The pauses between the attempts of one operation. By default they double from a second to a minute.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    doubled: Duration,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::new(Duration::from_secs(1), Duration::from_secs(60))
    }
}

impl Backoff {
    pub fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, doubled: Duration::ZERO }
    }

    /// Returns the next pause, without jitter.
    pub fn pause(&mut self) -> Duration {
        self.pause_within(self.first, self.max)
    }

    /// Returns the next pause within other limits, for an operation whose limits depend on the kind of failure.
    pub fn pause_within(&mut self, first: Duration, max: Duration) -> Duration {
        let pause = self.doubled.clamp(first, max);
        self.doubled = pause * 2;
        pause
    }

    /// Returns the next pause with full jitter, so that gateways do not retry together. `random` is in 0..1; `hint` is
    /// the server's Retry-After or RetryInfo.
    pub fn jittered(&mut self, random: f64, hint: Option<Duration>) -> Duration {
        let own = self.pause().mul_f64(random).max(SHORTEST);
        hint.map_or(own, |hint| hinted(hint, random))
    }

    pub fn reset(&mut self) {
        self.doubled = Duration::ZERO;
    }
}

/// Returns the pause that a server has requested, plus jitter. `random` is in 0..1.
pub(crate) fn hinted(hint: Duration, random: f64) -> Duration {
    hint.min(HINT_MAX) + SHORTEST.mul_f64(5.0 * random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_minute_and_stay_there() {
        let mut b = Backoff::default();
        let pauses: Vec<u64> = (0..9).map(|_| b.jittered(1.0, None).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(b.jittered(0.0, None), SHORTEST);
        b.reset();
        assert_eq!(b.pause().as_secs(), 1);
    }

    #[test]
    fn a_servers_hint_is_honoured_up_to_the_maximum() {
        let mut b = Backoff::default();
        assert_eq!(b.jittered(0.0, Some(Duration::from_secs(7))).as_secs(), 7);
        assert_eq!(b.jittered(0.0, Some(Duration::from_secs(86_400))), HINT_MAX);
    }
}
