//! Shares one reader of the WAL among the tenants of a destination, so that a failing tenant delays no other (ADR 26).
//!
//! Each tenant has its own [`Engine`]. A tenant that fails or hangs and can hold no more falls *behind*: the reader
//! omits its records and continues. Those records are read again when the tenant can take them. The tenants that are
//! furthest behind are read first, so those that recover together come to share one read.
//!
//! Invariants:
//! - A tenant gets each of its records once and in order, whether it is behind or not.
//! - [`Tenants::progress`] never passes a record that is not settled.
//! - A tenant is given up only while the destination works for another one.
//!
//! Limitation: reading stops for all while the requests in memory exceed [`HELD_WINDOWS_MAX`] windows, which takes more
//! than a dozen busy tenants that begin to fail at different times.

use crate::{Engine, Next, Options, Request, Settled, Ticket, Verdict};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of tenants that are known at one time.
pub const TENANTS_MAX: usize = 2_000;
/// A tenant without records is forgotten after this time.
const IDLE_FOR: Duration = Duration::from_secs(3_600);
/// A tenant that has waited this long for a response is treated like one that fails.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// A recovery after this long without an accepted request ends an outage of the whole destination.
const OUTAGE_FROM: Duration = Duration::from_secs(60);
/// The patience while the WAL is nearly full.
const SHORT_PATIENCE: Duration = Duration::from_secs(60);
/// The minimum of the limit for concurrent requests. Failing tenants may have half as many in addition.
const CONCURRENCY_MIN: usize = 32;
/// These limits are multiples of [`Options::window_bytes`]. The first is for the tenants that work, and applies again
/// to those that catch up. Above the second, each failing tenant holds only a small part of a window.
const WORKING_WINDOWS: usize = 3;
const FAILING_WINDOWS: usize = 5;
const HELD_WINDOWS_MAX: usize = 16;
const SMALL_WINDOW_DIVISOR: usize = 64;

pub type TenantName = Arc<str>;

/// A request whose records are in the WAL.
pub trait Placed: Request {
    /// The positions of the frames that hold its records.
    fn positions(&self) -> Range<u64>;
}

/// The caller's state for one tenant.
pub trait Encoder {
    /// Whether it holds frames that have not become requests yet.
    fn is_encoding(&self) -> bool;
    /// The first position that the tenant has been given and that is in no request yet.
    fn first_unsent(&self) -> Option<u64>;
}

/// How far the records of each tenant are settled, which may be far beyond the cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The position of every tenant that is not in `behind`.
    pub upto: u64,
    pub behind: BTreeMap<String, u64>,
}

/// A part of the WAL to read again for tenants that are behind. The caller may stop before its end.
#[derive(Debug)]
pub struct CatchUp {
    pub positions: Range<u64>,
    pub tenants: Vec<TenantName>,
}

#[derive(Debug)]
pub struct Tenant<R, S> {
    pub engine: Engine<R>,
    pub state: S,
    /// An earlier run has settled the records below this position.
    pub settled_upto: u64,
    /// The requests below this position must be quarantined, because the tenant has failed for too long.
    pub given_up_to: u64,
    /// The first position that the tenant has not been given, unless it gets the records as they are read.
    behind: Option<u64>,
    in_flight: usize,
    /// The time since which a request has been in flight without any response.
    waiting_since: Option<Instant>,
    has_failed: bool,
    /// The time of the first failure since the tenant last worked and was not behind.
    failing_since: Option<Instant>,
    accepted_at: Option<Instant>,
    active_at: Instant,
}

impl<R: Placed, S: Encoder> Tenant<R, S> {
    pub fn is_behind(&self) -> bool {
        self.behind.is_some()
    }

    pub fn failing_since(&self) -> Option<Instant> {
        self.failing_since
    }

    /// Notes that the caller has discarded the records from this position on, because it is about to stop.
    pub fn stop_at(&mut self, position: u64) {
        self.behind = Some(self.behind.map_or(position, |behind| behind.min(position)));
    }

