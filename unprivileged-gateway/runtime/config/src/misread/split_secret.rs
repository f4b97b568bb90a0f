//! Finds an unquoted secret that a comma has split, as in `{ password: ab,cd: ef }`.
//!
//! The rest of the secret is then an unknown key, which other findings would quote. A key that resembles a valid one is
//! taken for a misspelling.

use super::{collection, shape_of_entry, shape_of_item};
use crate::finding::Finding;
use crate::mask::may_hold_credential;
use crate::schema::Schema;
use crate::suggest::nearest;
use crate::yaml_tree::{Entry, Node, Value};

/// Returns an error for the first key that may be the rest of a secret.
pub(crate) fn find_split_secret(node: &Node, shape: &Schema) -> Option<Finding> {
    let entries = match &node.value {
        Value::Map(entries) => entries,
        Value::List(items) => return items.iter().find_map(|item| find_split_secret(item, shape_of_item(shape)?)),
        _ => return None,
    };

    if let Some([_, rest]) = entries.array_windows().find(|[before, entry]| may_continue(before, entry, shape)) {
        let finding = Finding::error("", Some(rest.key_place), "this is an unknown key, or the rest of a secret");
        return Some(finding.help("correct the key, or put quotes around a value that has a comma"));
    }
    entries.iter().find_map(|entry| find_split_secret(&entry.node, shape_of_entry(shape, entry)?))
}

/// Returns whether `entry` has an unknown key that follows an unquoted secret on its line.
fn may_continue(before: &Entry, entry: &Entry, parent: &Schema) -> bool {
    let (Schema::Struct { fields, .. }, Value::Scalar(value)) = (collection(parent), &before.node.value) else {
        return false;
    };
    if !value.plain || before.node.place.end_line != entry.key_place.line || fields.contains_key(&entry.key) {
        return false;
    }

    let is_credential = fields.get(&before.key).is_some_and(|field| field.shape.is_credential());
    let is_secret = is_credential || may_hold_credential(&format!("{},{}", value.text, entry.key));
    is_secret && nearest(&entry.key, fields.keys().map(String::as_str)).is_none()
}
