//! The engine's interface, and the choice of the next request. [`crate::outcome`] handles the responses.
//!
//! An *entry* is a request in the backlog. A source that fails is *isolated*: its entries form a *group* with a queue
//! of its own. A *trial* is a request with one record, which shows whether the destination accepts anything. A
//! *control* is a trial that repeats a record which was accepted before.
//!
//! The *noise* is the estimated share of attempts that fail by chance. A failure is *confirmed* if another request was
//! sent and accepted since the previous failure, which cannot happen in an outage. The evidence against an entry grows
//! in three steps, each of which takes more failures if the noise is high:
//!
//! 1. It is a *suspect* once it has failed more often than is likely by chance.
//! 2. It is *explained* once so many failures are confirmed that its records are a more likely cause than the
//!    destination, or once a response blames the records.
//! 3. A much longer run of confirmed failures is the *proof* that its records are the cause.
//!
//! A suspect is *searched*: it is split until the failing records are alone. A failure that may be due to the records
//! costs their group *credit*, which time restores.

use crate::backlog::{Backlog, BacklogKey};
use crate::budget::Budgets;
use crate::entry::{Entry, EntryState};
use crate::evidence::Precedents;
use crate::group::{GroupId, SAMPLES};
use crate::health::{FIRST_PAUSE, Health, WORKING_FOR};
use crate::sieve::Sieve;
use crate::trial::take_record;
use crate::{Failure, Fate, Options, Order, Request, Settled};
use fastrand::Rng;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// The maximum number of concurrent requests of failing sources. They do not count against [`Options::concurrency`].
const SUSPECTS_IN_FLIGHT_MAX: usize = 4;
/// An isolated request is overdue after this time, unless its failure is transient.
const SEARCH_FOR: Duration = Duration::from_secs(60);
/// While nothing is isolated, the search for the next request ends after this many blocked ones.
const BLOCKED_MAX: usize = 64;
/// While the destination is down, at most one trial in this many repeats an accepted record.
const CONTROL_EVERY: u32 = 8;
/// Repeats are rarer after transient failures. Those are nearly always an outage unless a source is known to fail, and
/// a repeat may be stored twice.
const CONTROL_EVERY_TRANSIENT: u32 = 64;
/// An accepted request of up to this size is not worth splitting to save memory.
const SMALL_BYTES: usize = 2 << 10;
const PRUNE_EVERY: Duration = Duration::from_secs(1);

/// The requests to one destination, for one signal.
#[derive(Debug)]
pub struct Engine<R> {
    pub(crate) options: Options,
    pub(crate) backlog: Backlog<R>,
    pub(crate) health: Health,
    /// The sources of which a record was rejected lately.
    pub(crate) precedents: Precedents,
    /// Limits the extra requests that the search of each source may cause.
    pub(crate) budgets: Budgets,
    /// After some refusals, it keeps *doubtful* streams, which are new or were refused, apart from accepted ones.
    pub(crate) sieve: Sieve,
    pub(crate) rng: Rng,
    /// The last accepted request. If nothing else can show that the destination works, one of its records is repeated.
    pub(crate) control: Option<R>,
    /// Whether only a repeated record has been accepted lately. Further failures are then more likely caused by the
    /// records than by an outage.
    pub(crate) relies_on_control: bool,
    /// The number of requests in flight, by [`Slot`].
    pub(crate) in_flight: [usize; 3],
    pruned_at: Option<Instant>,
}

/// The caller's next action.
#[derive(Debug)]
pub enum Next<R> {
    /// Send [`Ticket::request`], and pass the ticket to [`Engine::respond`].
    Send(Ticket<R>),
    /// Call [`Engine::next`] again after a response, after a push, or at this time.
    Wait(Option<Instant>),
}

/// A request in flight.
#[derive(Debug)]
pub struct Ticket<R> {
    pub(crate) request: R,
    pub(crate) purpose: Purpose<R>,
    pub(crate) slot: Slot,
    pub(crate) serial: u64,
    pub(crate) sent_at: Instant,
    retries: u32,
}

