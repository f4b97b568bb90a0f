//! The `rename` stage renames attributes or labels. It replaces any that already has the new name.
//!
//! Of several spellings of a name, it renames the one that a condition reads.

use super::{Effect, StageKind};
use crate::Pairs;
use crate::attributes::{self, AttributeEdit};
use crate::check::StageValidator;
use crate::forms::FrameFields;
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
        let mut changes = Pairs::new();
        for name in &self.0 {
            let keys = name.spellings_in(labels.iter().map(|(key, value)| (key.as_str(), value.as_str())));
            let Some((old, value)) = labels.iter().find(|(key, _)| Some(key) == keys.first()) else { continue };
            changes.extend([(old.clone(), String::new()), (name.value.clone(), value.clone())]);
        }
        changes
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
                if let Some(old) = name.spellings_in(labels.iter()).first() {
                    let value = labels.get(old).to_owned();
                    labels.remove(old);
                    labels.set(&name.value_label, &value);
                }
            }
        })
    }
}

impl AttributeRewrite for Rename {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let mut edited: Option<Vec<u8>> = None;
        for written @ WrittenName { value: to, .. } in &self.0 {
            let message = edited.as_deref().unwrap_or(message);
            let Some(old) = key_in(message, list.number, written)? else { continue };
            if old == to.as_bytes() {
                continue;
            }
            edited = attributes::change(message, list.number, &mut |name, _| {
                Ok(match name {
                    _ if name == old => AttributeEdit::Name(to.clone()),
                    _ if name == to.as_bytes() || written.new_name.is_spelt(name) => AttributeEdit::Drop,
                    _ => AttributeEdit::Keep,
                })
            })?;
        }
        Ok(edited)
    }
}

/// Returns the key of the attribute to rename: the exact name if it occurs, or else its first other spelling.
fn key_in(message: &[u8], number: u32, name: &WrittenName) -> Result<Option<Vec<u8>>, EditError> {
    let mut found = None;
    attributes::change(message, number, &mut |key, _| {
        if key == name.attribute.as_bytes() || found.is_none() && name.is(key) {
            found = Some(key.to_vec());
        }
        Ok(AttributeEdit::Keep)
    })?;
    Ok(found)
}
