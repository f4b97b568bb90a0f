//! Applies the verdict of a response. A request is stored, throttled, retried, or passed to [`crate::search`].
//!
//! - A failure is *confirmed* if another request was accepted since the previous one. Enough of them are *proof*.
//! - A request is a *suspect* once it has failed more often than by chance, and *explained* once its confirmed failures
//!   rule out an outage. The *search* splits a suspect until it has found the records at fault.
//! - A *trial* is a request with one record, which tests the destination. A *control* repeats an accepted record.
//! - A failure is *general* if the response names a limit for all records, so that none of them is to blame.
//! - A source's *budget* limits the requests that its searches add.
//! - A *group* holds the requests of an isolated source, and *noise* is the share of requests that fail by chance.
//!
//! A function that returns `Option<(R, Fate)>` either settles its entry, or puts it or its parts back into the backlog.

use crate::backlog::BacklogKey;
use crate::engine::Purpose;
use crate::entry::{Blame, Entry, EntryState};
use crate::group::{GroupId, SeriesState};
use crate::health::{LEARNT_BYTES_MIN, WORKING_FOR};
use crate::response::{Attempt, Response, ResponseKind};
use crate::sifting::Sifting;
use crate::split::number_distinct;
use crate::{Cause, Engine, Failed, Failure, Fate, Invalid, Order, Request, Settled, Throttle, Ticket, Verdict};
use std::time::Instant;

/// A request that gets [`Failure::Limited`] this often may be above the destination's burst.
const ABOVE_BURST_AFTER: u32 = 3;

/// A search among suspected series gets up to this many requests back for an accepted part, whose series it frees for
/// good. It gets one for each `SERIES_PER_REFUND`.
const REFUND_REQUESTS: usize = 32;
const SERIES_PER_REFUND: usize = 4;

/// Whether a request may have failed for its size, so that smaller ones are worth trying.
fn may_exceed_size_limit<R: Request>(entry: &Entry<R>, response: Response) -> bool {
    let is_large = !entry.is_single() && !entry.is_explained() && entry.request.bytes() > LEARNT_BYTES_MIN;
    let is_above_burst = response.failure() == Some(Failure::Limited) && entry.failures.count >= ABOVE_BURST_AFTER;
    is_large && (response.failure() == Some(Failure::TooLarge) || is_above_burst)
}

impl<R: Request> Engine<R> {
    /// Handles the response to a request, and returns the requests that the engine no longer holds.
    pub fn respond(&mut self, ticket: Ticket<R>, verdict: Verdict<R>, now: Instant) -> Vec<Settled<R>> {
        self.in_flight[ticket.slot as usize] -= 1;
        if let Verdict::Failed(failed) = verdict {
            self.health.last_failure = failed.failure;
        }

        match ticket.purpose {
            Purpose::Entry(key) | Purpose::Trial { key, .. } => self.entry_responded(key, ticket, verdict, now),
            Purpose::Control => {
                self.control_responded(ticket.request, ticket.serial, &verdict, now);
                Vec::new()
            }
        }
    }

    /// Takes the entry out of the backlog, applies the verdict to it, and returns what that has settled.
    fn entry_responded(
        &mut self,
        key: BacklogKey,
        ticket: Ticket<R>,
        verdict: Verdict<R>,
        now: Instant,
    ) -> Vec<Settled<R>> {
        // The attempt is described first, while the entry still counts against the memory.
        let Some(attempt) = self.attempt_of(key, &ticket, now) else { return Vec::new() };
        let Some(mut entry) = self.backlog.remove(key) else { return Vec::new() };
        entry.state = EntryState::Ready;
        if entry.group.is_some_and(|id| self.backlog.groups[&id].is_explained) {
            entry.blame = Blame::Explained;
        }

        // Unless a trial has failed, the verdict applies to its one record, and the rest of the entry keeps waiting.
        if let Purpose::Trial { rest: Some(rest), .. } = ticket.purpose
            && !matches!(verdict, Verdict::Failed(_))
        {
            let record = entry.part(ticket.request);
            self.backlog.insert(key, Entry { request: rest, ..entry });
            entry = record;
        }

        let group = entry.group;
        let settled = self.apply_verdict(key, entry, verdict, attempt, now);
        if group.is_some() {
            self.backlog.prune(group, now);
        }
        self.mark_last_part(key, settled)
    }

    fn attempt_of(&self, key: BacklogKey, ticket: &Ticket<R>, now: Instant) -> Option<Attempt> {
        let entry = self.backlog.entries.get(&key)?;
        Some(Attempt {
            serial: ticket.serial,
            took: now.saturating_duration_since(ticket.sent_at),
            is_trial: matches!(ticket.purpose, Purpose::Trial { .. }),
            was_full: !self.has_capacity(),
            is_overdue: self.is_overdue(key, entry, now),
            is_withdrawn: entry.state == EntryState::Withdrawing,
        })
    }

