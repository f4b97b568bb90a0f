//! Prometheus' relabelling for records that have attributes instead of labels.
//!
//! An interpreter between two customs: the attributes are read out as labels, the rules speak, and what they changed is written back under
//! the attribute's own name. What a resource says is not changed for one record's sake; the record says otherwise, and the record wins.

use super::Over;
use super::attributes::{self, Fate, each};
use super::edit::{Change, Failed, last};
use super::items::Item;
use crate::labels::{Editor, NAME};
use crate::metric_names::label;
use crate::relabel::Rules;
use std::collections::BTreeMap;

/// Sends one record through the rules.
pub(super) fn item(rules: &Rules, item: &Item<'_>) -> Result<Change, Failed> {
    let mut labels = Editor::default();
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
    if item.over == Over::Metrics {
        labels.set(NAME, &String::from_utf8_lossy(last(item.metric, 1)));
    }
    let before = labels.clone();
    if !rules.apply(&mut labels) {
        return Ok(Change::Drop);
    }
    let gone = before.iter().filter(|(name, _)| labels.get(name).is_empty()).map(|(name, _)| (name, ""));
    let written = labels.iter().filter(|(name, value)| before.get(name) != *value);
    let mut now: Option<Vec<u8>> = None;
    for (name, value) in written.chain(gone) {
        if name == NAME && item.over == Over::Metrics {
            continue;
        }
        let attribute = names.get(name).map_or(name.as_bytes(), Vec::as_slice);
        let content = now.as_deref().unwrap_or(item.content);
        let found = attributes::get(content, item.attributes, &String::from_utf8_lossy(attribute))?.is_some();
        let is_shared = !before.get(name).is_empty();
        now = if found {
            attributes::change(content, item.attributes, &mut |found, _| {
                Ok(match found == attribute {
                    true if value.is_empty() => Fate::Drop,
                    true => Fate::Value(value.as_bytes().to_vec()),
                    false => Fate::Keep,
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
    if item.over == Over::Metrics && named != before.get(NAME) {
        return Ok(Change::Moved(named.to_owned(), now.unwrap_or_else(|| item.content.to_vec())));
    }
    Ok(now.into())
}
