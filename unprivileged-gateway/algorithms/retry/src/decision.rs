//! Decides whether a suspect is retried, split, rejected or given up. [`crate::search`] carries that step out.
//!
//! - A failure is *confirmed* if another request was accepted since the previous one. Enough of them are *proof*.
//! - A request is a *suspect* once it has failed more often than by chance, and *explained* once its confirmed failures
//!   rule out an outage. The *search* splits a suspect until it has found the records at fault.
//! - A source has a *precedent* if its records were lately rejected for the same response. It then needs less proof.
//! - A request is *overdue* when the time or the memory for its search is used up.
//! - A *trial* is a request with one record, which tests the destination.
//! - A source's *budget* limits the requests that its searches add. Its *credit* limits the rate of its failures.
//! - A *group* holds the requests of an isolated source, and *noise* is the share of requests that fail by chance.

use crate::backlog::REQUESTS_MAX;
use crate::entry::Entry;
use crate::group::IsolatedGroup;
use crate::response::{Response, ResponseKind};
use crate::{Engine, Failure, Record, Request};
use std::time::{Duration, Instant};

/// The number of trials, about two seconds, after which a refused record counts as left over.
const LEFT_OVER_TRIALS: u32 = 9;
/// For this long after an accepted request, the failures of a source that is known to fail are attributed to its
/// records.
const EXPLAINED_FOR: Duration = Duration::from_secs(10);

/// The action for a request that has failed.
pub(crate) enum Step {
    Retry,
    Split,
    Reject,
    /// The request is given up with the valid records that it may have.
    GiveUp,
}

/// How far the search in an isolated source has got.
#[derive(Clone, Copy)]
struct SearchState {
    has_precedent: bool,
    /// Whether all records of the request are taken to fail, so that splitting it would find no valid ones.
    fails_entirely: bool,
    is_budget_spent: bool,
    /// Whether further splitting is pointless or can no longer be paid for.
    is_over: bool,
}

/// Returns the source of the first record. A request that lists no records counts as source 0.
pub(crate) fn first_source(records: &[Record]) -> u64 {
    records.first().map_or(0, |record| record.source)
}

impl<R: Request> Engine<R> {
    /// Chooses the next step of the search for a suspect. One without a group still has several sources.
    pub(crate) fn decide(&self, entry: &Entry<R>, records: &[Record], response: Response, now: Instant) -> Step {
        let Some(group) = entry.group.map(|id| &self.backlog.groups[&id]) else { return Step::Split };
        let search = self.search_state(group, records, response, now);
        if entry.is_single() || search.fails_entirely {
            return if self.may_stop_retrying(entry, search, response, now) { Step::Reject } else { Step::Retry };
        }

        // The request may have valid records too, so giving it up is the last resort.
        if !search.is_over {
            return Step::Split;
        }
        // A record of the source has failed alone, and may soon become the precedent that this request lacks.
        let awaits_precedent = !search.has_precedent
            && group.similar_failures() > 0
            && entry.failures.confirmed < self.health.noise.proof_without_precedent();
        if awaits_precedent && !response.blames_records() {
            return Step::Retry;
        }
        // Without a precedent the request may fail for its size, and then its parts would be accepted.
        let may_give_up = search.has_precedent || search.is_budget_spent;
        if !may_give_up || response.failure() == Some(Failure::TooLarge) {
            return Step::Split;
        }
        if self.may_stop_retrying(entry, search, response, now) { Step::GiveUp } else { Step::Retry }
    }

    fn search_state(&self, group: &IsolatedGroup, records: &[Record], response: Response, now: Instant) -> SearchState {
        let is_overdue = response.attempt.is_overdue;
        let source = first_source(records);
        let fails_entirely =
            group.fails_with_all(records, &self.health.noise, now) && (is_overdue || response.blames_records());
        let lacks_credit_or_room =
            group.out_of_credit_until().is_some() || self.backlog.entries.len() >= 2 * REQUESTS_MAX;
        let is_budget_spent = self.is_budget_spent(source, response, now);
        SearchState {
            has_precedent: self.precedents.contains(source, response.hash(), now),
            fails_entirely,
            is_budget_spent,
            is_over: fails_entirely || (is_overdue && lacks_credit_or_room) || is_budget_spent,
        }
    }

    /// Whether the records of a source are known to cause this response. Only then does their search have a budget.
    pub(crate) fn is_known_cause(&self, source: u64, response: Response, now: Instant) -> bool {
        match response.kind {
            ResponseKind::Invalid(_) => true,
            ResponseKind::Failed(failed) => {
                !failed.failure.is_transient() && self.precedents.contains(source, response.hash(), now)
            }
        }
    }

    pub(crate) fn is_budget_spent(&self, source: u64, response: Response, now: Instant) -> bool {
        self.is_known_cause(source, response, now) && self.budgets.is_spent(source, now)
    }

    /// Whether the records of an entry are proven to cause its failures, and a transient failure has had time to end.
    fn may_stop_retrying(&self, entry: &Entry<R>, search: SearchState, response: Response, now: Instant) -> bool {
        if response.blames_records() {
            return true;
        }
        if response.failure().is_some_and(Failure::is_transient) && !response.attempt.is_overdue {
            return false;
        }

        let needs_less_proof = search.has_precedent || search.fails_entirely;
        let has_own_proof = entry.failures.confirmed >= self.health.noise.proof(needs_less_proof);
        has_own_proof
            || (search.is_over && search.has_precedent && self.health.has_succeeded_within(EXPLAINED_FOR, now))
            || (response.failure() == Some(Failure::Refused) && self.is_left_over(entry))
    }

    /// Whether everything else was accepted and only single records like this one keep failing. On a quiet system no
    /// further request comes that could complete the usual proof.
    pub(crate) fn is_left_over(&self, entry: &Entry<R>) -> bool {
        let is_noise_low = self.health.noise.explains(1);
        self.health.trials >= LEFT_OVER_TRIALS
            && is_noise_low
            && self.is_explained_single(entry)
            && self.backlog.entries.values().all(|other| self.is_explained_single(other))
    }

    fn is_explained_single(&self, entry: &Entry<R>) -> bool {
        // A record that first failed after the last accepted request may have failed because of an outage.
        entry.is_single() && entry.is_explained() && self.health.succeeded_at > entry.failed_at
    }
}
