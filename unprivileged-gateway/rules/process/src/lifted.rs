//! Finishes the OTLP log records that a `parse` stage has changed.
//!
//! A stream's labels come from the resource, so an attribute that is to be a label moves there, and the resource is
//! split by the values of those labels. The order of records is kept within each new resource.
//!
//! `parse` leaves two private fields in a record, which are removed here: `LABEL_NAME` names the attributes that are to
//! be labels, and `MATCHED_FIELD` holds the values that only later stages read.

use crate::label_values::LabelValues;
use crate::{Pairs, Tally, attributes};
use logs::parse::Failure;
use model::edit::{EditError, FieldEdit, all, edit, edit_each, last};
use model::proto::otlp::{key_value, log_record, resource, resource_logs, scope_logs};
use model::wire::put_bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// All OTLP senders share one limit on the values of a label, whereas files have one per namespace or job.
const SHARED_SCOPE: u64 = 0;

/// The bytes that the copies of a resource and its scopes may still take, out of `max`.
struct Space<'s> {
    max: usize,
    left: &'s mut usize,
}

impl Space<'_> {
    fn copy(&mut self, bytes: &[u8]) -> Result<Vec<u8>, EditError> {
        *self.left = self.left.checked_sub(bytes.len()).ok_or(EditError::TooLarge(self.max))?;
        Ok(bytes.to_vec())
    }
}

/// Returns the `ResourceLogs` that replace `content`, and adds the names of their labels to `promoted`. Returns `None`
/// if no record has a private field. The copies of the resource and its scopes are subtracted from `space`.
pub(crate) fn split_by_labels(
    content: &[u8],
    values: &LabelValues,
    tally: &mut Tally,
    promoted: &mut Vec<String>,
    space: &mut usize,
) -> Result<Option<Vec<Vec<u8>>>, EditError> {
    let mut records = all(content, resource_logs::SCOPE_LOGS).flat_map(|scope| all(scope, scope_logs::LOG_RECORDS));
    if !records.any(has_private_field) {
        return Ok(None);
    }

    let mut space = Space { max: *space, left: space };
    let resources = scopes_by_labels(content, values, tally, &mut space)?;

    // Write one resource for each set of labels. `rest` has the fields besides the resource and its scopes.
    let rest = edit(content, |number, _| {
        Ok(if number <= resource_logs::SCOPE_LOGS { FieldEdit::Drop } else { FieldEdit::Keep })
    })?;
    let resource: Vec<u8> = all(content, resource_logs::RESOURCE).flatten().copied().collect();
    let mut finished = Vec::new();
    for (labels, scopes) in resources {
        let is_label = |name: &[u8]| labels.iter().any(|(label, _)| label.as_bytes() == name);
        let mut resource =
            attributes::without(&resource, resource::ATTRIBUTES, is_label)?.unwrap_or(space.copy(&resource)?);
        for (name, value) in labels {
            attributes::append(&mut resource, resource::ATTRIBUTES, &name, &value);
            if !promoted.contains(&name) {
                promoted.push(name);
            }
        }
        let mut out = Vec::with_capacity(resource.len() + scopes.len() + 8);
        put_bytes(&mut out, resource_logs::RESOURCE, &resource);
        out.extend_from_slice(&scopes);
        out.extend(space.copy(rest.as_deref().unwrap_or_default())?);
        finished.push(out);
    }
    Ok(Some(finished))
}

/// Groups the records of a `ResourceLogs`. Returns the encoded `ScopeLogs` fields for each set of labels.
fn scopes_by_labels(
    content: &[u8],
    values: &LabelValues,
    tally: &mut Tally,
    space: &mut Space<'_>,
) -> Result<BTreeMap<Pairs, Vec<u8>>, EditError> {
    let mut resources: BTreeMap<Pairs, Vec<u8>> = BTreeMap::new();
    for scope in all(content, resource_logs::SCOPE_LOGS) {
        let header = without_records(scope)?;
        let mut scopes = BTreeMap::<Pairs, Vec<u8>>::new();
        for record in all(scope, scope_logs::LOG_RECORDS) {
            let (labels, record) = without_labels(record, values, tally)?;
            let records = match scopes.entry(labels) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(space.copy(&header)?),
            };
            put_bytes(records, scope_logs::LOG_RECORDS, &record);
        }
        for (labels, scope) in scopes {
            put_bytes(resources.entry(labels).or_default(), resource_logs::SCOPE_LOGS, &scope);
        }
    }
    Ok(resources)
}

fn has_private_field(record: &[u8]) -> bool {
    all(record, log_record::LABEL_NAME).chain(all(record, log_record::MATCHED_FIELD)).next().is_some()
}

fn without_records(scope: &[u8]) -> Result<Vec<u8>, EditError> {
    let edited = edit_each(scope, scope_logs::LOG_RECORDS, |_| Ok(FieldEdit::Drop))?;
    Ok(edited.unwrap_or_else(|| scope.to_vec()))
}

/// Returns the labels of a record, and the record without them and without its private fields.
fn without_labels(record: &[u8], values: &LabelValues, tally: &mut Tally) -> Result<(Pairs, Vec<u8>), EditError> {
    let mut labels = Pairs::new();
    for name in all(record, log_record::LABEL_NAME).map(String::from_utf8_lossy) {
        let Some(value) = attributes::get(record, log_record::ATTRIBUTES, &name)? else { continue };
        let value = String::from_utf8_lossy(&value);
        if values.admit(SHARED_SCOPE, name.as_bytes(), value.as_bytes(), tally.now) {
            labels.push((name.into_owned(), value.into_owned()));
        } else {
            tally.fail(values.name(), Failure::LabelValues);
        }
    }
    labels.sort();
    labels.dedup();

    let is_label = |pair: &[u8]| labels.iter().any(|(name, _)| name.as_bytes() == last(pair, key_value::KEY));
    let finished = edit(record, |number, part| {
        let is_removed = number == log_record::LABEL_NAME
            || number == log_record::MATCHED_FIELD
            || number == log_record::ATTRIBUTES && is_label(part);
        Ok(if is_removed { FieldEdit::Drop } else { FieldEdit::Keep })
    })?;
    Ok((labels, finished.unwrap_or_else(|| record.to_vec())))
}
