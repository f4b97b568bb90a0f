//! Chooses how long a failed request waits for its next attempt.
//!
//! A failure is *confirmed* if another request was accepted since the previous one. Enough of them are *proof* against
//! the records, so a request is retried sooner while others are accepted. It is *explained* once its confirmed failures
//! rule out an outage. *Noise* is the share of requests that fail by chance.

use crate::entry::{Entry, EntryState};
use crate::evidence::Failures;
use crate::health::{FIRST_PAUSE, QUICK_PAUSE, WORKING_FOR, backoff, requested_pause};
use crate::response::{Response, ResponseKind};
use crate::{Engine, Failure, Request};
use std::time::{Duration, Instant};

/// After every `RUN_EVERY` confirmed failures, a request is attempted `RUN_LENGTH` more times in a row.
const RUN_EVERY: u32 = 4;
const RUN_LENGTH: u32 = 6;

/// Whether an entry is within a run of attempts without a pause. A round-robin load balancer could route every attempt
/// between two accepted requests to a broken replica, whereas such a run reaches each replica.
fn is_in_unpaused_run<R: Request>(entry: &Entry<R>, failure: Failure) -> bool {
    let Failures { confirmed, unconfirmed, .. } = entry.failures;
    // Under a rate limit, such runs are sent only when a single record keeps failing.
    let may_run = failure != Failure::Limited || (entry.is_single() && confirmed > RUN_EVERY);
    may_run && confirmed % RUN_EVERY == RUN_EVERY - 1 && unconfirmed < RUN_LENGTH
}

impl<R: Request> Engine<R> {
    /// Returns the state in which a failed entry waits for its next attempt. One that pauses is retried at `soon` if
    /// another request is accepted meanwhile, and otherwise at `due`.
    pub(crate) fn state_until_retry(&mut self, entry: &Entry<R>, response: Response, now: Instant) -> EntryState {
        let ResponseKind::Failed(failed) = response.kind else { return EntryState::Ready };
        if let Some(pause) = requested_pause(failed.retry_after, &mut self.rng) {
            return EntryState::Pausing { soon: now + pause, due: now + pause };
        }

        let due = self.pause_if_nothing_is_accepted(entry, failed.failure);
        if is_in_unpaused_run(entry, failed.failure) {
            return EntryState::Ready;
        }
        let soon = self.pause_if_others_are_accepted(entry, failed.failure);
        EntryState::Pausing { soon: now + soon, due: now + due.max(soon) }
    }

    fn pause_if_nothing_is_accepted(&mut self, entry: &Entry<R>, failure: Failure) -> Duration {
        let first_pause = if entry.is_explained() && self.health.noise.explains(entry.failures.count) {
            WORKING_FOR
        } else if failure == Failure::Limited {
            FIRST_PAUSE
        } else {
            QUICK_PAUSE
        };
        backoff(first_pause, entry.failures.unconfirmed, &mut self.rng)
    }

    /// The pause is short while each failure adds to the proof. It grows once the proof is complete.
    fn pause_if_others_are_accepted(&mut self, entry: &Entry<R>, failure: Failure) -> Duration {
        let beyond_proof = entry.failures.confirmed.saturating_sub(self.health.noise.proof_without_precedent());
        if failure == Failure::Limited || beyond_proof > 0 {
            backoff(FIRST_PAUSE, beyond_proof, &mut self.rng)
        } else {
            QUICK_PAUSE.mul_f64(2.0 * self.rng.f64())
        }
    }
}
