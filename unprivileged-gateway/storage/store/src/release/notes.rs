//! Keeps the file `releases.json`, which says where each WAL has copies, and which `where` each destination had when
//! it passed a frame.
//!
//! Invariant: before a copy is appended, the synced file covers its position, by a range or by `unlisted_from`. Only
//! the copies say what has been released, so a crash at any point neither loses nor repeats a release.
//!
//! If the file is damaged, the next release reads the whole WAL to find the copies. The records that a destination has
//! passed by then cannot be released any more, because it may have got them.

use super::{Recipient, is_copy};
use crate::Store;
use crate::reader::BATCH_BYTES;
use config::{Conditions, Config, HoldBack, Routing};
use model::signal::Signal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use wal::{DestinationStats, Directory, Disk, Durability, Log, ReadError};

const FILE: &str = "releases.json";
/// Copies with at most this many other frames between them share a range.
const GAP_FRAMES_MAX: u64 = 16;
/// Above this number of ranges in one WAL, the oldest ones are joined.
const RANGES_MAX: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct WalNotes {
    /// The sequence numbers among which all copies are, except those from `unlisted_from` on.
    copies: Vec<Range<u64>>,
    unlisted_from: Option<u64>,
    /// The destinations that have had a `where`, as `KIND/NAME`.
    destinations: BTreeMap<String, History>,
    /// The sequence number of the last copy that this process has appended.
    #[serde(skip)]
    last_copy: u64,
}

/// The first sequence number that a `where` and a `hold_back` apply to, and those two.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Selection(
    pub(super) u64,
    Conditions,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")] BTreeMap<String, HoldBack>,
);

impl Selection {
    pub(super) fn routing(&self) -> Routing {
        Routing { selector: self.1.clone(), hold_back: self.2.clone(), ..Routing::default() }
    }
}

/// The past of one destination in one WAL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// They are listed oldest first. No record before the first one is known to be held back.
    pub(super) selectors: Vec<Selection>,
    /// The names under which earlier copies may be addressed.
    pub(super) former_names: Vec<String>,
}

impl History {
    /// Records that these rules apply to all frames that the destination has not sent yet.
    fn apply(&mut self, routing: Routing, destination: &DestinationStats, stored: &Range<u64>) {
        // A position beyond the end belongs to a WAL that has been removed.
        self.selectors.retain(|Selection(from, ..)| *from <= stored.end);
        let position = destination.cursor.seq.max(destination.cursor.sent_upto);
        let new = Selection(position, routing.selector, routing.hold_back);
        if self.selectors.last().map(Selection::routing).unwrap_or_default() != new.routing() {
            self.selectors.retain(|Selection(from, ..)| *from < position);
            self.selectors.push(new);
        }
        let current_at_start = self.selectors.iter().rposition(|Selection(from, ..)| *from <= stored.start);
        self.selectors.drain(..current_at_start.unwrap_or_default());
    }
}

/// The file of the notes cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}: {error}", path.display())]
pub(crate) struct SaveError {
    path: PathBuf,
    error: std::io::Error,
}

#[derive(Default)]
struct NotesFile {
    wals: BTreeMap<String, WalNotes>,
    /// Whether the file was unreadable, and the WALs have not been marked as unlisted yet.
    is_damaged: bool,
    /// Whether the file lacks a change.
    is_unsaved: bool,
}

pub(crate) struct Notes {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    state: Mutex<NotesFile>,
}

