//! Whether a push fails because of its records or because of its destination: one rule for every protocol.
//!
//! A destination that accepts nothing is waited for. While it accepts other pushes, a push that keeps failing is divided until the records that cause
//! it are isolated. A single record is rejected only after several failures with an accepted push between each two of them, so that an outage never
//! counts against a record. Pure: the number of accepted pushes and the time are arguments.

use std::time::{Duration, Instant};

/// Failures of a single record, each after another push was accepted, before it is rejected for an unclear answer.
const UNCLEAR_MAX: u32 = 4;
/// The same where the answer reports that the destination is down or busy; it must also have failed for [`UNAVAILABLE_FOR`].
const UNAVAILABLE_MAX: u32 = 6;
const UNAVAILABLE_FOR: Duration = Duration::from_secs(60);
/// Other senders may exhaust a rate limit for a while.
const LIMITED_FOR: Duration = Duration::from_secs(180);
/// Failures of a larger push before it is divided, likewise.
const DIVIDE_UNAVAILABLE: u32 = 2;

/// What a failed request shows about its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server failed without a reason: HTTP 500, gRPC INTERNAL or UNKNOWN, a status without a meaning, 403 from a filter.
    Unclear,
    /// It is down, busy or not reached: no answer, a time-out, 502 to 504, UNAVAILABLE.
    Unavailable,
    /// It takes less than it was offered: 429, RESOURCE_EXHAUSTED.
    Limited,
}

/// What follows for the push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send it again later. Nothing shows yet that its records are the cause.
    Wait,
    /// The destination accepts others: send it in halves.
    Divide,
    /// The destination accepts others, and this is a single record.
    Reject,
}

/// The failures of one push.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// Accepted pushes of the destination at the last failure.
    accepted: Option<u64>,
    /// Failures with an accepted push between them and the one before.
    confirmed: u32,
    since: Option<Instant>,
    tries: u32,
}

impl Failures {
    /// Records a failure. `accepted`: pushes that the destination has accepted so far. `is_single`: it cannot be divided.
    pub fn add(&mut self, failure: Failure, accepted: u64, is_single: bool, now: Instant) -> Step {
        let since = *self.since.get_or_insert(now);
        self.tries = self.tries.saturating_add(1);
        self.confirmed += u32::from(self.accepted.replace(accepted).is_some_and(|before| accepted > before));
        let enough = match (failure, is_single) {
            (Failure::Unclear, true) => self.confirmed >= UNCLEAR_MAX,
            (Failure::Unclear, false) => self.confirmed >= 1,
            (_, false) => self.confirmed >= DIVIDE_UNAVAILABLE,
            (Failure::Limited, true) => self.confirmed >= UNAVAILABLE_MAX && now.duration_since(since) >= LIMITED_FOR,
            (_, true) => self.confirmed >= UNAVAILABLE_MAX && now.duration_since(since) >= UNAVAILABLE_FOR,
        };
        match (enough, is_single) {
            (false, _) => Step::Wait,
            (true, false) => Step::Divide,
            (true, true) => Step::Reject,
        }
    }

    /// Whether the destination has accepted something since the last failure, so that another try can decide.
    pub fn can_decide(&self, accepted: u64) -> bool {
        self.accepted.is_none_or(|before| accepted > before)
    }

    pub fn tries(&self) -> u32 {
        self.tries
    }

    /// Failures with an accepted push between them and the one before.
    pub fn confirmed(&self) -> u32 {
        self.confirmed
    }

    /// When it failed first.
    pub fn since(&self) -> Option<Instant> {
        self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Failure; 3] = [Failure::Unclear, Failure::Unavailable, Failure::Limited];

    #[test]
    fn nothing_is_blamed_while_the_destination_accepts_nothing() {
        for failure in ALL {
            for is_single in [true, false] {
                let (mut failures, start) = (Failures::default(), Instant::now());
                for n in 0..10_000 {
                    assert_eq!(failures.add(failure, 7, is_single, start + Duration::from_secs(n)), Step::Wait);
                }
            }
        }
    }

    #[test]
    fn a_push_is_divided_and_a_record_rejected_once_others_are_accepted() {
        let steps = |failure, is_single, second: u64| -> Vec<Step> {
            let (mut failures, start) = (Failures::default(), Instant::now());
            (0..8).map(|n| failures.add(failure, n, is_single, start + Duration::from_secs(n * second))).collect()
        };
        let first = |steps: &[Step], step| steps.iter().position(|s| *s == step);
        assert_eq!(first(&steps(Failure::Unclear, false, 0), Step::Divide), Some(1));
        assert_eq!(first(&steps(Failure::Unclear, true, 0), Step::Reject), Some(4));
        for failure in [Failure::Unavailable, Failure::Limited] {
            assert_eq!(first(&steps(failure, false, 0), Step::Divide), Some(2));
            assert_eq!(first(&steps(failure, true, 0), Step::Reject), None, "too soon");
            assert_eq!(first(&steps(failure, true, 30), Step::Reject), Some(6));
        }
    }
}
