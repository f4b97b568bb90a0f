//! The requests that the engine holds, in the order in which they were pushed, and the groups of isolated sources.
//!
//! Invariant: a part of a request keeps the request's position, whichever group it moves to. The records of a stream
//! are therefore always in order.
//!
//! A source that fails or is throttled is *isolated*: its requests move to a group, so that others can overtake them.
//! Requests that share a *queue* are sent one after the other.

use crate::entry::Entry;
use crate::group::{GroupId, IsolatedGroup};
use crate::{Options, Request};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Instant;

/// No more requests are pushed while this many are held.
pub(crate) const REQUESTS_MAX: usize = 4_096;

/// The position of a request in the backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BacklogKey {
    /// The bytes that were pushed before the request that this one is a part of.
    pub(crate) offset: u64,
    /// The order among the parts. Parts with the same offset and place share no stream and may be sent concurrently.
    pub(crate) place: u64,
    /// Makes the key unique. [`Backlog::insert`] assigns it, starting at 1.
    id: u64,
}

#[derive(Debug)]
pub(crate) struct Backlog<R> {
    pub(crate) entries: BTreeMap<BacklogKey, Entry<R>>,
    pub(crate) groups: HashMap<GroupId, IsolatedGroup>,
    /// The union of the groups' queues. Requests in other queues need not be searched for isolated records.
    pub(crate) isolated_queues: HashSet<u64>,
    pushed_bytes: u64,
    next_id: u64,
    /// The size of the requests outside of groups. The requests in groups count as isolated.
    ordinary_bytes: usize,
    isolated_bytes: usize,
    isolated_requests: usize,
}

impl<R: Request> Backlog<R> {
    pub(crate) fn new() -> Backlog<R> {
        Backlog {
            entries: BTreeMap::new(),
            groups: HashMap::new(),
            isolated_queues: HashSet::new(),
            pushed_bytes: 0,
            next_id: 0,
            ordinary_bytes: 0,
            isolated_bytes: 0,
            isolated_requests: 0,
        }
    }

    pub(crate) fn push(&mut self, entry: Entry<R>) {
        let key = BacklogKey { offset: self.pushed_bytes, place: 0, id: 0 };
        // Even an empty request needs an offset of its own.
        self.pushed_bytes += entry.request.bytes().max(1) as u64;
        self.insert(key, entry);
    }

    /// Inserts an entry after the others at the offset and place of `at`.
    pub(crate) fn insert(&mut self, at: BacklogKey, entry: Entry<R>) {
        let bytes = entry.request.bytes();
        match entry.group.and_then(|id| self.groups.get_mut(&id)) {
            Some(group) => {
                group.requests += 1;
                group.bytes += bytes;
                self.isolated_requests += 1;
                self.isolated_bytes += bytes;
            }
            None => self.ordinary_bytes += bytes,
        }
        self.next_id += 1;
        self.entries.insert(BacklogKey { id: self.next_id, ..at }, entry);
    }

    pub(crate) fn remove(&mut self, key: BacklogKey) -> Option<Entry<R>> {
        let entry = self.entries.remove(&key)?;
        let bytes = entry.request.bytes();
        match entry.group.and_then(|id| self.groups.get_mut(&id)) {
            Some(group) => {
                group.requests -= 1;
                group.bytes -= bytes;
                self.isolated_requests -= 1;
                self.isolated_bytes -= bytes;
            }
            None => self.ordinary_bytes -= bytes,
        }
        Some(entry)
    }

    /// Whether any part of the request that was pushed at `offset` is held.
    pub(crate) fn holds(&self, offset: u64) -> bool {
        self.entries.range(BacklogKey { offset, place: 0, id: 0 }..).next().is_some_and(|(key, _)| key.offset == offset)
    }

    /// Assigns an entry that is not in the backlog to a group, which is created if necessary.
    pub(crate) fn isolate(&mut self, entry: &mut Entry<R>, id: GroupId, now: Instant) -> &mut IsolatedGroup {
        entry.group = Some(id);
        entry.isolated_at.get_or_insert(now);
        self.isolated_queues.extend(entry.request.queues());
        let group = self.groups.entry(id).or_insert_with(|| IsolatedGroup::new(now));
        group.queues.extend(entry.request.queues());
        group
    }

    /// Removes the groups that are no longer needed; `only` limits this to one group.
    pub(crate) fn prune(&mut self, only: Option<GroupId>, now: Instant) {
        let before = self.groups.len();
        match only {
            None => self.groups.retain(|id, group| group.prune(*id, now)),
            Some(id) => {
                if let Some(group) = self.groups.get_mut(&id)
                    && !group.prune(id, now)
                {
                    self.groups.remove(&id);
                }
            }
        }
        // Groups may outlive their requests, so their number needs a limit of its own.
        if self.groups.len() > REQUESTS_MAX * 4 {
            self.groups.retain(|_, group| group.requests > 0);
        }

        // Rebuilding the union reads every group, so it waits for a full pass. A stale queue only costs a search.
        if self.groups.len() < before && (only.is_none() || self.groups.is_empty()) {
            self.isolated_queues = self.groups.values().flat_map(|group| group.queues.iter().copied()).collect();
        }
    }

    pub(crate) fn has_capacity(&self, options: &Options) -> bool {
        self.ordinary_bytes < options.window_bytes
            && self.isolated_bytes < 2 * options.window_bytes
            && self.entries.len() < REQUESTS_MAX
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.ordinary_bytes + self.isolated_bytes
    }

    pub(crate) fn ordinary_bytes(&self) -> usize {
        self.ordinary_bytes
    }

    /// The number of requests outside of groups.
    pub(crate) fn ordinary_requests(&self) -> usize {
        self.entries.len() - self.isolated_requests
    }

    /// Whether an isolated request must be settled soon, because it would otherwise stop the other sources.
    pub(crate) fn is_overfull(&self, key: BacklogKey, group: &IsolatedGroup, options: &Options) -> bool {
        group.bytes >= options.window_bytes / 2
            || group.requests >= REQUESTS_MAX / 4
            || self.isolated_bytes >= options.window_bytes * 3 / 2
            || self.isolated_requests >= REQUESTS_MAX / 2
            || self.pushed_bytes - key.offset >= options.lead_bytes
    }
}