    fn is_troubled(&self, now: Instant) -> bool {
        self.has_failed && !self.engine.is_empty() || self.waiting_since.is_some_and(|since| now >= since + SLOW_AFTER)
    }

    fn has_capacity(&self) -> bool {
        self.engine.has_capacity() && !self.state.is_encoding()
    }

    /// Returns the first position that is not settled, if the tenant has any work.
    fn first_unsettled(&self) -> Option<u64> {
        let held = self.engine.requests().map(|request| request.positions().start);
        held.chain(self.state.first_unsent()).chain(self.behind).min()
    }
}

/// The tenants of one destination, for one signal.
#[derive(Debug)]
pub struct Tenants<R, S> {
    options: Options,
    /// This is `None` if the destination has one tenant, which then never falls behind.
    patience: Option<Duration>,
    all: BTreeMap<TenantName, Tenant<R, S>>,
    /// The position of the reader.
    read_upto: u64,
    restored: Progress,
    /// The tenant that has sent the last request.
    turn: TenantName,
    accepted_at: Option<Instant>,
    recovered_at: Option<Instant>,
    rng: fastrand::Rng,
}

impl<R: Placed, S: Encoder> Tenants<R, S> {
    /// `options` apply to each tenant. The reader begins at `cursor`, and `restored` is the progress of an earlier run.
    pub fn new(options: Options, patience: Option<Duration>, cursor: u64, restored: Progress, seed: u64) -> Self {
        Tenants {
            options,
            patience,
            all: BTreeMap::new(),
            read_upto: cursor,
            restored,
            turn: "".into(),
            accepted_at: None,
            recovered_at: None,
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Tenant<R, S>> {
        self.all.get_mut(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&TenantName, &Tenant<R, S>)> {
        self.all.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&TenantName, &mut Tenant<R, S>)> {
        self.all.iter_mut()
    }

    /// Adds a tenant unless it is known, and returns its shared name. Returns `None` if there are too many.
    pub fn add(&mut self, name: &str, state: impl FnOnce() -> S, now: Instant) -> Option<TenantName> {
        if let Some((name, _)) = self.all.get_key_value(name) {
            return Some(name.clone());
        }
        let name = (self.all.len() < TENANTS_MAX).then(|| TenantName::from(name))?;
        let tenant = Tenant {
            engine: Engine::new(self.options, self.rng.u64(..)),
            state: state(),
            settled_upto: self.restored.behind.get(&*name).copied().unwrap_or(self.restored.upto),
            given_up_to: 0,
            behind: None,
            in_flight: 0,
            waiting_since: None,
            has_failed: false,
            failing_since: None,
            accepted_at: None,
            active_at: now,
        };
        self.all.insert(name.clone(), tenant);
        Some(name)
    }

    /// Removes and returns the tenants that have been idle for long, except `kept`. If there is little space for new
    /// ones, a shorter time is enough.
    pub fn retire(&mut self, kept: &str, now: Instant) -> Vec<S> {
        let idle_for = if self.all.len() >= TENANTS_MAX * 9 / 10 { SLOW_AFTER } else { IDLE_FOR };
        let is_idle = |name: &TenantName, tenant: &mut Tenant<R, S>| {
            if self.patience.is_some() && now >= tenant.active_at + SLOW_AFTER {
                tenant.engine.shrink();
            }
            now >= tenant.active_at + idle_for
                && **name != *kept
                && tenant.in_flight == 0
                && tenant.first_unsettled().is_none()
        };
        self.all.extract_if(.., is_idle).map(|(_, tenant)| tenant.state).collect()
    }

    pub fn read_upto(&self) -> u64 {
        self.read_upto
    }

    /// An earlier run has read the records below this position.
    pub fn restored_upto(&self) -> u64 {
        self.restored.upto
    }

    /// Returns the position that the cursor must not pass, because a tenant has not been given its records yet.
    pub fn first_omitted(&self) -> Option<u64> {
        self.all.values().filter_map(|tenant| tenant.behind).min()
    }

    fn held_bytes(&self, is_counted: impl Fn(&Tenant<R, S>) -> bool) -> usize {
        self.all.values().filter(|tenant| is_counted(tenant)).map(|tenant| tenant.engine.held_bytes()).sum()
    }

    /// Whether the tenants that work, and that are behind or not, may be given more.
    fn has_memory(&self, are_behind: bool, now: Instant) -> bool {
        let working = self.held_bytes(|tenant| tenant.is_behind() == are_behind && !tenant.is_troubled(now));
        let window = self.options.window_bytes;
        working < WORKING_WINDOWS * window && self.held_bytes(|_| true) < HELD_WINDOWS_MAX * window
    }

    /// Whether a tenant fails and can hold no more. A failing tenant gets further records as long as memory allows,
    /// because they may show that only the earlier ones are at fault.
    fn is_stalled(&self, tenant: &Tenant<R, S>, now: Instant) -> bool {
        let window = self.options.window_bytes;
        let is_crowded = || {
            tenant.engine.held_bytes() >= window / SMALL_WINDOW_DIVISOR
                && self.held_bytes(|tenant| tenant.is_troubled(now)) >= FAILING_WINDOWS * window
        };
        self.patience.is_some() && tenant.is_troubled(now) && (!tenant.has_capacity() || is_crowded())
    }

    /// Whether the reader may continue. It waits for a tenant that works and is full, as it would for a single one.
    pub fn can_read(&self, now: Instant) -> bool {
        let blocks =
            |tenant: &Tenant<R, S>| !tenant.is_behind() && !tenant.has_capacity() && !self.is_stalled(tenant, now);
        !self.all.values().any(blocks) && (self.patience.is_none() || self.has_memory(false, now))
    }

    /// Returns whether a tenant gets the records that have just been read. Otherwise it is behind from now on.
    pub fn admit(&mut self, name: &str, now: Instant) -> bool {
        let is_stalled = self.all.get(name).is_some_and(|tenant| !tenant.is_behind() && self.is_stalled(tenant, now));
        let Some(tenant) = self.all.get_mut(name) else { return false };
        tenant.active_at = now;
        if is_stalled {
            tenant.behind = Some(self.read_upto);
        }
        !tenant.is_behind()
    }

    /// Notes that the records below `position` have been read, and given to the tenants that were admitted.
    pub fn advance(&mut self, position: u64) {
        self.read_upto = position;
    }

    /// Returns what to read again now, if anything.
    pub fn catch_up(&self, now: Instant) -> Option<CatchUp> {
        let behind = self.all.iter().filter_map(|(name, tenant)| Some((tenant.behind?, name, tenant)));
        let ready: Vec<_> = behind.filter(|(.., tenant)| !self.is_stalled(tenant, now)).collect();
        let from = ready.iter().map(|(position, ..)| *position).min()?;
        let upto = ready.iter().map(|(position, ..)| *position).filter(|position| *position > from).min();
        let first = ready.iter().filter(|(position, ..)| *position == from);
        (first.clone().all(|(.., tenant)| tenant.has_capacity()) && self.has_memory(true, now)).then(|| CatchUp {
            positions: from..upto.unwrap_or(self.read_upto),
            tenants: first.map(|(_, name, _)| TenantName::clone(name)).collect(),
        })
    }

    /// Notes that a tenant of a [`CatchUp`] has been given its records below `position`.
    pub fn caught_up(&mut self, name: &str, position: u64) {
        if let Some(tenant) = self.all.get_mut(name) {
            tenant.behind = (position < self.read_upto).then_some(position);
        }
    }

    /// Returns the next request of any tenant, in turns, or the time at which something may change.
    pub fn next(&mut self, now: Instant) -> Result<(TenantName, Ticket<R>), Option<Instant>> {
        let limit = self.options.concurrency.max(CONCURRENCY_MIN);
        let is_shared = self.patience.is_some();
        let mut in_flight = [0, 0];
        for tenant in self.all.values() {
            in_flight[usize::from(tenant.is_troubled(now))] += tenant.in_flight;
        }
        let has_slot = [in_flight[0] < limit, in_flight[1] < limit / 2].map(|has_slot| has_slot || !is_shared);
        let turn = self.turn.clone();
        let mut wake = None;
        let mut wake_at = |at: Option<Instant>| wake = wake.into_iter().chain(at).min();
        for range in [(Bound::Excluded(&*turn), Bound::Unbounded), (Bound::Unbounded, Bound::Included(&*turn))] {
            for (name, tenant) in self.all.range_mut::<str, _>(range) {
                wake_at(tenant.waiting_since.map(|since| since + SLOW_AFTER).filter(|at| is_shared && *at > now));
                match has_slot[usize::from(tenant.is_troubled(now))].then(|| tenant.engine.next(now)) {
                    Some(Next::Send(ticket)) => {
                        tenant.in_flight += 1;
                        tenant.waiting_since.get_or_insert(now);
                        self.turn = name.clone();
                        return Ok((name.clone(), ticket));
                    }
                    Some(Next::Wait(until)) => wake_at(until),
                    None => {}
                }
            }
        }
        Err(wake)
    }

    /// Handles a response like [`Engine::respond`]. `is_wal_filling` shortens the patience.
    pub fn respond(
        &mut self,
        name: &str,
        ticket: Ticket<R>,
        verdict: Verdict<R>,
        is_wal_filling: bool,
        now: Instant,
    ) -> Vec<Settled<R>> {
        let Some(tenant) = self.all.get_mut(name) else { return Vec::new() };
        let has_failed = matches!(verdict, Verdict::Failed(_));
        tenant.in_flight -= 1;
        tenant.waiting_since = (tenant.in_flight > 0).then_some(now);
        tenant.active_at = now;
        if has_failed {
            tenant.failing_since.get_or_insert(now);
        } else {
            if tenant.has_failed && self.accepted_at.is_none_or(|at| now >= at + OUTAGE_FROM) {
                self.recovered_at = Some(now);
            }
            self.accepted_at = Some(now);
            tenant.accepted_at = Some(now);
            tenant.failing_since = tenant.failing_since.filter(|_| tenant.behind.is_some());
        }
        tenant.has_failed = has_failed;
        let since =
            tenant.failing_since.filter(|_| has_failed).map(|since| since.max(self.recovered_at.unwrap_or(since)));
        let settled = tenant.engine.respond(ticket, verdict, now);
        let patience =
            self.patience.map(|patience| if is_wal_filling { patience.min(SHORT_PATIENCE) } else { patience });
        if since.zip(patience).is_some_and(|(since, patience)| now >= since + patience) && self.others_work(name) {
            self.all.entry(name.into()).and_modify(|tenant| tenant.given_up_to = self.read_upto);
        }
        settled
    }

    /// Whether the destination has accepted another tenant well after this one began to fail, and still does.
    pub fn others_work(&self, name: &str) -> bool {
        let since = self.all.get(name).and_then(|tenant| tenant.failing_since);
        since.is_some_and(|since| self.has_accepted_other(name, |at| at > since + SLOW_AFTER))
    }

    /// Whether a tenant's failure is probably not one of the destination, although that may not be proven yet.
    pub fn seems_to_fail_alone(&self, name: &str, now: Instant) -> bool {
        self.others_work(name) || self.has_accepted_other(name, |at| now < at + 2 * SLOW_AFTER)
    }

    fn has_accepted_other(&self, name: &str, is_recent: impl Fn(Instant) -> bool) -> bool {
        let works = |tenant: &Tenant<R, S>| !tenant.has_failed && tenant.accepted_at.is_some_and(&is_recent);
        self.all.iter().any(|(other, tenant)| **other != *name && works(tenant))
    }

    pub fn progress(&self) -> Progress {
        let upto = self.read_upto.max(self.restored.upto);
        let mut behind = self.restored.behind.clone();
        for position in behind.values_mut() {
            *position = self.read_upto.max(*position);
        }
        for (name, tenant) in &self.all {
            behind
                .insert(name.to_string(), tenant.first_unsettled().unwrap_or(self.read_upto).max(tenant.settled_upto));
        }
        behind.retain(|_, position| *position < upto);
        Progress { upto, behind }
    }
}
