//! Stores how far each log file has been acknowledged. With [`sent_tails`], this is the probe's persistent state.
//!
//! [`Positions::save`] replaces the file atomically (write, sync, rename). If the file is lost, log files are read
//! again and the gateway discards duplicates by their IDs. Only copies and compressed forms of plain files are then
//! delivered twice, and the generation of a file that was rewritten with the same first line cannot be recovered.
//!
//! The file holds a MessagePack map `{version, entries, contents, gzip_since, flushes, sets, first_sizes, in_doubt,
//! followed}`, and then its little-endian CRC32C. `contents` has one item for each of `entries`. Storage format 1 has
//! only the first two keys. A release ignores the keys that it does not know.
//!
//! The gateway recognises bytes by their ID, *generation* and offset, so a file gets a new generation when its offsets
//! may hold other bytes than before. The *tail* at an offset is a hash of the bytes just before it.
//! A position is stored under a *key*, which is a hash of what identifies its file. A *set* is a named group of files.

use super::followed::Followed;
use super::found::FOUND_MAX;
use super::identity::Id;
use super::names::is_pod_log;
use super::sent_tails::{self, SentTail, SentTails};
use crate::gzip::Survey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The maximum number of stored positions.
pub(super) const ENTRIES_MAX: usize = 2 * FOUND_MAX;
/// How long a position is kept after its file was last seen.
const RETENTION_S: u64 = 7 * 24 * 3600;
/// The maximum length of the path that is stored as a hint.
const PATH_BYTES_MAX: usize = 512;
/// The maximum size of a valid positions file.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// The interval at which [`FilePosition::seen`] is refreshed.
const SEEN_EVERY_S: u64 = 600;
/// The `highest_read` of a tombstone, which only prevents its generations from being reused.
const TOMBSTONE: u64 = u64::MAX;
/// The maximum length of [`FilePosition::flushes`].
const FLUSHES_MAX: usize = 8;
const VERSION: u32 = 1;
const NAME: &str = "positions";

/// The stored state of one log file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FilePosition {
    /// The ID of the file's stream at the gateway. A copy continues the stream of its original.
    pub(super) id: Id,
    pub(super) generation: u32,
    /// The highest generation that was ever stored under this key.
    pub(super) last_generation: u32,
    /// The offset up to which bytes are durable in the gateway.
    pub(super) end: u64,
    /// The offset up to which this process has sent bytes. It is at least `end`.
    pub(super) sent_end: u64,
    /// The highest offset that was ever sent, or the size of a plain file when it was found if that is higher. A
    /// file that is shorter has been truncated.
    pub(super) highest_read: u64,
    /// Whether the file was read to its end and will not grow.
    pub(super) ended: bool,
    /// When the file was last seen, in Unix seconds.
    pub(super) seen: u64,
    pub(super) path: Vec<u8>,
    /// The hash of the set and first line, and of the tail at `highest_read`. Both are `None` in storage format 1.
    pub(super) content: Option<Id>,
    pub(super) tail: Option<u64>,
    /// The file's modification time when its truncation was detected, in Unix nanoseconds.
    pub(super) truncated: Option<u64>,
    /// Whether the bytes were sent as part of another file. The position no longer applies once this file grows.
    pub(super) is_copy: bool,
    /// The offsets at which a line begins although no newline precedes it, because the text before was sent as it was,
    /// or skipped. They are in ascending order, and none is below `end`.
    pub(super) flushes: Vec<u64>,
}

impl FilePosition {
    /// Records that the bytes before `offset` were sent. `tail` is the tail hash there.
    pub(super) fn sent(&mut self, offset: u64, tail: u64, is_flushed: bool) {
        self.sent_end = offset;
        if offset >= self.highest_read {
            self.highest_read = offset;
            self.tail = Some(tail);
        }
        if is_flushed {
            self.flushed(offset);
        }
    }

    /// Records that the bytes before `offset` are skipped.
    pub(super) fn skipped(&mut self, offset: u64) {
        self.sent_end = offset;
        self.flushed(offset);
    }

    fn flushed(&mut self, offset: u64) {
        if let Err(at) = self.flushes.binary_search(&offset) {
            self.flushes.insert(at, offset);
            if self.flushes.len() > FLUSHES_MAX {
                // A restart needs the first offset, and the next announcement needs the new one.
                self.flushes.remove(if at == 1 { 2 } else { 1 });
            }
        }
    }

