//! Shares the memory, the connections and the reads of one delivery loop among its tenants (ADR 26).
//!
//! Each tenant is in one [`Class`], and each class has memory of its own. So the tenants that fail, or that cannot keep
//! up, compete only with each other. A destination with a single tenant needs none of this: that tenant falls
//! behind only with `fresh_first`, and only its retry engine limits its memory.
//!
//! Invariant: every change marks its tenant, and the indices are brought up to date before they are used. So a request
//! and its response take no time in proportion to the number of tenants.
//!
//! One main reader serves all tenants. A tenant that cannot accept more falls *behind*: its records are omitted, and
//! read again later to *catch up*. The reader is *late* if a read has been due for too long. A *troubled* tenant fails
//! or is slow, and may be *evicted*: it gives its memory back, and gets those records from the WAL again.
//!
//! How much a class holds of the loop's memory decides which of its tenants get more:
//!
//! | the class holds | current tenants | tenants that are behind or troubled |
//! |---|---|---|
//! | less than 2/8 | all | all |
//! | less than 3/8 | those that hold nothing | those that hold nothing |
//! | less than 4/8 | those that hold nothing | none |
//!
//! Unless the reader is late, all current tenants get new batches up to 4/8.

use super::index::Index;
use super::tenant::{SLOW_AFTER, Tenant, TenantName};
use crate::push::Push;
use retry::{Next, Ticket};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

/// The minimum of the limit for concurrent requests. Troubled tenants may have half as many in addition.
const CONCURRENCY_MIN: usize = 32;
const ALL_POSITIONS: Range<u64> = 0..u64::MAX;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// The tenant works, and gets the records as they are read.
    #[default]
    Current,
    /// The tenant works, and is behind.
    Behind,
    /// See [`Tenant::is_troubled`].
    Troubled,
}

impl Class {
    fn priority(self) -> Priority {
        match self {
            Class::Current | Class::Behind => Priority::Working,
            Class::Troubled => Priority::Troubled,
        }
    }
}

/// Working tenants send before troubled ones, and each kind has its own limit for concurrent requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Working,
    Troubled,
}

/// Tenants to which the same limit of memory applies; see [`Tenants::has_memory`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MemoryGroup {
    class: Class,
    holds_nothing: bool,
}

/// What the indices and the totals know about a tenant.
/// Each `Option` is its key in the index of the same name, and `None` keeps it out of that index.
#[derive(Clone, Copy, Default)]
struct Listing {
    class: Class,
    held_bytes: usize,
    in_flight: usize,
    has_queue: bool,
    /// Whether it is current and has no room, so that the reader should wait for it.
    is_blocking: bool,
    is_unfinished: bool,
    first_omitted: Option<u64>,
    /// Its group, and the position from which it can be given records now.
    next_read: Option<(MemoryGroup, u64)>,
    /// It is `Some` if the tenant can encode frames now. That index needs no order.
    encodable: Option<()>,
    /// Its priority, and its place among the tenants whose engines may have a request.
    turn: Option<(Priority, u64)>,
    wake_at: Option<Instant>,
    /// Its size, if it is troubled and may have memory to give back.
    evictable: Option<usize>,
    accepted_at: Option<Instant>,
    idle_since: Option<Instant>,
}

struct Entry {
    tenant: Tenant,
    listing: Listing,
    /// Its place in the order of sending. It is `None` while its engine has nothing to send.
    turn: Option<u64>,
    /// The time at which its engine wants to be asked again.
    retry_at: Option<Instant>,
    /// Whether it has changed since it was last asked for memory.
    may_evict: bool,
    /// Whether `listing` is up to date.
    is_indexed: bool,
}

