//! Tracks whether the destination is up, how long to pause, and the allowed concurrency and size of requests.
//!
//! [`Serials`] numbers the requests in the order of sending, and [`Noise`] estimates the share of them that fail by
//! chance. A *suspect* is a request that has failed more often than that. The *proof* that its records are the cause
//! is that other requests are accepted between its failures.

use crate::backoff::hinted;
use crate::evidence::{Noise, Serials};
use crate::{Failed, Failure, Options};
use fastrand::Rng;
use std::time::{Duration, Instant};

/// The number of trials with only a minimal pause. They find a good record if other records cause the failures.
const QUICK_TRIALS: u32 = 24;
/// The number of such trials while the destination is up, or only unavailable.
const QUICK_TRIALS_FEW: u32 = 4;
pub(crate) const QUICK_PAUSE: Duration = Duration::from_millis(4);
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The maximum backoff. A destination that recovers is noticed within this time.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The minimum learnt size limit, unless the destination names its limit. Other failures may have another cause.
pub(crate) const LEARNT_BYTES_MIN: usize = 32 << 10;
/// A learnt size limit is doubled after this many accepted requests, in case the destination's limit was raised.
const RAISE_AFTER: u32 = 64;
/// A destination that has responded this recently counts as working.
pub(crate) const WORKING_FOR: Duration = Duration::from_secs(1);

/// Returns a pause that doubles with each attempt up to [`PAUSE_MAX`], randomly shortened by up to a half.
pub(crate) fn backoff(first: Duration, attempt: u32, rng: &mut Rng) -> Duration {
    let ceiling = first.saturating_mul(1 << attempt.saturating_sub(1).min(16)).min(PAUSE_MAX);
    ceiling.mul_f64(0.5 + rng.f64() / 2.0)
}

/// Returns the pause that a destination has requested, plus jitter so that gateways do not retry together.
pub(crate) fn requested_pause(retry_after: Option<Duration>, rng: &mut Rng) -> Option<Duration> {
    retry_after.map(|after| hinted(after, rng.f64()))
}

#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) serials: Serials,
    pub(crate) noise: Noise,
    pub(crate) is_down: bool,
    /// Nothing is sent before this time.
    pub(crate) paused_until: Option<Instant>,
    /// Whether a suspect has failed and nothing has been accepted since.
    pub(crate) awaits_proof: bool,
    /// No trial is sent before this time.
    pub(crate) trial_at: Option<Instant>,
    /// The failed trials since the destination last worked.
    pub(crate) trials: u32,
    pub(crate) last_failure: Failure,
    pub(crate) succeeded_at: Option<Instant>,
    /// When the last outage ended.
    recovered_at: Option<Instant>,
    /// The failures in a row that no isolated source explains.
    pub(crate) failures_in_a_row: u32,
    /// After an outage the concurrency begins at one, so that many gateways do not overload the destination together.
    pub(crate) concurrency: usize,
    /// The size limit of requests that was learnt from failures.
    learnt_bytes: usize,
    /// The requests that were accepted since `learnt_bytes` was last set.
    accepted_at_limit: u32,
}

impl Health {
    pub(crate) fn new() -> Health {
        Health {
            serials: Serials::default(),
            noise: Noise::default(),
            is_down: false,
            paused_until: None,
            awaits_proof: false,
            trial_at: None,
            trials: 0,
            last_failure: Failure::Unreachable,
            succeeded_at: None,
            recovered_at: None,
            failures_in_a_row: 0,
            concurrency: usize::MAX,
            learnt_bytes: usize::MAX,
            accepted_at_limit: 0,
        }
    }

    /// Records a response that shows that the destination reads the records.
    pub(crate) fn works(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_down) {
            self.concurrency = 1;
            self.recovered_at = Some(now);
        }
        self.trial_at = None;
        self.trials = 0;
        self.failures_in_a_row = 0;
        self.succeeded_at = Some(now);
        self.awaits_proof = false;
    }

    /// Returns the end of a wait of `period` that began at `since`. The wait restarts after an outage, which is not the
    /// fault of any source.
    pub(crate) fn deadline(&self, since: Instant, period: Duration) -> Instant {
        self.recovered_at.map_or(since, |at| at.max(since)) + period
    }

    pub(crate) fn has_succeeded_within(&self, period: Duration, now: Instant) -> bool {
        !self.is_down && self.succeeded_at.is_some_and(|at| now < at + period)
    }

    /// Records that request number `serial` was accepted after it had failed `failures` times.
    pub(crate) fn accepted(&mut self, serial: u64, failures: u32, now: Instant) {
        // This comes first, so that the request that ends an outage leaves the concurrency at one.
        self.concurrency = self.concurrency.saturating_mul(2);
        self.works(now);
        self.serials.accepted = self.serials.accepted.max(serial);
        self.noise.accepted(failures);
        if self.accepted_at_limit < RAISE_AFTER {
            self.accepted_at_limit += 1;
        } else {
            self.set_limit(self.learnt_bytes.saturating_mul(2));
        }
    }

    /// Records a failure that no isolated source explains.
    pub(crate) fn failed(&mut self, failed: Failed, now: Instant, rng: &mut Rng) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        let is_limited = failed.failure == Failure::Limited;
        let default_pause = if is_limited { Some(backoff(FIRST_PAUSE, self.failures_in_a_row, rng)) } else { None };
        if let Some(pause) = requested_pause(failed.retry_after, rng).or(default_pause) {
            self.paused_until = self.paused_until.max(Some(now + pause));
        }
        // The destination is down once it has failed more often in a row than an ordinary request would by chance.
        let is_suspect = false;
        self.is_down |= self.failures_in_a_row > self.noise.unlikely_run(is_suspect);
    }

    /// Schedules the next trial, a request with one record. The first ones may be quick, and later ones back off.
    pub(crate) fn trial_failed(&mut self, failed: Failed, now: Instant, rng: &mut Rng) {
        self.trials = self.trials.saturating_add(1);
        let quick = match failed.failure {
            Failure::Unreachable | Failure::Limited => 0,
            Failure::TooLarge | Failure::Refused | Failure::ServerError if self.is_down => QUICK_TRIALS,
            _ => QUICK_TRIALS_FEW,
        };
        let default_pause =
            if self.trials <= quick { QUICK_PAUSE } else { backoff(FIRST_PAUSE, self.trials - quick, rng) };
        self.trial_at = Some(now + requested_pause(failed.retry_after, rng).unwrap_or(default_pause));
        if failed.failure == Failure::TooLarge {
            // Even one record is too large, so the size was not the cause.
            self.set_limit(usize::MAX);
        }
    }

    /// Limits the next requests to this size.
    pub(crate) fn learn_limit(&mut self, bytes: usize) {
        self.set_limit(self.learnt_bytes.min(bytes));
    }

    fn set_limit(&mut self, bytes: usize) {
        self.learnt_bytes = bytes;
        self.accepted_at_limit = 0;
    }

    pub(crate) fn request_bytes(&self, options: &Options) -> usize {
        self.learnt_bytes.min(options.request_bytes)
    }
}