    /// Records that the bytes before `offset` are durable.
    pub(super) fn advance(&mut self, offset: u64) {
        // The position may have moved to a copy that is shorter than what was sent.
        self.end = self.end.max(offset.min(self.sent_end));
        self.flushes.retain(|flush| *flush >= self.end);
    }

    /// Whether a file with the same first line has the content that was read.
    pub(super) fn fits(&self, survey: &Survey) -> bool {
        let has_tail =
            survey.tails.get(&self.highest_read).is_some_and(|found| self.tail.is_none_or(|tail| tail == *found));
        has_tail && (!self.is_copy || survey.size == self.highest_read)
    }

    pub(super) fn was_truncated_within(&self, seconds: u64, now: u64) -> bool {
        self.truncated.is_some_and(|at| now.saturating_sub(at / 1_000_000_000) <= seconds)
    }
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    entries: Vec<StoredPosition>,
    #[serde(default)]
    contents: Vec<Content>,
    #[serde(default)]
    gzip_since: Option<i64>,
    /// The [`FilePosition::flushes`] that are not empty, by key.
    #[serde(default)]
    flushes: Vec<(Id, Vec<u64>)>,
    #[serde(default)]
    sets: BTreeSet<String>,
    #[serde(default)]
    first_sizes: Vec<(Id, u64)>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    in_doubt: BTreeSet<Id>,
    #[serde(default)]
    followed: Followed,
}

/// The fields are key, generation, end, highest read, ended, seen and path.
type StoredPosition = (Id, u32, u64, u64, bool, u64, Bytes);
/// The fields are ID (if it differs from the key), last generation, content, tail, truncated, is copy and is flushed.
type Content = (Option<Id>, u32, Option<Id>, Option<u64>, Option<u64>, bool, bool);

/// The bytes of a path, which need not be UTF-8.
#[derive(Serialize, Deserialize)]
struct Bytes(Vec<u8>);

#[derive(Debug)]
pub(super) struct Positions {
    dir: PathBuf,
    entries: HashMap<Id, FilePosition>,
    /// Keys by [`FilePosition::content`], oldest first.
    by_content: HashMap<Id, Vec<Id>>,
    /// When a release without `.gz` support last saved the positions, in Unix seconds, or 0 if none has.
    gzip_since: i64,
    /// The names of the sets that have been scanned.
    pub(super) sets: BTreeSet<String>,
    /// The sizes at which `--start-at` found the files that have no position yet, by the ID of their location.
    pub(super) first_sizes: HashMap<Id, u64>,
    /// The keys of the positions beyond which unknown bytes may have been sent before a power cut.
    in_doubt: BTreeSet<Id>,
    pub(super) followed: Followed,
    /// When the previous run last saved the positions, in Unix seconds.
    pub(super) saved_before_s: u64,
    sent_tails: Option<SentTails>,
    unsaved: Unsaved,
}

/// What has changed since the positions were saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unsaved {
    Nothing,
    /// Only offsets have advanced. If that is lost, the bytes are read again and the gateway discards them.
    Offsets,
    More,
}

impl Positions {
    /// Loads the positions. A damaged or incompatible file is renamed, and the result is then empty and has a warning.
    pub(super) fn load(dir: &Path, now: u64) -> (Positions, Option<String>) {
        let mut positions = Positions {
            dir: dir.to_owned(),
            entries: HashMap::new(),
            by_content: HashMap::new(),
            gzip_since: 0,
            sets: BTreeSet::new(),
            first_sizes: HashMap::new(),
            in_doubt: BTreeSet::new(),
            followed: Followed::default(),
            saved_before_s: now,
            sent_tails: None,
            unsaved: Unsaved::Nothing,
        };

        let path = dir.join(NAME);
        let stored = match read_patiently(&path) {
            Ok(stored) => stored,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return (positions, None),
            Err(e) => {
                let warning = format!(
                    "cannot load the read positions from {}: {e}; reading log files from the beginning, and the \
                     gateway skips data that it already has",
                    path.display()
                );
                let _ = fs::rename(&path, dir.join("positions.damaged"));
                return (positions, Some(warning));
            }
        };

        let saved_at = fs::metadata(&path).map_or(0, |meta| meta.mtime());
        positions.gzip_since = stored.gzip_since.unwrap_or(saved_at);
        positions.saved_before_s = u64::try_from(saved_at).unwrap_or(0).min(now);
        positions.restore(stored, now);
        (positions, None)
    }