impl Entry {
    fn listing(&self, is_shared: bool, now: Instant) -> Listing {
        let Entry { tenant, turn, retry_at, .. } = self;
        let health = &tenant.health;
        let class = match &tenant.behind {
            _ if is_shared && tenant.is_troubled(now) => Class::Troubled,
            Some(_) => Class::Behind,
            None => Class::Current,
        };
        let is_troubled = class == Class::Troubled;
        let held_bytes = tenant.held_bytes();
        let group = MemoryGroup { class, holds_nothing: held_bytes == 0 };
        let may_become_slow = is_shared && !is_troubled;
        let slow_at = if may_become_slow { tenant.waiting_since().map(|since| since + SLOW_AFTER) } else { None };
        let is_idle = tenant.is_finished() && health.in_flight == 0 && !tenant.is_being_read;
        Listing {
            class,
            held_bytes,
            in_flight: health.in_flight,
            has_queue: tenant.engine.has_queue() && !tenant.engine.is_down() && class == Class::Current,
            is_blocking: class == Class::Current && !tenant.has_room() && tenant.overtaking.is_none(),
            is_unfinished: !tenant.is_finished(),
            first_omitted: tenant.first_omitted(),
            next_read: tenant.next_read().map(|(position, _)| (group, position.seq)),
            encodable: if tenant.open.is_some() && tenant.can_encode() { Some(()) } else { None },
            turn: turn.map(|turn| (class.priority(), turn)),
            wake_at: [*retry_at, slow_at, tenant.rests_until].into_iter().flatten().min(),
            evictable: if is_troubled && self.may_evict && held_bytes > 0 { Some(held_bytes) } else { None },
            accepted_at: if health.has_failed { None } else { health.accepted_at },
            idle_since: if is_idle { Some(tenant.active_at) } else { None },
        }
    }
}

#[derive(Default)]
struct Indices {
    /// These two are by [`Class`].
    held_bytes: [usize; 3],
    in_flight: [usize; 3],
    with_queue: usize,
    blocking: usize,
    unfinished: usize,
    first_omitted: Index<u64>,
    next_read: Index<(MemoryGroup, u64)>,
    encodable: Index<()>,
    turn: Index<(Priority, u64)>,
    wake_at: Index<Instant>,
    evictable: Index<usize>,
    accepted_at: Index<Instant>,
    idle_since: Index<Instant>,
}

impl Indices {
    fn update(&mut self, name: &TenantName, old: &Listing, new: &Listing) {
        self.held_bytes[old.class as usize] -= old.held_bytes;
        self.held_bytes[new.class as usize] += new.held_bytes;
        self.in_flight[old.class as usize] -= old.in_flight;
        self.in_flight[new.class as usize] += new.in_flight;
        self.with_queue = self.with_queue - usize::from(old.has_queue) + usize::from(new.has_queue);
        self.blocking = self.blocking - usize::from(old.is_blocking) + usize::from(new.is_blocking);
        self.unfinished = self.unfinished - usize::from(old.is_unfinished) + usize::from(new.is_unfinished);
        self.first_omitted.update(name, old.first_omitted, new.first_omitted);
        self.next_read.update(name, old.next_read, new.next_read);
        self.encodable.update(name, old.encodable, new.encodable);
        self.turn.update(name, old.turn, new.turn);
        self.wake_at.update(name, old.wake_at, new.wake_at);
        self.evictable.update(name, old.evictable, new.evictable);
        self.accepted_at.update(name, old.accepted_at, new.accepted_at);
        self.idle_since.update(name, old.idle_since, new.idle_since);
    }
}

pub(super) struct Tenants {
    entries: BTreeMap<TenantName, Entry>,
    indices: Indices,
    /// The tenants whose listings are outdated.
    changed: Vec<TenantName>,
    /// Whether the destination chooses a tenant for each record.
    is_shared: bool,
    options: retry::Options,
    /// The memory that the loop may hold.
    memory_bytes: usize,
    /// The number of the last turn that was given out. Tenants send in the order of their turns.
    turns: u64,
    /// Whether the next read is for the tenant that is furthest behind; see [`Tenants::next_to_catch_up`].
    is_turn_of_furthest: bool,
}

