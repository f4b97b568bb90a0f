//! Knows which of the stages `redact` and `delete` each stored frame has passed, and applies the others (ADR 55).
//!
//! Each thing that a stage hides has a fingerprint, and a frame's *mark* lists those that its records have passed. A
//! frame without a mark has passed none. Only version 0.7 also omitted a mark that equalled the *baseline* of its
//! directory. The WAL itself is never changed, and readers use [`crate::Outlet`].
//!
//! Invariants: a record passes every fingerprint that its mark lacks. A frame is skipped unopened only from the
//! position in its WAL after which every frame was appended with the current stages.
//!
//! Limitation: in doubt a record passes a stage again, so a stage with `hash` may hash a hash.

mod edit;
mod items;

pub(crate) use items::hide_item;

use crate::frame_codec::{self, DecodedFrame};
use crate::incoming::IncomingFrame;
use crate::marks::{Marks, union};
use crate::operations::signal_of;
use crate::process::{Stages, StagesError};
use crate::recipient;
use crate::saved_state::read_at_start;
use model::edit::EditError;
use model::envelope::FrameKind;
use model::signal::Signal;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use wal::{Disk, Durability, Frame, Log};

pub(crate) const FILE: &str = "hiding.json";

/// Stored records cannot pass a stage that they lack, so they must not leave.
#[derive(Debug, thiserror::Error)]
pub enum CannotHide {
    #[error("stored records cannot pass a new stage `redact` or `delete`: {0}")]
    Edit(#[from] EditError),
    #[error("an item in the format {0:?} cannot be read, so it cannot pass a new stage `redact` or `delete`")]
    Item(String),
    #[error(transparent)]
    Stages(#[from] StagesError),
}

/// The content of [`FILE`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    #[serde(flatten)]
    baseline: Marks,
    /// The marks of the stages whose secrets the derived metrics have forgotten.
    #[serde(skip_serializing_if = "Marks::is_empty")]
    forgotten: Marks,
}

#[derive(Default)]
pub(crate) struct Hiding {
    baseline: Marks,
    /// The file could be neither read nor replaced, so a later start may find another baseline in it.
    is_baseline_unknown: bool,
    forgotten: Mutex<Marks>,
    current: RwLock<Current>,
}

#[derive(Default)]
struct Current {
    stages: Arc<Stages>,
    /// For each WAL, the first frame from which all have passed `stages`.
    passed_from: BTreeMap<String, u64>,
}

fn save(disk: &dyn Disk, saved: &Saved) -> io::Result<()> {
    let written = disk.replace_file(FILE, &serde_json::to_vec(saved)?, Durability::Synced);
    written.inspect_err(|error| tracing::warn!(%error, "cannot write {FILE}; the next start tries again"))
}

/// Returns `None` if the file is missing or damaged.
fn parse(file: Option<Vec<u8>>) -> Option<Saved> {
    let saved = serde_json::from_slice(&file?);
    if let Err(error) = &saved {
        tracing::warn!(%error, "{FILE} is damaged, so older records pass `redact` and `delete` again");
    }
    saved.ok()
}

impl Hiding {
    pub(crate) fn open(disk: &dyn Disk) -> Hiding {
        let saved = parse(read_at_start(FILE, || disk.read_file(FILE)));
        let is_baseline_unknown = saved.is_none() && save(disk, &Saved::default()).is_err();
        let Saved { baseline, forgotten } = saved.unwrap_or_default();
        Hiding { baseline, is_baseline_unknown, forgotten: forgotten.into(), current: RwLock::default() }
    }

    /// Returns the state for reading the directory of a gateway that does not run. `file` is the content of [`FILE`].
    pub(crate) fn of_stopped(file: Option<Vec<u8>>, stages: Arc<Stages>) -> Hiding {
        let current = Current { stages, ..Current::default() };
        Hiding { baseline: parse(file).unwrap_or_default().baseline, current: current.into(), ..Hiding::default() }
    }

    pub(crate) fn stages(&self) -> Arc<Stages> {
        self.current.read().stages.clone()
    }

    /// `logs` are all WALs of signals that are open.
    pub(crate) fn set_stages(&self, stages: Arc<Stages>, logs: &[&Log]) {
        let mut current = self.current.write();
        if current.stages.hiding.marks != stages.hiding.marks {
            current.passed_from.clear();
        }
        for log in logs {
            current.passed_from.entry(log.name().to_owned()).or_insert(log.end().0);
        }
        current.stages = stages;
    }