    fn apply_verdict(
        &mut self,
        key: BacklogKey,
        entry: Entry<R>,
        verdict: Verdict<R>,
        attempt: Attempt,
        now: Instant,
    ) -> Vec<(R, Fate)> {
        let mut settled = Vec::new();
        match verdict {
            Verdict::Stored => {
                self.handle_accepted(&entry, attempt.serial, now);
                self.control = Some(entry.request.clone());
                settled.push((entry.request, Fate::Stored));
            }
            Verdict::PartlyStored { is_any_stored, again } => {
                if is_any_stored {
                    self.handle_accepted(&entry, attempt.serial, now);
                } else {
                    self.health.works(now);
                }
                for (request, throttle) in again {
                    let part = Entry { span: entry.span, ..Entry::new(request, entry.waiting_since) };
                    match throttle {
                        Some(throttle) => settled.extend(self.throttle(key, part, throttle, now)),
                        None => self.backlog.insert(key, part),
                    }
                }
                settled.push((entry.request, Fate::Stored));
            }
            Verdict::Invalid(why) => settled.extend(self.handle_invalid(key, entry, why, attempt, now)),
            Verdict::Failed(failed) => settled.extend(self.handle_failed(key, entry, failed, attempt, now)),
        }
        settled
    }

    /// Sets [`Settled::is_last`] on the final part, if the backlog holds no other part of the same pushed request.
    fn mark_last_part(&self, key: BacklogKey, settled: Vec<(R, Fate)>) -> Vec<Settled<R>> {
        let last = settled.len().saturating_sub(1);
        let is_done = !self.backlog.holds(key.offset);
        settled
            .into_iter()
            .enumerate()
            .map(|(i, (request, fate))| Settled { request, fate, is_last: is_done && i == last })
            .collect()
    }

    /// Counts a failure as a sign of an outage, unless the entry's records explain it.
    fn count_against_destination(&mut self, entry: &Entry<R>, failed: Failed, now: Instant) {
        if !entry.is_explained() || failed.is_general || failed.failure == Failure::Unreachable {
            self.health.failed(failed, now, &mut self.rng);
        }
    }

    /// Handles the response to a repeated record, and keeps that record for the next time if it is still valid.
    fn control_responded(&mut self, request: R, serial: u64, verdict: &Verdict<R>, now: Instant) {
        match *verdict {
            Verdict::Stored => {
                self.relies_on_control = true;
                self.health.accepted(serial, self.health.failures_in_a_row, now);
            }
            Verdict::Failed(failed) => {
                self.health.trial_failed(failed, now, &mut self.rng);
                self.health.failed(failed, now, &mut self.rng);
            }
            Verdict::PartlyStored { ref again, .. } if !again.is_empty() => {}
            // The record has become too old.
            Verdict::PartlyStored { .. } | Verdict::Invalid(_) => return,
        }
        self.control.get_or_insert(request);
    }

    fn handle_accepted(&mut self, entry: &Entry<R>, serial: u64, now: Instant) {
        self.health.accepted(serial, entry.failures.count, now);
        self.relies_on_control = false;
        self.sift_accepted(entry, now);
        let Some(id) = entry.group else { return };
        let Some(group) = self.backlog.groups.get_mut(&id) else { return };
        group.accepted(entry.request.bytes(), now);
        if self.options.order != Order::Strict {
            return;
        }

        let records = entry.request.records();
        if entry.is_suspect() {
            self.budgets.refund(id.source(), REFUND_REQUESTS.min(records.len() / SERIES_PER_REFUND), now);
        }
        for record in records {
            group.streams.entry(record.stream).and_modify(|state| *state = SeriesState::Accepted);
        }
    }

    /// Isolates the sources of a request that were refused because of a rate limit. Returns the request if it has
    /// waited too long.
    fn throttle(&mut self, key: BacklogKey, entry: Entry<R>, throttle: Throttle, now: Instant) -> Option<(R, Fate)> {
        if now >= self.health.deadline(entry.waiting_since, self.options.patience) {
            return Some((entry.request, Fate::OverLimit));
        }
        let (part_of, sources) = number_distinct(entry.request.records().iter().map(|record| record.source));
        let parts = if sources.len() > 1 { entry.request.partition(&part_of, sources.len()) } else { None };
        let parts = parts.unwrap_or_else(|| vec![entry.request.clone()]);
        // A request that lists no records counts as source 0.
        for (request, source) in parts.into_iter().zip(sources.into_iter().chain([0])) {
            let bytes = request.bytes();
            let mut part = entry.part(request);
            self.backlog.isolate(&mut part, GroupId::Source(source), now).throttle(throttle, bytes, now, &mut self.rng);
            self.backlog.insert(key, part);
        }
        None
    }

