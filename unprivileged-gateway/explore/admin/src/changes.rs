//! Lists the keys in which two configurations differ. Secrets are already masked in the values that it is given.

use api::{ConfigValue, KeyChange};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A path with its old and its new value.
type Difference = (String, Option<String>, Option<String>);

/// The defaults of a section that is added or removed are omitted, unless it has nothing else.
pub(super) fn changes(old: &[ConfigValue], new: &[ConfigValue], needs_restart: &[&str]) -> Vec<KeyChange> {
    let mut values: BTreeMap<&str, [Option<&ConfigValue>; 2]> = BTreeMap::new();
    for (side, list) in [old, new].into_iter().enumerate() {
        for key in list {
            values.entry(&key.path).or_default()[side] = Some(key);
        }
    }
    values.retain(|_, [old, new]| old.map(|key| &key.value) != new.map(|key| &key.value));
    let is_written = |sides: &[Option<&ConfigValue>; 2]| sides.iter().flatten().any(|key| key.layer != "default");
    let written: BTreeSet<&str> =
        values.iter().filter(|(_, sides)| is_written(sides)).map(|(path, _)| parent(path)).collect();
    let mut differences = Vec::new();
    for (path, sides) in &values {
        let [old, new] = sides.map(|key| key.map(|key| key.value.clone()));
        let is_explained = || {
            std::iter::successors(Some(*path), |path| Some(parent(path)).filter(|path| !path.is_empty()))
                .any(|section| written.contains(section))
        };
        match [&old, &new].map(|text| items(text.as_deref())) {
            _ if !is_written(sides) && (old.is_none() || new.is_none()) && is_explained() => {}
            [Some(old), Some(new)] if old != new => of_lists(path, &old, &new, &mut differences),
            _ => differences.push(((*path).to_owned(), old, new)),
        }
    }
    let change = |(path, old, new): Difference| {
        let needs_restart = needs_restart.iter().flat_map(|keys| keys.split(" or ")).any(|key| path.starts_with(key));
        KeyChange { path, old, new, needs_restart }
    };
    differences.into_iter().map(change).collect()
}

fn parent(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

/// Returns the items if the value is missing or a list of maps, such as stages or rules.
fn items(text: Option<&str>) -> Option<Vec<Value>> {
    serde_json::from_str(text.unwrap_or("[]")).ok().filter(|items: &Vec<Value>| items.iter().all(Value::is_object))
}

/// Pairs items by their `name`, or else by their position between the equal items at both ends.
fn of_lists(path: &str, old: &[Value], new: &[Value], out: &mut Vec<Difference>) {
    if let (Some(old_names), Some(new_names)) = (names(old), names(new)) {
        let [old, new]: [BTreeMap<&str, &Value>; 2] =
            [(&old_names, old), (&new_names, new)].map(|(names, items)| names.iter().copied().zip(items).collect());
        for name in old_names.iter().chain(new_names.iter().filter(|name| !old.contains_key(*name))) {
            of_values(format!("{path}[{name}]"), old.get(name).copied(), new.get(name).copied(), out);
        }
        let kept = |name: &&&str| old.contains_key(*name) && new.contains_key(*name);
        if old_names.iter().filter(kept).ne(new_names.iter().filter(kept)) {
            out.push((path.to_owned(), Some(old_names.join(", ")), Some(new_names.join(", "))));
        }
        return;
    }
    let first = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let last = old[first..].iter().rev().zip(new[first..].iter().rev()).take_while(|(old, new)| old == new).count();
    let old = &old[..old.len() - last];
    let new = &new[..new.len() - last];
    for at in first..old.len().max(new.len()) {
        of_values(format!("{path}[{at}]"), old.get(at), new.get(at), out);
    }
}

fn names(items: &[Value]) -> Option<Vec<&str>> {
    let names: Vec<&str> = items.iter().map(|item| item["name"].as_str()).collect::<Option<_>>()?;
    (BTreeSet::from_iter(&names).len() == names.len()).then_some(names)
}

fn of_values(path: String, old: Option<&Value>, new: Option<&Value>, out: &mut Vec<Difference>) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match (old, new) {
        _ if old == new => {}
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                of_values(format!("{path}.{key}"), old.get(key), new.get(key), out);
            }
        }
        _ => out.push((path, old.map(text), new.map(text))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A value that begins with `=` is a default.
    fn listed(old: &[(&str, &str)], new: &[(&str, &str)]) -> Vec<String> {
        let row = |(path, value): &(&str, &str)| {
            let (layer, value) = value.strip_prefix('=').map_or(("file", *value), |value| ("default", value));
            ConfigValue { path: (*path).into(), value: value.into(), layer, place: String::new() }
        };
        let [old, new] = [old, new].map(|rows| rows.iter().map(row).collect::<Vec<_>>());
        let text = |KeyChange { path, old, new, .. }| {
            format!("{path}: {} > {}", old.unwrap_or_default(), new.unwrap_or_default())
        };
        changes(&old, &new, &[]).into_iter().map(text).collect()
    }

    #[test]
    fn a_removed_section_is_listed_by_the_keys_that_were_written() {
        let job =
            [("scrape.db.targets", "[\"a:1\"]"), ("scrape.db.path", "=/metrics"), ("scrape.db.limits.body", "=1")];
        assert_eq!(listed(&job, &[]), ["scrape.db.targets: [\"a:1\"] > "]);
        assert_eq!(listed(&[("local_view.max", "=64MiB")], &[]), ["local_view.max: 64MiB > "]);
    }

    #[test]
    fn an_added_section_is_listed_even_if_it_has_only_defaults() {
        let section = [("span_metrics.interval", "=15s"), ("span_metrics.unit", "s")];
        assert_eq!(listed(&[], &section), ["span_metrics.unit:  > s"]);
        assert_eq!(listed(&[], &section[..1]), ["span_metrics.interval:  > 15s"]);
    }

    #[test]
    fn stages_are_compared_by_name_and_rules_by_position() {
        let old = r#"[{"name":"a","drop":{"line":"x"}},{"name":"b"},{"name":"c"}]"#;
        let new = r#"[{"name":"c"},{"name":"a","drop":{"line":"y"}}]"#;
        let expected = ["process[a].drop.line: x > y", r#"process[b]: {"name":"b"} > "#, "process: a, b, c > c, a"];
        assert_eq!(listed(&[("process", old)], &[("process", new)]), expected);
        let old = r#"[{"regex":"a"},{"regex":"c"}]"#;
        let new = r#"[{"regex":"a"},{"regex":"b"},{"regex":"c"}]"#;
        assert_eq!(listed(&[("relabel", old)], &[("relabel", new)]), [r#"relabel[1]:  > {"regex":"b"}"#]);
    }
}
