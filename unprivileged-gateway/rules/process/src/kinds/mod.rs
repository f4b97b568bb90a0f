//! The kinds of stage. Each file holds one kind's validation and its effect on OTLP, log file lines and series.
//!
//! A new kind begins with its key in `config::Stage`, from which the compiler leads to every other place. [`StageKind`]
//! has no default method for any of the three forms, so none can be forgotten.

mod delete;
mod drop;
mod labels;
pub(crate) mod metric;
mod parse;
pub(crate) mod quota;
pub(crate) mod redact;
mod relabel;
mod rename;
mod sample;
mod set;
pub(crate) mod sum;
pub(crate) mod transform;

use crate::check::StageValidator;
use crate::effect::Effect;
use crate::forms::{FrameFields, edit_file_labels};
use crate::label_editor::LabelStage;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use crate::{Action, CompileOptions, ErrorMode, Pairs};
use expression::{Condition, Reads, Record};
use logs::parse::Parser;
use metrics::sum::{Overflow, Registry};
use model::edit::EditError;
use parking_lot::Mutex;
use std::sync::Arc;

/// A compiled action. It is applied only to the records that the stage's `where` selects.
pub(crate) trait StageKind: std::fmt::Debug + Send + Sync {
    /// Whether the stage needs a counter of dropped records.
    fn can_drop(&self) -> bool;

    /// Returns the condition that a record must meet to be dropped, in addition to `where`.
    fn drop_condition(&self) -> Option<&Condition> {
        None
    }

    /// Returns the fields whose values decide what it does, in addition to those of `where`.
    fn reads(&self) -> Reads {
        self.drop_condition().map(Condition::reads).unwrap_or_default()
    }

    /// Returns the effect on a selected record that stays as it is.
    fn effect_without_change(&self) -> Effect {
        Effect::Matched
    }

    /// Whether it may give a line fields, a time or a text that the bytes of its file do not show.
    fn makes_fields(&self) -> bool {
        self.parser().is_some()
    }

    /// Returns the parser of a `parse` stage.
    fn parser(&self) -> Option<&Parser> {
        None
    }

    /// Makes it keep what it must remember in this registry.
    fn attach(&self, _registry: &Arc<Mutex<Registry>>) {}

    /// Reads the metadata of a `WriteRequest` before its series are processed.
    fn describe(&self, _tenant: &str, _request: &[u8]) {}

    fn overflows(&self, _stage: &str) -> Vec<Overflow> {
        Vec::new()
    }

    /// Processes one resource of an OTLP request. Returns whether it changed.
    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError>;

    /// Returns the changes to the labels of a file or of one of its records. An empty value removes a label.
    fn labels(&self, labels: &[(String, String)], _frame: FrameFields<'_>) -> Pairs {
        self.as_label_stage().map(|stage| edit_file_labels(stage, labels)).unwrap_or_default()
    }

    fn as_label_stage(&self) -> Option<&dyn LabelStage> {
        None
    }

    /// Whether a record that it drops for its labels must be kept, because its pod is unknown. It counts such a record.
    fn is_drop_undecided(&self, _frame: FrameFields<'_>, _record: &dyn Record, _tally: &mut RuleTally<'_>) -> bool {
        false
    }

    /// Processes one record of a file, after [`StageKind::labels`] has been applied to the file.
    fn line(&self, line: &mut LineView<'_, '_>) -> Effect;

    fn series(&self, series: &mut SeriesView<'_>) -> Effect;
}

/// One rule of a stage. Only `transform` has several.
pub(crate) struct Compiled {
    pub(crate) selector: Condition,
    pub(crate) kind: Arc<dyn StageKind>,
    pub(crate) error_mode: ErrorMode,
}

/// Compiles an action and reports errors to `check`. The result must not be used if there are any.
pub(crate) fn compile(action: &Action, options: CompileOptions<'_>, check: &mut StageValidator<'_>) -> Vec<Compiled> {
    if let Action::Transform(groups) = action {
        return transform::compile(groups, options.is_traced, check);
    }
    let mut selector = check.selector_of_records();
    if matches!(action, Action::Redact(..)) && !selector.selects_all() {
        // A record must not escape redaction by what it says of itself.
        selector = Condition::any(vec![selector, check.selector_by_source()]);
    }
    let kind: Option<Arc<dyn StageKind>> = match action {
        Action::Parse(settings) => parse::Parse::new(settings, check).map(|parse| Arc::new(parse) as _),
        Action::Drop(selector) => Some(Arc::new(drop::DropMatching::new(selector, check))),
        Action::Redact(secrets, with) => Some(Arc::new(redact::Redaction::new(secrets, with, check))),
        Action::Set(pairs) => Some(Arc::new(labels::Labels(set::Set::new(pairs, check)))),
        Action::Delete(names) => Some(Arc::new(delete::Delete::new(names, check))),
        Action::Rename(pairs) => Some(Arc::new(labels::Labels(rename::Rename::new(pairs, check)))),
        Action::Relabel(rules) => Some(Arc::new(labels::Labels(relabel::Relabel::new(rules, check)))),
        Action::Sample(share) => Some(Arc::new(sample::Sample::new(*share, check))),
        Action::Quota(settings) => Some(Arc::new(quota::Quota::new(settings, check))),
        Action::Metric(settings) => Some(Arc::new(metric::Metric::new(settings, check))),
        Action::Sum(settings) => Some(Arc::new(sum::Sum::new(settings, check))),
        Action::Transform(_) => None,
    };
    let Some(kind) = kind else { return Vec::new() };
    vec![Compiled { selector, kind, error_mode: check.stage().error_mode }]
}
