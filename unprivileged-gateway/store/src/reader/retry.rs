//! Exponential backoff with full jitter, so that gateways do not retry together. A delay requested by the server is
//! honoured up to five minutes.

use std::time::Duration;

/// The upper bound of the first delay.
const FIRST: Duration = Duration::from_secs(1);
/// The upper bound of every later delay.
const LONGEST: Duration = Duration::from_secs(60);
/// The maximum delay that a server can request.
const HINT_MAX: Duration = Duration::from_secs(300);
/// Shorter pauses would overload the server.
const SHORTEST: Duration = Duration::from_millis(100);

/// The pauses between retries of one operation. Retries are unlimited.
#[derive(Debug, Default)]
pub struct Backoff {
    tries: u32,
}

impl Backoff {
    /// Returns the delay before the next attempt. `random` is in 0..1; `hint` is the server's Retry-After or RetryInfo.
    pub fn next(&mut self, random: f64, hint: Option<Duration>) -> Duration {
        let ceiling = FIRST.saturating_mul(1 << self.tries.min(6)).min(LONGEST);
        self.tries = self.tries.saturating_add(1);
        let jittered = ceiling.mul_f64(random.clamp(0.0, 1.0)).max(SHORTEST);
        match hint {
            // Jitter is added so that senders do not all retry at the same moment.
            Some(h) => h.min(HINT_MAX) + SHORTEST.mul_f64(random.clamp(0.0, 1.0) * 5.0),
            None => jittered,
        }
    }

    pub fn tries(&self) -> u32 {
        self.tries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_minute_and_stay_there() {
        let mut b = Backoff::default();
        let pauses: Vec<u64> = (0..9).map(|_| b.next(1.0, None).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(b.next(0.0, None), SHORTEST);
    }

    #[test]
    fn a_servers_hint_is_honoured_up_to_the_maximum() {
        let mut b = Backoff::default();
        assert_eq!(b.next(0.0, Some(Duration::from_secs(7))).as_secs(), 7);
        assert_eq!(b.next(0.0, Some(Duration::from_secs(86_400))), HINT_MAX);
    }
}
