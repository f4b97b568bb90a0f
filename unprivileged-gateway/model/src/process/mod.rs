//! The stages of `process`: drop, redact, sample and rename records before they are appended.
//!
//! Stages run in order and count their drops. An unchanged request is not copied.
//!
//! [`StagePipeline::new`] compiles the stages or returns all their errors. [`otlp`], [`lines`] and [`series`] walk the three forms of
//! records; [`kinds`] has one file for each kind of stage. The same bytes and stages give the same result on every node.
//!
//! Limitation: each stage walks the request again, so ten stages cost ten walks.

mod attributes;
mod check;
mod edit;
mod field;
mod items;
mod kinds;
pub mod lines;
pub mod otlp;
pub mod series;

pub use check::StageError;
pub use edit::EditError;
pub use kinds::redact::{Hasher, Replacement};

use crate::relabel::Rule;
use field::Conditions;
pub(crate) use field::{as_attribute, is_same};
use kinds::Kind;
use std::sync::Arc;

/// The signal that a stage is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StageSignal {
    Logs,
    Traces,
    Metrics,
}

impl StageSignal {
    pub const fn name(self) -> &'static str {
        match self {
            StageSignal::Logs => "logs",
            StageSignal::Traces => "traces",
            StageSignal::Metrics => "metrics",
        }
    }
}

pub type Pairs = Vec<(String, String)>;

/// One stage as it is written.
#[derive(Clone, Debug)]
pub struct Stage {
    pub name: String,
    pub signal: StageSignal,
    /// Field and expression; all must match. Empty: every record.
    pub selector: Pairs,
    pub action: Action,
}

/// What a stage does to the records that it is for.
#[derive(Clone, Debug)]
pub enum Action {
    /// Drops records that match all of these.
    Drop(Pairs),
    /// Replaces the matches of these.
    Redact(Pairs, Replacement),
    Set(Pairs),
    Delete(Vec<String>),
    /// Old name, new name.
    Rename(Pairs),
    Relabel(Vec<Rule>),
    /// Keeps this share, 0 to 1.
    Sample(f64),
}

impl Action {
    /// The key under which it is written.
    pub const fn name(&self) -> &'static str {
        match self {
            Action::Drop(_) => "drop",
            Action::Redact(..) => "redact",
            Action::Set(_) => "set",
            Action::Delete(_) => "delete",
            Action::Rename(_) => "rename",
            Action::Relabel(_) => "relabel",
            Action::Sample(_) => "sample",
        }
    }
}

/// Compiled stages, in order. Expensive to build.
#[derive(Clone, Debug, Default)]
pub struct StagePipeline {
    stages: Vec<Compiled>,
}

#[derive(Clone, Debug)]
struct Compiled {
    name: String,
    signal: StageSignal,
    selector: Conditions,
    kind: Arc<dyn Kind>,
}

/// Dropped records by index of the stage, in order of the stages.
pub type DropCounts = Vec<(usize, u32)>;

impl StagePipeline {
    /// Errors: all mistakes of the stages.
    pub fn new(stages: &[Stage]) -> Result<StagePipeline, Vec<StageError>> {
        check::compile(stages).map(|stages| StagePipeline { stages })
    }

    /// Whether any stage is for this signal.
    pub fn is_for(&self, signal: StageSignal) -> bool {
        self.stages.iter().any(|stage| stage.signal == signal)
    }

    /// The name of a stage.
    pub fn name(&self, stage: usize) -> &str {
        self.stages.get(stage).map_or("", |stage| &stage.name)
    }

    /// Names of the stages that can drop records.
    pub fn dropping_stages(&self) -> impl Iterator<Item = (StageSignal, &str)> {
        self.stages.iter().filter(|stage| stage.kind.can_drop()).map(|stage| (stage.signal, stage.name.as_str()))
    }

    fn stages(&self, signal: StageSignal) -> impl Iterator<Item = (usize, &Compiled)> {
        self.stages.iter().enumerate().filter(move |(_, stage)| stage.signal == signal)
    }
}

fn add(dropped: &mut DropCounts, stage: usize, records: u32) {
    if records > 0 {
        match dropped.iter_mut().find(|(at, _)| *at == stage) {
            Some((_, sum)) => *sum = sum.saturating_add(records),
            None => dropped.push((stage, records)),
        }
    }
}
