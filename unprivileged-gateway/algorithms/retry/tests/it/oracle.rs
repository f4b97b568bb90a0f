//! Checks the four rules and the ledger against the backend's actual state.

use crate::backend::{Backend, Response};
use crate::request::{Item, Protocol, Request};
use crate::scenario::{BAD_SOURCE, Fault, Poison, Scenario};
use retry::{Engine, Fate, Settled};
use std::collections::HashSet;
use std::time::Duration;

/// Good records arrive within this time once the faults are over. It covers the longest pause and the backlog.
const DELAY_MAX: Duration = Duration::from_secs(40);

/// A tiny window can fill with records that fail. Only rare trials then end the wait, which is a documented limitation.
const FULL_WINDOW_DELAY_MAX: Duration = Duration::from_secs(400);

/// A search is not given up before the backend has had this many requests.
const SEARCH_REQUESTS_MIN: u64 = 128;

pub(crate) type Checked = Result<(), String>;

/// The reason why the engine has returned requests.
pub(crate) enum Cause<'a> {
    Response(&'a Response),
    Reload,
    OperatorsRule,
    SetAside,
}

#[derive(Default)]
pub(crate) struct Oracle {
    /// The records that the current engine was given and has not returned.
    held: HashSet<usize>,
    pub(crate) quarantined: HashSet<usize>,
    pub(crate) dropped: HashSet<usize>,
    /// When a request with a record of [`BAD_SOURCE`] first failed, and when the backend last stored records or
    /// rejected them for a known reason.
    first_failure: Option<Duration>,
    last_accepted: Option<Duration>,
    /// Whether the backend has accepted a request of the current engine.
    has_accepted: bool,
    set_aside_at: Duration,
    /// The longest time for which a record of a good source was delayed, not counting faults.
    pub(crate) worst_delay: Duration,
}

fn require(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
}

impl Oracle {
    pub(crate) fn pushed(&mut self, request: &Request) {
        self.held.extend(request.items.iter().map(|item| item.id));
    }

    pub(crate) fn restarted(&mut self) {
        self.held.clear();
        self.has_accepted = false;
    }

    /// Whether the engine is at its documented limitation: its memory is full, it holds no record that a good source
    /// still has to deliver, and nothing was accepted since its start.
    pub(crate) fn needs_operator(&self, engine: &Engine<Request>, backend: &Backend) -> bool {
        let cannot_arrive = |item: &Item| item.source == BAD_SOURCE || backend.stored.contains(&item.id);
        !self.has_accepted
            && !engine.has_capacity()
            && engine.requests().all(|request| request.items.iter().all(cannot_arrive))
    }

    pub(crate) fn responded(&mut self, request: &Request, response: &Response, now: Duration) {
        self.has_accepted |= response.is_success();
        if response.is_success() || response.throttled.is_some() || response.gives_reason() {
            self.last_accepted = Some(now);
        } else if request.items.iter().any(|item| item.source == BAD_SOURCE) {
            self.first_failure.get_or_insert(now);
        }
    }

    pub(crate) fn settled(
        &mut self,
        Settled { request, fate, .. }: &Settled<Request>,
        cause: &Cause<'_>,
        scenario: &Scenario,
        backend: &Backend,
        now: Duration,
    ) -> Checked {
        let throttled = match (cause, fate) {
            (Cause::Response(Response { throttled: Some((again, _)), .. }), Fate::Stored) => again.items.first(),
            _ => None,
        };
        for item in request.items.iter().filter(|item| throttled.is_none_or(|of| of.source != item.source)) {
            require(self.held.remove(&item.id), || format!("ledger: {item:?} was returned twice"))?;
            match (fate, cause) {
                (Fate::Stored, _) => {
                    require(backend.stored.contains(&item.id), || {
                        format!("rule 1: {item:?} counts as sent but was not stored")
                    })?;
                    self.check_delay(item, scenario, now)?;
                }
                (Fate::Withdrawn, Cause::OperatorsRule) => drop(self.dropped.insert(item.id)),
                // A request that was in flight when the operator acted is returned with its response.
                (Fate::Withdrawn, Cause::SetAside | Cause::Response(_)) => {
                    self.quarantined.insert(item.id);
                    self.set_aside_at = now;
                }
                (Fate::Rejected | Fate::Unconfirmed | Fate::OverLimit | Fate::Withdrawn, _) => {
                    self.check_rejection(item, request, cause, scenario, backend)?;
                    self.quarantined.insert(item.id);
                }
            }
        }
        Ok(())
    }