    /// Adopts the stored state, except the positions that were last seen more than [`RETENTION_S`] ago.
    fn restore(&mut self, stored: Stored, now: u64) {
        self.sets = stored.sets;
        self.in_doubt = stored.in_doubt;
        self.followed = stored.followed;
        self.first_sizes = stored.first_sizes.into_iter().collect();

        // No pod's file is seen while the gateway wants no pods, so that time does not count for their positions.
        let of_pods = stored.entries.iter().filter(|(.., Bytes(path))| is_pod_log(path));
        let pods_seen = of_pods.map(|(.., seen, _)| *seen).max().unwrap_or(now).min(now);

        let mut contents = stored.contents.into_iter();
        let mut flushes: HashMap<Id, Vec<u64>> = stored.flushes.into_iter().collect();
        for (key, generation, end, highest_read, ended, seen, Bytes(path)) in stored.entries {
            let (id, last, content, tail, truncated, is_copy, is_flushed) = contents.next().unwrap_or_default();
            let id = id.unwrap_or(key);
            let last_generation = last.max(generation);
            // An earlier release stored only whether there was a flush at `highest_read`.
            let flushes =
                flushes.remove(&key).unwrap_or_else(|| if is_flushed { vec![highest_read] } else { Vec::new() });
            let position = FilePosition {
                id,
                generation,
                last_generation,
                end,
                sent_end: end,
                highest_read,
                ended,
                seen,
                path,
                content,
                tail,
                truncated,
                is_copy,
                flushes,
            };
            let last_scan = if is_pod_log(&position.path) { pods_seen } else { now };
            if seen.saturating_add(RETENTION_S) >= last_scan {
                self.entries.insert(key, position);
            }
        }
        self.rebuild_by_content();
    }

    /// Returns the position or the tombstone under a key.
    pub(super) fn get(&self, key: &Id) -> Option<&FilePosition> {
        self.entries.get(key)
    }

    /// Returns the position under a key, unless it is a tombstone.
    pub(super) fn current(&self, key: &Id) -> Option<&FilePosition> {
        self.get(key).filter(|position| position.highest_read != TOMBSTONE)
    }

    /// Returns the lowest generation that was never used under a key.
    pub(super) fn next_generation(&self, key: &Id) -> u32 {
        self.get(key).map_or(0, |position| position.last_generation.saturating_add(1))
    }

    /// Returns the positions with this content hash, newest first.
    pub(super) fn with_content(&self, content: &Id) -> impl Iterator<Item = (Id, &FilePosition)> {
        self.by_content.get(content).into_iter().flatten().rev().filter_map(|key| Some((*key, self.current(key)?)))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn unsaved(&self) -> Unsaved {
        if self.followed.is_unsaved { Unsaved::More } else { self.unsaved }
    }

    /// Whether a `.gz` file dates from a release that did not record such files.
    pub(super) fn predates_gzip(&self, path: &[u8], modified_ns: i128) -> bool {
        let was_read = |p: &FilePosition| p.content.is_none() && p.ended && path.strip_suffix(b".gz") == Some(&p.path);
        let is_older = modified_ns / 1_000_000_000 <= self.gzip_since.into();
        self.gzip_since > 0 && (is_older || self.entries.values().any(was_read))
    }

    /// Stores a position under a key, and evicts the oldest positions if there are too many.
    pub(super) fn put(&mut self, key: Id, mut position: FilePosition) {
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&key) {
            self.forget_oldest();
        }

        let before = self.entries.get(&key);
        position.path.truncate(PATH_BYTES_MAX);
        position.last_generation = position.generation.max(before.map_or(0, |before| before.last_generation));

        let content = before.and_then(|before| before.content);
        if content != position.content {
            if let Some(keys) = content.and_then(|content| self.by_content.get_mut(&content)) {
                keys.retain(|other| *other != key);
            }
            if let Some(content) = position.content {
                self.by_content.entry(content).or_default().push(key);
            }
        }

        if before != Some(&position) {
            self.unsaved = Unsaved::More;
        }
        self.entries.insert(key, position);
    }

    /// Removes and returns a position. A tombstone prevents its generations from being reused.
    pub(super) fn take(&mut self, key: &Id) -> Option<FilePosition> {
        let position = self.current(key)?.clone();
        let generation = position.last_generation;
        let seen = position.seen;
        self.put(*key, FilePosition { id: *key, generation, seen, highest_read: TOMBSTONE, ..FilePosition::default() });
        Some(position)
    }

