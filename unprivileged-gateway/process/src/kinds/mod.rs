//! The kinds of stage. Each file holds one kind's validation and its effect on OTLP, log file lines and series.
//!
//! A new kind needs a variant of [`Action`], a file here and its key in `config/src/process.rs`. [`StageKind`] has no
//! default method for any of the three forms, so none can be forgotten.

mod delete;
mod drop;
mod parse;
pub(crate) mod quota;
pub(crate) mod redact;
mod relabel;
mod rename;
mod sample;
mod set;

use crate::check::StageValidator;
use crate::lines::{LineEdit, LineView};
use crate::name::Name;
use crate::otlp::GroupPass;
use crate::series::{SeriesEdit, SeriesInfo};
use crate::{Action, Pairs};
use logs::parse::Parser;
use model::edit::EditError;
use model::labels::LabelsBuilder;
use std::sync::Arc;

/// A compiled action. It is applied only to the records that the stage's `where` selects.
pub(crate) trait StageKind: std::fmt::Debug + Send + Sync {
    /// Whether the stage needs a counter of dropped records.
    fn can_drop(&self) -> bool;

    /// Returns the parser of a `parse` stage.
    fn parser(&self) -> Option<&Parser> {
        None
    }

    /// Processes one resource of an OTLP request. Returns whether it changed.
    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError>;

    /// Returns the changes to the labels of a file or of one of its records. An empty value removes a label.
    fn labels(&self, labels: &[(String, String)]) -> Pairs;

    /// Whether [`StageKind::labels`] may read or change the label with this name.
    fn concerns(&self, name: &str) -> bool;

    /// Processes one record of a file, except for its labels.
    fn line(&self, line: &mut LineView<'_, '_>) -> LineEdit;

    fn series(&self, labels: &mut LabelsBuilder, series: &mut SeriesInfo<'_>) -> SeriesEdit;
}

/// Compiles an action and reports errors to `check`. The result must not be used if there are any.
pub(crate) fn compile(action: &Action, check: &mut StageValidator<'_>) -> Option<Arc<dyn StageKind>> {
    Some(match action {
        Action::Parse(settings) => Arc::new(parse::Parse::new(settings, check)?),
        Action::Drop(pairs) => Arc::new(drop::DropMatching::new(pairs, check)),
        Action::Redact(pairs, with) => Arc::new(redact::Redaction::new(pairs, with, check)),
        Action::Set(pairs) => Arc::new(set::Set::new(pairs, check)),
        Action::Delete(names) => Arc::new(delete::Delete::new(names, check)),
        Action::Rename(pairs) => Arc::new(rename::Rename::new(pairs, check)),
        Action::Relabel(rules) => Arc::new(relabel::Relabel::new(rules, check)),
        Action::Sample(share) => Arc::new(sample::Sample::new(*share, check)),
        Action::Quota(settings) => Arc::new(quota::Quota::new(settings, check)),
    })
}
