//! The delay before the next client is accepted; it grows with each protocol violation.
//!
//! A misbehaving client that is allowed to connect delays the gateway by at most the longest delay.

use super::client::Disconnect;
use std::time::Duration;

/// Times and sizes of the socket.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// First pause after a bad client; doubles each time.
    pub delay_first: Duration,
    /// Longest pause.
    pub delay_max: Duration,
    /// A whole frame must be taken within this.
    pub send: Duration,
    /// The first records must be there within this.
    pub first: Duration,
    /// Between two Status messages.
    pub status: Duration,
    /// Most records of one client within a second.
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
    /// Bad clients in a row.
    bad: u32,
    /// No client is accepted before this time since the start.
    until: Duration,
}

impl ReconnectDelay {
    pub(super) fn new(limits: Limits) -> ReconnectDelay {
        ReconnectDelay { limits, bad: 0, until: Duration::ZERO }
    }

    /// How long from `now` until a client is accepted.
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
    fn the_pause_doubles_up_to_its_cap_and_a_good_client_ends_it() {
        let mut pace = ReconnectDelay::new(Limits::default());
        let mut now = Duration::from_secs(10);
        assert_eq!(pace.pause(now), Duration::ZERO);
        let mut seen = vec![];
        for _ in 0..12 {
            pace.ended(&Disconnect::ProtocolError("x".into()), now);
            seen.push(pace.pause(now).as_millis());
            now += pace.pause(now);
            assert_eq!(pace.pause(now), Duration::ZERO);
        }
        assert_eq!(seen, [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000, 30_000]);
        pace.ended(&Disconnect::Closed("x".into()), now);
        assert_eq!(pace.pause(now), Duration::ZERO);
        pace.ended(&Disconnect::ProtocolError("x".into()), now);
        assert_eq!(pace.pause(now).as_millis(), 100);
    }

    #[test]
    fn ten_thousand_bad_clients_cost_days_not_memory() {
        let mut pace = ReconnectDelay::new(Limits::default());
        let mut now = Duration::ZERO;
        for _ in 0..10_000 {
            pace.ended(&Disconnect::ProtocolError("x".into()), now);
            now += pace.pause(now);
        }
        assert!(now > Duration::from_secs(3 * 24 * 3600), "{now:?}");
    }
}
