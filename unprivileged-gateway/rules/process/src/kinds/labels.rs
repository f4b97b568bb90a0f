//! Applies a kind of stage that only edits labels to every form of record.

use super::{Effect, StageKind};
use crate::forms::FrameFields;
use crate::label_editor::LabelStage;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use expression::{Arena, Draft, Fault, Reads, Record};
use model::edit::EditError;

#[derive(Debug)]
pub(super) struct Labels<T>(pub(super) T);

impl<T: LabelStage + std::fmt::Debug + Send + Sync> StageKind for Labels<T> {
    fn as_label_stage(&self) -> Option<&dyn LabelStage> {
        Some(&self.0)
    }

    fn can_drop(&self) -> bool {
        self.0.drops_by().is_some()
    }

    fn reads(&self) -> Reads {
        self.0.reads()
    }

    /// No record may be dropped by a label that its unknown pod might have supplied. In a strict draft, reading such a
    /// label is an error.
    fn is_drop_undecided(&self, frame: FrameFields<'_>, record: &dyn Record, tally: &mut RuleTally<'_>) -> bool {
        let arena = Arena::default();
        let draft = Draft::strict(record, &arena);

        let names = self.0.drops_by().unwrap_or_default();
        let is_undecided = frame.lacks_pod() && names.iter().any(|name| name.get(&draft).is_err());
        if is_undecided {
            tally.undecided("relabel", &Fault::Unknown);
        }
        is_undecided
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.edit_labels(&self.0)
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.edit_labels(&self.0)
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        let Some(rules) = self.0.rules_for_series() else { return series.series.edit_with(&self.0) };
        let mut is_kept = true;
        let change = series.series.edit_labels(|labels, _| is_kept = rules.apply(labels));
        if is_kept { change } else { Effect::Dropped }
    }
}
