//! Keeps the file `releases.json`, which says where each WAL has copies, and which rules each destination had when
//! it passed a frame.
//!
//! A release appends copies of held-back records to the WAL, and reads the earlier copies so that it sends no record
//! twice. New copies are *unlisted*: the file only says from where on they may be. [`Notes::copies`] later finds them,
//! and lists their ranges.
//!
//! A destination's [`History`] has two lists of versions. Its *selection* is `where` and `hold_back`, which say what is
//! held back. Its *reductions* are `repeats`, `write_relabel` and `tail_sampling`.
//!
//! Invariant: before a copy is appended, the synced file covers its position, by a range or by `unlisted_from`. Only
//! the copies say what has been released, so a crash at any point neither loses nor repeats a release.
//!
//! If the file is damaged, the next release reads the whole WAL to find the copies. The records that a destination has
//! passed by then cannot be released any more, because it may have got them.

use super::past::Changes;
use super::{AppliedRules, Recipient, Timeline, is_copy};
use crate::Store;
use crate::reader::BATCH_BYTES;
use config::{Conditions, Config, DestinationRef, HoldBack};
use model::signal::Signal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use wal::{DestinationId, DestinationStats, Directory, Disk, Durability, Log, ReadError, Reader};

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
    /// The destinations as `KIND/NAME`.
    destinations: BTreeMap<String, History>,
    /// Whether a destination that is not listed is new. Earlier versions listed only those that had a `where`.
    lists_all: bool,
    /// The sequence number of the last copy that this process has appended.
    #[serde(skip)]
    last_copy: u64,
}

impl WalNotes {
    /// Adds the current rules to the history of each configured destination, and forgets the histories of those that
    /// are no longer `registered`. `stored` has the sequence numbers of the frames in the WAL.
    fn update_histories(
        &mut self,
        registered: &[DestinationStats],
        signal: Signal,
        config: &Config,
        stored: &Range<u64>,
    ) {
        let mut previous = std::mem::take(&mut self.destinations);
        for DestinationStats { id, cursor, .. } in registered {
            let former_name = Recipient::new(config, id).was.map(|was| was.to_string());
            let under_former_name = former_name.as_ref().and_then(|name| previous.remove(name));
            let known = previous.remove(id.as_str()).or(under_former_name);
            let Some(to) = config.send.find(id.as_str()) else {
                if let Some(unchanged) = known {
                    self.destinations.insert(id.to_string(), unchanged);
                }
                continue;
            };

            // Frames beyond the cursor may already have been sent under the previous rules.
            let first_unsent = cursor.seq.max(cursor.sent_upto);
            let starts = self.starts_of_rules(signal, first_unsent);

            let mut history = known.unwrap_or_else(|| History { since: starts.reductions, ..History::default() });
            if let Some(name) = former_name {
                history.add_former_name(name);
            }
            history.apply(to, starts, stored);
            self.destinations.insert(id.to_string(), history);
        }
    }

    /// New rules apply from `first_unsent` on, unless the file may lack earlier ones. The usage API may then assume
    /// that they have always applied. A release must not, because it would repeat records that were sent before.
    fn starts_of_rules(&self, signal: Signal, first_unsent: u64) -> RuleStarts {
        if self.lists_all {
            return RuleStarts { selection: first_unsent, reductions: first_unsent };
        }
        let is_releasable = matches!(signal, Signal::Logs | Signal::Traces);
        RuleStarts { selection: if is_releasable { first_unsent } else { 0 }, reductions: 0 }
    }
}

/// The sequence numbers from which the new rules of a destination apply.
struct RuleStarts {
    selection: u64,
    reductions: u64,
}

/// Reads at least up to `end_seq`, or to the end of the WAL, and makes the ranges cover each copy on the way.
fn list_copies_until(ranges: &mut Vec<Range<u64>>, reader: &mut Reader, end_seq: u64) -> Result<(), ReadError> {
    while reader.position() < end_seq {
        let batch = reader.read(BATCH_BYTES)?;
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            break;
        }
        for copy in batch.frames.iter().filter(|frame| is_copy(frame)) {
            list_copy(ranges, copy.seq);
        }
    }
    Ok(())
}

/// Makes the ranges cover the copy `seq`. The last one is extended if it is near enough.
fn list_copy(ranges: &mut Vec<Range<u64>>, seq: u64) {
    match ranges.last_mut() {
        Some(last) if (last.start..=last.end + GAP_FRAMES_MAX).contains(&seq) => last.end = last.end.max(seq + 1),
        _ => ranges.push(seq..seq + 1),
    }
}

/// Forgets the ranges of deleted frames, and joins the oldest others so that at most [`RANGES_MAX`] remain.
fn limit_ranges(ranges: &mut Vec<Range<u64>>, oldest_seq: u64) {
    ranges.retain(|range| range.end > oldest_seq);
    if let Some(excess) = ranges.len().checked_sub(RANGES_MAX) {
        ranges[excess].start = ranges[0].start;
        ranges.drain(..excess);
    }
}

/// The first sequence number that a `where` and a `hold_back` apply to, and those two.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Selection(
    u64,
    Conditions,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")] BTreeMap<String, HoldBack>,
);