    /// Calls `forget` for each signal that has got a new fingerprint since the last call, also in an earlier process.
    /// Its second argument is the signal's mark at that time.
    pub(crate) fn forget_new(&self, disk: &dyn Disk, forget: impl Fn(Signal, &[u32])) {
        let marks = self.stages().hiding.marks.clone();
        let mut forgotten = self.forgotten.lock();
        if *forgotten == marks {
            return;
        }

        for signal in Signal::ALL {
            if !marks.are_passed(signal, forgotten.of(signal)) {
                forget(signal, forgotten.of(signal));
            }
        }
        // After a failure, the next start only forgets once more.
        let _ = save(disk, &Saved { baseline: self.baseline.clone(), forgotten: marks.clone() });
        *forgotten = marks;
    }

    /// Returns the mark to store with a frame that has passed these fingerprints, unless it needs none.
    pub(crate) fn stored_mark<'a>(&self, signal: Signal, passed: &'a [u32]) -> Option<&'a [u32]> {
        let is_implied = passed.is_empty() && !self.is_baseline_unknown && self.baseline.of(signal).is_empty();
        if is_implied { None } else { Some(passed) }
    }

    /// Returns what a frame without a mark has passed.
    pub(crate) fn implied_mark(&self, signal: Signal, frame: &Frame) -> &[u32] {
        // The baseline says nothing about the stages of an edge.
        if frame.hops > 0 { &[] } else { self.baseline.of(signal) }
    }

    /// Runs `append`, which adds a frame to `log` that has passed these fingerprints.
    pub(crate) fn append<T>(&self, signal: Signal, log: &Log, passed: &[u32], append: impl FnOnce() -> T) -> T {
        // The lock keeps a reload from noting the end of the WAL between this check and the append.
        let current = self.current.read();
        if current.stages.hiding.marks.are_passed(signal, passed) {
            return append();
        }
        drop(current);

        let mut current = self.current.write();
        let appended = append();
        current.passed_from.insert(log.name().to_owned(), log.end().0);
        appended
    }

    /// Applies what a frame of the WAL `log` lacks, and returns `None` if that changes nothing. `first_seq` is the
    /// oldest frame from which its records may come.
    pub(crate) fn hide(&self, log: &str, first_seq: u64, frame: &Frame) -> Result<Option<Frame>, CannotHide> {
        let current = self.current.read();
        if current.stages.hiding.marks.is_empty() {
            return Ok(None);
        }
        // A copy is appended without the intake, and its records are older than its position.
        if current.passed_from.get(log).is_some_and(|from| first_seq >= *from) && !recipient::is_released(frame) {
            return Ok(None);
        }
        let stages = current.stages.clone();
        drop(current);

        let Some(signal) = signal_of(log) else { return items::hide_frame(&stages, frame) };
        self.hide_by_mark(&stages, signal, frame)
    }

    /// Like [`Hiding::hide`], for a frame that has no position in a WAL.
    pub(crate) fn hide_by_mark(
        &self,
        stages: &Stages,
        signal: Signal,
        frame: &Frame,
    ) -> Result<Option<Frame>, CannotHide> {
        if stages.hiding.marks.of(signal).is_empty() {
            return Ok(None);
        }
        // A later version has written a frame that cannot be opened, and the encoder quarantines it.
        let Ok(decoded) = frame_codec::open(frame) else { return Ok(None) };
        let passed = decoded.intake_meta.hidden.as_deref().unwrap_or(self.implied_mark(signal, frame));
        let edited = edited(stages, signal, passed, &decoded)?;
        Ok(edited.map(|edited| frame_codec::with_content(frame, &edited)))
    }
}

/// Returns the fingerprints that a new frame has passed: those of `stages`, unless its source has applied earlier ones.
pub(crate) fn passed_on_receipt<'a>(incoming: &'a IncomingFrame, stages: &'a Stages) -> &'a [u32] {
    let current = stages.hiding.marks.of(incoming.signal);
    match &incoming.intake_meta.hidden {
        _ if incoming.items == 0 => current,
        Some(passed) => passed,
        None if incoming.kind == FrameKind::LogChunk => &[],
        None => current,
    }
}

/// Applies the fingerprints that `passed` lacks. Returns `None` if that changes nothing.
pub(crate) fn edited(
    stages: &Stages,
    signal: Signal,
    passed: &[u32],
    decoded: &DecodedFrame,
) -> Result<Option<DecodedFrame>, CannotHide> {
    let Some(pipeline) = stages.hiding.for_frame(signal, passed, decoded)? else { return Ok(None) };
    let mut edited = edit::frame(stages, &pipeline, decoded)?;
    if edited == *decoded {
        return Ok(None);
    }
    edited.intake_meta.hidden = Some(union(passed, stages.hiding.marks.of(signal)));
    Ok(Some(edited))
}
