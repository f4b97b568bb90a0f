//! Decides where to start reading a file: at its own position, at the position of its original if it is a copy, or at
//! its beginning.
//!
//! A position applies if the first line and the tail before the position are unchanged ([`crate::pod_log::identity`]).
//! Two programs may write identical bytes, so using another file's position also requires evidence of rotation: the
//! file is compressed, is named after the other or has replaced it, or the other was just truncated. If in doubt, the
//! file is read again, because duplicate lines are better than lost ones.
//!
//! To *resolve* a file is to make this decision. A *position* records how far some content has been read, and its
//! *holder* is the file that has this content now. The *tail* at an offset is a hash of the bytes just before it. A
//! [`Survey`] has the size of a file, and its tails at the offsets that were asked for.
//!
//! A position has three offsets: `end` is acknowledged, `sent_end` is where sending continues, and `highest_read` is
//! where its tail was taken. It *fits* a file that has the same tail there. To *release* a file is to close it.
//! A position is `ended` if its file was read completely and is not expected to grow. It has `is_copy` if the bytes
//! were sent as part of another file, and then fits only a file of exactly that size.
//!
//! A position is stored under one of a file's [`Keys`]. The gateway knows the content by an `id` and a `generation`,
//! and discards bytes at offsets that it already has, so new content must never reuse that pair. A position that moves
//! to another key therefore leaves a *tombstone* with its generation. `positions.get` returns tombstones too, and
//! `positions.current` does not.
//!
//! For example, logrotate copies `app.log` to `app.log.1` and truncates it. The position of `app.log` is *retired* to a
//! spare key, and the file starts again with a new one. `app.log.1` has no position of its own, but fits the retired
//! one and is named after its file, so it takes that position over and only its unread end is sent.

use super::rest::LINE_QUIET_MS;
use super::skip::{Extent, Skip};
use super::{Inode, OpenFiles};
use crate::fingerprint::tail_hash;
use crate::gzip::{OFFSETS_MAX, Survey};
use crate::pod_log::content::has_cr_line_ends;
use crate::pod_log::identity::{Head, Id, id_of};
use crate::pod_log::names::{container_log, is_named_after};
use crate::pod_log::now::Now;
use crate::pod_log::positions::FilePosition;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::sink::LogSink;
use crate::pod_log::tailed::{CHUNK_BYTES, TailedFile};
use crate::pod_log::watch::Writer;
use std::io::{self, ErrorKind};

/// The delay before a waiting file is checked again.
const RETRY_MS: u64 = 200;
/// How long to wait for a possible copy to be completed and for its original to be truncated.
const SETTLE_MS: u64 = 1_000;
/// How long a growing file may count as a copy in progress, if it is not named after its original.
const COPYING_MS: u64 = 10_000;
/// A damaged compressed file that was modified within this time may still be being written.
const COMPRESSING_MS: u64 = 5_000;
/// How long a growing file must stay without a line feed before its carriage returns count as line ends.
const CR_WAIT_MS: u64 = 10_000;
/// How long after a truncation a copy is expected under any name, and under a rotated name.
const TRUNCATED_ANY_NAME_S: u64 = 10;
const TRUNCATED_S: u64 = 600;
/// The maximum numbers of positions with the same first line that are considered and compared. Each compared position
/// needs two survey offsets, as does each of the file's own three keys. A [`Skip`] needs one.
const ALIKE_MAX: usize = 1_024;
const CANDIDATES_MAX: usize = OFFSETS_MAX / 2 - 4;

/// The keys under which a file's position may be stored.
struct Keys {
    /// The hash of the file's set name or container path, and its first line.
    content: Id,
    /// The hash of the file's location and its first line.
    location_and_line: Id,
    /// The hash of the location alone, used if the first line was incomplete when the file was read.
    location_only: Id,
    /// Whether no other file can have this first line, in which case `content` is the key.
    is_unique: bool,
}

