//! Finds the followed files that have vanished. It reads what a rotation has made of them, or else records a loss.
//!
//! A followed file ([`crate::pod_log::followed`]) is *absent* if no open or closed file has its content. It has
//! *vanished* if no unread file can be its continuation either. What was written to it after the last read is unknown,
//! so that counts as a loss, although its size may be zero.
//!
//! Limitations: a file that appears and vanishes before the probe has opened it is not noticed. Neither is text that is
//! written to an idle file just before its truncation. The probe's own pod is not followed, because every roll-out
//! deletes it while no probe runs.

use super::{Inode, OpenFiles};
use crate::pod_log::followed::{Absence, FollowedFile, Truncation};
use crate::pod_log::identity::Id;
use crate::pod_log::log_root::Listing;
use crate::pod_log::names::{Name, directory_of, file_name, is_within, join, pod_name};
use crate::pod_log::now::Now;
use crate::pod_log::tailed::TailedFile;
use ipc::LossCause;
use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;

/// A rotation may take this long to give the content its new name.
const ROTATING_MS: u64 = 3_000;
/// How long a report waits for open files that cannot be identified yet.
const UNRESOLVED_WAIT_MS: u64 = 60_000;
/// A file that has changed this shortly before its truncation may have got further text since.
const WRITTEN_LATELY_MS: u64 = 2_000;
/// The maximum number of rotated files that are read in place of one that is absent.
const ROTATED_MAX: usize = 64;

impl OpenFiles {
    pub(super) fn follow(&mut self, inode: Inode, key: Id) {
        let Some(file) = self.open.get(&inode) else { return };
        let place = &self.places[file.place];
        if !place.is_pods() || pod_name(&file.path) != Some(&self.own_pod) {
            self.positions.followed.insert(key, &place.absolute(&file.path), file.modified);
        }
    }

    /// Returns what is known of the end of a file, in case the next poll finds it truncated.
    pub(super) fn truncation_of(file: &TailedFile, previous_round_at: u64, now: Now) -> Truncation {
        // The clock of a file server may be behind ours.
        let since_poll_ms = if file.has_changed { now.mono.saturating_sub(file.changed_at) } else { u64::MAX };
        // A probe that was stalled cannot have seen the changes since its previous round.
        let unwatched_ms = now.mono.saturating_sub(previous_round_at);
        let has_changed_lately = since_poll_ms.min(now.age_ms(file.modified)) < WRITTEN_LATELY_MS + unwatched_ms;
        match file.unread() {
            0 if !has_changed_lately => Truncation::WhileIdle,
            unread => Truncation::WhileWritten(unread),
        }
    }

    /// Records that an open file is closed although it has `bytes` of unread text, and cannot be opened again.
    pub(super) fn lose(&mut self, inode: Inode, cause: LossCause, bytes: u64, now: Now) {
        let Some(file) = self.open.get(&inode) else { return };
        let path = self.places[file.place].absolute(&file.path);
        self.positions.followed.add_loss(cause, &path, bytes, now.wall_s(), now.wall_s());
        self.unfollow(inode);
    }

    pub(super) fn unfollow(&mut self, inode: Inode) {
        if let Some(stream) = self.open.get(&inode).and_then(|file| file.stream.as_ref()) {
            self.positions.followed.remove(&stream.key);
        }
    }

    /// Stops following the deleted files whose text is durable, which stay open for a while. Call it at a stop.
    pub(in crate::pod_log) fn unfollow_deleted(&mut self, now: Now) {
        for file in self.open.values_mut().filter(|file| file.gone_since.is_some()) {
            if file.poll(now.mono).is_ok()
                && file.is_deleted()
                && let Some(stream) = &file.stream
                && self.positions.current(&stream.key).is_some_and(|position| position.end >= file.size())
            {
                self.positions.followed.remove(&stream.key);
            }
        }
    }

    /// Call it directly after a scan, and before the queued files are opened.
    pub(in crate::pod_log) fn look_for_vanished(&mut self, now: Now) {
        let unidentified = self.open.values().filter(|file| file.stream.is_none());
        let locations: HashSet<Id> = unidentified.map(|file| file.location.id(b"")).collect();
        let is_absent = |key: &Id| self.holder(key).is_none() && !locations.contains(key);
        let keys = self.positions.followed.iter().map(|(key, _)| *key);
        // The end of a file that was read completely only has to become durable.
        let absent: Vec<Id> = keys.filter(|key| is_absent(key) && !self.is_sent_to_its_end(key)).collect();

        let last_seen_s = self.last_look_s.replace(now.wall_s()).unwrap_or(self.positions.saved_before_s);
        for key in absent {
            let Some(file) = self.positions.followed.get_mut(&key) else { continue };
            let absence = Absence { noticed_at: now.mono, last_seen_s, has_looked_for_rotated: false };
            let absence = *file.absence.get_or_insert(absence);
            let file = file.clone();
            self.examine_absent(key, &file, absence, now);
        }
    }

    fn is_sent_to_its_end(&self, key: &Id) -> bool {
        self.positions.current(key).is_some_and(|position| self.unacked.is_ending(position))
    }

