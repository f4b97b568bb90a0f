//! The `rename` stage renames attributes or labels. It replaces any that already has the new name.

use super::{Name, StageKind};
use crate::Pairs;
use crate::attributes::{self, AttributeEdit};
use crate::check::StageValidator;
use crate::field::Field;
use crate::lines::{LineEdit, LineView, file_label};
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::series::{SeriesEdit, SeriesInfo, edit_labels};
use model::edit::EditError;
use model::labels::LabelsBuilder;

#[derive(Debug)]
pub(super) struct Rename(Vec<Name>);

impl Rename {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Rename {
        for (name, _) in pairs.iter().filter(|(_, to)| to.is_empty()) {
            check.error(&format!("rename.{name}"), "has no new name", "write OLD_NAME: NEW_NAME");
        }
        Rename(check.written_names(pairs))
    }
}

impl StageKind for Rename {
    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)]) -> Pairs {
        let moved = |name: &Name| {
            let (old, value) =
                file_label(labels, &Field::new(&name.attribute)).filter(|(_, value)| !value.is_empty())?;
            Some([(old.to_owned(), String::new()), (name.value.clone(), value.to_owned())])
        };
        self.0.iter().filter_map(moved).flatten().collect()
    }

    fn concerns(&self, name: &str) -> bool {
        self.0.iter().any(|own| own.is(name) || own.value == name)
    }

    fn line(&self, _: &mut LineView<'_, '_>) -> LineEdit {
        LineEdit::Keep
    }

    fn series(&self, labels: &mut LabelsBuilder, _: &mut SeriesInfo<'_>) -> SeriesEdit {
        edit_labels(labels, |labels, _| {
            for name in &self.0 {
                let value = labels.get(&name.label).to_owned();
                if !value.is_empty() {
                    labels.remove(&name.label);
                    labels.set(&name.value_label, &value);
                }
            }
        })
    }
}

impl AttributeRewrite for Rename {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let mut edited: Option<Vec<u8>> = None;
        for Name { attribute, value: to, .. } in &self.0 {
            let message = edited.as_deref().unwrap_or(message);
            if attribute == to || attributes::get(message, list.number, attribute)?.is_none() {
                continue;
            }
            edited = attributes::change(message, list.number, &mut |name, _| {
                Ok(match name {
                    _ if name == attribute.as_bytes() => AttributeEdit::Name(to.clone()),
                    _ if name == to.as_bytes() => AttributeEdit::Drop,
                    _ => AttributeEdit::Keep,
                })
            })?;
        }
        Ok(edited)
    }
}