/// The past of one destination in one WAL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The first sequence number that the destination has had.
    since: u64,
    /// The versions of `where` and `hold_back`, oldest first. No record before the first is known to be held back.
    selectors: Vec<Selection>,
    /// The versions of `repeats`, `write_relabel` and `tail_sampling`.
    reductions: Changes,
    /// The names under which earlier copies may be addressed.
    former_names: Vec<String>,
}

/// Makes rules apply from a position on, and forgets those that apply to no stored frame.
fn add_version<T: Default + PartialEq>(list: &mut Vec<(u64, T)>, position: u64, rules: T, stored: &Range<u64>) {
    // A position beyond the end belongs to a WAL that has been removed.
    list.retain(|(from, _)| *from <= stored.end);
    let has_changed = match list.last() {
        Some((_, last)) => *last != rules,
        None => rules != T::default(),
    };
    if has_changed {
        list.retain(|(from, _)| *from < position);
        list.push((position, rules));
    }

    let current_at_start = list.iter().rposition(|(from, _)| *from <= stored.start);
    list.drain(..current_at_start.unwrap_or_default());
}

impl History {
    /// The name is kept because a member that still has it may hand frames over.
    fn add_former_name(&mut self, name: String) {
        if !self.former_names.contains(&name) {
            self.former_names.push(name);
        }
    }

    /// Adds the current selection and reductions of a destination as new versions, if they have changed.
    fn apply(&mut self, to: DestinationRef<'_>, starts: RuleStarts, stored: &Range<u64>) {
        let routing = to.routing();
        // A position beyond the end belongs to a WAL that has been removed.
        if self.since > stored.end {
            self.since = 0;
        }

        let split = |Selection(from, selector, hold_back)| (from, (selector, hold_back));
        let mut selectors = self.selectors.drain(..).map(split).collect();
        add_version(&mut selectors, starts.selection, (routing.selector, routing.hold_back), stored);
        let join = |(from, (selector, hold_back))| Selection(from, selector, hold_back);
        self.selectors = selectors.into_iter().map(join).collect();

        let write_relabel = to.facts().series_writer.map(|to| to.write_relabel.clone()).unwrap_or_default();
        let reductions = AppliedRules {
            repeats: routing.repeats,
            write_relabel,
            samples_traces: to.facts().tail_sampling.is_some(),
            ..AppliedRules::default()
        };
        add_version(&mut self.reductions, starts.reductions, reductions, stored);
    }

    /// Merges both lists of versions into one, with the complete rules at each change.
    pub(super) fn timeline(&self, id: &DestinationId) -> Timeline {
        let mut positions = BTreeSet::from([self.since]);
        positions.extend(self.selectors.iter().map(|Selection(from, ..)| *from));
        positions.extend(self.reductions.iter().map(|(from, _)| *from));
        let changes = positions.into_iter().map(|seq| (seq, self.rules_at(seq))).collect();

        let mut names = vec![id.clone()];
        for (kind, name) in self.former_names.iter().filter_map(|name| name.split_once('/')) {
            names.push(DestinationId::new(kind, name));
        }
        Timeline { names, changes }
    }

    fn rules_at(&self, seq: u64) -> AppliedRules {
        let selection = self.selectors.iter().rfind(|Selection(from, ..)| *from <= seq);
        let Selection(_, selector, hold_back) = selection.cloned().unwrap_or_default();
        let (_, reductions) = self.reductions.iter().rfind(|(from, _)| *from <= seq).cloned().unwrap_or_default();
        AppliedRules { selector, hold_back, ..reductions }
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
        let file = crate::saved_state::read_at_start(FILE, || wal::if_present(disk.read_file(FILE)));
        let is_missing = file == Some(None);
        let state = match file.flatten().and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
            Some(wals) => NotesFile { wals, ..NotesFile::default() },
            None if is_missing => NotesFile::default(),
            None => {
                tracing::warn!(
                    path = %path.display(),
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

    /// Records the rules of each destination. The delivery loops whose rules change must have stopped.
    pub(crate) fn record_rules(&self, store: &Store, config: &Config) {
        let state = &mut *self.state.lock();
        for shard in store.logs() {
            let stats = shard.log.stats();
            let notes = state.wals.entry(shard.log.name().to_owned()).or_default();
            let before = notes.clone();
            let stored = stats.oldest_seq..stats.next_seq;

            notes.update_histories(&stats.destinations, shard.signal, config, &stored);
            notes.lists_all = true;
            if state.is_damaged {
                // Copies may be anywhere in the WAL.
                notes.unlisted_from = Some(0);
            }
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
    pub(crate) fn note_before_append<T>(&self, log: &Log, append: impl FnOnce() -> T) -> Result<T, SaveError> {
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
        list_copies_until(&mut copies, &mut reader, stats.synced_seq)?;
        limit_ranges(&mut copies, stats.oldest_seq);

        let state = &mut *self.state.lock();
        let end = reader.position().max(stats.synced_seq);
        let notes = state.wals.entry(log.name().to_owned()).or_default();
        notes.copies = copies.clone();
        // A hand-over may have appended a copy meanwhile.
        notes.unlisted_from = if notes.last_copy >= end { Some(end) } else { None };
        state.is_unsaved = true;
        self.save_or_warn(state);
        Ok(copies)
    }
}
