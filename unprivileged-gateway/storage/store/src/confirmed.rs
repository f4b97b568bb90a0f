//! Remembers which frames of a WAL a backend has confirmed, for as long as another destination still needs them.
//!
//! A cursor cannot tell this, because it also passes records that were rejected, dropped, or stored before its
//! destination existed. A [`Scope`] describes the records that a destination sends. A frame is listed under a scope if
//! a backend has confirmed all of its records that are in that scope.
//!
//! Invariant: what is listed stays true. A frame that a crash or a limit has left out only counts as unconfirmed.

use crate::ledger::Coverage;
use crate::reader::progress::{SourceLabels, join_ranges};
use crate::saved_state::read_at_start;
use config::{DestinationRef, Routing};
use logs::chunk::FileLabels;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::{Disk, Durability, Log};

/// The minimum interval between two writes of the file.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// The maximum number of separate ranges of one scope.
const RANGES_MAX: usize = 1 << 16;

/// The records that a destination sends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// The conditions, without the choice of tenants.
    pub(crate) routing: Routing,
    /// The configured labels that the conditions can match.
    pub(crate) labels: SourceLabels,
    /// The settings with which the encoder removes records, in JSON. It is empty if that has removed none.
    encoder: String,
}

impl Scope {
    pub fn of(to: DestinationRef<'_>, files: &FileLabels) -> Scope {
        let Routing { selector, release_ignores, hold_back, repeats, .. } = to.routing();
        let routing = Routing { selector, release_ignores, hold_back, repeats, ..Routing::default() };
        let labels = if routing.route().is_some() { files.files.clone() } else { SourceLabels::new() };
        let writer = to.facts().series_writer.map(|writer| {
            let labels = if writer.write_relabel.is_empty() { None } else { Some(&writer.external_labels) };
            (labels, &writer.write_relabel, writer.native_histograms)
        });
        Scope { routing, labels, encoder: serde_json::json!([to.takes_series(), writer]).to_string() }
    }

    /// Whether all records of `other` are in this scope, whatever they are.
    pub(crate) fn includes(&self, other: &Scope) -> bool {
        let selects_all = self.routing.route().is_none() && self.routing.repeats.is_none();
        let selects_same = self.routing == other.routing && self.labels == other.labels;
        self.encodes_like(other) && (selects_all || selects_same)
    }

    /// Whether its conditions alone decide which records of `other` are in this scope.
    pub(crate) fn can_be_tested_for(&self, other: &Scope) -> bool {
        self.encodes_like(other) && self.routing.repeats.is_none()
    }

    fn encodes_like(&self, other: &Scope) -> bool {
        self.encoder.is_empty() || self.encoder == other.encoder
    }
}

/// The confirmed frames of one scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfirmedFrames {
    pub(crate) scope: Scope,
    /// They are sorted, and do not touch.
    seqs: Vec<Range<u64>>,
}

impl ConfirmedFrames {
    /// Returns the first range that ends after `seq`.
    fn range_from(&self, seq: u64) -> Option<&Range<u64>> {
        self.seqs.get(self.seqs.partition_point(|seqs| seqs.end <= seq))
    }

    pub(crate) fn contains(&self, seq: u64) -> bool {
        self.range_from(seq).is_some_and(|seqs| seqs.start <= seq)
    }

    fn add(&mut self, new: Range<u64>) {
        let is_full = self.seqs.len() >= RANGES_MAX;
        match self.seqs.last_mut() {
            Some(last) if last.end == new.start => last.end = new.end,
            _ if is_full => {}
            Some(last) if last.end > new.start => {
                self.seqs.push(new);
                join_ranges(&mut self.seqs);
            }
            _ => self.seqs.push(new),
        }
    }

    fn keep_within(&mut self, kept: &Range<u64>) {
        self.seqs.retain_mut(|seqs| {
            *seqs = seqs.start.max(kept.start)..seqs.end.min(kept.end);
            !seqs.is_empty()
        });
    }
}