#[derive(Debug)]
pub(crate) enum Purpose<R> {
    Entry(BacklogKey),
    /// The request is one record of an entry. `rest` replaces the entry if that record is settled.
    Trial {
        key: BacklogKey,
        rest: Option<R>,
    },
    Control,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slot {
    /// The request counts against [`Options::concurrency`].
    Ordinary,
    /// The request is of a failing source, and counts against [`SUSPECTS_IN_FLIGHT_MAX`].
    Suspect,
    Trial,
}

impl<R> Ticket<R> {
    pub fn request(&self) -> &R {
        &self.request
    }

    /// The number of failed attempts before this one.
    pub fn retries(&self) -> u32 {
        self.retries
    }

    /// Whether its record was accepted before, and is sent only to see whether the destination works.
    pub fn is_control(&self) -> bool {
        matches!(self.purpose, Purpose::Control)
    }
}

/// The request that has failed for the longest time.
#[derive(Debug)]
pub struct Suspect<'a, R> {
    pub request: &'a R,
    pub since: Instant,
    /// Whether the destination accepts other requests meanwhile.
    pub others_accepted: bool,
}

/// A queue in which entries are sent in order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Queue {
    Ordinary(u64),
    Group(GroupId),
}

/// The queues of the entries that a walk over the backlog has passed.
///
/// The backlog is sorted by *offset*, which identifies a pushed request, and then by *place*, which orders the parts
/// into which that request was split. An entry waits for the earlier entries in its queues, except for those with the
/// same offset and place, which share no stream with it. For example, of three entries of one queue at (0, 0), (0, 0)
/// and (500, 0), the first two may be sent together, and the third waits for both.
#[derive(Default)]
struct OccupiedQueues {
    /// The offset and the place of the last entry.
    place: (u64, u64),
    /// The queues of the entries at that place. Those of the last entry begin at the index `last_entry_from`.
    at_place: Vec<Queue>,
    last_entry_from: usize,
    before_place: HashSet<Queue>,
}

impl OccupiedQueues {
    /// Adds the next entry of the backlog.
    fn add(&mut self, key: BacklogKey, queues: impl Iterator<Item = Queue>) {
        if self.place != (key.offset, key.place) {
            self.place = (key.offset, key.place);
            self.before_place.extend(self.at_place.drain(..));
        }
        self.last_entry_from = self.at_place.len();
        self.at_place.extend(queues);
    }

    fn blocks_last_entry(&self) -> bool {
        self.at_place[self.last_entry_from..].iter().any(|queue| self.before_place.contains(queue))
    }
}

impl<R: Request> Engine<R> {
    pub fn new(options: Options, seed: u64) -> Engine<R> {
        Engine {
            options,
            backlog: Backlog::new(),
            health: Health::new(),
            precedents: Precedents::default(),
            budgets: Budgets::default(),
            sieve: Sieve::default(),
            rng: Rng::with_seed(seed),
            control: None,
            relies_on_control: false,
            in_flight: [0; 3],
            pruned_at: None,
        }
    }

    /// Adds a request after all others. The caller reads more only while [`Engine::has_capacity`].
    pub fn push(&mut self, request: R, waiting_since: Instant) {
        // Each pushed request pays for one extra request of the searches, and for one of the sieve.
        self.budgets.note_push();
        self.sieve.earn(1);
        self.backlog.push(Entry::new(request, waiting_since));
    }

    pub fn has_capacity(&self) -> bool {
        self.backlog.has_capacity(&self.options)
    }

    /// Returns the size of the requests that are held.
    pub fn held_bytes(&self) -> usize {
        self.backlog.held_bytes()
    }

    /// Returns the size of the requests of the sources that do not fail.
    pub fn ordinary_bytes(&self) -> usize {
        self.backlog.ordinary_bytes()
    }

    pub fn can_shrink(&self) -> bool {
        self.control.as_ref().is_some_and(|control| control.bytes() > SMALL_BYTES)
    }

