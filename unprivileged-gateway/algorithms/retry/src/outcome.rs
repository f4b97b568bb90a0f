//! Handles responses. A request is stored, retried, split or rejected.
//!
//! - A failure is *confirmed* if another request was accepted since the previous one. Enough of them are *proof*.
//! - A request is a *suspect* once it has failed more often than by chance, and *explained* once its confirmed failures
//!   rule out an outage. The *search* splits a suspect until it has found the records at fault.
//! - A source has a *precedent* if its records were lately rejected for the same response. It then needs less proof.
//! - A request is *overdue* when the time or the memory for its search is used up.
//! - A *trial* is a request with one record, which tests the destination. A *control* repeats an accepted record.
//! - A *group* holds the requests of an isolated source, and *noise* is the share of requests that fail by chance.
//!
//! A function that returns `Option<(R, Fate)>` either settles its entry, or puts it or its parts back into the backlog.

use crate::backlog::{BacklogKey, REQUESTS_MAX};
use crate::engine::Purpose;
use crate::entry::{Blame, Entry, EntryState, Extent};
use crate::evidence::Failures;
use crate::group::{GroupId, SAMPLES, SeriesState};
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

/// A response that is not a success.
#[derive(Clone, Copy)]
struct Response {
    /// The failure, or `None` for [`Verdict::Invalid`].
    failed: Option<Failed>,
    took: Duration,
    is_overdue: bool,
    /// Whether the caller has asked for the request while it was in flight.
    is_withdrawn: bool,
}

impl Response {
    /// Returns `None` for [`Verdict::Invalid`]: the destination itself blames the records, so no proof is needed.
    fn failure(self) -> Option<Failure> {
        self.failed.map(|failed| failed.failure)
    }

    fn is_general(self) -> bool {
        self.failed.is_some_and(|failed| failed.is_general)
    }

    fn hash(self) -> u64 {
        self.failed.map_or(0, |failed| failed.response)
    }
}

