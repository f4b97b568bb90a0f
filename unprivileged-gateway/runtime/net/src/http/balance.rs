//! Spreads requests over the addresses of a name, and avoids those that fail.
//!
//! Requests rotate among the healthiest addresses. Only the family that the system prefers is used while it works,
//! because the two families usually lead to the same servers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// An address is avoided for this long after a failure. The time doubles whenever it fails again afterwards.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(160);

/// The health of an address according to its last request, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Working,
    /// The server rejected the request, which may be the request's fault.
    Rejecting,
    Failing,
}

struct Failure {
    health: Health,
    pause: Duration,
    until: Instant,
}

pub(super) struct Balancer {
    turn: usize,
    failures: HashMap<SocketAddr, Failure>,
}

impl Default for Balancer {
    /// The first turn is random, so that gateways which start together do not all use the same address.
    fn default() -> Balancer {
        Balancer { turn: fastrand::u16(..).into(), failures: HashMap::new() }
    }
}

impl Balancer {
    /// Takes the addresses in the system's order, and sorts them for the next request.
    pub(super) fn sort(&mut self, addresses: &mut [SocketAddr], now: Instant) {
        let Some(&preferred) = addresses.first() else { return };
        let rank = |address: &SocketAddr| {
            let failure = self.failures.get(address).filter(|failure| now < failure.until);
            (failure.map_or(Health::Working, |failure| failure.health), address.is_ipv4() != preferred.is_ipv4())
        };
        // Name servers shuffle their records, so the rotation needs its own stable order.
        addresses.sort_by_key(|address| (rank(address), *address));
        let best = rank(&addresses[0]);
        let equals = addresses.iter().take_while(|address| rank(address) == best).count();
        self.turn = self.turn.wrapping_add(1);
        addresses[..equals].rotate_left(self.turn % equals);
    }

    pub(super) fn record(&mut self, address: SocketAddr, health: Health, now: Instant) {
        if health == Health::Working {
            self.failures.remove(&address);
            return;
        }
        self.failures.retain(|_, failure| now < failure.until + PAUSE_MAX);
        let pause = match self.failures.get(&address) {
            Some(failure) if now < failure.until => failure.pause,
            Some(failure) => (failure.pause * 2).min(PAUSE_MAX),
            None => PAUSE_MIN,
        };
        self.failures.insert(address, Failure { health, pause, until: now + pause });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_best_addresses_take_turns_and_a_failing_one_is_tried_less_and_less() {
        let all: [SocketAddr; 3] = ["127.0.0.2:1", "[::1]:1", "127.0.0.1:1"].map(|text| text.parse().expect(text));
        let [two, other_family, one] = all;
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let used = |balancer: &mut Balancer, seconds| {
            let first = |_| {
                let mut addresses = all;
                balancer.sort(&mut addresses, at(seconds));
                addresses[0]
            };
            (0..6).map(first).collect::<BTreeSet<_>>()
        };
        let balancer = &mut Balancer::default();
        assert_eq!(used(balancer, 0), [one, two].into());
        balancer.record(one, Health::Failing, at(0));
        assert_eq!((used(balancer, 9), used(balancer, 10)), ([two].into(), [one, two].into()));
        balancer.record(one, Health::Failing, at(10));
        assert_eq!(used(balancer, 29), [two].into());
        balancer.record(two, Health::Rejecting, at(10));
        assert_eq!(used(balancer, 11), [other_family].into());
        balancer.record(other_family, Health::Failing, at(10));
        assert_eq!(used(balancer, 11), [two].into());
        balancer.record(one, Health::Working, at(11));
        assert_eq!(used(balancer, 11), [one].into());
    }
}