    fn examine_absent(&mut self, key: Id, file: &FollowedFile, absence: Absence, now: Now) {
        let Some(name) = self.wanted_name(file) else { return self.positions.followed.remove(&key) };
        let absent_ms = now.mono - absence.noticed_at;
        if self.may_be_unopened(&name) {
            return self.positions.followed.set_absence(&key, Absence { noticed_at: now.mono, ..absence });
        }
        if absent_ms < UNRESOLVED_WAIT_MS && self.may_be_unresolved(&name) {
            return;
        }

        if !absence.has_looked_for_rotated {
            let absence = Absence { noticed_at: now.mono, has_looked_for_rotated: true, ..absence };
            self.positions.followed.set_absence(&key, absence);
            return self.queue_rotated(&name, file.modified);
        }
        if absent_ms < ROTATING_MS {
            return;
        }

        self.positions.followed.remove(&key);
        if let Some((cause, bytes)) = self.loss_of(&key, file, &name) {
            tracing::warn!(path = ?file.path(), bytes, "a log file has vanished, and may have had unread text");
            self.positions.followed.add_loss(cause, file.path(), bytes, absence.last_seen_s, now.wall_s());
        }
    }

    /// Returns the file's root and path, unless the settings no longer ask for it or for the file that it stems from.
    fn wanted_name(&self, file: &FollowedFile) -> Option<Name> {
        for (index, place) in self.places.iter().enumerate() {
            let Some(path) = place.strip_root(file.path()).map(|path| path.as_os_str().as_bytes()) else { continue };
            let (listing, name) = (Listing::new(place, directory_of(path)), file_name(path));
            if listing.wants(name).file || listing.before_rotation(name).is_some() {
                return Some((index, path.to_vec()));
            }
        }
        None
    }

    /// Whether a rotation could have moved the file `name` to `other`. Only a plain file can change its directory.
    fn is_near(&self, (index, path): &Name, other_index: usize, other: &[u8]) -> bool {
        other_index == *index && (self.places[*index].is_plain() || directory_of(other) == directory_of(path))
    }

    /// Whether a file that is not open could have the content of an absent one.
    fn may_be_unopened(&self, name @ (index, path): &Name) -> bool {
        self.places[*index].root.is_none()
            || self.refusals.keys().any(|((other, refused), _)| other == index && is_within(path, refused))
            || self.queued.iter().any(|found| self.is_near(name, found.place, &found.path))
    }

    /// Whether an open file that is not identified yet could have it. Of a container's files, only the first can.
    fn may_be_unresolved(&self, name: &Name) -> bool {
        self.unresolved.keys().any(|inode| {
            let Some(file) = self.open.get(inode) else { return false };
            let is_next = !self.is_of_container(file) || self.earlier(*inode, file).next().is_none();
            is_next && self.is_near(name, file.place, &file.path)
        })
    }

    /// Queues the files that rotations have made of a plain file since it was `modified`, if no pattern matches them.
    fn queue_rotated(&mut self, (index, path): &Name, modified: i64) {
        let (place, directory) = (&self.places[*index], directory_of(path));
        let Some(root) = place.root.as_ref().filter(|_| place.is_plain()) else { return };
        let listing = Listing::new(place, directory);
        let original = listing.before_rotation(file_name(path)).unwrap_or(file_name(path));

        let mut rotated = Vec::new();
        // The next scan reports a directory that cannot be listed.
        let _ = root.list(directory, |name, _| {
            let is_unmatched = !listing.wants(name).file && !listing.excludes(name);
            if rotated.len() < ROTATED_MAX
                && is_unmatched
                && listing.before_rotation(name) == Some(original)
                && let Ok(Some(found)) = place.find(*index, &join(directory, name))
                && found.modified >= modified.into()
                && !self.open.contains_key(&found.location.inode())
            {
                rotated.push(found);
            }
        });
        rotated.sort_by_key(|found| found.modified);
        self.queued.extend(rotated);
    }

    /// Returns the cause and the known size of a vanished file's loss, or `None` if it had no more text.
    fn loss_of(&self, key: &Id, file: &FollowedFile, (index, path): &Name) -> Option<(LossCause, u64)> {
        // What was sent stays in the outbox until it is durable.
        let position = self.positions.current(key);
        let unsent = position.map_or(0, |position| position.highest_read.saturating_sub(position.sent_end));
        let last_path = position.map_or(path, |position| &position.path);
        let place = &self.places[*index];
        let was_rotated = Listing::new(place, directory_of(last_path)).before_rotation(file_name(last_path)).is_some();

        match file.truncation {
            Some(Truncation::WhileWritten(unread)) => Some((LossCause::Truncated, unread.max(unsent))),
            Some(Truncation::WhileIdle) if unsent == 0 => None,
            // A plain file stays open after its rotation, although its program writes elsewhere.
            None if unsent == 0 && was_rotated && place.is_plain() => None,
            Some(Truncation::WhileIdle) | None => Some((LossCause::Vanished, unsent)),
        }
    }
}
