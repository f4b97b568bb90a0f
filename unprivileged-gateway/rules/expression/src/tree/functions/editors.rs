//! The editors that set values, and that add, remove and rearrange the keys of maps and the items of lists.

use super::call::Arguments;
use super::{ANY, BOOL, Call, Function, INT, Kind, LIST, MAP, Parameter, TEXT, editor, optional, required, target};
use crate::tree::Expr;
use crate::value::MapBuilder;
use crate::{Arena, Fault, List, Map, Pair, Time, Type, Value};
use logs::parse::char_boundary;
use std::collections::{HashMap, HashSet};

pub(super) const ANY_TARGET: Parameter = target(Kind::Target(Type::Any));
pub(super) const MAP_TARGET: Parameter = target(Kind::Target(Type::Map));

pub(super) type Edited<'a> = Result<Option<Value<'a>>, Fault>;

pub(super) const FUNCTIONS: &[Function] = &[
    editor("append", &[ANY_TARGET, optional("value", ANY), optional("values", LIST)], append).checked(check_append),
    editor("clear", &[ANY_TARGET], clear),
    editor(
        "delete_index",
        &[target(Kind::Target(Type::List)), required("start_index", INT), optional("end_index", INT)],
        delete_index,
    ),
    editor("delete_key", &[MAP_TARGET, required("key", TEXT)], |call| {
        let key = call.text(1)?;
        retain(call, |found| found != key)
    }),
    editor("delete_matching_keys", &[MAP_TARGET, required("pattern", Kind::Regex)], |call| {
        let regex = call.regex(1)?;
        retain(call, |key| !regex.is_match(key))
    }),
    editor(
        "flatten",
        &[MAP_TARGET, optional("prefix", TEXT), optional("depth", Kind::Count), optional("resolve_conflicts", BOOL)],
        flatten,
    )
    .checked(|call| if call.literal_count(2) == Some(0) { Err("`depth` must be at least 1") } else { Ok(()) }),
    editor("keep_keys", &[MAP_TARGET, required("keys", LIST)], |call| {
        let keys: HashSet<&[u8]> = call.texts(1)?.iter().copied().collect();
        retain(call, |key| keys.contains(key))
    }),
    editor("keep_matching_keys", &[MAP_TARGET, required("pattern", Kind::Regex)], |call| {
        let regex = call.regex(1)?;
        retain(call, |key| regex.is_match(key))
    }),
    editor("limit", &[MAP_TARGET, required("limit", Kind::Count), required("priority_keys", LIST)], limit)
        .checked(check_limit),
    editor(
        "merge_maps",
        &[MAP_TARGET, required("source", MAP), required("strategy", Kind::Choice(&["insert", "update", "upsert"]))],
        merge_maps,
    ),
    editor("set", &[ANY_TARGET, required("value", ANY)], |call| call.value(1).map(Some)),
    editor("stringify_all", &[MAP_TARGET], |call| {
        map_values(call, |value| {
            (value.kind() != Type::Text).then(|| value.to_text(call.arena).map(Value::Text)).transpose()
        })
    }),
    editor(
        "truncate_all",
        &[MAP_TARGET, required("limit", Kind::Count), optional("utf8_safe", BOOL), optional("truncation_marker", TEXT)],
        truncate_all,
    )
    .checked(check_truncation),
];

fn check_append(call: &Call) -> Result<(), &'static str> {
    if call.arguments[1..].iter().all(Option::is_none) { Err("`append` needs `value` or `values`") } else { Ok(()) }
}

fn check_limit(call: &Call) -> Result<(), &'static str> {
    match &call.arguments[2] {
        Some(Expr::List(keys)) if Some(keys.len()) > call.literal_count(1) => {
            Err("there are more keys than the limit allows")
        }
        _ => Ok(()),
    }
}

fn check_truncation(call: &Call) -> Result<(), &'static str> {
    if call.literal_text(3).map(<[u8]>::len) > call.literal_count(1) {
        Err("the marker is longer than the limit")
    } else {
        Ok(())
    }
}

/// Keeps the pairs of the target whose keys `is_kept` selects.
fn retain<'a>(call: &Arguments<'_, 'a>, mut is_kept: impl FnMut(&[u8]) -> bool) -> Edited<'a> {
    let pairs = call.pairs(0)?;
    let Some(first) = pairs.iter().position(|(key, _)| !is_kept(key)) else { return Ok(None) };
    let later = pairs[first + 1..].iter().filter(|(key, _)| is_kept(key));
    call.new_map(pairs[..first].iter().chain(later).copied().map(Ok)).map(Some)
}

/// Replaces each value of the target for which `change` returns another.
pub(super) fn map_values<'a>(call: &Arguments<'_, 'a>, change: impl Fn(Value<'a>) -> Edited<'a>) -> Edited<'a> {
    let mut has_changed = false;
    let changed = call.pairs(0)?.iter().map(|(key, value)| {
        let new = change(*value)?;
        has_changed |= new.is_some();
        Ok((*key, new.unwrap_or(*value)))
    });
    let map = call.new_map(changed)?;
    Ok(has_changed.then_some(map))
}

fn append<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let mut items = match call.value(0)? {
        Value::Nil => Vec::new(),
        Value::List(list) => list.items(call.arena)?.to_vec(),
        other => vec![other],
    };
    if call.has(1) {
        items.push(call.value(1)?);
    }
    if call.has(2) {
        items.extend(call.items(2)?);
    }
    call.new_list(items).map(Some)
}

