//! The stages of `process`, which drop, redact, sample and rename records before they are appended to the WAL.
//!
//! Stages run in order and count their drops. An unchanged request is not copied.
//!
//! [`StagePipeline::new`] compiles the stages or returns all their errors. [`otlp`], [`lines`] and [`series`] walk the
//! three forms of records; [`kinds`] has one file for each kind of stage. The same bytes and stages give the same
//! result on every node.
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
use kinds::StageKind;
use std::sync::Arc;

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

/// One stage as it is configured.
#[derive(Clone, Debug)]
pub struct Stage {
    pub name: String,
    pub signal: StageSignal,
    /// Pairs of field and expression that must all match. An empty selector matches every record.
    pub selector: Pairs,
    pub action: Action,
}

#[derive(Clone, Debug)]
pub enum Action {
    /// Drops the records that match all pairs of field and expression.
    Drop(Pairs),
    /// Replaces the text that these pairs of field and expression match.
    Redact(Pairs, Replacement),
    Set(Pairs),
    Delete(Vec<String>),
    /// Renames each pair's first name to its second.
    Rename(Pairs),
    Relabel(Vec<Rule>),
    /// Keeps this fraction of the records, from 0 to 1.
    Sample(f64),
}

impl Action {
    /// Returns the action's configuration key.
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

/// The compiled stages, in order. Building a pipeline is expensive.
#[derive(Clone, Debug, Default)]
pub struct StagePipeline {
    stages: Vec<CompiledStage>,
}

#[derive(Clone, Debug)]
struct CompiledStage {
    name: String,
    signal: StageSignal,
    selector: Conditions,
    kind: Arc<dyn StageKind>,
}

/// Pairs of a stage index and the number of records that the stage dropped.
pub type DropCounts = Vec<(usize, u32)>;

impl StagePipeline {
    /// Compiles the stages, or returns all their errors.
    pub fn new(stages: &[Stage]) -> Result<StagePipeline, Vec<StageError>> {
        check::compile(stages).map(|stages| StagePipeline { stages })
    }

    /// Whether any stage applies to this signal.
    pub fn is_for(&self, signal: StageSignal) -> bool {
        self.stages.iter().any(|stage| stage.signal == signal)
    }

    pub fn name(&self, stage: usize) -> &str {
        self.stages.get(stage).map_or("", |stage| &stage.name)
    }

    /// Returns the signals and names of the stages that can drop records.
    pub fn dropping_stages(&self) -> impl Iterator<Item = (StageSignal, &str)> {
        self.stages.iter().filter(|stage| stage.kind.can_drop()).map(|stage| (stage.signal, stage.name.as_str()))
    }

    fn stages(&self, signal: StageSignal) -> impl Iterator<Item = (usize, &CompiledStage)> {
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
