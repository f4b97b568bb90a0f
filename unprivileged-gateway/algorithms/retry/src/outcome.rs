//! Handles responses. A request is stored, retried, split or rejected.
//!
//! - A failure is *confirmed* if another request was accepted since the previous one. Enough of them are *proof*.
//! - A request is a *suspect* once it has failed more often than by chance, and *explained* once its confirmed failures
//!   rule out an outage. The *search* splits a suspect until it has found the records at fault.
//! - A source has a *precedent* if its records were lately rejected for the same response. It then needs less proof.
//! - A request is *overdue* when the time or the memory for its search is used up.
//! - A *trial* is a request with one record, which tests the destination. A *control* repeats an accepted record.
//! - A failure is *general* if the response names a limit for all records, so that none of them is to blame.
//! - A source's *budget* limits the requests that its searches add. Its *credit* limits the rate of its failures.
//! - A *group* holds the requests of an isolated source, and *noise* is the share of requests that fail by chance.
//! - To *sample* a request is to send some of its series one by one, which shows whether all of them fail.
//!
//! For example, a request with the records A and B of one source keeps failing while others are accepted. It becomes a
//! suspect, and is isolated and split. A is then stored. B is retried until its failures are proof, and is rejected.
//!
//! A function that returns `Option<(R, Fate)>` either settles its entry, or puts it or its parts back into the backlog.

use crate::backlog::{BacklogKey, REQUESTS_MAX};
use crate::engine::Purpose;
use crate::entry::{Blame, Entry, EntryState, Extent};
use crate::evidence::Failures;
use crate::group::{GroupId, IsolatedGroup, SAMPLES, SeriesState};
use crate::health::{FIRST_PAUSE, LEARNT_BYTES_MIN, QUICK_PAUSE, WORKING_FOR, backoff, requested_pause};
use crate::sifting::Sifting;
use crate::split::number_distinct;
use crate::{
    Cause, Engine, Failed, Failure, Fate, Invalid, Order, Record, Request, Settled, Throttle, Ticket, Verdict,
};
use std::time::{Duration, Instant};

/// A source's series are sampled after this many failures in a row: the request and both of its halves.
const SAMPLE_AFTER: u32 = 3;
/// A request that gets [`Failure::Limited`] this often may be above the destination's burst.
const ABOVE_BURST_AFTER: u32 = 3;
/// After every `RUN_EVERY` confirmed failures, a request is attempted `RUN_LENGTH` more times in a row.
const RUN_EVERY: u32 = 4;
const RUN_LENGTH: u32 = 6;
/// The number of trials, about two seconds, after which a refused record counts as left over.
const LEFT_OVER_TRIALS: u32 = 9;
/// For this long after an accepted request, the failures of a source that is known to fail are attributed to its
/// records.
const EXPLAINED_FOR: Duration = Duration::from_secs(10);

/// A search among suspected series gets up to this many requests back for an accepted part, whose series it frees for
/// good. It gets one for each `SERIES_PER_REFUND`.
const REFUND_REQUESTS: usize = 32;
const SERIES_PER_REFUND: usize = 4;

/// The action for a request that has failed.
enum Step {
    Retry,
    Split,
    Reject,
    /// The request is given up with the valid records that it may have.
    GiveUp,
}

/// The circumstances in which an entry, or one record of it, was sent and got its response.
#[derive(Clone, Copy)]
struct Attempt {
    /// The number of the request, in the order of sending.
    serial: u64,
    took: Duration,
    is_trial: bool,
    /// Whether the engine's memory was full when the response came.
    was_full: bool,
    is_overdue: bool,
    /// Whether the caller has asked for the request while it was in flight.
    is_withdrawn: bool,
}

/// A response that is not a success.
#[derive(Clone, Copy)]
struct Response {
    kind: ResponseKind,
    attempt: Attempt,
}

#[derive(Clone, Copy)]
enum ResponseKind {
    /// See [`Verdict::Invalid`].
    Invalid,
    Failed(Failed),
}

impl Response {
    /// Whether the destination itself calls some records invalid, so that no proof is needed.
    fn blames_records(self) -> bool {
        matches!(self.kind, ResponseKind::Invalid)
    }

    fn failure(self) -> Option<Failure> {
        match self.kind {
            ResponseKind::Invalid => None,
            ResponseKind::Failed(failed) => Some(failed.failure),
        }
    }

    fn is_general(self) -> bool {
        matches!(self.kind, ResponseKind::Failed(Failed { is_general: true, .. }))
    }

