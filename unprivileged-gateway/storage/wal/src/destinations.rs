//! Registers, renames and removes destinations.
//!
//! Every change is written twice, and synced before or together with the next frame. `from: now|oldest` applies only to
//! the first registration. If any of the state was unreadable, an unknown destination starts at the oldest frame,
//! because its registration may have been lost. A destination is never removed for being idle.

use crate::commit::{AbortOnPanic, CommitFailed};
use crate::log::{Committer, Inner, Log};
use crate::record::kind;
use crate::state::{
    self, Cursor, Destination, DestinationId, DestinationOp, DroppedBacklog, OnRemove, RegisteredDestination, StartAt,
};

/// The result of [`Log::register`].
#[derive(Debug)]
pub struct Registration {
    /// The destinations that were removed because of `on_remove: discard`, with their backlogs.
    pub discarded: Vec<(DestinationId, DroppedBacklog)>,
    /// The error if the registration could not be written. It then applies in memory, and the intake is closed. The
    /// first commit after [`Log::reopen`] writes it.
    pub unsaved: Option<CommitFailed>,
}

impl Log {
    /// Fails for a WAL that a later version has written.
    pub fn check_version(&self) -> Result<(), CommitFailed> {
        let c = self.0.committer.lock();
        if c.frozen { self.0.check_writable(&c) } else { Ok(()) }
    }

    /// Makes the registered destinations match the configuration, and syncs them. A destination that is no longer
    /// configured stays registered, unless it was last registered with `on_remove: discard`. No segment is deleted
    /// before the first call.
    ///
    /// Fails only for a WAL that a later version has written.
    pub fn register(&self, wanted: &[Destination], now: u64) -> Result<Registration, CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        self.check_version()?;
        let mut c = inner.committer.lock();
        // A registration at "now" must not skip appended frames, so both are written in one group.
        let discarded = inner.register_destination(&mut c, wanted, now);
        let unsaved = inner.commit_locked(&mut c, now).err();
        c.ready = true;
        Ok(Registration { discarded, unsaved })
    }

    /// Adds destinations that are not configured here; the next commit writes them. Registered ones are unchanged. New
    /// ones are kept, like those removed from the configuration, until they are configured or an operator runs `wal
    /// forget`.
    pub fn inherit(&self, ids: &[DestinationId], now: u64) {
        let inner = &*self.0;
        let mut c = inner.committer.lock();
        for id in ids.iter().filter(|id| self.cursor(id).is_none()) {
            let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
            let destination = Destination { kind: kind.into(), name: name.into(), ..Destination::default() };
            inner.add(&mut c, &destination, now, false);
        }
    }

    /// Inherits the destinations of another node whose frames are about to arrive, and syncs them.
    pub fn adopt(&self, ids: &[DestinationId], now: u64) -> Result<(), CommitFailed> {
        if ids.iter().all(|id| self.cursor(id).is_some()) {
            return Ok(());
        }
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        inner.check_writable(&inner.committer.lock())?;
        self.inherit(ids, now);
        inner.commit_locked(&mut inner.committer.lock(), now).map(|_| ())
    }

    /// Replaces the destinations `from` with new ones, which start at the earliest of their cursors. The next commit
    /// writes the new ones before the removals, so that a crash loses no backlog. One of `to` that is registered
    /// already keeps its cursor. Does nothing if none of `from` is registered, or that would lose a backlog.
    pub fn reroute(&self, from: &[DestinationId], to: &[Destination], now: u64) {
        let inner = &*self.0;
        let mut c = inner.committer.lock();
        let new: Vec<_> = to.iter().filter(|destination| self.cursor(&destination.id()).is_none()).collect();
        let earliest = from.iter().filter_map(|id| self.cursor(id)).min_by_key(|cursor| cursor.seq);
        let Some(earliest) = earliest else { return };
        // Without a new destination, only one that has not passed `earliest` would keep the backlog.
        if new.is_empty() && to.iter().filter_map(|it| self.cursor(&it.id())).all(|cursor| cursor.seq > earliest.seq) {
            return;
        }

        for destination in new {
            inner.add_at(&mut c, destination, earliest, now, true);
        }
        for uid in from.iter().filter_map(|id| self.registration(id)) {
            inner.delete_destination(&mut c, uid);
        }
    }

    /// Removes a destination, drops its backlog and syncs the change. Does nothing for an unknown destination. After an
    /// error the destination is still registered.
    pub fn forget(&self, d: &DestinationId, now: u64) -> Result<DroppedBacklog, CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut c = inner.committer.lock();
        inner.check_writable(&c)?;
        let uid = inner.registry.lock().find(d).map(|r| r.uid);
        let Some(uid) = uid else { return Ok(DroppedBacklog::default()) };

        let queued = c.state_records.len();
        let forgotten = inner.delete_destination(&mut c, uid);
        if let Err(error) = inner.commit_locked(&mut c, now) {
            // The removal was not written, so it is undone.
            c.state_records.truncate(queued);
            let mut registry = inner.registry.lock();
            if let Some(restored) = registry.leaving.pop() {
                registry.by_uid.insert(restored.uid, restored);
            }
            return Err(error);
        }
        Ok(forgotten)
    }
}

