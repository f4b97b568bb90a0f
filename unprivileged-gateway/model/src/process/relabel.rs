//! Prometheus' relabelling for records that have attributes instead of labels.
//!
//! Attributes are presented as labels, and changes are written back under the attributes' names. A resource's attribute is overridden
//! on the record and not changed.

use super::StageSignal;
use super::attributes::{self, AttributeEdit, each};
use super::edit::{EditError, FieldEdit, last};
use super::items::RecordView;
use crate::labels::{LabelsBuilder, NAME};
use crate::metric_names::label;
use crate::relabel::Rules;
use std::collections::BTreeMap;

/// Sends one record through the rules.
pub(super) fn item(rules: &Rules, item: &RecordView<'_>) -> Result<FieldEdit, EditError> {
    let mut labels = LabelsBuilder::default();
    // The attribute behind each label.
    let mut names: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let shared = item.shared;
    let lists = [(shared.known, 1), (shared.resource, 1), (shared.scope, 3), (item.content, item.attributes)];
    for (message, number) in lists {
        each(message, number, &mut |name, value| {
            let as_label = label(&String::from_utf8_lossy(name));
            labels.set(&as_label, &String::from_utf8_lossy(value));
            names.insert(as_label, name.to_vec());
        })?;
    }
    if item.over == StageSignal::Metrics {
        labels.set(NAME, &String::from_utf8_lossy(last(item.metric, 1)));
    }
    let before = labels.clone();
    if !rules.apply(&mut labels) {
        return Ok(FieldEdit::Drop);
    }
    let gone = before.iter().filter(|(name, _)| labels.get(name).is_empty()).map(|(name, _)| (name, ""));
    let written = labels.iter().filter(|(name, value)| before.get(name) != *value);
    let mut now: Option<Vec<u8>> = None;
    for (name, value) in written.chain(gone) {
        if name == NAME && item.over == StageSignal::Metrics {
            continue;
        }
        let attribute = names.get(name).map_or(name.as_bytes(), Vec::as_slice);
        let content = now.as_deref().unwrap_or(item.content);
        let found = attributes::get(content, item.attributes, &String::from_utf8_lossy(attribute))?.is_some();
        let is_shared = !before.get(name).is_empty();
        now = if found {
            attributes::change(content, item.attributes, &mut |found, _| {
                Ok(match found == attribute {
                    true if value.is_empty() => AttributeEdit::Drop,
                    true => AttributeEdit::Value(value.as_bytes().to_vec()),
                    false => AttributeEdit::Keep,
                })
            })?
        } else if !value.is_empty() || is_shared {
            let mut content = content.to_vec();
            attributes::append(&mut content, item.attributes, &String::from_utf8_lossy(attribute), value);
            Some(content)
        } else {
            now
        };
    }
    let named = labels.get(NAME);
    if item.over == StageSignal::Metrics && named != before.get(NAME) {
        return Ok(FieldEdit::Moved(named.to_owned(), now.unwrap_or_else(|| item.content.to_vec())));
    }
    Ok(now.into())
}
