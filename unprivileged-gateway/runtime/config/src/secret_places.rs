//! Finds where the secrets of a parsed text are written, so that excerpts in findings can mask them.

use crate::PARAMETER_LABEL_PREFIX;
use crate::mask::{may_hold_credential, secret_like, word_of};
use crate::schema::{self, Field, Form, Schema};
use crate::source::{Place, Sources};
use crate::suggest::nearest;
use crate::yaml_tree::{Entry, Node, Value};
use std::collections::BTreeMap;

/// Keys whose values become the parameters of a request.
const PARAMETER_KEYS: [&str; 2] = ["params", "endpoint_params"];

/// Marks every secret of a tree in its source, before any excerpt is shown. If a key is known or has an obvious
/// correction, its shape decides. Elsewhere every value is marked, except sizes, durations and the values of keys that
/// never hold a secret.
pub(super) fn hide_secrets(node: &Node, shape: Option<&Schema>, sources: &mut Sources) {
    match (&node.value, shape) {
        // Punctuation has turned a secret into a map or a list, whose keys are a part of it.
        (Value::Map(_) | Value::List(_), Some(Schema::Text(Form::Secret))) => sources.hide(node.place),
        (Value::Map(entries), Some(Schema::Struct { fields, .. })) => {
            for entry in entries {
                hide_in_struct(entry, fields, sources);
            }
            let is_parameter = |entry: &Entry| match &entry.node.value {
                Value::Scalar(label) => label.text.starts_with(PARAMETER_LABEL_PREFIX),
                _ => false,
            };
            if node.entry("target_label").is_some_and(is_parameter)
                && let Some(entry) = node.entry("replacement")
            {
                hide_values(&entry.node, sources);
            }
        }
        (Value::Map(entries), Some(Schema::Map(inner))) if crate::validate::lacks_name(entries, inner) => {
            hide_secrets(node, Some(inner), sources);
        }
        (Value::Map(entries), Some(Schema::Map(inner))) => {
            for entry in entries {
                if inner.is_credential() {
                    hide_rest_of_key(entry, sources);
                }
                hide_secrets(&entry.node, Some(inner), sources);
            }
        }
        (Value::List(items), Some(Schema::List(inner))) => {
            for item in items {
                hide_secrets(item, Some(inner), sources);
            }
        }
        (Value::Map(entries), Some(nested @ Schema::Conditions(of_field))) => {
            for entry in entries {
                hide_secrets(&entry.node, Some(crate::validate::shape_of_condition(entry, nested, of_field)), sources);
            }
        }
        (Value::List(items), Some(Schema::Conditions(_) | Schema::Enum(_))) => {
            for item in items {
                hide_secrets(item, shape, sources);
            }
        }
        (Value::Map(_) | Value::List(_), Some(Schema::Either { map, .. })) => hide_secrets(node, Some(map), sources),
        (Value::Scalar(text), Some(Schema::Either { scalar, map })) => match &**scalar {
            Schema::Enum(words) if nearest(&text.text, words.iter().map(String::as_str)).is_some() => {}
            _ if map.is_credential() || scalar.is_credential() => sources.hide(node.place),
            _ => {}
        },
        (
            Value::Scalar(scalar),
            Some(
                Schema::Text(_)
                | Schema::Conditions(_)
                | Schema::Enum(_)
                | Schema::Integer(_)
                | Schema::Number(_)
                | Schema::Bool,
            ),
        ) => {
            if shape.is_some_and(Schema::is_credential) || may_hold_credential(&scalar.text) {
                sources.hide(node.place);
            }
        }
        (Value::Map(entries), _) => {
            for entry in entries {
                hide_rest_of_key(entry, sources);
                match (&entry.node.value, schema::is_harmless_key(&entry.key)) {
                    (Value::Scalar(scalar), true) if !may_hold_credential(&scalar.text) => {}
                    _ => hide_secrets(&entry.node, None, sources),
                }
            }
        }
        (Value::List(items), _) => {
            for item in items {
                hide_secrets(item, None, sources);
            }
        }
        (Value::Scalar(scalar), _) if is_quantity(&scalar.text) && !shape.is_some_and(Schema::is_credential) => {}
        (Value::Scalar(_), _) => sources.hide(node.place),
        (Value::Null | Value::Removed | Value::Unusable, _) => {}
    }
}

fn is_quantity(text: &str) -> bool {
    model::quantity::parse_duration(text).is_ok() || model::quantity::parse_size(text).is_ok()
}

fn hide_in_struct(entry: &Entry, fields: &BTreeMap<String, Field>, sources: &mut Sources) {
    hide_rest_of_key(entry, sources);
    let near = || nearest(&entry.key, fields.keys().map(String::as_str)).filter(|_| !secret_like(&entry.key));
    let is_harmless = matches!(&entry.node.value, Value::Scalar(scalar) if !may_hold_credential(&scalar.text));
    match fields.get_key_value(&entry.key).or_else(|| fields.get_key_value(near()?)) {
        Some((key, _)) if PARAMETER_KEYS.contains(&key.as_str()) => hide_values(&entry.node, sources),
        Some((_, field)) => hide_secrets(&entry.node, Some(&field.shape), sources),
        None if is_harmless && schema::is_harmless_key(&entry.key) => {}
        None => hide_secrets(&entry.node, None, sources),
    }
}

/// Hides every scalar below a node, whatever its key.
fn hide_values(node: &Node, sources: &mut Sources) {
    match &node.value {
        Value::Map(entries) => {
            for entry in entries {
                hide_rest_of_key(entry, sources);
                hide_values(&entry.node, sources);
            }
        }
        Value::List(items) => {
            for item in items {
                hide_values(item, sources);
            }
        }
        Value::Scalar(_) => sources.hide(node.place),
        Value::Null | Value::Removed | Value::Unusable => {}
    }
}

/// The rest of a malformed key may be a value: `bearer x`, `password:x`.
fn hide_rest_of_key(entry: &Entry, sources: &mut Sources) {
    let word = word_of(&entry.key);
    if word.len() < entry.key.len() {
        let place = entry.key_place;
        let as_written = place.end_line == place.line && place.end_column - place.column == entry.key.chars().count();
        let skip = if as_written { word.chars().count() } else { 0 };
        sources.hide(Place { column: place.column + skip, ..place });
    }
}
