//! Warns about a `key: null` that removes nothing, where it hides a misspelt key or changes what a condition selects.
//!
//! The configuration is merged from *layers*, such as several files. `key: null` removes what an earlier layer has set.

use super::{below, collection, shape_of_entry, shape_of_item};
use crate::finding::{BoundedFindings, Finding, Severity};
use crate::schema::{self, Schema};
use crate::suggest::nearest;
use crate::yaml_tree::{Entry, Node, Value};
use std::collections::BTreeSet;

/// Checks the layers before they are merged.
pub(crate) fn check_nulls(layers: &[Node]) -> Vec<Finding> {
    let mut walk = Walk::default();
    for layer in layers {
        walk.visit(layer, schema::root(), "", Within::default());
    }
    walk.findings.all
}

/// What encloses the visited node.
#[derive(Clone, Copy, Default)]
struct Within {
    condition: bool,
    /// A list is replaced as a whole, so a later layer cannot remove a key from it.
    list: bool,
}

#[derive(Default)]
struct Walk {
    /// The paths of the conditions and unknown keys that earlier layers have set.
    removable: BTreeSet<String>,
    findings: BoundedFindings,
}

impl Walk {
    fn visit(&mut self, node: &Node, shape: &Schema, path: &str, mut within: Within) {
        within.condition |= matches!(shape, Schema::Conditions(_));
        if let (Value::List(items), Some(inner)) = (&node.value, shape_of_item(shape)) {
            for (at, item) in items.iter().enumerate() {
                self.visit(item, inner, &below(path, &at.to_string()), Within { list: true, ..within });
            }
        }
        let Value::Map(entries) = &node.value else { return };
        // `null` also removes a key that `<<` has copied from an anchor further up.
        let has_copied_keys = entries.iter().any(|entry| entry.key_place.line < node.place.line);

        for entry in entries {
            let path = below(path, &entry.key);
            let inner = shape_of_entry(shape, entry);
            if let Some(inner) = inner {
                self.visit(&entry.node, inner, &path, within);
            }

            // For a known setting outside of conditions, `null` is never suspicious.
            let is_ordinary_setting = inner.is_some() && !within.condition;
            if is_ordinary_setting || self.findings.is_full(Severity::Warning) {
                continue;
            }
            if !matches!(entry.node.value, Value::Removed) {
                if !within.list {
                    self.removable.insert(path);
                }
                continue;
            }

            let removes_something = has_copied_keys || self.removable.contains(&path);
            if !removes_something {
                let warning = if within.condition { untested(entry, &path) } else { unknown(entry, shape, &path) };
                self.findings.push(warning);
            }
        }
    }
}

fn untested(entry: &Entry, path: &str) -> Finding {
    let message = format!("`{path}` is `null`, so the condition selects records as if this key were not written");
    Finding::warning(path, Some(entry.key_place), message)
        .help("write `''` for a missing or empty field, or `'null'` for that word; otherwise remove the key")
}

fn unknown(entry: &Entry, parent: &Schema, path: &str) -> Finding {
    let near = match collection(parent) {
        Schema::Struct { fields, .. } => nearest(&entry.key, fields.keys().map(String::as_str)),
        _ => None,
    };
    Finding::warning(path, Some(entry.key_place), format!("`{path}` is an unknown key, so its `null` removes nothing"))
        .hint(near.map(|word| format!("did you mean `{word}`?")))
        .help("correct the key, or remove it")
}