impl Notes {
    pub(super) fn open(storage: &Directory) -> Notes {
        let path = storage.path().join(FILE);
        let disk = storage.volume().disk("");
        let state = match disk.read_file(FILE).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(wals) => NotesFile { wals, ..NotesFile::default() },
            Err(error) if error.kind() == io::ErrorKind::NotFound => NotesFile::default(),
            Err(error) => {
                tracing::warn!(
                    path = %path.display(), %error,
                    "failed to read the notes of releases; records that were held back until now cannot be released"
                );
                NotesFile { is_damaged: true, ..NotesFile::default() }
            }
        };
        Notes { disk, path, state: Mutex::new(state) }
    }

    fn save(&self, state: &mut NotesFile) -> io::Result<()> {
        if !state.is_unsaved {
            return Ok(());
        }
        self.disk.replace_file(FILE, &serde_json::to_vec(&state.wals)?, Durability::Synced)?;
        state.is_unsaved = false;
        Ok(())
    }

    /// Saves a change that is still valid in memory if it cannot be saved.
    fn save_or_warn(&self, state: &mut NotesFile) {
        if let Err(error) = self.save(state) {
            tracing::warn!(path = %self.path.display(), %error, "failed to save the notes of releases");
        }
    }

    /// Records the `where` of each destination. The delivery loops whose `where` changes must have stopped.
    pub(crate) fn follow(&self, store: &Store, config: &Config) {
        let state = &mut *self.state.lock();
        for shard in [Signal::Logs, Signal::Traces].into_iter().flat_map(|signal| store.shards(signal)) {
            let stats = shard.log.stats();
            let notes = state.wals.entry(shard.log.name().to_owned()).or_default();
            let before = notes.clone();
            let stored = stats.oldest_seq..stats.next_seq;
            let mut known = std::mem::take(&mut notes.destinations);
            for destination in &stats.destinations {
                let was = Recipient::new(config, &destination.id).was.map(|was| was.to_string());
                let renamed = was.and_then(|was| known.remove_entry(&was)).map(|(was, mut history)| {
                    history.former_names.push(was);
                    history
                });
                let mut history = known.remove(destination.id.as_str()).or(renamed).unwrap_or_default();
                if let Some(to) = config.send.find(destination.id.as_str()) {
                    history.apply(to.routing(), destination, &stored);
                }
                if !history.selectors.is_empty() {
                    notes.destinations.insert(destination.id.to_string(), history);
                }
            }
            notes.unlisted_from = if state.is_damaged { Some(0) } else { notes.unlisted_from };
            notes.unlisted_from = notes.unlisted_from.map(|from| from.min(stored.end));
            state.is_unsaved |= *notes != before;
        }
        state.is_damaged = false;
        self.save_or_warn(state);
    }

    pub(super) fn history(&self, log: &Log, destination: &str) -> History {
        let state = self.state.lock();
        state.wals.get(log.name()).and_then(|notes| notes.destinations.get(destination)).cloned().unwrap_or_default()
    }

    /// Calls `append`, which appends one copy, once the file covers the copy's position.
    pub(crate) fn cover<T>(&self, log: &Log, append: impl FnOnce() -> T) -> Result<T, SaveError> {
        let state = &mut *self.state.lock();
        let notes = state.wals.entry(log.name().to_owned()).or_default();
        if notes.unlisted_from.is_none() {
            notes.unlisted_from = Some(log.stats().next_seq);
            state.is_unsaved = true;
        }
        self.save(state).map_err(|error| SaveError { path: self.path.clone(), error })?;
        let appended = append();
        state.wals.entry(log.name().to_owned()).or_default().last_copy = log.stats().next_seq - 1;
        Ok(appended)
    }

    /// Returns the ranges that hold all synced copies, after reading the frames that may be unlisted ones. Calls must
    /// not overlap.
    pub(crate) fn copies(&self, log: &Log) -> Result<Vec<Range<u64>>, ReadError> {
        let listed = self.state.lock().wals.get(log.name()).map(|notes| (notes.copies.clone(), notes.unlisted_from));
        let (mut copies, unlisted_from) = listed.unwrap_or_default();
        let Some(from) = unlisted_from else { return Ok(copies) };
        let mut reader = log.reader(from);
        let stats = log.stats();
        while reader.position() < stats.synced_seq {
            let batch = reader.read(BATCH_BYTES)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                break;
            }
            for seq in batch.frames.iter().filter(|frame| is_copy(frame)).map(|frame| frame.seq) {
                match copies.last_mut().filter(|last| (last.start..=last.end + GAP_FRAMES_MAX).contains(&seq)) {
                    Some(last) => last.end = last.end.max(seq + 1),
                    None => copies.push(seq..seq + 1),
                }
            }
        }
        copies.retain(|range| range.end > stats.oldest_seq);
        if let Some(excess) = copies.len().checked_sub(RANGES_MAX) {
            copies[excess].start = copies[0].start;
            copies.drain(..excess);
        }
        let state = &mut *self.state.lock();
        let end = reader.position().max(stats.synced_seq);
        let notes = state.wals.entry(log.name().to_owned()).or_default();
        // A hand-over may have appended a copy meanwhile.
        notes.copies = copies.clone();
        notes.unlisted_from = (notes.last_copy >= end).then_some(end);
        state.is_unsaved = true;
        self.save_or_warn(state);
        Ok(copies)
    }
}