    fn hash(self) -> u64 {
        match self.kind {
            ResponseKind::Invalid => 0,
            ResponseKind::Failed(failed) => failed.response,
        }
    }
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
fn first_source(records: &[Record]) -> u64 {
    records.first().map_or(0, |record| record.source)
}

/// Whether a request may have failed for its size, so that smaller ones are worth trying.
fn may_exceed_size_limit<R: Request>(entry: &Entry<R>, response: Response) -> bool {
    let is_large = !entry.is_single() && !entry.is_explained() && entry.request.bytes() > LEARNT_BYTES_MIN;
    let is_above_burst = response.failure() == Some(Failure::Limited) && entry.failures.count >= ABOVE_BURST_AFTER;
    is_large && (response.failure() == Some(Failure::TooLarge) || is_above_burst)
}

/// Whether an entry is within a run of attempts without a pause. A round-robin load balancer could route every attempt
/// between two accepted requests to a broken replica, whereas such a run reaches each replica.
fn is_in_unpaused_run<R: Request>(entry: &Entry<R>, failure: Failure) -> bool {
    let Failures { confirmed, unconfirmed, .. } = entry.failures;
    // Under a rate limit, such runs are sent only when a single record keeps failing.
    let may_run = failure != Failure::Limited || (entry.is_single() && confirmed > RUN_EVERY);
    may_run && confirmed % RUN_EVERY == RUN_EVERY - 1 && unconfirmed < RUN_LENGTH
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

        let response = Response { kind: ResponseKind::Invalid, attempt };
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

    /// Makes an entry a suspect, and takes the next step towards its records that are at fault.
    fn search(&mut self, key: BacklogKey, mut entry: Entry<R>, response: Response, now: Instant) -> Option<(R, Fate)> {
        // An unknown response may be about the exemplars, which must not decide the fate of their samples.
        if matches!(response.failure(), Some(Failure::Refused | Failure::ServerError))
            && let Some(request) = entry.request.without_extras()
        {
            return self.put_back(key, Entry { request, ..entry }, response);
        }

        let records = entry.request.records();
        if records.len() <= 1 {
            entry.extent = entry.extent.max(Extent::Single);
        }
        self.charge_group(&mut entry, response, now);
        let is_explained = response.blames_records() || self.health.noise.explains(entry.failures.confirmed);
        entry.blame = entry.blame.max(if is_explained { Blame::Explained } else { Blame::Suspect });
        self.isolate(&mut entry, &records, response, now);

        let step = self.decide(&entry, &records, response, now);
        self.take_step(key, entry, step, &records, response, now)
    }

    /// Carries out the step that [`Engine::decide`] has chosen.
    fn take_step(
        &mut self,
        key: BacklogKey,
        mut entry: Entry<R>,
        step: Step,
        records: &[Record],
        response: Response,
        now: Instant,
    ) -> Option<(R, Fate)> {
        // Series that have failed alone are the likely cause, so the others first get an attempt without them.
        if matches!(step, Step::Split | Step::GiveUp)
            && let Some(parts) = self.without_failed_series(&entry, records)
        {
            for part in parts {
                self.backlog.insert(key, entry.part(part));
            }
            return None;
        }

        match step {
            Step::Retry => {
                self.schedule_retry(key, entry, records, response, now);
                None
            }
            Step::Split => {
                self.split_suspect(key, entry, records, response, now);
                None
            }
            Step::Reject => {
                self.end_search(&entry, records, response, now);
                Some((entry.request, Fate::Rejected))
            }
            Step::GiveUp => {
                self.end_search(&entry, records, response, now);
                self.suspect_series(&mut entry, records, now);
                Some((entry.request, Fate::Unconfirmed))
            }
        }
    }

    fn schedule_retry(
        &mut self,
        key: BacklogKey,
        mut entry: Entry<R>,
        records: &[Record],
        response: Response,
        now: Instant,
    ) {
        self.pay_for_requests(1, &entry, records, response, now);
        if entry.is_suspect() || self.relies_on_control {
            self.health.awaits_proof = true;
        }
        entry.state = self.state_until_retry(&entry, response, now);
        self.backlog.insert(key, entry);
    }

    fn split_suspect(
        &mut self,
        key: BacklogKey,
        entry: Entry<R>,
        records: &[Record],
        response: Response,
        now: Instant,
    ) {
        let is_sampled = self.begin_sampling(&entry);
        if is_sampled {
            self.pay_for_requests(SAMPLES.min(records.len()), &entry, records, response, now);
            self.backlog.insert_samples(key, entry, records);
        } else {
            self.pay_for_requests(2, &entry, records, response, now);
            self.backlog.insert_halves(key, entry, records);
        }
    }

    /// Ends the search of an entry without a further request, and makes the response a precedent for its source.
    fn end_search(&mut self, entry: &Entry<R>, records: &[Record], response: Response, now: Instant) {
        self.pay_for_requests(0, entry, records, response, now);
        self.precedents.add(first_source(records), response.hash(), now);
    }

    /// Takes `count` further requests from the budget of an isolated source that is known to cause the response.
    fn pay_for_requests(
        &mut self,
        count: usize,
        entry: &Entry<R>,
        records: &[Record],
        response: Response,
        now: Instant,
    ) {
        let source = first_source(records);
        if entry.group.is_some() && self.is_known_cause(source, response, now) {
            self.budgets.spend(source, count, now);
        }
    }

    /// Divides a request into the series that have failed alone and the others, if it has both.
    fn without_failed_series(&self, entry: &Entry<R>, records: &[Record]) -> Option<Vec<R>> {
        let group = self.backlog.groups.get(&entry.group?)?;
        let (part_of, parts) = number_distinct(records.iter().map(|record| group.has_failed_alone(record)));
        if parts.len() == 2 { entry.request.partition(&part_of, 2) } else { None }
    }

    /// Keeps the series of a request apart from now on, so that the search continues with their next samples.
    fn suspect_series(&mut self, entry: &mut Entry<R>, records: &[Record], now: Instant) {
        if self.options.order != Order::Strict {
            return;
        }
        let Some(first) = records.first() else { return };
        let group = self.backlog.isolate(entry, GroupId::Streams(first.source), now);
        if group.has_room_for_streams() {
            for record in records {
                let state = group.streams.entry(record.stream).or_insert(SeriesState::Suspected);
                if *state == SeriesState::Accepted {
                    *state = SeriesState::Suspected;
                }
            }
        }
    }

    /// Counts a failure against the entry's group.
    fn charge_group(&mut self, entry: &mut Entry<R>, response: Response, now: Instant) {
        let Some(group) = entry.group.and_then(|id| self.backlog.groups.get_mut(&id)) else { return };
        group.refill(now);
        group.failures.add(self.health.serials);
        group.is_explained |= self.health.noise.explains(group.failures.confirmed);
        group.failed(response.failure(), entry.is_single(), response.attempt.took, now);
        // The change of extent makes each record count once, however often it fails.
        if entry.extent == Extent::Single {
            entry.extent = Extent::FailedAlone;
            group.failed_records += 1;
        }
    }

    /// Moves a suspect entry that has only one source, or only one series, into the group for it.
    fn isolate(&mut self, entry: &mut Entry<R>, records: &[Record], response: Response, now: Instant) {
        let first = records.first().copied().unwrap_or_default();
        if !entry.is_single() && records.iter().any(|record| record.source != first.source) {
            return;
        }
        let streams = GroupId::Streams(first.source);
        let is_series = self.options.order == Order::Strict
            && records.iter().all(|record| record.stream == first.stream)
            && self.backlog.groups.get(&streams).is_none_or(|group| group.has_room_for_streams());
        let id = if is_series { streams } else { entry.group.unwrap_or(GroupId::Source(first.source)) };
        let is_new = entry.group != Some(id);
        let group = self.backlog.isolate(entry, id, now);
        if is_series {
            group.streams.insert(first.stream, SeriesState::FailedAlone);
        }
        if is_new {
            self.charge_group(entry, response, now);
        }
    }

    /// Whether the records of a source are known to cause this response. Only then does their search have a budget.
    fn is_known_cause(&self, source: u64, response: Response, now: Instant) -> bool {
        match response.kind {
            ResponseKind::Invalid => true,
            ResponseKind::Failed(failed) => {
                !failed.failure.is_transient() && self.precedents.contains(source, response.hash(), now)
            }
        }
    }

    fn is_budget_spent(&self, source: u64, response: Response, now: Instant) -> bool {
        self.is_known_cause(source, response, now) && self.budgets.is_spent(source, now)
    }

    /// Chooses the next step of the search for a suspect. One without a group still has several sources.
    fn decide(&self, entry: &Entry<R>, records: &[Record], response: Response, now: Instant) -> Step {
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
    fn is_left_over(&self, entry: &Entry<R>) -> bool {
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

    /// Returns whether an entry is to be split into sample series instead of halves, which a group does only once.
    fn begin_sampling(&mut self, entry: &Entry<R>) -> bool {
        let Some(group) = entry.group.and_then(|id| self.backlog.groups.get_mut(&id)) else { return false };
        if group.is_sampled || group.failures.count < SAMPLE_AFTER {
            return false;
        }
        group.is_sampled = true;
        true
    }

    /// Returns the state in which a failed entry waits for its next attempt. One that pauses is retried at `soon` if
    /// another request is accepted meanwhile, and otherwise at `due`.
    fn state_until_retry(&mut self, entry: &Entry<R>, response: Response, now: Instant) -> EntryState {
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
