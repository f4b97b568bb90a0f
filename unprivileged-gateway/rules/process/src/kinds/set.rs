//! The `set` stage sets labels or resource attributes; see [`LabelEditor::set`].

use super::{Effect, StageKind};
use crate::Pairs;
use crate::check::StageValidator;
use crate::label_editor::{LabelEditor, LabelStage};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use model::edit::EditError;

#[derive(Debug)]
pub(super) struct Set(Vec<WrittenName>);

impl Set {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Set {
        Set(check.written_names(pairs))
    }
}

impl LabelStage for Set {
    fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|name| name.is(key))
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        for name in &self.0 {
            labels.set(name);
        }
        true
    }
}

impl StageKind for Set {
    fn as_label_stage(&self) -> Option<&dyn LabelStage> {
        Some(self)
    }

    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.edit_labels(self)
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.edit_labels(self)
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        series.series.edit_with(self)
    }
}
