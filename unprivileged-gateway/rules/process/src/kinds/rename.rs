//! The `rename` stage renames attributes or labels. It replaces any that already has the new name.

use super::{Effect, StageKind};
use crate::Pairs;
use crate::attributes::{self, AttributeEdit};
use crate::check::StageValidator;
use crate::forms::{FrameFields, file_label};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::series::SeriesView;
use expression::Reads;
use model::edit::EditError;

#[derive(Debug)]
pub(super) struct Rename(Vec<WrittenName>);

impl Rename {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Rename {
        for (name, _) in pairs.iter().filter(|(_, to)| to.is_empty()) {
            check.error(&format!("rename.{name}"), "has no new name", "write OLD_NAME: NEW_NAME");
        }
        Rename(check.written_names(pairs))
    }
}

impl StageKind for Rename {
    fn reads(&self) -> Reads {
        Reads { names: self.0.iter().map(|written| written.name.clone()).collect(), ..Reads::default() }
    }

    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)], _: FrameFields<'_>) -> Pairs {
        let moved = |name: &WrittenName| {
            let (old, value) = file_label(labels, &name.name).filter(|(_, value)| !value.is_empty())?;
            Some([(old.to_owned(), String::new()), (name.value.clone(), value.to_owned())])
        };
        self.0.iter().filter_map(moved).flatten().collect()
    }

    fn concerns(&self, name: &str) -> bool {
        self.0.iter().any(|own| own.is(name) || own.value == name)
    }

    fn line(&self, _: &mut LineView<'_, '_>) -> Effect {
        Effect::Matched
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        series.series.edit_labels(|labels, _| {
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
        for WrittenName { attribute, value: to, .. } in &self.0 {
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
