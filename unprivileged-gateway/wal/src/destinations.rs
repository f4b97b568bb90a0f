//! Registers, renames and removes destinations.
//!
//! Everything here is synced before it returns, and written twice. `from: now|oldest` is applied at the first entry and never again; if
//! any of the state was unreadable, an unknown destination starts at the oldest frame, because it may not be unknown at all. A
//! destination is never removed for being idle.

use crate::commit::{AbortOnPanic, CommitFailed, Committer};
use crate::log::{Inner, Log, lock};
use crate::record::kind;
use crate::state::{self, Cursor, Destination, DestinationId, DestinationOp, From, OnRemove, RegisteredDestination};

/// The backlog dropped when a destination is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DroppedBacklog {
    /// Records that were waiting for it.
    pub items: u64,
    /// Their payload bytes.
    pub bytes: u64,
}

impl Log {
    /// Makes the list match the configuration, synced before it returns. Destinations that are no longer named stay registered, unless their last
    /// registration had `on_remove: discard`. Nothing is deleted before the first call.
    pub fn register(&self, wanted: &[Destination], now: u64) -> Result<(), CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut c = lock(&inner.committer);
        if c.dead.is_none() {
            inner.register_destination(&mut c, wanted, now);
            // A registration at "now" must not skip appended frames: both are written in one group.
        }
        let written = inner.commit_locked(&mut c, now);
        if written.is_ok() {
            c.ready = true;
        }
        written.map(|_| ())
    }

    /// Registers the destinations of another node whose frames are about to arrive, synced before it returns. Registered ones are unchanged; the
    /// others are kept like one that has left the configuration, until they are configured or an operator forgets them.
    pub fn adopt(&self, ids: &[DestinationId], now: u64) -> Result<(), CommitFailed> {
        let unknown = |id: &&DestinationId| lock(&self.0.registry).find(id).is_none();
        let Some(_) = ids.iter().find(unknown) else { return Ok(()) };
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut c = lock(&inner.committer);
        if let Some(why) = &c.dead {
            return Err(CommitFailed { log: inner.name.clone(), why: why.clone() });
        }
        for id in ids.iter().filter(unknown) {
            let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
            inner.add(
                &mut c,
                &Destination { kind: kind.into(), name: name.into(), ..Destination::default() },
                now,
                false,
            );
        }
        inner.commit_locked(&mut c, now).map(|_| ())
    }

    /// Removes a destination and drops its backlog. Does nothing for an unknown one.
    pub fn forget(&self, d: &DestinationId, now: u64) -> Result<DroppedBacklog, CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut c = lock(&inner.committer);
        if let Some(why) = &c.dead {
            return Err(CommitFailed { log: inner.name.clone(), why: why.clone() });
        }
        let uid = lock(&inner.registry).find(d).map(|r| r.uid);
        let Some(uid) = uid else { return Ok(DroppedBacklog::default()) };
        let forgotten = inner.delete_destination(&mut c, uid);
        inner.commit_locked(&mut c, now).map(|_| forgotten)
    }
}

impl Inner {
    fn register_destination(&self, c: &mut Committer, wanted: &[Destination], now: u64) {
        let ids: Vec<DestinationId> = wanted.iter().map(Destination::id).collect();
        for d in wanted {
            let known = lock(&self.registry).find(&d.id()).map(|r| (r.uid, r.on_remove));
            let old = d.was.as_ref().map(|was| DestinationId::new(&d.kind, was)).filter(|old| !ids.contains(old));
            let renamed = old.and_then(|old| lock(&self.registry).find(&old).map(|r| r.uid));
            match (known, renamed) {
                (Some((uid, on_remove)), _) => {
                    if on_remove != d.on_remove {
                        self.change(c, uid, d);
                    }
                }
                (None, Some(uid)) => self.change(c, uid, d),
                (None, None) => self.add(c, d, now, true),
            }
        }
        let mut gone = Vec::new();
        for r in lock(&self.registry).by_uid.values_mut() {
            r.configured = ids.contains(&r.id());
            if !r.configured && r.on_remove == OnRemove::Discard {
                gone.push(r.uid);
            }
        }
        for uid in gone {
            self.delete_destination(c, uid);
        }
    }

    fn add(&self, c: &mut Committer, d: &Destination, now: u64, configured: bool) {
        let cursor = if d.from == From::Oldest || c.oldest_for_all { self.oldest() } else { self.newest() };
        let new = RegisteredDestination {
            uid: (c.nonce)(),
            kind: d.kind.clone(),
            name: d.name.clone(),
            on_remove: d.on_remove,
            registered_at: now,
            cursor,
            synced: None,
            configured,
        };
        note(c, DestinationOp::Add, &new, (0, 0));
        lock(&self.registry).by_uid.insert(new.uid, new);
    }

    /// A new name, or another `on_remove`, with the current cursor.
    fn change(&self, c: &mut Committer, uid: u64, d: &Destination) {
        if let Some(r) = lock(&self.registry).by_uid.get_mut(&uid) {
            (r.kind, r.name, r.on_remove) = (d.kind.clone(), d.name.clone(), d.on_remove);
            note(c, DestinationOp::Change, r, (0, 0));
        }
    }

    fn delete_destination(&self, c: &mut Committer, uid: u64) -> DroppedBacklog {
        let mut registry = lock(&self.registry);
        let Some(r) = registry.by_uid.remove(&uid) else { return DroppedBacklog::default() };
        let waiting = lock(&self.shown).waiting(&r.cursor);
        note(c, DestinationOp::Delete, &r, (waiting.items, waiting.bytes));
        registry.leaving.push(r);
        DroppedBacklog { items: waiting.items, bytes: waiting.bytes }
    }

    fn oldest(&self) -> Cursor {
        let shown = lock(&self.shown);
        let newest = shown.totals;
        shown
            .segments
            .iter()
            .find(|s| s.upper > s.first_seq)
            .map_or(Cursor { seq: newest.next_seq, items: newest.items, bytes: newest.bytes, sent_upto: 0 }, |s| {
                Cursor { seq: s.first_seq, items: s.items_before, bytes: s.bytes_before, sent_upto: 0 }
            })
    }

    fn newest(&self) -> Cursor {
        let t = lock(&self.intake).totals;
        Cursor { seq: t.next_seq, items: t.items, bytes: t.bytes, sent_upto: 0 }
    }
}

/// Queues the record twice, so that one bad sector cannot lose a destination.
fn note(c: &mut Committer, op: DestinationOp, d: &RegisteredDestination, dropped: (u64, u64)) {
    let payload = state::destination_payload(op, d, dropped);
    c.state_records.push((kind::DESTINATION, payload.clone()));
    c.state_records.push((kind::DESTINATION, payload));
}
