//! The proof that a request fails because of its records.
//!
//! A failure is *confirmed* if the destination has accepted another request that was sent after the previous failure.
//! An outage confirms nothing. A destination that fails at random confirms failures by chance, so the number that
//! counts as proof grows with the share of requests that failed and were then accepted unchanged ([`Noise`]).
//!
//! For example, if one attempt in four fails by chance, each failure is worth 2 bits, and a proof of 80 bits takes 40
//! confirmed failures. A source has a *precedent* if one of its records was lately rejected for the same response. It
//! then needs only 12 bits, or 6 failures.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The number of confirmed failures that is proof while no request fails by chance. When random failures have just
/// begun, each has a probability of at most 1/4, because the request in between must succeed at its first attempt.
const PROOF_MIN: u32 = 12;
/// The number of confirmed failures that is proof once a record of the source was rejected for the same response.
const REPEAT_PROOF_MIN: u32 = 2;
/// With noise, proof is a run of failures whose probability is 2^-bits. The noise is underestimated at first, so the
/// first proof needs many more bits than it otherwise would.
const PROOF_BITS: f64 = 80.0;
const REPEAT_PROOF_BITS: f64 = 12.0;
/// A request becomes a suspect after a run of failures with this chance.
const SUSPECT_CHANCE: f64 = 0.02;
/// A part of a suspect is split after a run with this chance. It is below a half, so noise cannot sustain a search.
const SPLIT_CHANCE: f64 = 0.2;
/// The number of accepted requests over which the noise is averaged.
const NOISE_WINDOW: f64 = 32.0;
/// An accepted request counts with at most this many failures, so that an outage is soon forgotten.
const NOISE_SAMPLE_MAX: u32 = 12;
const PRECEDENT_FOR: Duration = Duration::from_secs(600);
const PRECEDENTS_MAX: usize = 10_000;

/// Requests are numbered from 1 in the order in which they are sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Serials {
    pub(crate) sent: u64,
    /// The highest number of an accepted request.
    pub(crate) accepted: u64,
}

/// The failures of a request, or of a source, since it was last accepted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u32,
    pub(crate) confirmed: u32,
    /// The failures since the last confirmed one.
    pub(crate) unconfirmed: u32,
    /// The value of [`Serials::sent`] at the previous failure.
    previous: Option<u64>,
}

impl Failures {
    /// Records a failure, and returns whether it is confirmed.
    pub(crate) fn add(&mut self, serials: Serials) -> bool {
        let is_confirmed = self.can_confirm(serials);
        self.count = self.count.saturating_add(1);
        if is_confirmed {
            self.confirmed += 1;
            self.unconfirmed = 0;
        } else {
            self.unconfirmed = self.unconfirmed.saturating_add(1);
        }
        self.previous = Some(serials.sent);
        is_confirmed
    }

    /// Whether another failure would be confirmed.
    pub(crate) fn can_confirm(&self, serials: Serials) -> bool {
        self.previous.is_some_and(|previous| serials.accepted > previous)
    }

    /// Lets the first failure of a request be confirmed by the requests accepted since a related request failed.
    pub(crate) fn follow(&mut self, related: &Failures) {
        self.previous = self.previous.or(related.previous);
    }
}

/// Estimates the share of requests that fail regardless of their contents.
#[derive(Debug, Default)]
pub(crate) struct Noise {
    failures_per_accepted: f64,
}

impl Noise {
    /// Records that a request was accepted after it had failed `failures` times.
    pub(crate) fn accepted(&mut self, failures: u32) {
        let sample = f64::from(failures.min(NOISE_SAMPLE_MAX));
        self.failures_per_accepted += (sample - self.failures_per_accepted) / NOISE_WINDOW;
    }

    /// The probability that an attempt fails by chance.
    fn share(&self) -> f64 {
        self.failures_per_accepted / (1.0 + self.failures_per_accepted)
    }

    /// The shortest run of failures whose chance is at most 2 to the power of `-bits`.
    fn run(&self, bits: f64) -> u32 {
        (bits / -self.share().log2()).ceil() as u32
    }

    /// The number of failures in a row after which a request is searched for the cause.
    pub(crate) fn unlikely_run(&self, is_suspect: bool) -> u32 {
        // A request is retried unchanged at least once, because those retries measure the noise.
        if is_suspect { self.run(-SPLIT_CHANCE.log2()).max(1) } else { self.run(-SUSPECT_CHANCE.log2()).max(2) }
    }

    /// Whether this many confirmed failures make the records a more likely cause than the destination.
    pub(crate) fn explains(&self, confirmed: u32) -> bool {
        // The run also includes the first failure, which has no previous one and so is not confirmed.
        confirmed + 1 >= self.unlikely_run(false)
    }

    pub(crate) fn proof_without_precedent(&self) -> u32 {
        self.run(PROOF_BITS).max(PROOF_MIN)
    }

    /// The number of confirmed failures that is proof.
    pub(crate) fn proof(&self, has_precedent: bool) -> u32 {
        if has_precedent { self.run(REPEAT_PROOF_BITS).max(REPEAT_PROOF_MIN) } else { self.proof_without_precedent() }
    }
}

/// Remembers for each source the response for which one of its records was last rejected.
#[derive(Debug, Default)]
pub(crate) struct Precedents(HashMap<u64, (u64, Instant)>);

impl Precedents {
    pub(crate) fn add(&mut self, source: u64, response: u64, now: Instant) {
        if self.0.len() >= PRECEDENTS_MAX {
            self.0.clear();
        }
        self.0.insert(source, (response, now));
    }

    pub(crate) fn contains(&self, source: u64, response: u64, now: Instant) -> bool {
        self.0.get(&source).is_some_and(|(known, at)| *known == response && now < *at + PRECEDENT_FOR)
    }

    pub(crate) fn has_any(&self, now: Instant) -> bool {
        self.0.values().any(|(_, at)| now < *at + PRECEDENT_FOR)
    }
}