    /// Reduces the last accepted request to the one record of it that may be needed again. A large record is not kept.
    pub fn shrink(&mut self) {
        if let Some(control) = self.control.take_if(|control| control.bytes() > SMALL_BYTES) {
            let (record, _) = take_record(&control, control.records().len().saturating_sub(1));
            self.control = Some(record).filter(|record| record.bytes() <= SMALL_BYTES);
        }
    }

    /// Returns every request that is held, including those in flight.
    pub fn requests(&self) -> impl Iterator<Item = &R> {
        self.backlog.entries.values().map(|entry| &entry.request)
    }

    pub fn is_empty(&self) -> bool {
        self.backlog.entries.is_empty()
    }

    /// Whether requests of sources that do not fail are waiting to be sent.
    pub fn has_queue(&self) -> bool {
        self.backlog.ordinary_requests() > self.in_flight[Slot::Ordinary as usize]
    }

    /// Whether the destination accepts nothing.
    pub fn is_down(&self) -> bool {
        self.health.is_down
    }

    /// Whether the destination has asked for a pause that lasts beyond `time`.
    pub fn is_paused_at(&self, time: Instant) -> bool {
        self.health.paused_until.is_some_and(|until| until > time)
    }

    /// The number of trials that have failed since the destination last worked.
    pub fn failed_trials(&self) -> u32 {
        self.health.trials
    }

    /// Whether a source is isolated. Requests that hold only its records need not be split.
    pub fn is_isolated(&self, source: u64) -> bool {
        self.backlog.groups.contains_key(&GroupId::Source(source))
    }

    /// The number of requests that are held for an isolated source.
    pub fn isolated_requests(&self, source: u64) -> usize {
        self.backlog.groups.get(&GroupId::Source(source)).map_or(0, |group| group.requests)
    }

    pub fn set_concurrency(&mut self, concurrency: usize) {
        self.options.concurrency = concurrency;
    }

    /// Changes [`Options::window_bytes`]. The requests that are held stay.
    pub fn set_window(&mut self, window_bytes: usize) {
        self.options.window_bytes = window_bytes;
    }