#[derive(Default)]
struct State {
    scopes: Vec<ConfirmedFrames>,
    has_unsaved: bool,
    saved_at: Option<Instant>,
}

/// The confirmed frames of one WAL.
pub(crate) struct Confirmed {
    disk: Arc<dyn Disk>,
    file: String,
    state: Mutex<State>,
}

impl Confirmed {
    pub(crate) fn open(disk: Arc<dyn Disk>, log: &Log) -> Confirmed {
        let file = format!("confirmed-{}.json", log.name());
        let saved = read_at_start(&file, || disk.read_file(&file)).map(|bytes| serde_json::from_slice(&bytes));
        let saved: Vec<ConfirmedFrames> = saved.transpose().ok().flatten().unwrap_or_default();
        let state = Mutex::new(State { scopes: saved.clone(), ..State::default() });
        let confirmed = Confirmed { disk, file, state };

        // If the end of the WAL was lost, new frames get the numbers that the file lists.
        confirmed.keep_within(&(0..log.end().0));
        if confirmed.state.lock().scopes != saved {
            confirmed.write();
        }
        confirmed
    }

    pub(crate) fn add(&self, scope: &Scope, seqs: Range<u64>, coverage: Coverage) {
        let encoder = match coverage {
            _ if seqs.is_empty() => return,
            Coverage::Selected => "",
            Coverage::Encoded => &scope.encoder,
            Coverage::Unknown => return,
        };
        let is_same = |known: &&mut ConfirmedFrames| {
            known.scope.encoder == encoder && known.scope.routing == scope.routing && known.scope.labels == scope.labels
        };

        let state = &mut *self.state.lock();
        state.has_unsaved = true;
        if let Some(known) = state.scopes.iter_mut().find(is_same) {
            return known.add(seqs);
        }
        let scope = Scope { encoder: encoder.to_owned(), ..scope.clone() };
        state.scopes.push(ConfirmedFrames { scope, seqs: vec![seqs] });
    }

    /// Whether all records of `scope` in these frames are known to be confirmed, without reading them.
    pub(crate) fn has_all(&self, scope: &Scope, seqs: Range<u64>) -> bool {
        let state = self.state.lock();
        let mut seq = seqs.start;
        while seq < seqs.end {
            let including = state.scopes.iter().filter(|known| known.scope.includes(scope) && known.contains(seq));
            let Some(end) = including.filter_map(|known| Some(known.range_from(seq)?.end)).max() else { return false };
            seq = end;
        }
        true
    }

    /// Returns the scopes that have a confirmed frame from `seq` on.
    pub(crate) fn since(&self, seq: u64) -> Vec<ConfirmedFrames> {
        self.state.lock().scopes.iter().filter(|known| known.range_from(seq).is_some()).cloned().collect()
    }

    /// Forgets the frames outside a range.
    pub(crate) fn keep_within(&self, kept: &Range<u64>) {
        self.state.lock().scopes.retain_mut(|known| {
            known.keep_within(kept);
            !known.seqs.is_empty()
        });
    }

    /// Like [`Confirmed::save`], unless the file was written recently.
    pub(crate) fn save_if_due(&self) {
        if self.state.lock().saved_at.is_none_or(|at| telemetry::now() >= at + SAVE_EVERY) {
            self.save();
        }
    }

    /// Writes the file if it lacks something. It blocks on the disk.
    pub(crate) fn save(&self) {
        let state = self.state.lock();
        let is_needed = state.has_unsaved && !state.scopes.is_empty();
        drop(state);
        if is_needed {
            self.write();
        }
    }

    fn write(&self) {
        let mut state = self.state.lock();
        let bytes = serde_json::to_vec(&state.scopes).expect("a scope has only text keys");
        state.has_unsaved = false;
        state.saved_at = Some(telemetry::now());
        drop(state);

        // A file that a power cut has emptied would leave the whole backlog unconfirmed.
        if let Err(error) = self.disk.replace_file(&self.file, &bytes, Durability::Synced) {
            tracing::debug!(%error, "cannot write {}, will retry", self.file);
            self.state.lock().has_unsaved = true;
        }
    }
}