    /// Updates a position if it exists. `change` must not modify `content`.
    pub(super) fn change(&mut self, key: &Id, change: impl FnOnce(&mut FilePosition)) {
        if let Some(position) = self.entries.get_mut(key).filter(|position| position.highest_read != TOMBSTONE) {
            change(position);
            self.unsaved = Unsaved::More;
        }
    }

    /// Like [`Positions::change`], but the next save is less urgent if only offsets have changed.
    pub(super) fn advance(&mut self, key: &Id, change: impl FnOnce(&mut FilePosition)) {
        let Some(position) = self.entries.get_mut(key).filter(|position| position.highest_read != TOMBSTONE) else {
            return;
        };
        let (ended, flushes) = (position.ended, position.flushes.clone());
        change(position);

        let has_more = position.ended != ended || position.flushes.iter().any(|flush| !flushes.contains(flush));
        self.unsaved = self.unsaved.max(if has_more { Unsaved::More } else { Unsaved::Offsets });
    }

    /// Records that a position's file exists under this path.
    pub(super) fn seen(&mut self, key: &Id, path: &[u8], now: u64) {
        let path = path.get(..PATH_BYTES_MAX).unwrap_or(path);
        let Some(position) = self.current(key) else { return };
        if position.path != path {
            self.change(key, |position| {
                position.path = path.to_vec();
                position.seen = now;
            });
        } else if position.seen + SEEN_EVERY_S <= now {
            self.advance(key, |position| position.seen = now);
        }
    }

    /// Evicts the oldest eighth at once, so that a flood of new files does not cause a sort for each.
    fn forget_oldest(&mut self) {
        let mut seen: Vec<(u64, [u8; 16])> = self.entries.iter().map(|(id, p)| (p.seen, *id)).collect();
        seen.sort_unstable();
        for (_, id) in seen.into_iter().take(ENTRIES_MAX / 8) {
            self.entries.remove(&id);
        }
        self.rebuild_by_content();
    }

    fn rebuild_by_content(&mut self) {
        let mut known: Vec<_> = self.entries.iter().filter_map(|(key, p)| Some((p.seen, *key, p.content?))).collect();
        known.sort_unstable();
        self.by_content.clear();
        for (_, key, content) in known {
            self.by_content.entry(content).or_default().push(key);
        }
    }

    /// Saves the positions; returns once they are synced.
    pub(super) fn save(&mut self) -> io::Result<()> {
        write(&self.dir, &self.to_stored())?;
        self.unsaved = Unsaved::Nothing;
        self.followed.is_unsaved = false;
        if let Some(sent_tails) = &mut self.sent_tails {
            sent_tails.clear();
        }
        Ok(())
    }

    fn to_stored(&self) -> Stored {
        let rows = self.entries.iter().map(|(key, p)| {
            let id = (p.id != *key).then_some(p.id);
            let is_flushed = p.flushes.last() == Some(&p.highest_read);
            let content = (id, p.last_generation, p.content, p.tail, p.truncated, p.is_copy, is_flushed);
            ((*key, p.generation, p.end, p.highest_read, p.ended, p.seen, Bytes(p.path.clone())), content)
        });
        let (entries, contents) = rows.unzip();
        let flushed = self.entries.iter().filter(|(_, p)| !p.flushes.is_empty());
        let flushes = flushed.map(|(key, p)| (*key, p.flushes.clone())).collect();

        Stored {
            version: VERSION,
            entries,
            contents,
            gzip_since: Some(self.gzip_since),
            flushes,
            sets: self.sets.clone(),
            in_doubt: self.in_doubt.iter().copied().filter(|key| self.current(key).is_some()).collect(),
            first_sizes: self.first_sizes.iter().map(|(id, size)| (*id, *size)).collect(),
            followed: self.followed.clone(),
        }
    }

    /// Saves the positions, and records that nothing is sent after them.
    pub(super) fn save_at_stop(&mut self) -> io::Result<()> {
        self.save()?;
        if self.sent_tails.take().is_some() { sent_tails::remove(&self.dir) } else { Ok(()) }
    }