enum Verdict {
    /// No part of the file has been read.
    New,
    /// The file continues the content of this position.
    Continues(Id),
    /// The whole content was already read from another file.
    Duplicate,
    Wait,
}

/// What has become of the file of a position with which a possible copy is compared.
enum Original<'a> {
    Open(&'a TailedFile),
    /// It is closed, or was itself a copy. Its position cannot be taken over.
    ClosedOrCopy,
    /// It is gone or was rewritten.
    Gone,
}

/// The result of comparing a possible copy with an original that is open.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    /// The original is deleted or is an archive, so it is closed once it has been read.
    OriginalEnds,
    /// The original has new content, and its position has yet to be retired.
    OriginalRewritten,
    /// The file ends with the bytes that the original has at the same offset.
    Prefix,
    Distinct,
}

impl Comparison {
    fn of(file: &TailedFile, original: &TailedFile, survey: &Survey) -> Comparison {
        if original.is_deleted() || original.compressed.is_some() {
            return Comparison::OriginalEnds;
        }

        // The tail is read first, so that a truncation which has changed it is noticed below.
        let is_prefix = original.tail_at(survey.size).is_ok_and(|tail| survey.tails.get(&survey.size) == Some(&tail));
        if original.is_rewritten().unwrap_or(false) {
            return Comparison::OriginalRewritten;
        }
        // With the same path, the original was renamed and this is its successor.
        if is_prefix && original.path != file.path { Comparison::Prefix } else { Comparison::Distinct }
    }
}

/// What has been found out about a file, from which its position is chosen.
struct Findings {
    head: Head,
    keys: Keys,
    /// Those of `keys` that have a position.
    own: Vec<Id>,
    /// The keys of the positions of other files, of which this one may be a copy.
    others: Vec<Id>,
    /// What `--start-at` or `--max-age` skips if the file is new.
    skip: Option<Skip>,
    survey: Survey,
}

