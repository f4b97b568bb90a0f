//! The `rename` stage renames attributes or labels; see [`LabelEditor::rename`].

use super::{Effect, StageKind};
use crate::Pairs;
use crate::check::StageValidator;
use crate::label_editor::{LabelEditor, LabelStage};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use expression::Reads;
use model::edit::EditError;

/// Pairs of an old name and a new one.
#[derive(Debug)]
pub(super) struct Rename(Vec<(WrittenName, WrittenName)>);

impl Rename {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Rename {
        for (name, _) in pairs.iter().filter(|(_, to)| to.is_empty()) {
            check.error(&format!("rename.{name}"), "has no new name", "write OLD_NAME: NEW_NAME");
        }
        let signal = check.signal().signal();
        let new_names = pairs.iter().map(|(_, to)| WrittenName::new(to, "", signal));
        Rename(check.written_names(pairs).into_iter().zip(new_names).collect())
    }
}

impl LabelStage for Rename {
    fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|(old, new)| old.is(key) || new.is(key))
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        labels.rename(&self.0);
        true
    }
}

impl StageKind for Rename {
    fn as_label_stage(&self) -> Option<&dyn LabelStage> {
        Some(self)
    }

    fn reads(&self) -> Reads {
        Reads { names: self.0.iter().map(|(old, _)| old.name.clone()).collect(), ..Reads::default() }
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
