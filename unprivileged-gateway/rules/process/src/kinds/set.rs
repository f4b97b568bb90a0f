//! The `set` stage sets labels or resource attributes. It removes scope and record attributes with the same name, and
//! gives the same value to its other spellings.
//!
//! The spellings of a name are the keys that a condition with that name finds: `http_route` also finds `http.route`,
//! and `namespace` also finds `k8s.namespace.name`. [`WrittenName::is`] accepts all of them. Its `attribute` is the
//! exact name from the configuration, and its `label` is that name made valid for Prometheus.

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

    /// Decides about an attribute that has one of the exact names. It stays only in the resource, and only if it
    /// already has the new value. Otherwise [`AttributeRewrite::resource`] adds it there.
    fn edit_exact(&self, list: List, key: &[u8], value: &[u8]) -> Result<AttributeEdit, EditError> {
        if !list.is_resource {
            return Ok(AttributeEdit::Drop);
        }
        let text = attributes::text_of(value)?;
        let has_new_value = self.0.iter().any(|new| new.attribute.as_bytes() == key && new.value.as_bytes() == &*text);
        Ok(if has_new_value { AttributeEdit::Keep } else { AttributeEdit::Drop })
    }

    /// Decides about any other attribute. It gets the new value if its key is another spelling of a name.
    fn edit_other(&self, key: &[u8], value: &[u8]) -> Result<AttributeEdit, EditError> {
        let Some(new) = self.0.iter().find(|new| new.is(key)) else { return Ok(AttributeEdit::Keep) };
        let has_new_value = *attributes::text_of(value)? == *new.value.as_bytes();
        Ok(if has_new_value { AttributeEdit::Keep } else { AttributeEdit::Value(new.value.clone().into()) })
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
            // A label that exists under the name or its alias keeps its key.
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

    /// The stage changes only the labels and metadata of a line, for which the caller uses [`StageKind::labels`].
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
        attributes::change(message, list.number, &mut |key, value| {
            if self.names_exactly(key) { self.edit_exact(list, key, value) } else { self.edit_other(key, value) }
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
