//! The `delete` stage removes labels, or attributes of resources, scopes and records.

use super::{Name, StageKind};
use crate::check::StageValidator;
use crate::field::Field;
use crate::lines::{LineEdit, LineView, file_label};
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::series::{SeriesEdit, SeriesInfo, edit_labels};
use crate::{Pairs, attributes};
use model::edit::EditError;
use model::labels::LabelsBuilder;

#[derive(Debug)]
pub(super) struct Delete(Vec<Name>);

impl Delete {
    pub(super) fn new(names: &[String], check: &mut StageValidator<'_>) -> Delete {
        Delete(check.written_names(&names.iter().map(|name| (name.clone(), String::new())).collect()))
    }
}

impl StageKind for Delete {
    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)]) -> Pairs {
        let found = self.0.iter().filter_map(|name| file_label(labels, &Field::new(&name.attribute)));
        found.map(|(name, _)| (name.to_owned(), String::new())).collect()
    }

    fn concerns(&self, name: &str) -> bool {
        self.0.iter().any(|own| own.is(name))
    }

    fn line(&self, _: &mut LineView<'_, '_>) -> LineEdit {
        LineEdit::Keep
    }

    fn series(&self, labels: &mut LabelsBuilder, _: &mut SeriesInfo<'_>) -> SeriesEdit {
        edit_labels(labels, |labels, _| {
            for name in &self.0 {
                labels.remove(&name.label);
            }
        })
    }
}

impl AttributeRewrite for Delete {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        attributes::without(message, list.number, |found| self.0.iter().any(|name| name.attribute.as_bytes() == found))
    }
}
