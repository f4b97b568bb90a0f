//! Registers, renames and removes destinations.
//!
//! Every change is written twice, and synced before or together with the next frame. `from: now|oldest` applies only to
//! the first registration. If any of the state was unreadable, an unknown destination starts at the oldest frame,
//! because its registration may have been lost. A destination is never removed for being idle.
//!
//! The *ID* of a destination is `kind/name`. Its *UID* is a random number that stays the same through a rename.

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
    /// Fails for a *frozen* WAL, which is one that a later version has written.
    pub fn check_version(&self) -> Result<(), CommitFailed> {
        let committer = self.0.committer.lock();
        if committer.frozen { self.0.check_writable(&committer) } else { Ok(()) }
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
        let mut committer = inner.committer.lock();
        // A registration at "now" must not skip appended frames, so both are written in one group.
        let discarded = inner.match_configuration(&mut committer, wanted, now);
        let unsaved = inner.commit_locked(&mut committer, now).err();
        committer.destinations_registered = true;
        Ok(Registration { discarded, unsaved })
    }

    /// Adds destinations that are not configured here; the next commit writes them. Registered ones are unchanged. New
    /// ones are kept, like those removed from the configuration, until they are configured or an operator runs `wal
    /// forget`.
    pub fn inherit(&self, ids: &[DestinationId], now: u64) {
        let inner = &*self.0;
        let mut committer = inner.committer.lock();
        for id in ids.iter().filter(|id| self.cursor(id).is_none()) {
            let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
            let destination = Destination { kind: kind.into(), name: name.into(), ..Destination::default() };
            let configured = false;
            inner.add(&mut committer, &destination, now, configured);
        }
    }

    /// Registers a destination although it is registered already, as version 0.6.0 did after a failed read.
    #[cfg(feature = "testing")]
    pub fn register_duplicate(&self, destination: &Destination, now: u64) {
        let configured = true;
        self.0.add(&mut self.0.committer.lock(), destination, now, configured);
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
        let mut committer = inner.committer.lock();
        let new: Vec<_> = to.iter().filter(|destination| self.cursor(&destination.id()).is_none()).collect();
        let earliest = from.iter().filter_map(|id| self.cursor(id)).min_by_key(|cursor| cursor.seq);
        let Some(earliest) = earliest else { return };
        let mut existing = to.iter().filter_map(|destination| self.cursor(&destination.id()));
        let would_lose_backlog = new.is_empty() && existing.all(|cursor| cursor.seq > earliest.seq);
        if would_lose_backlog {
            return;
        }

        for destination in new {
            let configured = true;
            inner.add_at(&mut committer, destination, earliest, now, configured);
        }
        for uid in from.iter().filter_map(|id| self.registration(id)) {
            inner.delete_destination(&mut committer, uid);
        }
    }

    /// Removes a destination, drops its backlog and syncs the change. Does nothing for an unknown destination. After an
    /// error the destination is still registered.
    pub fn forget(&self, destination: &DestinationId, now: u64) -> Result<DroppedBacklog, CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut committer = inner.committer.lock();
        inner.check_writable(&committer)?;
        let uid = inner.registry.lock().find(destination).map(|registered| registered.uid);
        let Some(uid) = uid else { return Ok(DroppedBacklog::default()) };

        let queued = committer.state_records.len();
        let forgotten = inner.delete_destination(&mut committer, uid);
        if let Err(error) = inner.commit_locked(&mut committer, now) {
            // The removal was not written, so it is undone. It has moved the destination to the end of `leaving`.
            committer.state_records.truncate(queued);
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
    fn match_configuration(
        &self,
        committer: &mut Committer,
        wanted: &[Destination],
        now: u64,
    ) -> Vec<(DestinationId, DroppedBacklog)> {
        let wanted_ids: Vec<DestinationId> = wanted.iter().map(Destination::id).collect();
        for destination in wanted {
            self.update_or_add(committer, destination, &wanted_ids, now);
        }

        let mut discarded = Vec::new();
        for (id, uid) in self.mark_configured(&wanted_ids) {
            let backlog = self.delete_destination(committer, uid);
            discarded.push((id, backlog));
        }
        discarded
    }

    /// Updates the registration that has a destination's name, or else the one with its previous name, or adds one.
    fn update_or_add(
        &self,
        committer: &mut Committer,
        destination: &Destination,
        wanted_ids: &[DestinationId],
        now: u64,
    ) {
        let known =
            self.registry.lock().find(&destination.id()).map(|registered| (registered.uid, registered.on_remove));
        let renamed = self.uid_of_previous_name(destination, wanted_ids);
        if let Some((uid, on_remove)) = known {
            if on_remove != destination.on_remove {
                self.change(committer, uid, destination);
            }
        } else if let Some(uid) = renamed {
            self.change(committer, uid, destination);
        } else {
            let configured = true;
            self.add(committer, destination, now, configured);
        }
    }

    fn uid_of_previous_name(&self, destination: &Destination, wanted_ids: &[DestinationId]) -> Option<u64> {
        let previous = DestinationId::new(&destination.kind, destination.was.as_ref()?);
        // A previous name that is still configured belongs to another destination, so that is no rename.
        if wanted_ids.contains(&previous) {
            return None;
        }
        self.registry.lock().find(&previous).map(|registered| registered.uid)
    }

    /// Notes which destinations are configured. Returns the ID and UID of the others that have `on_remove: discard`.
    fn mark_configured(&self, wanted_ids: &[DestinationId]) -> Vec<(DestinationId, u64)> {
        let mut to_discard = Vec::new();
        for registered in self.registry.lock().by_uid.values_mut() {
            registered.configured = wanted_ids.contains(&registered.id());
            if !registered.configured && registered.on_remove == OnRemove::Discard {
                to_discard.push((registered.id(), registered.uid));
            }
        }
        to_discard
    }

    fn add(&self, committer: &mut Committer, destination: &Destination, now: u64, configured: bool) {
        let cursor = if destination.from == StartAt::Oldest || committer.start_unknown_at_oldest {
            self.oldest()
        } else {
            self.newest(committer)
        };
        self.add_at(committer, destination, cursor, now, configured);
    }

    fn add_at(&self, committer: &mut Committer, destination: &Destination, cursor: Cursor, now: u64, configured: bool) {
        let new = RegisteredDestination {
            uid: (committer.nonce)(),
            kind: destination.kind.clone(),
            name: destination.name.clone(),
            on_remove: destination.on_remove,
            registered_at: now,
            cursor,
            synced: None,
            configured,
        };
        queue_record(committer, DestinationOp::Add, &new, DroppedBacklog::default());
        self.registry.lock().by_uid.insert(new.uid, new);
    }

    /// Records a new name or `on_remove` setting, together with the current cursor.
    fn change(&self, committer: &mut Committer, uid: u64, destination: &Destination) {
        if let Some(registered) = self.registry.lock().by_uid.get_mut(&uid) {
            registered.kind = destination.kind.clone();
            registered.name = destination.name.clone();
            registered.on_remove = destination.on_remove;
            queue_record(committer, DestinationOp::Change, registered, DroppedBacklog::default());
        }
    }

    fn delete_destination(&self, committer: &mut Committer, uid: u64) -> DroppedBacklog {
        let mut registry = self.registry.lock();
        let Some(registered) = registry.by_uid.remove(&uid) else { return DroppedBacklog::default() };
        let waiting = self.visible.lock().waiting(&registered.cursor);
        let dropped = DroppedBacklog { items: waiting.items, bytes: waiting.bytes };
        queue_record(committer, DestinationOp::Delete, &registered, dropped);
        // Its cursor keeps segments from being deleted until the removal is synced.
        registry.leaving.push(registered);
        dropped
    }

    fn oldest(&self) -> Cursor {
        let visible = self.visible.lock();
        // This skips the segments without frames.
        let oldest = visible.segments.iter().find(|s| s.upper > s.first_seq);
        oldest.map_or(Cursor::at(visible.totals), |s| Cursor {
            seq: s.first_seq,
            items: s.items_before,
            bytes: s.bytes_before,
            sent_upto: 0,
        })
    }

    fn newest(&self, committer: &Committer) -> Cursor {
        // After a failed write, `reopen` may recover refused frames behind the synced ones.
        let totals =
            if committer.write_error.is_some() { self.visible.lock().totals } else { self.intake.lock().totals };
        Cursor::at(totals)
    }
}

/// Queues the record twice, so that one bad sector cannot lose a destination.
fn queue_record(
    committer: &mut Committer,
    op: DestinationOp,
    destination: &RegisteredDestination,
    dropped: DroppedBacklog,
) {
    let payload = state::destination_payload(op, destination, dropped);
    committer.state_records.push((kind::DESTINATION, payload.clone()));
    committer.state_records.push((kind::DESTINATION, payload));
}
