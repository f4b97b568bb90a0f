//! The stages of `process`: drop, redact, sample and rename records before they are appended.
//!
//! Stages run in order and count their drops. An unchanged request is not copied.
//!
//! [`StagePipeline::new`] compiles the stages or says all that is wrong with them; [`otlp`], [`lines`] and [`series`] send the three forms of
//! records through. Pure: the same bytes and the same stages give the same bytes, on every node.
//!
//! Limitation: each stage walks the request again, so ten stages cost ten walks.

mod attributes;
mod check;
mod edit;
mod field;
mod items;
pub mod lines;
pub mod otlp;
mod redact;
mod relabel;
pub mod series;

pub use check::StageError;
pub use edit::EditError;
pub use redact::{Hasher, Replacement};

use crate::relabel::{Rule, Rules};
use field::Conditions;
pub(crate) use field::{as_attribute, is_same};
use redact::Redaction;

/// Whose records a stage is for.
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
    pub over: StageSignal,
    /// Field and expression; all must match. Empty: every record.
    pub selector: Pairs,
    pub action: Action,
}

/// What a stage does to the records that it is for.
#[derive(Clone, Debug)]
pub enum Action {
    /// Lets fall what matches all of these.
    Drop(Pairs),
    /// Puts something else where these match.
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

/// Compiled stages, in order. Cheap to use, dear to make.
#[derive(Clone, Debug, Default)]
pub struct StagePipeline {
    stages: Vec<Compiled>,
}

#[derive(Clone, Debug)]
struct Compiled {
    name: String,
    over: StageSignal,
    selector: Conditions,
    work: Work,
}

#[derive(Clone, Debug)]
enum Work {
    Drop(Conditions),
    /// Kept is whose hash is below this.
    Sample(u64),
    Redact(Redaction),
    Set(Vec<Name>),
    Delete(Vec<Name>),
    Rename(Vec<Name>),
    Relabel(Rules),
}

/// A name as attributes and as labels have it, with what goes with it: a value or a new name.
#[derive(Clone, Debug)]
struct Name {
    attribute: String,
    label: String,
    value: String,
    /// The value as the name of a label.
    value_label: String,
}

impl Name {
    fn new(name: &str, value: &str) -> Name {
        let label = |name: &str| match name {
            crate::labels::NAME => name.to_owned(),
            _ => crate::metric_names::label(name),
        };
        Name { attribute: name.to_owned(), label: label(name), value: value.to_owned(), value_label: label(value) }
    }
}

/// Records that fell into the bins: by number of the stage, in order of the stages.
pub type DropCounts = Vec<(usize, u32)>;

impl StagePipeline {
    /// Everything that is wrong with the stages is the error.
    pub fn new(stages: &[Stage]) -> Result<StagePipeline, Vec<StageError>> {
        check::compile(stages).map(|stages| StagePipeline { stages })
    }

    /// Whether any stage is for this signal.
    pub fn is_for(&self, over: StageSignal) -> bool {
        self.stages.iter().any(|stage| stage.over == over)
    }

    /// The name of a stage.
    pub fn name(&self, stage: usize) -> &str {
        self.stages.get(stage).map_or("", |stage| &stage.name)
    }

    /// Names of the stages that let records fall.
    pub fn dropping_stages(&self) -> impl Iterator<Item = (StageSignal, &str)> {
        let drops = |stage: &&Compiled| matches!(stage.work, Work::Drop(_) | Work::Sample(_) | Work::Relabel(_));
        self.stages.iter().filter(drops).map(|stage| (stage.over, stage.name.as_str()))
    }

    fn stages(&self, over: StageSignal) -> impl Iterator<Item = (usize, &Compiled)> {
        self.stages.iter().enumerate().filter(move |(_, stage)| stage.over == over)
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