impl OpenFiles {
    /// Resolves all files that are due. Returns whether any was announced or closed.
    pub(super) fn resolve_all(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        let mut due: Vec<(u64, Inode)> = Vec::new();
        for (inode, _) in self.unresolved.iter().filter(|(_, retry_at)| **retry_at <= now.mono) {
            let Some(file) = self.open.get(inode) else { continue };
            // A container's file is blocked until its earlier files are closed, and a scan has confirmed their order.
            let must_wait = self.is_of_container(file) && self.is_blocked(*inode, file);
            if !must_wait {
                due.push((file.order, *inode));
            }
        }
        due.sort_unstable();

        let before = self.unresolved.len();
        for (_, inode) in due {
            match self.resolve(inode, sink, now) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    self.stalled.insert(inode);
                    continue;
                }
                Err(e) => self.unreadable(inode, &e, sink, now),
                // A file that needs no reading has been closed.
                Ok(()) if !self.open.contains_key(&inode) => _ = self.failing.remove(&inode),
                Ok(()) => {}
            }
            // The file is still unresolved if it has to wait, or if its file system fails or does not respond.
            if let Some(at) = self.unresolved.get_mut(&inode) {
                *at = now.mono + RETRY_MS;
            }
        }
        self.unresolved.len() < before
    }

    /// Announces a file or closes it; if it has to wait, it stays unresolved.
    fn resolve(&mut self, inode: Inode, sink: &dyn LogSink, now: Now) -> io::Result<()> {
        let Some(findings) = self.examine(inode, now)? else { return Ok(()) };
        let Some(key) = self.choose_position(inode, &findings, now) else { return Ok(()) };

        // The size that the first scan has noted for `--start-at` must not apply to later content of the file.
        self.positions.first_sizes.remove(&findings.keys.location_only);
        self.begin(inode, key, findings, sink, now);
        Ok(())
    }

    /// Reads what identifies a file. Returns `None` if it has to wait, or was closed since it needs no reading.
    fn examine(&mut self, inode: Inode, now: Now) -> io::Result<Option<Findings>> {
        let Some(mut head) = self.read_head(inode, now)? else { return Ok(None) };
        let file = &self.open[&inode];
        let keys = self.keys(file, &head);
        let own = self.own_positions(&keys);
        if let Some(key) = own.iter().find(|key| self.was_read_whole(file, key)) {
            self.release(inode, Some(*key), now);
            return Ok(None);
        }

        let others = self.candidates(file, &keys, now);
        let skip = self.skip(file, &head, now)?;
        if let Some(Skip { extent: Extent::WholeArchive, reason }) = skip
            && own.is_empty()
            && others.is_empty()
        {
            // Nothing was read that this archive could continue, so it need not be decompressed.
            *self.dropped.entry(reason).or_default() += file.len;
            self.release(inode, None, now);
            return Ok(None);
        }

        let offsets = self.offsets_to_survey(&own, &others, skip);
        let Some(file) = self.open.get_mut(&inode) else { return Ok(None) };
        let survey = file.survey(&offsets)?;
        if survey.is_damaged && quiet_ms(file, now) < COMPRESSING_MS {
            return Ok(None);
        }
        let are_line_ends_known = self.decide_line_ends(inode, &mut head, now)?;
        if !are_line_ends_known {
            return Ok(None);
        }
        Ok(Some(Findings { head, keys, own, others, skip, survey }))
    }

    /// Returns the key of the position at which to continue, which may be a new one, or `None` if the file has to wait.
    fn choose_position(&mut self, inode: Inode, findings: &Findings, now: Now) -> Option<Id> {
        let Findings { head, keys, own, others, survey, .. } = findings;
        if let Some(key) = own.iter().find(|key| self.positions.get(key).is_some_and(|known| known.fits(survey))) {
            return Some(*key);
        }

        // The file is new or was rewritten, so the positions of its location describe earlier content. The one under
        // `keys.content` is not tied to that location, so the file may still turn out to be a copy of it.
        for key in own.iter().filter(|key| **key != keys.content) {
            self.retire(*key, None);
        }

        let (key, fresh) = self.fresh_position(keys, head);
        match self.compare(&self.open[&inode], keys, others, survey, now) {
            Verdict::Wait => return None,
            Verdict::Continues(other) => self.transfer(other, key),
            Verdict::Duplicate => {
                let end = survey.size;
                let copy = FilePosition { end, sent_end: end, highest_read: end, ended: true, is_copy: true, ..fresh };
                self.positions.put(key, copy);
            }
            Verdict::New => {
                if let Err(error) = self.store_new(key, FilePosition { seen: now.wall_s(), ..fresh }) {
                    tracing::error!(%error, "failed to save the read positions; postponing a rewritten log file");
                    self.positions.take(&key);
                    self.note_waiting(inode, Refusal::Unsaved, now);
                    return None;
                }
                self.prepare_new(inode, key, findings);
            }
        }
        Some(key)
    }

    /// Returns those of a file's keys that have a position which no open file holds.
    fn own_positions(&self, keys: &Keys) -> Vec<Id> {
        let all: &[Id] = if keys.is_unique {
            &[keys.location_and_line, keys.location_only, keys.content]
        } else {
            &[keys.location_and_line, keys.location_only]
        };
        all.iter().copied().filter(|key| self.positions.current(key).is_some() && !self.has_open_holder(key)).collect()
    }

    fn has_open_holder(&self, key: &Id) -> bool {
        self.holder(key).is_some_and(|holder| self.open.contains_key(&holder))
    }

    /// Returns the offsets whose tails are needed to compare a file with these positions, and to continue reading.
    fn offsets_to_survey(&self, own: &[Id], others: &[Id], skip: Option<Skip>) -> Vec<u64> {
        let keys = own.iter().chain(others.iter().filter(|key| !self.has_open_holder(key)));
        let positions = keys.filter_map(|key| self.positions.get(key));
        let mut offsets: Vec<u64> = positions.flat_map(|position| [position.highest_read, position.sent_end]).collect();
        if let Some(Skip { extent: Extent::Before(end), .. }) = skip {
            offsets.push(end);
        }
        offsets
    }

    /// Returns the head of a file, or `None` if the file cannot be identified yet.
    fn read_head(&mut self, inode: Inode, now: Now) -> io::Result<Option<Head>> {
        let Some(file) = self.open.get_mut(&inode) else { return Ok(None) };
        file.poll(now.mono)?;
        let is_compressed = file.compressed.is_some();
        // An archive from the time of a release without gzip support has no position, and is taken as already read.
        if is_compressed && self.positions.predates_gzip(&file.path, file.modified) {
            self.release(inode, None, now);
            return Ok(None);
        }
        // The kubelet renames a finished archive into place, but logrotate writes it in place.
        if is_compressed && !self.places[file.place].has_containers() && quiet_ms(file, now) < SETTLE_MS {
            return Ok(None);
        }

        let head = file.head(|key| self.positions.current(key).is_some())?;
        // Any other file of a container gets its position at once.
        if !is_compressed && (head.line.is_empty() || self.places[file.place].is_plain()) {
            let location = file.location.id(b"");
            self.follow(inode, location);
        }
        let Some(file) = self.open.get_mut(&inode) else { return Ok(None) };
        // An empty file needs no retries. The poll that sees it grow makes it unresolved again.
        if head.line.is_empty() && !is_compressed {
            self.unresolved.remove(&inode);
            return Ok(None);
        }
        if head.is_binary && self.places[file.place].is_plain() {
            let name = (file.place, file.path.clone());
            self.positions.first_sizes.remove(&file.location.id(b""));
            let bytes = file.len;
            self.refuse(name, Refusal::Binary, bytes, now);
            self.release(inode, None, now);
            return Ok(None);
        }

        file.new_since.get_or_insert(now.mono);
        let may_have_lines = head.is_complete() || head.line.contains(&b'\r');
        // An unfinished first line is used only once the writer is no longer expected to continue it.
        if may_have_lines || self.can_flush(&self.open[&inode], now) { Ok(Some(head)) } else { Ok(None) }
    }

    /// Decides whether carriage returns end the lines of a file. Returns `false` if the file has to wait.
    fn decide_line_ends(&mut self, inode: Inode, head: &mut Head, now: Now) -> io::Result<bool> {
        let Some(file) = self.open.get_mut(&inode) else { return Ok(false) };
        let may_lack_line_feeds = head.utf16.is_some() || !head.line.ends_with(b"\n");
        if self.places[file.place].is_plain() && may_lack_line_feeds {
            let sample = file.sample()?;
            head.has_cr_line_ends = has_cr_line_ends(head.utf16, &sample, file.writer == Writer::Open);
            if head.has_cr_line_ends {
                // A line feed may still follow and show that this is a progress bar.
                let is_settled = quiet_ms(file, now) >= LINE_QUIET_MS || known_for_ms(file, now) >= CR_WAIT_MS;
                return Ok(is_settled || sample.len() == CHUNK_BYTES || file.compressed.is_some());
            }
        }
        Ok(head.is_complete() || self.can_flush(&self.open[&inode], now))
    }

    /// Updates the content hash of a position whose first line has grown, so that copies of the file are recognised.
    pub(super) fn update_content(&mut self, inode: Inode) {
        let has_grown = self.open.get_mut(&inode).is_some_and(TailedFile::complete_head);
        if has_grown
            && let Some(file) = self.open.get(&inode)
            && let Some(stream) = &file.stream
            && let Some(position) = self.positions.current(&stream.key).cloned()
        {
            let content = Some(self.keys(file, &stream.head).content);
            self.positions.put(stream.key, FilePosition { content, ..position });
        }
    }

    /// Completes the position of a file of which nothing was read yet.
    fn prepare_new(&mut self, inode: Inode, key: Id, findings: &Findings) {
        let Findings { keys, survey, .. } = findings;
        if let Some(Skip { extent, reason }) = findings.skip
            && extent != Extent::Before(0)
        {
            let end = match extent {
                Extent::Before(end) => end,
                Extent::WholeArchive => survey.size,
            };
            *self.dropped.entry(reason).or_default() += end;
            self.positions.change(&key, |position| {
                position.skipped(end);
                position.end = end;
                position.highest_read = end;
                position.ended = extent == Extent::WholeArchive;
            });
        }
        if !keys.is_unique {
            // An archive of this file gets its ID only from the saved position, so a kill before the next save would
            // deliver the lines twice. The tail at the present end tells the archive from files that only begin alike.
            self.positions.change(&key, |position| position.highest_read = survey.size);
            self.unsaved.insert(inode);
            self.needs_save = true;
        }
    }

    fn keys(&self, file: &TailedFile, head: &Head) -> Keys {
        let set = match self.places[file.place].set() {
            Some(name) if !self.is_of_container(file) => name.as_bytes(),
            _ => container_log(&file.path),
        };
        Keys {
            content: id_of(&[set, b"\0", &head.line]),
            location_and_line: file.location.id(&head.line),
            location_only: file.location.id(b""),
            is_unique: self.is_of_container(file) && head.has_timestamp() && head.is_complete(),
        }
    }

    /// Returns whether a compressed file was fully read before it was compressed, which is usual after a rotation.
    fn was_read_whole(&self, file: &TailedFile, key: &Id) -> bool {
        if file.compressed.is_none() {
            return false;
        }
        let Some(position) = self.positions.get(key) else { return false };
        (position.ended || self.unacked.is_ending(position)) && file.states_size(position.sent_end)
    }

    /// Returns the positions of other files with the same first line, beginning with those that show evidence of
    /// rotation.
    fn candidates(&self, file: &TailedFile, keys: &Keys, now: Now) -> Vec<Id> {
        let alike = self.positions.with_content(&keys.content).take(ALIKE_MAX);
        let others = alike.filter(|(key, _)| ![keys.location_and_line, keys.location_only].contains(key));
        let (related, unrelated): (Vec<_>, Vec<_>) = others.partition(|(_, other)| is_related(file, other, now));
        // An open file may still be truncated.
        let open = unrelated.into_iter().filter(|(key, _)| self.has_open_holder(key));
        related.into_iter().chain(open).map(|(key, _)| key).take(CANDIDATES_MAX).collect()
    }

    /// Returns the key for a file that has no position, and a position at its beginning with an unused generation.
    fn fresh_position(&self, keys: &Keys, head: &Head) -> (Id, FilePosition) {
        let (key, id) = if keys.is_unique && self.positions.get(&keys.content).is_none() {
            (keys.content, keys.content)
        } else if head.is_complete() {
            (keys.location_and_line, keys.location_and_line)
        } else {
            (keys.location_only, keys.location_and_line)
        };
        // Earlier content with this `id` may have been stored under either of the two.
        let generation = self.positions.next_generation(&key).max(self.positions.next_generation(&id));
        (key, FilePosition { id, generation, ..FilePosition::default() })
    }

    /// Stores the position of new content, and saves it at once unless it is the first generation. After a restart,
    /// bytes of a generation that was never saved would be mistaken for the old ones.
    fn store_new(&mut self, key: Id, position: FilePosition) -> io::Result<()> {
        let is_first_generation = position.generation == 0;
        self.positions.put(key, position);
        if is_first_generation { Ok(()) } else { self.positions.save() }
    }

    /// Decides whether a file is a copy of the content of one of the positions `others`.
    fn compare(&self, file: &TailedFile, keys: &Keys, others: &[Id], survey: &Survey, now: Now) -> Verdict {
        if others.is_empty() || survey.size == 0 {
            return Verdict::New;
        }
        if !self.is_of_container(file) && known_for_ms(file, now) < SETTLE_MS {
            return Verdict::Wait;
        }

        // An orphan is a position whose file is gone or was rewritten, so that a copy may take it over.
        let mut orphans: Vec<(Id, &FilePosition)> = Vec::new();
        for (key, other) in others.iter().filter_map(|key| Some((*key, self.positions.current(key)?))) {
            match self.original_of(&key, other) {
                Original::Open(original) => {
                    if let Some(verdict) = self.compare_open(file, original, other, survey, now) {
                        return verdict;
                    }
                }
                Original::ClosedOrCopy => {
                    let was_sent_in_full = other.fits(survey) && other.sent_end == survey.size;
                    if was_sent_in_full {
                        // Until its bytes are durable, the copy is needed in case the original is truncated.
                        let is_needed = other.end < other.sent_end && !self.is_of_container(file);
                        return if is_needed { Verdict::Wait } else { Verdict::Duplicate };
                    }
                }
                Original::Gone => orphans.push((key, other)),
            }
        }

        compare_orphans(file, keys, orphans, survey, now)
    }

    fn original_of(&self, key: &Id, position: &FilePosition) -> Original<'_> {
        match self.holder(key) {
            Some(holder) => self.open.get(&holder).map_or(Original::ClosedOrCopy, Original::Open),
            None if position.is_copy => Original::ClosedOrCopy,
            None => Original::Gone,
        }
    }

    /// Compares a file with one that is being read. Returns `None` if that file does not decide the verdict.
    fn compare_open(
        &self,
        file: &TailedFile,
        original: &TailedFile,
        position: &FilePosition,
        survey: &Survey,
        now: Now,
    ) -> Option<Verdict> {
        // A container's other open files wait for this one, so it cannot wait for them.
        let can_wait = !self.is_of_container(file);
        let is_related = is_related(file, position, now);
        let is_growing = now.mono.saturating_sub(file.changed_at) < SETTLE_MS;
        let comparison = Comparison::of(file, original, survey);

        let is_worth_waiting = match comparison {
            // The original is about to give up its position, which a copy can then take over.
            Comparison::OriginalEnds => is_related,
            Comparison::OriginalRewritten => true,
            // Until its bytes are durable, the copy is needed in case the original is truncated.
            Comparison::Prefix if is_related => is_growing || position.end < survey.size,
            // The evidence of rotation may still come, if the original is truncated after the copying.
            Comparison::Prefix => is_growing && known_for_ms(file, now) < COPYING_MS,
            Comparison::Distinct => false,
        };
        if can_wait && is_worth_waiting {
            return Some(Verdict::Wait);
        }
        if comparison == Comparison::Prefix && is_related { Some(Verdict::Duplicate) } else { None }
    }

    /// Continues reading at the position `key`, if there is anything to read.
    fn begin(&mut self, inode: Inode, key: Id, findings: Findings, sink: &dyn LogSink, now: Now) {
        let Findings { head, keys, survey, .. } = findings;
        let Some(mut position) = self.positions.get(&key).cloned() else { return };
        let file = &self.open[&inode];
        fit_to_file(&mut position, &survey);
        let tail = surveyed_tail(&survey, position.sent_end);
        let is_over = position.ended;

        position.content = Some(keys.content);
        position.path = file.path.clone();
        position.seen = now.wall_s();
        position.truncated = None;
        self.positions.put(key, position);
        if key != keys.location_only {
            self.positions.followed.remove(&keys.location_only);
        }
        if is_over {
            self.positions.followed.remove(&key);
            self.release(inode, Some(key), now);
            return;
        }
        self.follow(inode, key);

        // After a power cut, a position is in doubt: its file may have lost bytes that were sent, and may get others at
        // the same offsets. That holds for a container's log too. Nothing is sent until the new generation is saved.
        let has_new_generation = self.positions.renew_if_in_doubt(&key);
        if has_new_generation {
            self.unsaved.insert(inode);
            self.needs_save = true;
        }
        self.open_stream(inode, key, head, tail, sink);
    }

    /// Moves a position to a spare key because its file has new content. `truncated` is the file's modification time in
    /// Unix nanoseconds, if it was seen to be truncated.
    pub(super) fn retire(&mut self, key: Id, truncated: Option<u64>) {
        /// The number of earlier generations that are remembered per file and first line.
        const KEPT: u32 = 4;
        let Some(position) = self.positions.current(&key) else { return };
        let retired = id_of(&[&key, &(position.generation % KEPT).to_le_bytes()]);
        self.transfer(key, retired);
        self.positions.change(&retired, |position| {
            position.ended = true;
            position.truncated = truncated;
        });
    }

    fn transfer(&mut self, from: Id, to: Id) {
        let Some(position) = self.positions.take(&from) else { return };
        self.unacked.moved(&position, to);
        self.positions.followed.transfer(&from, to);
        self.positions.put(to, position);
    }
}

