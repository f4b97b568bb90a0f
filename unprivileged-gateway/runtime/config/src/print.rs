//! Prints the effective configuration with the origin of each value.
//!
//! Secrets, parameters and the secret parts of URLs are masked, so the output cannot be loaded again.

use crate::load::Loaded;
use crate::source::{Layer, Place};
use crate::yaml_tree::join;
use crate::yaml_tree::{Node, Value};
use api::ConfigValue;
use serde_json::Value as Json;
use std::collections::BTreeMap;

impl Loaded {
    /// Returns the whole configuration as YAML, with defaults included and secrets masked.
    pub fn yaml(&self) -> String {
        serde_saphyr::to_string(&self.config.masked()).unwrap_or_else(|error| format!("# cannot be shown: {error}\n"))
    }

    /// Returns the whole configuration as JSON, with defaults included and secrets masked.
    pub fn json(&self) -> Json {
        serde_json::to_value(self.config.masked()).unwrap_or(Json::Null)
    }

    /// Returns every value with its origin, sorted by path.
    pub fn explain(&self) -> Vec<ConfigValue> {
        let mut rows = Vec::new();
        self.collect(&self.json(), None, Some(&self.tree), String::new(), &mut rows);
        rows
    }

    /// `node` is the value in the source, if it was set there, and `key_place` is the position of its key.
    fn collect(
        &self,
        value: &Json,
        key_place: Option<Place>,
        node: Option<&Node>,
        path: String,
        rows: &mut Vec<ConfigValue>,
    ) {
        let entries = node.and_then(|node| if let Value::Map(entries) = &node.value { Some(entries) } else { None });
        match value {
            Json::Object(map) if !map.is_empty() => {
                // A section that is written as `{}` turns something on, although all of its values are defaults.
                let is_default = |place: Place| self.sources.layer_of(place) == Layer::Default;
                let has_only_defaults = entries.is_some_and(|all| all.iter().all(|entry| is_default(entry.key_place)));
                if has_only_defaults && key_place.is_some_and(|place| !is_default(place)) {
                    self.collect(&Json::Object(Default::default()), key_place, node, path.clone(), rows);
                }
                let written: BTreeMap<_, _> = entries.into_iter().flatten().map(|entry| (&entry.key, entry)).collect();
                for (key, value) in map {
                    let (key_place, node) = written.get(key).map(|entry| (entry.key_place, &entry.node)).unzip();
                    self.collect(value, key_place, node, join(&path, key), rows);
                }
            }
            _ => {
                let shown = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                let written_at = if entries.is_some() { key_place } else { node.map(|node| node.place) };
                let (layer, place) = match written_at {
                    Some(place) => (self.sources.layer_of(place), self.sources.name_of(place)),
                    None => (Layer::Default, String::new()),
                };
                let place = if place == "default" { String::new() } else { place };
                rows.push(ConfigValue { path, value: shown, layer: layer.name(), place });
            }
        }
    }

    /// Formats the rows of [`Loaded::explain`] as a table for a terminal.
    pub fn explained_text(&self) -> String {
        let rows = self.explain();
        let width = |text: fn(&ConfigValue) -> usize| rows.iter().map(text).max().unwrap_or(0).min(48);
        let paths = width(|row| row.path.chars().count());
        let values = width(|row| row.value.chars().count());
        let line = |row: &ConfigValue| {
            let text = format!("{:paths$}  {:values$}  {:7}  {}", row.path, row.value, row.layer, row.place);
            format!("{}\n", text.trim_end())
        };
        rows.iter().map(line).collect()
    }
}
