//! The delay before the next client is accepted; it grows with each protocol violation.
//!
//! A misbehaving client that is allowed to connect delays the gateway by at most the longest delay.

use super::client::Disconnect;
use std::time::Duration;

/// The timeouts and limits of the probe socket.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The delay after the first protocol violation. It doubles with each further one.
    pub delay_first: Duration,
    /// The maximum delay after a protocol violation.
    pub delay_max: Duration,
    /// The timeout for writing one frame.
    pub send: Duration,
    /// The timeout for the client's first acknowledgements.
    pub first: Duration,
    /// The interval between `Status` messages.
    pub status: Duration,
    /// The maximum number of acknowledgements that a client may send per second.
    pub records_per_second: u32,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            delay_first: Duration::from_millis(100),
            delay_max: Duration::from_secs(30),
            send: Duration::from_secs(5),
            first: Duration::from_secs(5),
            status: Duration::from_secs(1),
            records_per_second: 10_000,
        }
    }
}

#[derive(Debug)]
pub(super) struct ReconnectDelay {
    limits: Limits,
    /// The number of consecutive protocol violations.
    bad: u32,
    /// The time, measured from the server's start, before which no client is accepted.
    until: Duration,
}

impl ReconnectDelay {
    pub(super) fn new(limits: Limits) -> ReconnectDelay {
        ReconnectDelay { limits, bad: 0, until: Duration::ZERO }
    }

    /// Returns the time from `now` until the next client is accepted.
    pub(super) fn pause(&self, now: Duration) -> Duration {
        self.until.saturating_sub(now)
    }

    pub(super) fn ended(&mut self, how: &Disconnect, now: Duration) {
        match how {
            Disconnect::ProtocolError(_) => {
                let delay = self.limits.delay_first.saturating_mul(1 << self.bad.min(20)).min(self.limits.delay_max);
                self.bad = self.bad.saturating_add(1);
                self.until = now + delay;
            }
            Disconnect::Closed(_) | Disconnect::Stopping => self.bad = 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_maximum_and_a_valid_client_resets_it() {
        let mut delay = ReconnectDelay::new(Limits::default());
        let mut now = Duration::from_secs(10);
        assert_eq!(delay.pause(now), Duration::ZERO);
        let mut seen = vec![];
        for _ in 0..12 {
            delay.ended(&Disconnect::ProtocolError("x".into()), now);
            seen.push(delay.pause(now).as_millis());
            now += delay.pause(now);
            assert_eq!(delay.pause(now), Duration::ZERO);
        }
        assert_eq!(seen, [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000, 30_000]);
        delay.ended(&Disconnect::Closed("x".into()), now);
        assert_eq!(delay.pause(now), Duration::ZERO);
        delay.ended(&Disconnect::ProtocolError("x".into()), now);
        assert_eq!(delay.pause(now).as_millis(), 100);
    }

    #[test]
    fn ten_thousand_protocol_violations_take_days() {
        let mut delay = ReconnectDelay::new(Limits::default());
        let mut now = Duration::ZERO;
        for _ in 0..10_000 {
            delay.ended(&Disconnect::ProtocolError("x".into()), now);
            now += delay.pause(now);
        }
        assert!(now > Duration::from_secs(3 * 24 * 3600), "{now:?}");
    }
}
