//! The `set` stage sets labels or resource attributes. It removes scope and record attributes with the same name, and
//! gives the same value to its other spellings.

use super::{Effect, StageKind};
use crate::Pairs;
use crate::attributes::{self, AttributeEdit};
use crate::check::StageValidator;
use crate::forms::{FrameFields, file_label};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::series::SeriesView;
use model::edit::EditError;
use model::proto::otlp::resource;

#[derive(Debug)]
pub(super) struct Set(Vec<WrittenName>);

impl Set {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Set {
        Set(check.written_names(pairs))
    }

    fn names_exactly(&self, key: &[u8]) -> bool {
        self.0.iter().any(|new| new.attribute.as_bytes() == key)
    }
}

impl StageKind for Set {
    fn can_drop(&self) -> bool {
        false
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)], _: FrameFields<'_>) -> Pairs {
        let mut changes = Pairs::new();
        for new in &self.0 {
            let name = file_label(labels, &new.name).map_or(new.attribute.as_str(), |(name, _)| name);
            changes.push((name.to_owned(), new.value.clone()));
            for (key, value) in labels {
                let is_other_spelling = key != name && new.is(key);
                if is_other_spelling && !value.is_empty() && !self.names_exactly(key.as_bytes()) {
                    changes.push((key.clone(), new.value.clone()));
                }
            }
        }
        changes
    }

    fn concerns(&self, name: &str) -> bool {
        self.0.iter().any(|own| own.is(name))
    }

    fn line(&self, _: &mut LineView<'_, '_>) -> Effect {
        Effect::Matched
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        series.series.edit_labels(|labels, _| {
            for name in &self.0 {
                for key in name.spellings_in(labels.iter()) {
                    labels.set(&key, &name.value);
                }
                labels.set(&name.label, &name.value);
            }
        })
    }
}

impl AttributeRewrite for Set {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let is_same = |name: &[u8], value: &[u8]| -> Result<bool, EditError> {
            let text = attributes::text_of(value)?;
            Ok(self.0.iter().any(|new| new.attribute.as_bytes() == name && new.value.as_bytes() == &*text))
        };
        attributes::change(message, list.number, &mut |name, value| {
            // A name has one value under all of its spellings.
            if let Some(new) = self.0.iter().find(|new| new.is(name))
                && !self.names_exactly(name)
            {
                let has_value = *attributes::text_of(value)? == *new.value.as_bytes();
                return Ok(if has_value {
                    AttributeEdit::Keep
                } else {
                    AttributeEdit::Value(new.value.clone().into())
                });
            }

            // The exact name stays only in the resource, and only with the new value. `resource` adds it if it is gone.
            let stays = !self.names_exactly(name) || list.is_resource && is_same(name, value)?;
            Ok(if stays { AttributeEdit::Keep } else { AttributeEdit::Drop })
        })
    }

    fn resource(&self, resource: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let mut changed: Option<Vec<u8>> = None;
        for WrittenName { attribute, value, .. } in &self.0 {
            if attributes::get(changed.as_deref().unwrap_or(resource), resource::ATTRIBUTES, attribute)?.is_none() {
                attributes::append(
                    changed.get_or_insert_with(|| resource.to_vec()),
                    resource::ATTRIBUTES,
                    attribute,
                    value,
                );
            }
        }
        Ok(changed)
    }
}