    /// Adds what the last run has sent after it had saved the positions, and begins to record that for this run.
    pub(super) fn track_tails(&mut self, boot_id: &str) {
        let is_complete = sent_tails::read(&self.dir, boot_id, |sent| {
            if let Some(position) = self.entries.get_mut(&sent.key)
                && position.generation == sent.generation
                && position.highest_read < sent.offset
            {
                position.highest_read = sent.offset;
                position.tail = Some(sent.tail);
            }
        });
        if !is_complete {
            self.in_doubt.extend(self.entries.keys());
        }

        if let Err(error) = self.begin_recording_tails(boot_id) {
            tracing::error!(%error, directory = ?self.dir, "failed to save the read positions at the start");
        }
    }

    fn begin_recording_tails(&mut self, boot_id: &str) -> io::Result<()> {
        self.sent_tails = Some(SentTails::open(&self.dir, boot_id)?);
        self.save()
    }

    /// Records that the bytes of a plain file before `offset` are about to be sent.
    pub(super) fn note_tail(&mut self, key: &Id, offset: u64, tail: u64) {
        if let (Some(sent_tails), Some(position)) = (&mut self.sent_tails, self.entries.get(key)) {
            sent_tails.add(&SentTail { key: *key, generation: position.generation, offset, tail });
        }
    }

    /// Gives a position that is in doubt a new generation, so that the gateway discards none of the bytes after it.
    /// Returns whether it has. The positions must then be saved before those bytes are sent.
    pub(super) fn renew_if_in_doubt(&mut self, key: &Id) -> bool {
        if !self.in_doubt.remove(key) {
            return false;
        }
        let Some(mut position) = self.current(key).cloned() else { return false };
        position.generation = self.next_generation(key).max(self.next_generation(&position.id));
        position.skipped(position.end);
        self.put(*key, position);
        true
    }
}

/// Replaces the file atomically, and syncs it.
fn write(dir: &Path, stored: &Stored) -> io::Result<()> {
    let mut bytes = rmp_serde::to_vec_named(stored).map_err(io::Error::other)?;
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());

    let temporary = dir.join("positions.new");
    // The names of pods and files must not be readable by other users.
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(&bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(NAME))?;
    File::open(dir)?.sync_all()
}

/// Waits for a disk that fails, because the file would otherwise be replaced although it is intact.
fn read_patiently(path: &Path) -> io::Result<Stored> {
    const RETRIES: u32 = 60;
    const PAUSE: std::time::Duration = std::time::Duration::from_secs(1);
    for retry in 0..RETRIES {
        match read(path) {
            Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => {
                if retry == 0 {
                    tracing::warn!(?path, %error, "cannot load the read positions; waiting for the disk");
                }
                std::thread::sleep(PAUSE);
            }
            result => return result,
        }
    }
    read(path)
}

