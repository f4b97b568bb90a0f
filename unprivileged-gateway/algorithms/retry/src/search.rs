//! Searches a failing request for the records at fault, by carrying out the steps that [`crate::decision`] chooses.
//!
//! - A request is a *suspect* once it has failed more often than by chance, and *explained* once an outage is ruled
//!   out.
//! - Failures are *proof* once enough of them have alternated with accepted requests.
//! - A source has a *precedent* if its records were lately rejected for the same response. It then needs less proof.
//! - A source's *budget* limits the requests that its searches add.
//! - A *group* holds the requests of an isolated source, and *noise* is the share of requests that fail by chance.
//! - To *sample* a request is to send some of its series one by one, which shows whether all of them fail.
//!
//! For example, a request with the records A and B of one source keeps failing while others are accepted. It becomes a
//! suspect, and is isolated and split. A is then stored. B is retried until its failures are proof, and is rejected.
//!
//! A function that returns `Option<(R, Fate)>` either settles its entry, or puts it or its parts back into the backlog.

use crate::backlog::BacklogKey;
use crate::decision::{Step, first_source};
use crate::entry::{Blame, Entry, Extent};
use crate::group::{GroupId, SAMPLES, SeriesState};
use crate::response::Response;
use crate::split::number_distinct;
use crate::{Engine, Failure, Fate, Order, Record, Request};
use std::time::Instant;

/// A source's series are sampled after this many failures in a row: the request and both of its halves.
const SAMPLE_AFTER: u32 = 3;
/// A group with repeats is overtaken again once one of its requests has failed this often without a known reason.
const OVERTAKE_AFTER: u32 = 4;

impl<R: Request> Engine<R> {
    /// Makes an entry a suspect, and takes the next step towards its records that are at fault. The entry must not
    /// have been withdrawn.
    pub(crate) fn search(
        &mut self,
        key: BacklogKey,
        mut entry: Entry<R>,
        response: Response,
        now: Instant,
    ) -> Option<(R, Fate)> {
        // An unknown response may be about the exemplars, which must not decide the fate of their samples.
        if matches!(response.failure(), Some(Failure::Refused | Failure::ServerError))
            && let Some(request) = entry.request.without_extras()
        {
            self.backlog.insert(key, Entry { request, ..entry });
            return None;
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
                self.suspect_series(&mut entry, records, response, now);
                Some((entry.request, Fate::Unconfirmed))
            }
        }
    }

    pub(crate) fn schedule_retry(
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
    fn suspect_series(&mut self, entry: &mut Entry<R>, records: &[Record], response: Response, now: Instant) {
        if self.options.order != Order::Strict {
            return;
        }
        let Some(first) = records.first() else { return };
        let group = self.backlog.isolate(entry, GroupId::Streams(first.source), now);
        group.may_have_repeats = response.may_refuse_repeat();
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
    pub(crate) fn charge_group(&mut self, entry: &mut Entry<R>, response: Response, now: Instant) {
        let Some(group) = entry.group.and_then(|id| self.backlog.groups.get_mut(&id)) else { return };
        group.refill(now);
        group.failures.add(self.health.serials);
        group.is_explained |= self.health.noise.explains(group.failures.confirmed);
        group.failed(response.failure(), entry.is_single(), response.attempt.took, now);
        if response.blames_records() || entry.failures.count >= OVERTAKE_AFTER {
            group.may_have_repeats = self.options.order == Order::Strict && response.may_refuse_repeat();
        }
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

    /// Returns whether an entry is to be split into sample series instead of halves, which a group does only once.
    fn begin_sampling(&mut self, entry: &Entry<R>) -> bool {
        let Some(group) = entry.group.and_then(|id| self.backlog.groups.get_mut(&id)) else { return false };
        if group.is_sampled || group.failures.count < SAMPLE_AFTER {
            return false;
        }
        group.is_sampled = true;
        true
    }
}