    pub fn suspect(&self, now: Instant) -> Option<Suspect<'_, R>> {
        let failing = self.backlog.entries.values().filter_map(|entry| Some((entry, entry.failed_at?)));
        // Isolated entries come first, because `false` sorts before `true`.
        let (entry, since) = failing.min_by_key(|(entry, since)| (entry.group.is_none(), *since))?;
        let others_accepted = entry.is_explained() && self.health.has_succeeded_within(SEARCH_FOR, now);
        Some(Suspect { request: &entry.request, since, others_accepted })
    }

    /// Returns the requests that `is_unwanted` selects. Those in flight stay.
    pub fn withdraw(&mut self, is_unwanted: impl Fn(&R) -> bool) -> Vec<Settled<R>> {
        self.withdraw_entries(|_, entry| is_unwanted(&entry.request))
    }

    /// Returns the requests that have failed. Those in flight are returned by [`Engine::respond`] if they fail again.
    ///
    /// If the memory is full and there is no control, the unsent requests are returned too. That makes room for new
    /// records, which may show that the destination works.
    pub fn withdraw_failing(&mut self) -> Vec<Settled<R>> {
        let withdraws_all = self.control.is_none() && !self.has_capacity();
        let is_chosen = |entry: &Entry<R>| withdraws_all || entry.failed_at.is_some();
        for entry in self.backlog.entries.values_mut().filter(|entry| entry.state.is_in_flight() && is_chosen(entry)) {
            entry.state = EntryState::Withdrawing;
        }
        self.withdraw_entries(|_, entry| is_chosen(entry))
    }

    /// Returns the requests that are proven to fail, without waiting for [`Options::patience`] to expire.
    pub fn withdraw_proven(&mut self, now: Instant) -> Vec<Settled<R>> {
        self.withdraw_entries(|engine, entry| engine.is_proven_to_fail(entry, now))
    }

    /// Whether there is proof against the only record of an isolated entry, or against its whole group.
    fn is_proven_to_fail(&self, entry: &Entry<R>, now: Instant) -> bool {
        let Some(id) = entry.group else { return false };
        let group = &self.backlog.groups[&id];
        // A group stores `None` if the response gave a known reason for invalid records, such as the age of samples.
        // That proves nothing about the requests that were not sent yet.
        let has_known_reason = group.last_failure.is_none();
        if self.health.is_down || has_known_reason {
            return false;
        }

        let noise = &self.health.noise;
        let failures_for_proof = noise.proof_without_precedent();
        if entry.is_single() && entry.failures.confirmed >= failures_for_proof {
            return true;
        }
        // One record that fails repeatedly proves nothing about those after it. So at least `SAMPLES` different
        // records must have failed, each in a request of its own.
        group.failed_records >= SAMPLES && group.fails_entirely(noise, now)
    }

    fn withdraw_entries(&mut self, is_chosen: impl Fn(&Self, &Entry<R>) -> bool) -> Vec<Settled<R>> {
        let chosen =
            self.backlog.entries.iter().filter(|(_, entry)| !entry.state.is_in_flight() && is_chosen(self, entry));
        let keys: Vec<BacklogKey> = chosen.map(|(key, _)| *key).collect();

        let mut withdrawn = Vec::new();
        for key in keys {
            let Some(Entry { request, .. }) = self.backlog.remove(key) else { continue };
            withdrawn.push(Settled { request, fate: Fate::Withdrawn, is_last: !self.backlog.holds(key.offset) });
        }
        withdrawn
    }

    pub fn next(&mut self, now: Instant) -> Next<R> {
        if self.pruned_at.is_none_or(|at| now >= at + PRUNE_EVERY) {
            self.pruned_at = Some(now);
            self.backlog.prune(None, now);
            self.budgets.prune(now);
        }
        if self.is_empty() {
            return Next::Wait(None);
        }
        if let Some(until) = self.health.paused_until.filter(|until| *until > now) {
            return Next::Wait(Some(until));
        }

        let mut wake = None;
        while let Some((key, slot)) = self.choose(now, &mut wake) {
            if self.replace_with_parts(key, now) {
                continue;
            }
            let entry = &self.backlog.entries[&key];
            let request = entry.request.clone();
            let retries = entry.failures.count;
            return self.send(request, Purpose::Entry(key), slot, retries, now);
        }

        match self.next_trial_at(now) {
            Some(at) if at <= now => self.send_trial(now).unwrap_or(Next::Wait(wake)),
            Some(at) => Next::Wait(Some(wake.map_or(at, |wake| at.min(wake)))),
            None => Next::Wait(wake),
        }
    }

    /// Replaces an entry that cannot be sent as it is, and returns whether it has. The first of these reasons applies:
    /// it has records of isolated sources, of sources that must go alone, or of doubtful streams, or it is too large.
    fn replace_with_parts(&mut self, key: BacklogKey, now: Instant) -> bool {
        self.backlog.route(key, now) || self.backlog.separate(key) || self.sift(key, now) || self.split_if_large(key)
    }

    /// Returns the first entry that may be sent now. `wake` is lowered to the times at which others may be sent.
    fn choose(&mut self, now: Instant, wake: &mut Option<Instant>) -> Option<(BacklogKey, Slot)> {
        let concurrency = self.options.concurrency.min(self.health.concurrency);
        let has_ordinary_slot = self.in_flight[Slot::Ordinary as usize] < concurrency;
        let has_suspect_slot = self.in_flight[Slot::Suspect as usize] < SUSPECTS_IN_FLIGHT_MAX;
        let is_isolating = !self.backlog.groups.is_empty();
        if self.health.is_down || (!has_ordinary_slot && !is_isolating) {
            return None;
        }

        let mut occupied = OccupiedQueues::default();
        let mut blocked_entries = 0;
        for (key, entry) in &self.backlog.entries {
            occupied.add(*key, self.queues(entry));
            if entry.state.is_in_flight() {
                continue;
            }
            if occupied.blocks_last_entry() {
                blocked_entries += 1;
                if blocked_entries >= BLOCKED_MAX && !is_isolating {
                    break;
                }
                continue;
            }

            if let Some(at) = self.ready_at(*key, entry, now)
                && at > now
            {
                *wake = Some(wake.map_or(at, |wake| at.min(wake)));
                continue;
            }
            let slot = self.slot_for(entry);
            let is_free = if slot == Slot::Suspect { has_suspect_slot } else { has_ordinary_slot };
            if is_free {
                return Some((*key, slot));
            }
        }
        None
    }

    fn slot_for(&self, entry: &Entry<R>) -> Slot {
        let Some(id) = entry.group else { return Slot::Ordinary };
        let confirmed_failures = self.backlog.groups[&id].failures.confirmed;
        let group_fails_beyond_chance = self.health.noise.explains(confirmed_failures);
        if entry.is_suspect() || group_fails_beyond_chance { Slot::Suspect } else { Slot::Ordinary }
    }

    /// Returns the queues in which an entry must wait for its turn. There are none if its order does not matter.
    fn queues<'a>(&self, entry: &'a Entry<R>) -> impl Iterator<Item = Queue> + 'a {
        let is_ordered = match self.options.order {
            Order::Strict => true,
            // A single suspect record must not hold up the records after it while its proof is collected.
            _ if entry.is_single() && entry.is_suspect() => false,
            Order::Within(_) => true,
            // A source without credit sends one request at a time, or all of its overdue ones would be retried
            // together.
            Order::Any => entry.group.is_some_and(|id| self.backlog.groups[&id].out_of_credit_until().is_some()),
        };
        let keeps_place = entry.group.is_none_or(|id| self.backlog.groups[&id].may_have_repeats);
        let ordinary = if is_ordered && keeps_place { entry.request.queues() } else { &[] };
        let group = if is_ordered { entry.group } else { None };
        ordinary.iter().copied().map(Queue::Ordinary).chain(group.map(Queue::Group))
    }

    /// Returns the time before which an entry must not be sent.
    fn ready_at(&self, key: BacklogKey, entry: &Entry<R>, now: Instant) -> Option<Instant> {
        let retry_at = self.end_of_pause(entry);
        let Some(group) = entry.group.map(|id| &self.backlog.groups[&id]) else { return retry_at };
        // A throttled request that has waited too long is sent immediately, so that it is either accepted or given up.
        let paced = group
            .pace
            .as_ref()
            .map(|pace| pace.due.min(self.health.deadline(entry.waiting_since, self.options.patience)));
        // `None` means no restriction and sorts before every time, so `max` gives the later restriction.
        let ready_at = retry_at.max(paced);
        match group.out_of_credit_until() {
            Some(at) if !self.is_overdue(key, entry, now) => ready_at.max(Some(at)),
            _ => ready_at,
        }
    }

    /// Returns when a failed entry may be retried. Its pause has an early end, `soon`, and a regular one, `due`.
    fn end_of_pause(&self, entry: &Entry<R>) -> Option<Instant> {
        let EntryState::Pausing { soon, due } = entry.state else { return None };
        // An early retry is useful once another request was accepted, because a failure would then be confirmed.
        let was_another_accepted = entry.failures.can_confirm(self.health.serials);
        Some(if was_another_accepted { soon } else { due })
    }

    /// Whether the time or the memory for searching an isolated entry is used up.
    pub(crate) fn is_overdue(&self, key: BacklogKey, entry: &Entry<R>, now: Instant) -> bool {
        let Some((id, since)) = entry.group.zip(entry.isolated_at) else { return false };
        let group = &self.backlog.groups[&id];
        let is_transient = group.last_failure.is_some_and(Failure::is_transient);
        let limit = if is_transient { self.options.patience } else { SEARCH_FOR };
        now >= self.health.deadline(since, limit) || self.backlog.is_overfull(key, group, &self.options)
    }

    fn split_if_large(&mut self, key: BacklogKey) -> bool {
        let entry = &self.backlog.entries[&key];
        let pace = entry.group.and_then(|id| self.backlog.groups[&id].pace.as_ref());
        let limit = self.health.request_bytes(&self.options).min(pace.map_or(usize::MAX, |pace| pace.request_bytes));
        if entry.is_single() || entry.request.bytes() <= limit {
            return false;
        }
        let Some(entry) = self.backlog.remove(key) else { return false };
        let records = entry.request.records();
        self.backlog.insert_halves(key, entry, &records);
        true
    }

    /// Returns when the next trial is due, if one is needed.
    fn next_trial_at(&self, now: Instant) -> Option<Instant> {
        let Health { is_down, awaits_proof, trial_at, succeeded_at, .. } = self.health;
        let is_needed = is_down || awaits_proof;
        if !is_needed || self.in_flight[Slot::Trial as usize] > 0 {
            return None;
        }

        let after_last_success = succeeded_at.map(|at| at + self.delay_of_first_trial());
        Some(trial_at.or(after_last_success).unwrap_or(now))
    }

    /// The search for a trial record reads the whole backlog, so ordinary traffic gets time to provide the proof first.
    fn delay_of_first_trial(&self) -> Duration {
        let has_control = self.control.is_some();
        if self.health.is_down || (has_control && !self.has_capacity()) {
            Duration::ZERO
        } else if has_control && self.options.is_idempotent {
            FIRST_PAUSE
        } else {
            WORKING_FOR
        }
    }

    /// Sends a control if one is due and allowed, and otherwise one record of the backlog, if any may be sent.
    fn send_trial(&mut self, now: Instant) -> Option<Next<R>> {
        let Health { trials, last_failure, .. } = self.health;
        // A repeated record may be stored twice, so that is the last resort unless the destination ignores duplicates.
        let may_repeat = self.options.is_idempotent || !self.has_capacity();
        if may_repeat
            && self.is_control_due(now)
            && let Some(control) = self.control.take()
        {
            let (request, _) = take_record(&control, control.records().len().saturating_sub(1));
            return Some(self.send(request, Purpose::Control, Slot::Trial, trials, now));
        }

        let (key, index) = self.backlog.choose_trial(trials, last_failure, self.options.order, &mut self.rng)?;
        let (request, rest) = take_record(&self.backlog.entries[&key].request, index);
        Some(self.send(request, Purpose::Trial { key, rest }, Slot::Trial, trials + 1, now))
    }

    fn is_control_due(&self, now: Instant) -> bool {
        let Health { is_down, trials, last_failure, .. } = self.health;
        if !is_down {
            // Only a proof is missing, so controls alternate with records of the backlog.
            trials % 2 == 0
        } else if last_failure == Failure::Unreachable {
            // The records cannot be the cause, so a control would show no more than any other trial.
            false
        } else if last_failure.is_transient() && !self.knows_failing_source(now) {
            (trials + 1).is_multiple_of(CONTROL_EVERY_TRANSIENT)
        } else {
            (trials + 1).is_multiple_of(CONTROL_EVERY)
        }
    }

    fn knows_failing_source(&self, now: Instant) -> bool {
        self.backlog.groups.values().any(|group| group.is_explained) || self.precedents.has_any(now)
    }

    fn send(&mut self, request: R, purpose: Purpose<R>, slot: Slot, retries: u32, now: Instant) -> Next<R> {
        if let Purpose::Entry(key) | Purpose::Trial { key, .. } = &purpose
            && let Some(entry) = self.backlog.entries.get_mut(key)
        {
            entry.state = EntryState::InFlight;
        }
        self.in_flight[slot as usize] += 1;
        self.health.serials.sent += 1;
        Next::Send(Ticket { request, purpose, slot, serial: self.health.serials.sent, sent_at: now, retries })
    }
}