fn read(path: &Path) -> io::Result<Stored> {
    let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or_else(|| invalid("the file is too short"))?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return Err(invalid("checksum mismatch"));
    }
    let stored: Stored = rmp_serde::from_slice(body).map_err(|_| invalid("the file has an invalid format"))?;
    if stored.version != VERSION {
        return Err(invalid("the file has an unsupported format version"));
    }
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(end: u64, seen: u64) -> FilePosition {
        FilePosition {
            id: [9; 16],
            generation: 2,
            last_generation: 2,
            content: Some([7; 16]),
            tail: Some(5),
            truncated: Some(6),
            is_copy: true,
            flushes: vec![end],
            end,
            sent_end: end,
            highest_read: end + 1,
            ended: end > 5,
            seen,
            path: b"a/\xff\n0.log".to_vec(),
        }
    }

    #[test]
    fn what_was_sent_is_known_after_a_kill_and_in_doubt_after_a_power_cut() {
        const KEY: Id = [1; 16];
        for (is_orderly, boot_id, expected) in [(false, "a", (90, 0)), (false, "b", (0, 1)), (true, "b", (90, 0))] {
            let dir = tempfile::tempdir().expect("create a temporary directory");
            let start = |boot_id| {
                let (mut positions, _) = Positions::load(dir.path(), 0);
                positions.track_tails(boot_id);
                positions
            };
            let mut first = start("a");
            first.put(KEY, FilePosition::default());
            first.save().expect("save the positions");
            first.note_tail(&KEY, 90, 7);
            first.advance(&KEY, |position| position.sent(90, 7, false));
            if is_orderly {
                first.save_at_stop().expect("save the positions");
            }

            // A start that does not get as far as the file must not lose the result.
            drop(start(boot_id));
            let mut last = start(boot_id);
            last.renew_if_in_doubt(&KEY);
            assert_eq!(last.get(&KEY).map(|position| (position.highest_read, position.generation)), Some(expected));
        }
    }

    #[test]
    fn saved_positions_are_loaded_unless_unseen_for_a_week() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (mut positions, warning) = Positions::load(dir.path(), 0);
        assert!(warning.is_none() && positions.unsaved() == Unsaved::Nothing);
        positions.put([1; 16], position(7, 1_000_000));
        positions.put([2; 16], position(3, 10));
        assert!(positions.unsaved() != Unsaved::Nothing);
        positions.save().expect("save the positions");
        assert!(positions.unsaved() == Unsaved::Nothing);
        let (read, warning) = Positions::load(dir.path(), 1_000_000);
        assert_eq!((read.get(&[1; 16]), read.len(), warning), (Some(&position(7, 1_000_000)), 1, None));
        assert_eq!(read.with_content(&[7; 16]).map(|(key, _)| key).collect::<Vec<_>>(), [[1; 16]]);
    }

    #[test]
    fn the_positions_of_pods_do_not_expire_while_no_pod_is_read() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (mut positions, _) = Positions::load(dir.path(), 0);
        let of_pod = |seen| FilePosition { path: b"shop_cart_1/web/0.log".to_vec(), ..position(7, seen) };
        positions.put([1; 16], of_pod(2 * RETENTION_S));
        positions.put([2; 16], of_pod(0));
        positions.save().expect("save the positions");

        let (read, _) = Positions::load(dir.path(), 10 * RETENTION_S);
        assert!(read.get(&[1; 16]).is_some());
        assert!(read.get(&[2; 16]).is_none(), "this file had been gone for two weeks when pods were last read");
    }

    #[test]
    fn a_damaged_file_is_reported_and_set_aside_at_any_byte() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (mut positions, _) = Positions::load(dir.path(), 0);
        positions.put([1; 16], position(7, 0));
        positions.save().expect("save the positions");
        let path = dir.path().join(NAME);
        let whole = fs::read(&path).expect("read the file");
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            fs::write(&path, &bytes).expect("write the file");
            let (read, warning) = Positions::load(dir.path(), 0);
            assert!(warning.is_some_and(|t| t.contains("positions")) && read.len() == 0, "byte {at}");
            assert!(!path.exists());
        }
    }

    #[test]
    #[ignore = "slow"]
    fn the_least_recently_seen_positions_are_evicted() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (mut positions, _) = Positions::load(dir.path(), 0);
        let id = |n: u64| ((u128::from(n)) << 64).to_le_bytes();
        for n in 0..ENTRIES_MAX as u64 + 1 {
            positions.put(id(n), position(1, n));
        }
        assert!(positions.len() <= ENTRIES_MAX);
        assert!(positions.get(&id(0)).is_none() && positions.get(&id(ENTRIES_MAX as u64)).is_some());
    }

    #[test]
    fn a_generation_is_never_reused_under_the_same_key() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (mut positions, _) = Positions::load(dir.path(), 0);
        positions.put([1; 16], position(1, 0));
        assert!(positions.take(&[1; 16]).is_some() && positions.current(&[1; 16]).is_none());
        positions.put([1; 16], FilePosition::default());
        assert_eq!(positions.next_generation(&[1; 16]), 3);
    }

    #[test]
    fn positions_of_format_1_apply_and_their_compressed_files_are_not_read_again() {
        #[derive(Serialize)]
        struct Format1 {
            version: u32,
            entries: Vec<StoredPosition>,
        }
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let entries = vec![([1; 16], 2, 7, 9, true, 0, Bytes(b"0.log.1".to_vec()))];
        let mut bytes = rmp_serde::to_vec_named(&Format1 { version: 1, entries }).expect("encode the positions");
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        fs::write(dir.path().join(NAME), bytes).expect("write the file");
        for _ in ["as written", "saved again"] {
            let (mut positions, _) = Positions::load(dir.path(), 0);
            let position = positions.current(&[1; 16]).expect("the position should exist");
            assert_eq!((position.id, position.generation, position.sent_end), ([1; 16], 2, 7));
            assert!(position.fits(&Survey { size: 9, is_damaged: false, tails: [(9, 0)].into() }));
            assert!(positions.predates_gzip(b"old.gz", 0) && positions.predates_gzip(b"0.log.1.gz", i128::MAX));
            assert!(!positions.predates_gzip(b"0.log.2.gz", i128::MAX));
            positions.save().expect("save the positions");
        }
    }
}
