//! Warns about input that is valid, but is ignored or does not mean what its author probably thinks.
//!
//! These checks follow the schema through the YAML tree, so each applies in every section that has such a value.
//! The *shape* of a value is the part of the schema that describes it.

mod nulls;
mod split_secret;
mod values;

pub(super) use nulls::check_nulls;
pub(super) use split_secret::find_split_secret;
pub(super) use values::check_values;

use crate::mask::safe_key;
use crate::schema::{self, Schema};
use crate::validate::shape_of_condition;
use crate::yaml_tree::Entry;
use crate::yaml_tree::join;

/// Returns the path of a setting that follows a comma in the value of `--set`, as `c.d` does in `--set a.b=1,c.d=2`.
/// Helm would read two assignments there, but the gateway reads one.
pub(super) fn second_assignment(value: &str) -> Option<&str> {
    if value.trim_start().starts_with(['"', '\'', '{', '[']) {
        return None;
    }
    for part in value.split(',').skip(1) {
        let Some((path, _)) = part.split_once('=') else { continue };
        let path = path.trim();
        if path.contains('.') && is_known_setting(path) {
            return Some(path);
        }
    }
    None
}

fn is_known_setting(path: &str) -> bool {
    path.split('.').try_fold(schema::root(), shape_of_key).is_some()
}

/// Returns the shape that applies if the value is a map or a list.
fn collection(shape: &Schema) -> &Schema {
    if let Schema::Either { map, .. } = shape { map } else { shape }
}

fn shape_of_key<'s>(parent: &'s Schema, key: &str) -> Option<&'s Schema> {
    match collection(parent) {
        Schema::Struct { fields, .. } => Some(&fields.get(key)?.shape),
        Schema::Map(inner) => Some(inner),
        _ => None,
    }
}

fn shape_of_entry<'s>(parent: &'s Schema, entry: &Entry) -> Option<&'s Schema> {
    match parent {
        Schema::Conditions(of_field) => Some(shape_of_condition(entry, parent, of_field)),
        _ => shape_of_key(parent, &entry.key),
    }
}

fn shape_of_item(parent: &Schema) -> Option<&Schema> {
    match collection(parent) {
        Schema::List(inner) => Some(inner),
        Schema::Conditions(_) => Some(parent),
        _ => None,
    }
}

/// Extends a path in the form that a message may show.
fn below(path: &str, key: &str) -> String {
    safe_key(&join(path, key))
}
