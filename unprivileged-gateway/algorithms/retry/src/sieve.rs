//! Keeps the streams that a destination refuses apart from those that it accepts, at a bounded cost (ADR 47). A
//! *stream* is a series, or the source of records that have none.
//!
//! The sieve becomes *active* when the destination stores only the valid records of a request, or refuses samples for
//! their time. It then remembers the streams that are accepted. All others, which are the new ones and the refused
//! ones, get a request of their own. Nothing here pauses or retries.
//!
//! If that request is refused too, it may be *halved*: split in two, to find its valid streams. Each split costs
//! *tokens*, which pushed requests earn.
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
/// The cost of halving a request. Each accepted half earns a part back, so a search without results ends sooner.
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
    /// Whether halving has stopped for lack of tokens. It begins again only at [`TOKENS_MAX`], because a search with a
    /// few tokens would always try the same halves and get no further.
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

    pub(crate) fn is_active(&self) -> bool {
        self.period_ends.is_some()
    }

    /// Begins the next period if it is due. After a period without refusals, the sieve is empty and inactive.
    pub(crate) fn advance_period(&mut self, now: Instant) {
        if self.period_ends.is_none_or(|end| now < end) {
            return;
        }
        self.accepted_earlier = std::mem::take(&mut self.accepted);
        if self.has_refusal_in_period {
            self.period_ends = Some(now + ACTIVE_FOR);
        } else {
            self.accepted_earlier = HashSet::new();
            self.period_ends = None;
        }
        self.has_refusal_in_period = false;
    }

    /// Activates the sieve, and forgets that the streams of a refused request were accepted.
    pub(crate) fn refused(&mut self, records: &[Record], now: Instant) {
        self.period_ends.get_or_insert(now + ACTIVE_FOR);
        self.has_refusal_in_period = true;
        for key in records.iter().map(key_of) {
            self.accepted.remove(&key);
            self.accepted_earlier.remove(&key);
        }
    }

    /// Remembers the record's stream for another period if it is known to be accepted, and returns whether it is.
    pub(crate) fn renew_if_accepted(&mut self, record: &Record) -> bool {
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