fn clear<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    Ok(Some(match call.value(0)? {
        Value::Nil | Value::Messages(_) => Value::Nil,
        Value::Bool(_) => Value::Bool(false),
        Value::Int(_) => Value::Int(0),
        Value::Double(_) => Value::Double(0.0),
        Value::Text(_) => Value::Text(&[]),
        Value::Bytes(_) => Value::Bytes(&[]),
        Value::Id(id) => Value::Id(&[0; 16][..id.len()]),
        Value::List(_) => Value::List(List::Items(&[])),
        Value::Map(_) => Value::Map(Map::EMPTY),
        Value::Time(_) => Value::Time(Time { unix_ns: 0, offset_s: 0 }),
        Value::Duration(_) => Value::Duration(0),
    }))
}

fn delete_index<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let items = call.items(0)?;
    let start = call.int(1)?;
    let end = if call.has(2) { call.int(2)? } else { start.saturating_add(1) };
    let len = items.len() as i64;
    if !((0..len).contains(&start) && (start..=len).contains(&end) || [start, end] == [0, len]) {
        return Err(Fault::Invalid("the index is out of bounds"));
    }
    call.new_list(items[..start as usize].iter().chain(&items[end as usize..]).copied()).map(Some)
}

fn limit<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let priority: HashSet<&[u8]> = call.texts(2)?.iter().copied().collect();
    let taken = call.pairs(0)?.iter().filter(|(key, _)| priority.contains(key)).count();
    let mut places = 0..call.count(1).saturating_sub(taken);
    retain(call, |key| priority.contains(key) || places.next().is_some())
}

fn merge_maps<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let target = call.pairs(0)?;
    let source = call.pairs(1)?;
    let strategy = call.text(2)?;
    if target.is_empty() && strategy != b"update" {
        return Ok((!source.is_empty()).then_some(Value::Map(Map::Pairs(source))));
    }
    let mut merged = MapBuilder::of(target, call.arena)?;
    let mut has_changed = false;
    for (key, value) in source {
        let is_put = match merged.get(key) {
            Some(old) => strategy != b"insert" && !old.is_same(*value, call.arena)?,
            None => strategy != b"update",
        };
        if is_put {
            merged.put(key, *value)?;
            has_changed = true;
        }
    }
    Ok(has_changed.then(|| merged.finish()))
}

fn truncate_all<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let limit = call.count(1);
    let is_utf8_safe = call.bool_or(2, true)?;
    let marker = call.text_or(3, b"")?;
    let kept = limit.saturating_sub(marker.len());
    map_values(call, |value| match value {
        Value::Text(text) if text.len() > limit => {
            let end = if is_utf8_safe { char_boundary(text, kept) } else { kept };
            call.new_text([&text[..end], marker].concat()).map(Some)
        }
        _ => Ok(None),
    })
}

fn flatten<'a>(call: &Arguments<'_, 'a>) -> Edited<'a> {
    let pairs = call.pairs(0)?;
    let prefix = call.text_or(1, b"")?;
    let conflicts = call.bool_or(3, false)?.then(HashMap::new);
    if prefix.is_empty() && !pairs.iter().any(|(_, value)| matches!(value, Value::Map(_) | Value::List(_))) {
        return Ok(None);
    }
    let mut flat =
        Flattening { arena: call.arena, result: MapBuilder::new(call.arena), depth_max: call.count(2), conflicts };
    flat.add_pairs(prefix, pairs, 0)?;
    Ok(Some(flat.result.finish()))
}

struct Flattening<'a> {
    arena: &'a Arena,
    result: MapBuilder<'a>,
    depth_max: usize,
    /// If conflicts are resolved, this holds the number of times that each key was repeated.
    conflicts: Option<HashMap<&'a [u8], usize>>,
}

impl<'a> Flattening<'a> {
    fn joined(&self, prefix: &[u8], key: &[u8]) -> Result<&'a [u8], Fault> {
        self.arena.copy(&[prefix, key].join(&b'.'))
    }

    fn add_pairs(&mut self, prefix: &[u8], pairs: &[Pair<'a>], depth: usize) -> Result<(), Fault> {
        for (key, value) in pairs {
            self.add(if prefix.is_empty() { key } else { self.joined(prefix, key)? }, *value, depth)?;
        }
        Ok(())
    }

    fn add(&mut self, key: &'a [u8], value: Value<'a>, depth: usize) -> Result<(), Fault> {
        match value {
            Value::Map(map) if depth < self.depth_max => self.add_pairs(key, map.pairs(self.arena)?, depth + 1),
            Value::List(list) if depth < self.depth_max => {
                for (index, item) in list.items(self.arena)?.iter().enumerate() {
                    let indexed = self.joined(key, index.to_string().as_bytes())?;
                    match item {
                        Value::Map(_) if depth + 1 < self.depth_max => self.add(indexed, *item, depth + 1)?,
                        Value::List(inner) if depth + 1 < self.depth_max => {
                            for (index, item) in inner.items(self.arena)?.iter().enumerate() {
                                self.add(self.joined(indexed, index.to_string().as_bytes())?, *item, depth + 3)?;
                            }
                        }
                        _ => self.put(if self.conflicts.is_some() { key } else { indexed }, *item)?,
                    }
                }
                Ok(())
            }
            _ => self.put(key, value),
        }
    }

    fn put(&mut self, mut key: &'a [u8], value: Value<'a>) -> Result<(), Fault> {
        if let Some(conflicts) = self.conflicts.as_mut().filter(|_| self.result.contains(key)) {
            let repeats = conflicts.entry(key).or_default();
            let number = std::mem::replace(repeats, *repeats + 1);
            key = self.joined(key, number.to_string().as_bytes())?;
        }
        self.result.put(key, value)
    }
}
