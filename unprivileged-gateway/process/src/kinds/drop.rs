//! The `drop` stage drops the records that match all conditions.

use super::StageKind;
use crate::check::StageValidator;
use crate::field::Conditions;
use crate::lines::{LineEdit, LineView};
use crate::otlp::GroupPass;
use crate::series::{SeriesEdit, SeriesInfo, series_matches};
use crate::{FieldConditions, Pairs};
use model::edit::{EditError, FieldEdit};
use model::labels::LabelsBuilder;

#[derive(Debug)]
pub(super) struct DropMatching(Conditions);

impl DropMatching {
    pub(super) fn new(pairs: &FieldConditions, check: &mut StageValidator<'_>) -> DropMatching {
        if pairs.is_empty() {
            let help = "write FIELD: REGEX, such as `line: healthz`";
            check.error("drop", "has no field, so it would drop every record", help);
        }
        DropMatching(check.conditions("drop", pairs))
    }
}

impl StageKind for DropMatching {
    fn can_drop(&self) -> bool {
        true
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.records(&mut |record| {
            Ok(if self.0.pass(|field| record.get(field))? { FieldEdit::Drop } else { FieldEdit::Keep })
        })
    }

    fn labels(&self, _: &[(String, String)]) -> Pairs {
        Pairs::new()
    }

    fn concerns(&self, _: &str) -> bool {
        false
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> LineEdit {
        if line.matches(&self.0) { LineEdit::Drop } else { LineEdit::Keep }
    }

    fn series(&self, labels: &mut LabelsBuilder, _: &mut SeriesInfo<'_>) -> SeriesEdit {
        if series_matches(labels, &self.0) { SeriesEdit::Drop } else { SeriesEdit::Keep }
    }
}