impl Inner {
    /// Adds, renames and discards destinations in memory, and queues their records. Returns the discarded ones.
    fn register_destination(
        &self,
        c: &mut Committer,
        wanted: &[Destination],
        now: u64,
    ) -> Vec<(DestinationId, DroppedBacklog)> {
        let ids: Vec<DestinationId> = wanted.iter().map(Destination::id).collect();
        for d in wanted {
            let known = self.registry.lock().find(&d.id()).map(|r| (r.uid, r.on_remove));
            // A previous name that is still configured belongs to another destination, so that is no rename.
            let old = d.was.as_ref().map(|was| DestinationId::new(&d.kind, was)).filter(|old| !ids.contains(old));
            let renamed = old.and_then(|old| self.registry.lock().find(&old).map(|r| r.uid));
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

        let mut discarded = Vec::new();
        for r in self.registry.lock().by_uid.values_mut() {
            r.configured = ids.contains(&r.id());
            if !r.configured && r.on_remove == OnRemove::Discard {
                discarded.push((r.id(), r.uid));
            }
        }
        discarded.into_iter().map(|(id, uid)| (id, self.delete_destination(c, uid))).collect()
    }

    fn add(&self, c: &mut Committer, d: &Destination, now: u64, configured: bool) {
        let cursor =
            if d.from == StartAt::Oldest || c.start_unknown_at_oldest { self.oldest() } else { self.newest(c) };
        self.add_at(c, d, cursor, now, configured);
    }

    fn add_at(&self, c: &mut Committer, d: &Destination, cursor: Cursor, now: u64, configured: bool) {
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
        queue_record(c, DestinationOp::Add, &new, DroppedBacklog::default());
        self.registry.lock().by_uid.insert(new.uid, new);
    }

    /// Records a new name or `on_remove` setting, together with the current cursor.
    fn change(&self, c: &mut Committer, uid: u64, d: &Destination) {
        if let Some(r) = self.registry.lock().by_uid.get_mut(&uid) {
            r.kind = d.kind.clone();
            r.name = d.name.clone();
            r.on_remove = d.on_remove;
            queue_record(c, DestinationOp::Change, r, DroppedBacklog::default());
        }
    }

    fn delete_destination(&self, c: &mut Committer, uid: u64) -> DroppedBacklog {
        let mut registry = self.registry.lock();
        let Some(r) = registry.by_uid.remove(&uid) else { return DroppedBacklog::default() };
        let waiting = self.visible.lock().waiting(&r.cursor);
        let dropped = DroppedBacklog { items: waiting.items, bytes: waiting.bytes };
        queue_record(c, DestinationOp::Delete, &r, dropped);
        registry.leaving.push(r);
        dropped
    }

    fn oldest(&self) -> Cursor {
        let visible = self.visible.lock();
        let oldest = visible.segments.iter().find(|s| s.upper > s.first_seq);
        oldest.map_or(Cursor::at(visible.totals), |s| Cursor {
            seq: s.first_seq,
            items: s.items_before,
            bytes: s.bytes_before,
            sent_upto: 0,
        })
    }

    fn newest(&self, c: &Committer) -> Cursor {
        // After a failed write, `reopen` may recover refused frames behind the synced ones.
        let totals = if c.write_error.is_some() { self.visible.lock().totals } else { self.intake.lock().totals };
        Cursor::at(totals)
    }
}

/// Queues the record twice, so that one bad sector cannot lose a destination.
fn queue_record(c: &mut Committer, op: DestinationOp, d: &RegisteredDestination, dropped: DroppedBacklog) {
    let payload = state::destination_payload(op, d, dropped);
    c.state_records.push((kind::DESTINATION, payload.clone()));
    c.state_records.push((kind::DESTINATION, payload));
}