impl Tenants {
    /// `options` apply to each tenant.
    pub(super) fn new(options: retry::Options, is_shared: bool) -> Tenants {
        Tenants {
            entries: BTreeMap::new(),
            indices: Indices::default(),
            changed: Vec::new(),
            is_shared,
            options,
            memory_bytes: 0,
            turns: 0,
            is_turn_of_furthest: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TenantName, &Tenant)> {
        self.entries.iter().map(|(name, entry)| (name, &entry.tenant))
    }

    pub(super) fn names_where(&self, is_selected: impl Fn(&Tenant) -> bool) -> Vec<TenantName> {
        self.iter().filter(|(_, tenant)| is_selected(tenant)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Tenant> {
        self.entries.get(name).map(|entry| &entry.tenant)
    }

    /// Returns a tenant for a change, after which its engine is asked for a request again.
    pub(super) fn get_mut(&mut self, name: &TenantName) -> Option<&mut Tenant> {
        let window_bytes = self.window_bytes();
        let entry = self.entries.get_mut(name)?;
        if entry.is_indexed {
            entry.is_indexed = false;
            self.changed.push(name.clone());
        }
        self.turns += 1;
        entry.turn.get_or_insert(self.turns);
        entry.may_evict = true;
        entry.tenant.engine.set_window(window_bytes);
        Some(&mut entry.tenant)
    }

    pub(super) fn insert(&mut self, name: TenantName, tenant: Tenant) {
        let listing = Listing::default();
        self.changed.push(name.clone());
        self.entries
            .insert(name, Entry { tenant, listing, turn: None, retry_at: None, may_evict: false, is_indexed: false });
    }

    /// Removes the tenant that has been idle for the longest time, if that is since before `time`.
    pub(super) fn remove_idle_before(&mut self, time: Instant) -> Option<Tenant> {
        let (_, name) = self.refresh_indices().idle_since.first().filter(|(since, _)| *since < time).cloned()?;
        let entry = self.entries.remove(&name)?;
        self.indices.update(&name, &entry.listing, &Listing::default());
        Some(entry.tenant)
    }

    /// Brings the indices up to date, and returns them.
    fn refresh_indices(&mut self) -> &Indices {
        while let Some(name) = self.changed.pop() {
            let Some(entry) = self.entries.get_mut(&name) else { continue };
            let listing = entry.listing(self.is_shared, telemetry::now());
            self.indices.update(&name, &entry.listing, &listing);
            entry.listing = listing;
            entry.is_indexed = true;
        }
        &self.indices
    }

    pub(super) fn held_bytes(&mut self) -> usize {
        self.refresh_indices().held_bytes.iter().sum()
    }

    pub(super) fn set_memory(&mut self, memory_bytes: usize) {
        self.memory_bytes = memory_bytes;
    }

    /// Returns the size of the requests that one tenant may hold, which is also the maximum size of a read.
    pub(super) fn window_bytes(&self) -> usize {
        let divisor = if self.is_shared { 4 } else { 2 };
        (self.memory_bytes / divisor).clamp(1, self.options.window_bytes)
    }

    /// Whether a tenant of this group may get more. Those that hold nothing have a higher limit, so that the busy ones
    /// cannot starve them.
    fn has_memory(&mut self, MemoryGroup { class, holds_nothing }: MemoryGroup) -> bool {
        let held = self.refresh_indices().held_bytes;
        if !self.is_shared {
            return true;
        }

        let eighths = match class {
            Class::Current if holds_nothing => 4,
            Class::Behind | Class::Troubled if holds_nothing => 3,
            _ => 2,
        };
        if held[class as usize] >= self.memory_bytes / 8 * eighths {
            return false;
        }
        // Requests that hang change their class after they have got their memory, and cannot give it back.
        // So the total needs a limit too.
        if held.iter().sum::<usize>() >= 2 * self.memory_bytes {
            return false;
        }
        holds_nothing || self.has_slot(class.priority())
    }

    /// Whether the limit for concurrent requests allows another one.
    fn has_slot(&mut self, priority: Priority) -> bool {
        let limit = self.options.concurrency.max(CONCURRENCY_MIN);
        let [current, behind, troubled] = self.refresh_indices().in_flight;
        let working = current + behind;
        if !self.is_shared {
            return true;
        }
        match priority {
            Priority::Working => working < limit,
            Priority::Troubled => troubled < limit / 2 || troubled + working < limit,
        }
    }

    /// Whether the reader may continue. Unless it `is_late`, it waits for the tenants that work and are full.
    pub(super) fn can_read(&mut self, is_late: bool) -> bool {
        let all_have_room = self.refresh_indices().blocking == 0 && self.has_slot(Priority::Working);
        let may_leave_behind = is_late && self.is_shared;
        let with_highest_limit = MemoryGroup { class: Class::Current, holds_nothing: true };
        (all_have_room || may_leave_behind) && self.has_memory(with_highest_limit)
    }

    /// Whether a tenant gets the records that have just been read. If the reader `is_late`, it leaves more tenants
    /// behind, so that it reaches the new records of the others.
    pub(super) fn admits(&mut self, name: &str, is_late: bool) -> bool {
        self.refresh_indices();
        let Some(Entry { tenant, listing, .. }) = self.entries.get(name) else { return false };
        let Listing { class, held_bytes, .. } = *listing;
        if !self.is_shared {
            return true;
        }
        if tenant.behind.is_some() || !tenant.has_room() {
            return false;
        }
        let skips_memory_check = class == Class::Current && !is_late;
        skips_memory_check || self.has_memory(MemoryGroup { class, holds_nothing: held_bytes == 0 })
    }

    /// Returns the groups that may be given more.
    fn groups_with_memory(&mut self) -> Vec<MemoryGroup> {
        if self.refresh_indices().next_read.first().is_none() {
            return Vec::new();
        }
        let mut groups = Vec::new();
        for class in [Class::Current, Class::Behind, Class::Troubled] {
            for holds_nothing in [false, true] {
                let group = MemoryGroup { class, holds_nothing };
                if self.has_memory(group) {
                    groups.push(group);
                }
            }
        }
        groups
    }

    /// Returns the tenants of a group whose next read begins in `range`, in the order of those positions.
    fn readers_in(
        &self,
        group: MemoryGroup,
        range: &Range<u64>,
    ) -> impl DoubleEndedIterator<Item = (u64, &TenantName)> {
        let listed = self.indices.next_read.between((group, range.start), (group, range.end));
        listed.map(|((_, position), name)| (*position, name))
    }

    /// Returns the tenant for which the WAL is to be read again next. That is the one that is furthest behind and the
    /// one that is least behind in turns, so that tenants come to share their reads and a long backlog delays no short
    /// one.
    pub(super) fn next_to_catch_up(&mut self) -> Option<TenantName> {
        let groups = self.groups_with_memory().into_iter();
        let chosen = if self.is_turn_of_furthest {
            groups.filter_map(|group| self.readers_in(group, &ALL_POSITIONS).next()).min()
        } else {
            groups.filter_map(|group| self.readers_in(group, &ALL_POSITIONS).next_back()).max()
        };
        chosen.map(|(_, name)| name.clone())
    }

    /// Returns the tenants that can be given all their records from a position in `range` on, with that position.
    pub(super) fn begin_catch_up(&mut self, range: &Range<u64>) -> BTreeMap<TenantName, u64> {
        self.is_turn_of_furthest = !self.is_turn_of_furthest;
        let groups = self.groups_with_memory();
        let readers = groups.into_iter().flat_map(|group| self.readers_in(group, range));
        let sharing = readers.filter(|(_, name)| self.get(name).is_some_and(Tenant::can_share_read));
        sharing.map(|(position, name)| (name.clone(), position)).collect()
    }

    /// Returns the position that the cursor must not pass, because a tenant has not been given its records yet.
    pub(super) fn first_omitted(&mut self) -> Option<u64> {
        self.refresh_indices().first_omitted.first().map(|(position, _)| *position)
    }

    pub(super) fn next_to_encode(&mut self) -> Option<TenantName> {
        self.refresh_indices().encodable.first().map(|(_, name)| name.clone())
    }

    /// Whether any tenant has requests that wait for the backend to respond to others.
    pub(super) fn has_queue(&mut self) -> bool {
        self.refresh_indices().with_queue > 0
    }

    /// Whether the last request of any tenant was accepted.
    pub(super) fn any_works(&mut self) -> bool {
        self.refresh_indices().accepted_at.first().is_some()
    }

    pub(super) fn are_finished(&mut self) -> bool {
        self.refresh_indices().unfinished == 0
    }

    /// Whether the troubled tenants hold memory that others need: one of them that could not be retried otherwise, or
    /// those that work.
    pub(super) fn is_crowded(&mut self) -> bool {
        let held = self.refresh_indices().held_bytes[Class::Troubled as usize];
        let starved = MemoryGroup { class: Class::Troubled, holds_nothing: true };
        let is_awaited = self.readers_in(starved, &ALL_POSITIONS).next().is_some();
        // From three eighths on, `has_memory` refuses even a troubled tenant that holds nothing.
        let eighths = if is_awaited { 3 } else { 4 };
        held >= self.memory_bytes / 8 * eighths
    }

    /// Returns the troubled tenant that should give its memory back next, until they all are within their quarter.
    pub(super) fn next_to_evict(&mut self) -> Option<TenantName> {
        if self.refresh_indices().held_bytes[Class::Troubled as usize] < self.memory_bytes / 4 {
            return None;
        }
        self.indices.evictable.iter().next_back().map(|(_, name)| name.clone())
    }

    /// Notes that a tenant has given back what it can. It rests until `rests_until`, if that is given, or until its
    /// engine wants to retry.
    pub(super) fn evicted(&mut self, name: &TenantName, rests_until: Option<Instant>) {
        // This marks the tenant as changed.
        self.get_mut(name);
        let Some(entry) = self.entries.get_mut(name) else { return };
        entry.may_evict = false;
        if rests_until.is_some() {
            entry.tenant.rests_until = entry.retry_at.max(rests_until);
        }
    }

    /// Returns the next request of any tenant, in turns.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<(TenantName, Ticket<Push>)> {
        while let Some(name) = self.next_in_turn() {
            let entry = self.entries.get_mut(&name)?;
            entry.is_indexed = false;
            self.changed.push(name.clone());
            match entry.tenant.engine.next(now) {
                Next::Send(ticket) => {
                    self.turns += 1;
                    entry.turn = Some(self.turns);
                    entry.tenant.health.in_flight += 1;
                    entry.tenant.health.waiting_since.get_or_insert(now);
                    return Some((name, ticket));
                }
                Next::Wait(until) => {
                    entry.turn = None;
                    entry.retry_at = until;
                }
            }
        }
        None
    }

    /// Whether [`Tenants::next_request`] has a tenant to ask.
    pub(super) fn has_turn(&mut self) -> bool {
        self.next_in_turn().is_some()
    }

    /// Returns the tenant with the oldest turn that may send. Troubled tenants come after all others.
    fn next_in_turn(&mut self) -> Option<TenantName> {
        for priority in [Priority::Working, Priority::Troubled] {
            if self.has_slot(priority)
                && let Some((_, name)) = self.indices.turn.between((priority, 0), (priority, u64::MAX)).next()
            {
                return Some(name.clone());
            }
        }
        None
    }

    /// Returns the next time at which a tenant changes without a response.
    pub(super) fn wake_at(&mut self) -> Option<Instant> {
        self.refresh_indices().wake_at.first().map(|(at, _)| *at)
    }

    /// Ends the pauses that are over.
    pub(super) fn wake(&mut self, now: Instant) {
        while let Some((_, name)) = self.refresh_indices().wake_at.first().filter(|(at, _)| *at <= now).cloned() {
            let Some(tenant) = self.get_mut(&name) else { return };
            tenant.rests_until.take_if(|until| *until <= now);
            self.entries.entry(name).and_modify(|entry| entry.retry_at = None);
        }
    }

    /// Returns when the destination last accepted a request of a tenant other than `name` that still works.
    pub(super) fn other_accepted_at(&mut self, name: &str) -> Option<Instant> {
        self.refresh_indices().accepted_at.iter().rev().find(|(_, other)| **other != *name).map(|(at, _)| *at)
    }

    /// Whether the destination has accepted another tenant well after this one began to fail, and still does.
    pub(super) fn others_work(&mut self, name: &str) -> bool {
        let since = self.get(name).and_then(|tenant| tenant.health.failing_since);
        since.is_some_and(|since| self.other_accepted_at(name) > Some(since + SLOW_AFTER))
    }
}