    /// Puts an entry back, or returns it if the caller has withdrawn it meanwhile.
    fn put_back(&mut self, key: BacklogKey, entry: Entry<R>, response: Response) -> Option<(R, Fate)> {
        if response.attempt.is_withdrawn {
            return Some((entry.request, Fate::Withdrawn));
        }
        self.backlog.insert(key, entry);
        None
    }

    fn handle_invalid(
        &mut self,
        key: BacklogKey,
        entry: Entry<R>,
        why: Invalid,
        attempt: Attempt,
        now: Instant,
    ) -> Option<(R, Fate)> {
        // After a crash, refused repeats may fill the memory behind a failing record. Nothing can be accepted
        // then, so a response that rejects other records for a known reason has to serve as the proof.
        if attempt.is_trial && self.control.is_none() && attempt.was_full {
            self.health.accepted(attempt.serial, entry.failures.count, now);
        } else {
            self.health.works(now);
        }

        let response = Response { kind: ResponseKind::Invalid(why), attempt };
        if attempt.is_withdrawn {
            return self.put_back(key, entry, response);
        }
        if why.cause == Cause::Extras
            && let Some(request) = entry.request.without_extras()
        {
            return self.put_back(key, Entry { request, ..entry }, response);
        }

        match self.sift_refused(key, entry, why, now) {
            Sifting::Split => None,
            Sifting::Settled(request, fate) => Some((request, fate)),
            Sifting::Unchanged(entry) => self.retry_or_search(key, *entry, response, now),
        }
    }

    fn handle_failed(
        &mut self,
        key: BacklogKey,
        mut entry: Entry<R>,
        failed: Failed,
        attempt: Attempt,
        now: Instant,
    ) -> Option<(R, Fate)> {
        let response = Response { kind: ResponseKind::Failed(failed), attempt };
        // A trial only tests the destination, so its failure begins no search.
        if attempt.is_trial {
            self.health.trial_failed(failed, now, &mut self.rng);
            if !failed.is_general {
                entry.failed_at.get_or_insert(now);
            }
            self.count_against_destination(&entry, failed, now);
            return self.put_back(key, entry, response);
        }

        // This failure is added to the entry only later, but it already counts for who is to blame.
        let mut confirmed = entry.failures.confirmed;
        if entry.failures.can_confirm(self.health.serials) {
            confirmed += 1;
        }
        if entry.is_suspect() && self.health.noise.explains(confirmed) {
            entry.blame = Blame::Explained;
        }
        self.count_against_destination(&entry, failed, now);
        self.retry_or_search(key, entry, response, now)
    }

    /// Retries a failed request if its size or the destination may be the cause, and otherwise continues the search.
    fn retry_or_search(
        &mut self,
        key: BacklogKey,
        mut entry: Entry<R>,
        response: Response,
        now: Instant,
    ) -> Option<(R, Fate)> {
        if !response.is_general() {
            entry.failed_at.get_or_insert(now);
        }
        let failure = response.failure();
        if failure == Some(Failure::TooLarge) && response.is_general() && !entry.is_single() {
            self.health.learn_limit(entry.request.bytes().div_ceil(2));
            return self.put_back(key, entry, response);
        }
        // A failure during an outage is no evidence against the records, and a withdrawn request needs none.
        if self.health.is_down || failure == Some(Failure::Unreachable) || response.attempt.is_withdrawn {
            entry.failures.count += 1;
            entry.state = self.state_until_retry(&entry, response, now);
            return self.put_back(key, entry, response);
        }

        let is_confirmed = entry.failures.add(self.health.serials);
        if may_exceed_size_limit(&entry, response) {
            self.health.learn_limit(LEARNT_BYTES_MIN.max(entry.request.bytes() / 2));
            return self.put_back(key, entry, response);
        }
        if response.is_general() {
            entry.state = self.state_until_retry(&entry, response, now);
            return self.put_back(key, entry, response);
        }

        if self.points_to_records(&entry, response, is_confirmed, now) {
            return self.search(key, entry, response, now);
        }

        // The failure may be chance. Listing records is slow, and only the retry of an isolated entry needs them.
        let records = if entry.group.is_some() { entry.request.records() } else { Vec::new() };
        self.charge_group(&mut entry, response, now);
        self.schedule_retry(key, entry, &records, response, now);
        None
    }

    /// Whether the records of an entry are a likelier cause of its latest failure than chance.
    fn points_to_records(&self, entry: &Entry<R>, response: Response, is_confirmed: bool, now: Instant) -> bool {
        let has_failed_often = entry.failures.count >= self.health.noise.unlikely_run(entry.is_suspect());
        let destination_works = is_confirmed || self.health.has_succeeded_within(WORKING_FOR, now);
        // A source that has spent its search budget on this response is expected to cause it again.
        let is_expected = entry.group.is_some_and(|id| self.is_budget_spent(id.source(), response, now));
        response.blames_records() || (has_failed_often && destination_works) || is_expected || self.is_left_over(entry)
    }
}