/// Makes a position describe the surveyed file, which may be shorter or longer than the one that it was stored for.
fn fit_to_file(position: &mut FilePosition, survey: &Survey) {
    if position.highest_read > survey.size {
        // The file is a copy that lacks the end of its original. The gateway may have bytes at those offsets, so
        // the position must no longer fit if this file grows.
        position.highest_read = survey.size;
        position.is_copy = true;
        position.end = position.end.min(survey.size);
        position.sent_end = position.sent_end.min(survey.size);
    }

    position.tail = Some(surveyed_tail(survey, position.highest_read));
    position.ended = position.ended && position.end == survey.size;
}

fn surveyed_tail(survey: &Survey, offset: u64) -> u64 {
    survey.tails.get(&offset).copied().unwrap_or_else(|| tail_hash(b""))
}

/// Decides whether a file continues one of these positions, whose own files are gone or were rewritten.
fn compare_orphans(
    file: &TailedFile,
    keys: &Keys,
    orphans: Vec<(Id, &FilePosition)>,
    survey: &Survey,
    now: Now,
) -> Verdict {
    let fitting = orphans.iter().filter(|(_, other)| other.fits(survey));
    if let Some((key, _)) = fitting.max_by_key(|(_, other)| other.highest_read) {
        return Verdict::Continues(*key);
    }

    // The tail hash is unknown for a copy that is shorter than the position. This happens if lines were written
    // between copy and truncation, or if a `.gz` file is truncated.
    let is_container_archive = keys.is_unique && file.compressed.is_some();
    for (key, other) in orphans {
        let is_expected =
            other.was_truncated_within(TRUNCATED_S, now.wall_s()) && is_named_after(&file.path, &other.path);
        if survey.size < other.highest_read && (is_expected || is_container_archive) {
            return Verdict::Continues(key);
        }
    }
    Verdict::New
}

/// Returns whether there is evidence that `file` was created from the file of position `other`.
fn is_related(file: &TailedFile, other: &FilePosition, now: Now) -> bool {
    if file.path == other.path {
        return !other.ended;
    }
    // A copy is complete before its original is truncated.
    let is_older = other.truncated.is_some_and(|at| file.modified <= at.into());
    file.compressed.is_some()
        || is_named_after(&file.path, &other.path)
        || is_older && other.was_truncated_within(TRUNCATED_ANY_NAME_S, now.wall_s())
}

/// Returns the time since the file's content was first seen.
fn known_for_ms(file: &TailedFile, now: Now) -> u64 {
    now.mono.saturating_sub(file.new_since.unwrap_or(now.mono))
}

/// Returns the time since the file was last written to.
fn quiet_ms(file: &TailedFile, now: Now) -> u64 {
    now.age_ms(file.modified).max(now.mono.saturating_sub(file.changed_at))
}
