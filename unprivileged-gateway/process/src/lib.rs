#![forbid(unsafe_code)]
//! The stages of `process`, which parse, drop, redact, sample and rename records before they are appended to the WAL.
//!
//! Stages run in order and count their drops. An unchanged request is not copied.
//!
//! [`StagePipeline::new`] compiles the stages or returns all their errors. [`otlp`], [`lines`] and [`series`] walk the
//! three forms of records; [`kinds`] has one file for each kind of stage, and [`stream`] feeds the records of a file
//! through them. The same bytes and stages give the same result on every node, until a label has too many values or a
//! quota is exceeded. [`route`] applies the same conditions to choose the records and tenants of a destination, and
//! [`release`] finds those that it has held back.
//!
//! Limitation: each stage walks the request again, so ten stages cost ten walks.

mod attributes;
mod check;
mod compile;
mod condition;
mod field;
mod items;
mod kinds;
mod label_values;
mod lifted;
pub mod lines;
mod name;
pub mod otlp;
pub mod release;
pub mod route;
pub mod series;
pub mod source_labels;
pub mod stream;
mod tally;

pub use check::StageError;
pub use condition::{Comparison, Condition};
pub use kinds::quota::QuotaSettings;
pub use kinds::redact::{Hasher, Replacement};
pub use label_values::LABEL_VALUES_MAX;
pub use tally::{Exceeded, Tally};

use field::Conditions;
use kinds::StageKind;
use label_values::LabelValues;
use logs::parse::Settings;
use metrics::relabel::Rule;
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
/// Pairs of a field and the condition on its value.
pub type FieldConditions = Vec<(String, Condition)>;

/// One stage as it is configured.
#[derive(Clone, Debug)]
pub struct Stage {
    pub name: String,
    pub signal: StageSignal,
    /// The conditions that must all hold. An empty selector matches every record.
    pub selector: FieldConditions,
    pub action: Action,
}

impl Stage {
    /// Returns the part of the stage that changes records without removing any.
    pub fn without_drops(&self) -> Option<Stage> {
        use metrics::relabel::Action::{Drop, DropEqual, Keep, KeepEqual};
        let action = match &self.action {
            Action::Drop(_) | Action::Sample(_) | Action::Quota(_) => return None,
            Action::Relabel(rules) => {
                let edits = rules.iter().filter(|rule| !matches!(rule.action, Keep | Drop | KeepEqual | DropEqual));
                Action::Relabel(Some(edits.cloned().collect::<Vec<_>>()).filter(|edits| !edits.is_empty())?)
            }
            Action::Parse(_) | Action::Redact(..) | Action::Set(_) | Action::Delete(_) | Action::Rename(_) => {
                self.action.clone()
            }
        };
        Some(Stage { action, ..self.clone() })
    }
}

#[derive(Clone, Debug)]
pub enum Action {
    /// Reads fields out of the line.
    Parse(Box<Settings>),
    /// Drops the records for which all conditions hold.
    Drop(FieldConditions),
    /// Replaces the text that these pairs of field and expression match.
    Redact(Pairs, Replacement),
    Set(Pairs),
    Delete(Vec<String>),
    /// Renames each pair's first name to its second.
    Rename(Pairs),
    Relabel(Vec<Rule>),
    /// Keeps this fraction of the records, from 0 to 1.
    Sample(f64),
    /// Limits the bytes per second of each sender.
    Quota(QuotaSettings),
}

impl Action {
    /// Returns the action's configuration key.
    pub const fn name(&self) -> &'static str {
        match self {
            Action::Parse(_) => "parse",
            Action::Drop(_) => "drop",
            Action::Redact(..) => "redact",
            Action::Set(_) => "set",
            Action::Delete(_) => "delete",
            Action::Rename(_) => "rename",
            Action::Relabel(_) => "relabel",
            Action::Sample(_) => "sample",
            Action::Quota(_) => "quota",
        }
    }
}

/// The compiled stages, in order. Building a pipeline is expensive.
#[derive(Debug)]
pub struct StagePipeline {
    stages: Vec<CompiledStage>,
    matched_fields: Vec<String>,
    label_values: LabelValues,
}

impl Default for StagePipeline {
    fn default() -> StagePipeline {
        StagePipeline {
            stages: Vec::new(),
            matched_fields: Vec::new(),
            label_values: LabelValues::new(LABEL_VALUES_MAX),
        }
    }
}

#[derive(Clone, Debug)]
struct CompiledStage {
    name: Arc<str>,
    signal: StageSignal,
    selector: Conditions,
    kind: Arc<dyn StageKind>,
    /// Whether the stage may change labels, metadata or attributes.
    writes_labels: bool,
}

impl StagePipeline {
    /// Compiles the stages, or returns all their errors.
    pub fn new(stages: &[Stage]) -> Result<StagePipeline, Vec<StageError>> {
        let matched_fields = check::matched_fields(stages);
        compile::compile(stages).map(|stages| StagePipeline { stages, matched_fields, ..StagePipeline::default() })
    }

    /// Sets the maximum number of values of a label that single records get.
    pub fn with_label_values(self, max: u32) -> StagePipeline {
        StagePipeline { label_values: LabelValues::new(max), ..self }
    }

    /// Returns the names that the stages for logs refer to. A source's parser has to provide those that are its fields.
    pub fn matched_fields(&self) -> &[String] {
        &self.matched_fields
    }

    /// Whether any stage applies to this signal.
    pub fn is_for(&self, signal: StageSignal) -> bool {
        self.stages.iter().any(|stage| stage.signal == signal)
    }

    /// Returns the signals and names of the stages that can drop records.
    pub fn dropping_stages(&self) -> impl Iterator<Item = (StageSignal, &str)> {
        self.stages.iter().filter(|stage| stage.kind.can_drop()).map(|stage| (stage.signal, &*stage.name))
    }

    fn stages(&self, signal: StageSignal) -> impl Iterator<Item = &CompiledStage> {
        self.stages.iter().filter(move |stage| stage.signal == signal)
    }
}
