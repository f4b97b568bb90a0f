//! Keeps the series that a destination refuses apart from those that it accepts, at a bounded cost (ADR 47).
//!
//! It serves the responses that need no proof: the destination has stored the valid records of the request, or has
//! refused samples for their time. After such a response, the sieve remembers the streams that are accepted. All
//! others, which are the new ones and the refused ones, get a request of their own. Nothing here pauses or retries.
//!
//! Invariant: if the destination stores the valid records, the sieve adds at most one request for each pushed one, and
//! [`TOKENS_MAX`] more. This file holds its state, and [`crate::sifting`] splits the requests.

use crate::Record;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Streams are remembered for this long after a refusal, and each for up to twice as long after it was last sent.
const ACTIVE_FOR: Duration = Duration::from_secs(600);
/// A pushed request earns one token, which pays for one more request.
const TOKENS_MAX: i64 = 128;
/// Halving a request costs more than its two requests unless they are accepted, so a search without results is slow.
pub(crate) const HALVING_TOKENS: i64 = 8;

#[derive(Debug)]
pub(crate) struct Sieve {
    /// The accepted streams that were sent in this period of [`ACTIVE_FOR`].
    pub(crate) accepted: HashSet<u32>,
    /// The accepted streams that were last sent in the previous period.
    pub(crate) accepted_earlier: HashSet<u32>,
    /// This is `None` while the sieve is inactive.
    period_ends: Option<Instant>,
    has_refusal_in_period: bool,
    /// The time of a recent record of an accepted stream.
    pub(crate) usual_time_s: Option<u64>,
    pub(crate) tokens: i64,
    /// Halving begins again only with all tokens, because a few at a time would always give the same halves.
    pub(crate) is_spent: bool,
}

impl Default for Sieve {
    fn default() -> Sieve {
        Sieve {
            accepted: HashSet::new(),
            accepted_earlier: HashSet::new(),
            period_ends: None,
            has_refusal_in_period: false,
            usual_time_s: None,
            tokens: TOKENS_MAX,
            is_spent: false,
        }
    }
}

/// Folds a record's stream into 32 bits. A collision is harmless: it only makes two streams share a request.
pub(crate) fn key_of(record: &Record) -> u32 {
    (record.stream ^ record.stream >> 32) as u32
}

impl Sieve {
    pub(crate) fn earn(&mut self, tokens: i64) {
        self.tokens = (self.tokens + tokens).min(TOKENS_MAX);
        let is_refilling = self.is_spent && self.tokens < TOKENS_MAX;
        self.is_spent = self.tokens < HALVING_TOKENS || is_refilling;
    }

    pub(crate) fn spend(&mut self, tokens: i64) {
        self.earn(-tokens);
    }

    /// Begins the next period if it is due. After a period without refusals, the sieve is empty and inactive.
    pub(crate) fn is_active(&mut self, now: Instant) -> bool {
        if self.period_ends.is_some_and(|end| now >= end) {
            self.accepted_earlier = std::mem::take(&mut self.accepted);
            if self.has_refusal_in_period {
                self.period_ends = Some(now + ACTIVE_FOR);
            } else {
                self.accepted_earlier = HashSet::new();
                self.period_ends = None;
            }
            self.has_refusal_in_period = false;
        }
        self.period_ends.is_some()
    }

    pub(crate) fn refused(&mut self, records: &[Record], now: Instant) {
        self.period_ends.get_or_insert(now + ACTIVE_FOR);
        self.has_refusal_in_period = true;
        for key in records.iter().map(key_of) {
            self.accepted.remove(&key);
            self.accepted_earlier.remove(&key);
        }
    }

    /// Whether the record's stream is known to be accepted. If so, it is remembered for another period.
    pub(crate) fn is_accepted(&mut self, record: &Record) -> bool {
        let key = key_of(record);
        if self.accepted.contains(&key) {
            return true;
        }
        let was_accepted = self.accepted_earlier.remove(&key);
        if was_accepted {
            self.accepted.insert(key);
        }
        was_accepted
    }
}
