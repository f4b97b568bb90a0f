//! Looks up and combines settings as they are, such as the values of a chart.
//!
//! Nothing is marked as read. Paths are separated by `/`.

use crate::source::Position;
use crate::value::{Body, Node, Setting, Text, Value, as_text};
use std::collections::BTreeMap;

pub(crate) fn find<'a>(body: &'a Body, path: &str) -> Option<&'a Setting> {
    match path.split_once('/') {
        Some((first, rest)) => find(body.peek(first)?.body()?, rest),
        None => body.peek(path),
    }
}

pub(crate) fn find_mut<'a>(body: &'a mut Body, path: &str) -> Option<&'a mut Value> {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match &mut body.0.iter_mut().find(|entry| entry.name == first)?.value {
        value if rest.is_empty() => Some(value),
        Value::Map(inner) => find_mut(inner, rest),
        _ => None,
    }
}

pub(crate) fn remove(body: &mut Body, name: &str) -> Option<Setting> {
    body.0.iter().position(|entry| entry.name == name).map(|at| body.0.remove(at))
}

pub(crate) fn text(entry: &Setting) -> Option<&str> {
    if let Value::Text(text) = &entry.value { text.plain() } else { None }
}

/// Returns a scalar as text, unless it is empty.
pub(crate) fn peek(body: &Body, path: &str) -> Option<Text> {
    as_text(&find(body, path)?.value).filter(|text| !text.is_empty())
}

pub(crate) fn list<'a>(body: &'a Body, path: &str) -> &'a [Node] {
    if let Some(Value::List(items)) = find(body, path).map(|entry| &entry.value) { items } else { &[] }
}

/// Returns the maps in a list.
pub(crate) fn items<'a>(body: &'a Body, path: &str) -> impl Iterator<Item = &'a Body> + use<'a> {
    list(body, path).iter().filter_map(|item| item.value.body())
}

/// Returns whether a value of a chart is empty or turned off.
pub(crate) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Text(text) => text.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Map(body) => match body.peek("enabled") {
            Some(enabled) => is_unset(&enabled.value),
            None => body.0.iter().all(|entry| is_unset(&entry.value)),
        },
        _ => false,
    }
}

/// Puts `later` over `base` as Helm and the Collector do: maps are merged, and other values are replaced. In Helm,
/// `null` deletes a key of `base`.
pub(crate) fn merge(base: &mut Body, later: Body, null_deletes: bool) {
    let known: BTreeMap<_, _> = base.0.iter().enumerate().map(|(at, entry)| (entry.name.clone(), at)).collect();
    let mut deleted = Vec::new();
    for entry in later.0 {
        let Some(old) = known.get(&entry.name).map(|at| &mut base.0[*at]) else {
            base.0.push(entry);
            continue;
        };
        old.at = entry.at;
        match (&mut old.value, entry.value) {
            (Value::Map(old), Value::Map(new)) => merge(old, new, null_deletes),
            (_, Value::Null) => deleted.extend(null_deletes.then_some(entry.name)),
            (old, new) => *old = new,
        }
    }
    base.0.retain(|entry| !deleted.contains(&entry.name));
}

pub(crate) fn entry(name: &str, at: Position, value: Value) -> Setting {
    Setting::new(name.to_owned(), String::new(), at, value)
}

/// Returns whether a text has an action that only Helm can render, unlike those of a stage's template.
pub(crate) fn has_helm_template(text: &str) -> bool {
    let is_helm = |action: &str| {
        let action = action.split("}}").next().unwrap_or_default().trim_start_matches([' ', '-']);
        action.starts_with(['`', '"'])
            || [".Values", ".Release", ".Chart", "include "].iter().any(|it| action.contains(it))
    };
    text.split("{{").skip(1).any(is_helm)
}