impl<R: Request> Engine<R> {
    /// Handles the response to a request, and returns the requests that the engine no longer holds.
    pub fn respond(&mut self, ticket: Ticket<R>, verdict: Verdict<R>, now: Instant) -> Vec<Settled<R>> {
        let Ticket { request, purpose, slot, serial, sent_at, .. } = ticket;
        self.in_flight[slot as usize] -= 1;
        let is_trial = !matches!(purpose, Purpose::Entry(_));
        if let Verdict::Failed(failed) = verdict {
            self.health.last_failure = failed.failure;
        }
        let (key, rest) = match purpose {
            Purpose::Entry(key) => (key, None),
            Purpose::Trial { key, rest } => (key, rest),
            Purpose::Control => {
                self.control_responded(request, serial, &verdict, now);
                return Vec::new();
            }
        };

        // The entry still counts against the memory here.
        let was_full = !self.has_capacity();
        let is_overdue = self.backlog.entries.get(&key).is_some_and(|entry| self.is_overdue(key, entry, now));
        let Some(mut entry) = self.backlog.remove(key) else { return Vec::new() };
        let is_withdrawn = entry.state == EntryState::Withdrawing;
        entry.state = EntryState::Ready;
        if entry.group.is_some_and(|id| self.backlog.groups[&id].is_explained) {
            entry.blame = Blame::Explained;
        }
        // Unless a trial has failed, the verdict applies to its one record, and the rest of the entry keeps waiting.
        if let Some(rest) = rest
            && !matches!(verdict, Verdict::Failed(_))
        {
            let record = entry.part(request);
            self.backlog.insert(key, Entry { request: rest, ..entry });
            entry = record;
        }

        let group = entry.group;
        let took = now.saturating_duration_since(sent_at);
        let failures = entry.failures.count;
        let response = |failed| Response { failed, took, is_overdue, is_withdrawn };
        let mut settled = Vec::new();
        match verdict {
            Verdict::Stored => {
                self.handle_accepted(&entry, serial, failures, now);
                self.control = Some(entry.request.clone());
                settled.push((entry.request, Fate::Stored));
            }
            Verdict::PartlyStored { is_any_stored, again } => {
                if is_any_stored {
                    self.handle_accepted(&entry, serial, failures, now);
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
            Verdict::Invalid(why) => {
                // After a crash, refused repeats may fill the memory behind a failing record. Nothing can be accepted
                // then, so a response that rejects other records for a known reason has to serve as the proof.
                if is_trial && self.control.is_none() && was_full {
                    self.health.accepted(serial, failures, now);
                } else {
                    self.health.works(now);
                }
                settled.extend(self.handle_invalid(key, entry, why, response(None), now));
            }
            Verdict::Failed(failed) if is_trial => {
                self.health.trial_failed(failed, now, &mut self.rng);
                if !failed.is_general {
                    entry.failed_at.get_or_insert(now);
                }
                self.count_against_destination(&entry, failed, now);
                settled.extend(self.put_back(key, entry, response(Some(failed))));
            }
            Verdict::Failed(failed) => {
                // This failure is added to the entry only later, but it already counts for who is to blame.
                let mut confirmed = entry.failures.confirmed;
                if entry.failures.can_confirm(self.health.serials) {
                    confirmed += 1;
                }
                if entry.is_suspect() && self.health.noise.explains(confirmed) {
                    entry.blame = Blame::Explained;
                }
                self.count_against_destination(&entry, failed, now);
                settled.extend(self.handle_failed(key, entry, response(Some(failed)), now));
            }
        }

        if group.is_some() {
            self.backlog.prune(group, now);
        }
        let last = settled.len().saturating_sub(1);
        let is_done = !self.backlog.holds(key.offset);
        let settle = |(i, (request, fate))| Settled { request, fate, is_last: is_done && i == last };
        settled.into_iter().enumerate().map(settle).collect()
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

    fn handle_accepted(&mut self, entry: &Entry<R>, serial: u64, failures: u32, now: Instant) {
        self.health.accepted(serial, failures, now);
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
        if response.is_withdrawn {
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
        response: Response,
        now: Instant,
    ) -> Option<(R, Fate)> {
        if response.is_withdrawn {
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
            Sifting::Unchanged(entry) => self.handle_failed(key, *entry, response, now),
        }
    }

    /// Retries a failed request if its size or the destination may be the cause, and otherwise continues the search.
    fn handle_failed(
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
        if self.health.is_down || failure == Some(Failure::Unreachable) || response.is_withdrawn {
            entry.failures.count += 1;
            entry.state = self.pause(&entry, response, now).unwrap_or(EntryState::Ready);
            return self.put_back(key, entry, response);
        }

        let is_confirmed = entry.failures.add(self.health.serials);
        let bytes = entry.request.bytes();
        let is_large = !entry.is_single() && !entry.is_explained() && bytes > LEARNT_BYTES_MIN;
        let is_above_burst = failure == Some(Failure::Limited) && entry.failures.count >= ABOVE_BURST_AFTER;
        if is_large && (failure == Some(Failure::TooLarge) || is_above_burst) {
            self.health.learn_limit(LEARNT_BYTES_MIN.max(bytes / 2));
            return self.put_back(key, entry, response);
        }
        if response.is_general() {
            entry.state = self.pause(&entry, response, now).unwrap_or(EntryState::Ready);
            return self.put_back(key, entry, response);
        }

        let is_unlikely = entry.failures.count >= self.health.noise.unlikely_run(entry.is_suspect())
            && (is_confirmed || self.health.has_succeeded_within(WORKING_FOR, now));
        // A source that has spent its search budget on this response is expected to cause it again.
        let is_expected =
            entry.group.map(GroupId::source).is_some_and(|source| self.is_budget_spent(source, response, now));
        let is_invalid = failure.is_none();
        let is_suspect = is_invalid || is_unlikely || is_expected || self.is_left_over(&entry);
        // An unknown response may be about the exemplars, which must not decide the fate of their samples.
        if is_suspect
            && matches!(failure, Some(Failure::Refused | Failure::ServerError))
            && let Some(request) = entry.request.without_extras()
        {
            return self.put_back(key, Entry { request, ..entry }, response);
        }

        let records = if is_suspect || entry.group.is_some() { entry.request.records() } else { Vec::new() };
        if is_suspect && records.len() <= 1 {
            entry.extent = entry.extent.max(Extent::Single);
        }
        self.charge_group(&mut entry, response, now);
        let step = if is_suspect {
            let is_explained = is_invalid || self.health.noise.explains(entry.failures.confirmed);
            entry.blame = entry.blame.max(if is_explained { Blame::Explained } else { Blame::Suspect });
            self.isolate(&mut entry, &records, response, now);
            self.decide(&entry, &records, response, now)
        } else {
            Step::Retry
        };
        let needs_proof = entry.is_suspect() || self.relies_on_control;
        self.health.awaits_proof |= needs_proof && matches!(step, Step::Retry);
        self.take_step(key, entry, step, &records, response, now)
    }

    /// Carries out a step, and pays for its further requests from the source's budget if the cause is known.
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

        let source = records.first().map_or(0, |record| record.source);
        let is_sampled = matches!(step, Step::Split) && self.begin_sampling(&entry);
        let further_requests = match step {
            Step::Split if is_sampled => SAMPLES.min(records.len()),
            Step::Split => 2,
            Step::Retry => 1,
            Step::Reject | Step::GiveUp => 0,
        };
        if entry.group.is_some() && self.is_known_cause(source, response, now) {
            self.budgets.spend(source, further_requests, now);
        }

        match step {
            Step::Reject => {
                self.precedents.add(source, response.hash(), now);
                return Some((entry.request, Fate::Rejected));
            }
            Step::GiveUp => {
                self.precedents.add(source, response.hash(), now);
                self.suspect_series(&mut entry, records, now);
                return Some((entry.request, Fate::Unconfirmed));
            }
            Step::Split if is_sampled => self.backlog.insert_samples(key, entry, records),
            Step::Split => self.backlog.insert_halves(key, entry, records),
            Step::Retry => {
                entry.state = self.pause(&entry, response, now).unwrap_or(EntryState::Ready);
                self.backlog.insert(key, entry);
            }
        }
        None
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
        group.failed(response.failure(), entry.is_single(), response.took, now);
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
        let Some(failure) = response.failure() else { return true };
        !failure.is_transient() && self.precedents.contains(source, response.hash(), now)
    }

    fn is_budget_spent(&self, source: u64, response: Response, now: Instant) -> bool {
        self.is_known_cause(source, response, now) && self.budgets.is_spent(source, now)
    }

    /// Chooses the next step of the search for a suspect. One without a group still has several sources.
    fn decide(&self, entry: &Entry<R>, records: &[Record], response: Response, now: Instant) -> Step {
        let Some(group) = entry.group.map(|id| &self.backlog.groups[&id]) else { return Step::Split };
        let noise = &self.health.noise;
        let failure = response.failure();
        let is_overdue = response.is_overdue;
        let source = records.first().map_or(0, |record| record.source);
        let has_precedent = self.precedents.contains(source, response.hash(), now);
        let fails_entirely = group.fails_with_all(records, noise, now) && (is_overdue || failure.is_none());
        let is_exhausted = group.out_of_credit_until().is_some() || self.backlog.entries.len() >= 2 * REQUESTS_MAX;
        let is_spent = self.is_budget_spent(source, response, now);
        let is_search_over = fails_entirely || (is_overdue && is_exhausted) || is_spent;

        let may_have_valid_records = !entry.is_single() && !fails_entirely;
        if may_have_valid_records {
            if !is_search_over {
                return Step::Split;
            }
            // Without a precedent the request may fail for its size, and then its parts would be accepted.
            let awaits_precedent =
                group.failed_singles() > 0 && entry.failures.confirmed < noise.proof_without_precedent();
            if failure.is_some() && !has_precedent && awaits_precedent {
                return Step::Retry;
            }
            let may_give_up = has_precedent || is_spent;
            if !may_give_up || failure == Some(Failure::TooLarge) {
                return Step::Split;
            }
        }

        let has_own_proof = entry.failures.confirmed >= noise.proof(has_precedent || fails_entirely);
        let is_proven = has_own_proof
            || (is_search_over && has_precedent && self.health.has_succeeded_within(EXPLAINED_FOR, now))
            || (failure == Some(Failure::Refused) && self.is_left_over(entry));
        match failure {
            Some(_) if !is_proven => Step::Retry,
            Some(failure) if failure.is_transient() && !is_overdue => Step::Retry,
            _ if may_have_valid_records => Step::GiveUp,
            _ => Step::Reject,
        }
    }

    /// Whether everything else was accepted and only single records like this one keep failing. On a quiet system no
    /// further request comes that could complete the usual proof.
    fn is_left_over(&self, entry: &Entry<R>) -> bool {
        // A record that first failed after the last accepted request may have failed because of an outage.
        let has_failed_alone =
            |entry: &Entry<R>| entry.is_single() && entry.is_explained() && self.health.succeeded_at > entry.failed_at;
        self.health.trials >= LEFT_OVER_TRIALS
            && self.health.noise.explains(1)
            && has_failed_alone(entry)
            && self.backlog.entries.values().all(has_failed_alone)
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

    /// Returns the state of an entry that has to pause before its next attempt.
    /// It is retried at `soon` if another request is accepted meanwhile, and otherwise at `due`.
    fn pause(&mut self, entry: &Entry<R>, response: Response, now: Instant) -> Option<EntryState> {
        let failed = response.failed?;
        if let Some(pause) = requested_pause(failed.retry_after, &mut self.rng) {
            return Some(EntryState::Pausing { soon: now + pause, due: now + pause });
        }

        let is_limited = failed.failure == Failure::Limited;
        let first = match (entry.is_explained() && self.health.noise.explains(entry.failures.count), is_limited) {
            (true, _) => WORKING_FOR,
            (false, true) => FIRST_PAUSE,
            (false, false) => QUICK_PAUSE,
        };
        let due = backoff(first, entry.failures.unconfirmed, &mut self.rng);
        // An entry that is still retried after its proof is complete backs off even while others are accepted.
        let beyond_proof = entry.failures.confirmed.saturating_sub(self.health.noise.proof_without_precedent());

        // A round-robin load balancer could route every attempt between two accepted requests to a broken replica. A
        // run of attempts without a pause reaches each replica.
        let Failures { confirmed, unconfirmed, .. } = entry.failures;
        // Under a rate limit, such runs are sent only when a single record keeps failing.
        let may_run = !is_limited || (entry.is_single() && confirmed > RUN_EVERY);
        let is_in_run = confirmed % RUN_EVERY == RUN_EVERY - 1 && unconfirmed < RUN_LENGTH;
        if may_run && is_in_run {
            return None;
        }

        let soon = if is_limited || beyond_proof > 0 {
            backoff(FIRST_PAUSE, beyond_proof, &mut self.rng)
        } else {
            QUICK_PAUSE.mul_f64(2.0 * self.rng.f64())
        };
        Some(EntryState::Pausing { soon: now + soon, due: now + due.max(soon) })
    }
}