    fn check_rejection(
        &self,
        item: &Item,
        request: &Request,
        cause: &Cause<'_>,
        scenario: &Scenario,
        backend: &Backend,
    ) -> Checked {
        let violation =
            |why: &str| format!("rule 2: {item:?} was rejected in a request of {} records {why}", request.items.len());
        require(request.items.iter().all(|other| other.source == item.source), || {
            violation("that includes another source")
        })?;
        let gives_reason = matches!(cause, Cause::Response(response) if response.gives_reason());
        // Samples that are resent after a restart are refused as out of order, together with other samples of their
        // source.
        let is_repeat = |item: &Item| backend.stored.contains(&item.id) || self.quarantined.contains(&item.id);
        let is_old = |item: &Item| scenario.restarts.iter().any(|(at, _)| item.arrival <= *at);
        if request.items.iter().any(|item| is_old(item) && is_repeat(item))
            && (gives_reason || matches!(cause, Cause::Reload))
        {
            return Ok(());
        }
        // The backend would refuse such a sample if a fault had not come first.
        if scenario.protocol == Protocol::RemoteWrite
            && request.items.iter().all(|item| is_old(item) && backend.is_late(item))
        {
            return Ok(());
        }
        require(item.source == BAD_SOURCE && scenario.poison != Poison::None, || {
            violation("although its source is good")
        })?;
        let others_accepted = self.first_failure.is_some() && self.last_accepted > self.first_failure;
        require(gives_reason || others_accepted, || violation("while nothing was accepted"))?;
        // Good records of the failing source may be rejected only after a search, or if a fault gives the same
        // response.
        let is_searchable =
            matches!(scenario.poison, Poison::Few) && scenario.faults.iter().all(|(_, fault)| *fault == Fault::None);
        require(item.is_poison || !is_searchable || backend.requests > SEARCH_REQUESTS_MIN, || {
            violation("although it is valid")
        })
    }

    fn check_delay(&mut self, item: &Item, scenario: &Scenario, now: Duration) -> Checked {
        if item.source == BAD_SOURCE && scenario.poison != Poison::None {
            return Ok(());
        }
        let begins = std::iter::once(Duration::ZERO).chain(scenario.faults.iter().map(|(until, _)| *until));
        let faults = begins.zip(&scenario.faults).filter(|(begin, (_, fault))| *begin <= now && *fault != Fault::None);
        let free_since = faults.map(|(_, (until, _))| *until).fold(item.arrival.max(self.set_aside_at), Duration::max);
        let restarted = scenario.restarts.iter().map(|(at, _)| *at).filter(|at| *at <= now);
        let delay = now.saturating_sub(restarted.fold(free_since, Duration::max));
        self.worst_delay = self.worst_delay.max(delay);
        let may_fill_window = scenario.poison != Poison::None && scenario.window_bytes < 1 << 20;
        let limit = if may_fill_window { FULL_WINDOW_DELAY_MAX } else { DELAY_MAX };
        require(delay <= limit, || format!("rule 4: {item:?} was delayed by {delay:?}"))
    }

    /// Checks that the engine holds exactly the records that it was given and has not returned.
    pub(crate) fn check_ledger(&self, engine: &Engine<Request>) -> Checked {
        let held: usize = engine.requests().map(|request| request.items.len()).sum();
        require(held == self.held.len(), || format!("ledger: {held} records are held instead of {}", self.held.len()))
    }

    /// Checks a request that the cursor passes, which the WAL then deletes.
    pub(crate) fn check_deleted(&self, request: &Request, backend: &Backend) -> Checked {
        let is_safe = |id| backend.stored.contains(id) || self.quarantined.contains(id) || self.dropped.contains(id);
        let lost = request.items.iter().find(|item| !is_safe(&item.id));
        require(lost.is_none(), || format!("rule 3: {lost:?} was deleted undelivered"))
    }
}
