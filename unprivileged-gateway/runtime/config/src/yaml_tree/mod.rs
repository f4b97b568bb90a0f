//! A YAML document as a tree with the position of every key and value.
//!
//! Values stay text (`012` and `no` are not converted) until the schema gives their type.

mod parser;

pub(super) use parser::{parse, parse_document, parse_value};

use crate::source::Place;
use std::collections::BTreeMap;

/// One value and its position.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) place: Place,
    pub(super) value: Value,
}

/// The content of a node. Scalars are text; the schema decides their type.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// `~`, or no text at all, which is usually a mistake of indentation.
    Null,
    /// An unquoted `null`, which removes its key.
    Removed,
    /// A value that already has a finding, and gets no further ones.
    Unusable,
    Scalar(Scalar),
    Map(Vec<Entry>),
    List(Vec<Node>),
}

/// The text of a scalar, and its YAML style.
#[derive(Clone, Debug)]
pub(super) struct Scalar {
    pub(super) text: String,
    /// Whether it is unquoted. `${NAME}` is expanded only in unquoted scalars.
    pub(super) plain: bool,
    /// Whether it contains text from the environment, which messages must not quote.
    pub(super) expanded: bool,
}

/// One key of a map, in file order.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) key_place: Place,
    pub(super) node: Node,
}

impl Node {
    pub(super) fn plain(text: &str, place: Place) -> Node {
        Node { place, value: Value::Scalar(Scalar { text: text.to_owned(), plain: true, expanded: false }) }
    }

    pub(super) fn entry(&self, key: &str) -> Option<&Entry> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|entry| entry.key == key),
            _ => None,
        }
    }

    /// Takes one step down a path, and returns the child, the position of its key and the remaining path. Keys may
    /// contain dots, so the longest matching key is used.
    fn step<'a>(&self, path: &'a str) -> Option<(&Node, Place, &'a str)> {
        let rest_after = |key: &str| match path.strip_prefix(key)? {
            "" => Some(""),
            rest => rest.strip_prefix('.'),
        };
        match &self.value {
            Value::Map(entries) => {
                let fits = |entry: &'_ &Entry| rest_after(&entry.key).is_some();
                let entry = entries.iter().filter(fits).max_by_key(|entry| entry.key.len())?;
                Some((&entry.node, entry.key_place, rest_after(&entry.key)?))
            }
            Value::List(items) => {
                let index = path.split('.').next()?;
                let item = items.get(index.parse::<usize>().ok()?)?;
                Some((item, item.place, rest_after(index)?))
            }
            Value::Scalar(_) | Value::Null | Value::Removed | Value::Unusable => None,
        }
    }

    /// Returns the position of a path's value with `true`, or else that of the deepest existing key with `false`.
    /// Returns `None` if even the first key is missing.
    pub(super) fn nearest(&self, path: &str) -> Option<(Place, bool)> {
        let mut node = self;
        let mut place = None;
        let mut rest = path;
        while !rest.is_empty() {
            match node.step(rest) {
                Some((next, key_place, after)) => {
                    node = next;
                    place = Some(key_place);
                    rest = after;
                }
                None => return place.map(|place| (place, false)),
            }
        }
        let of_value = !matches!(node.value, Value::Map(_));
        place.map(|place| (if of_value { node.place } else { place }, true))
    }

    /// Applies `key: null`, after all layers are merged.
    pub(super) fn prune(&mut self) {
        match &mut self.value {
            Value::Map(entries) => {
                entries.retain(|entry| !matches!(entry.node.value, Value::Removed));
                for entry in entries.iter_mut() {
                    entry.node.prune();
                }
            }
            Value::List(items) => {
                for item in items.iter_mut() {
                    item.prune();
                }
            }
            Value::Scalar(_) | Value::Null | Value::Removed | Value::Unusable => {}
        }
    }

    /// Returns whether the text at a path contains the value of a variable.
    pub(super) fn is_expanded(&self, path: &str) -> bool {
        let mut node = self;
        let mut rest = path;
        while !rest.is_empty() {
            match node.step(rest) {
                Some((next, _, after)) => {
                    node = next;
                    rest = after;
                }
                None => return false,
            }
        }
        matches!(&node.value, Value::Scalar(scalar) if scalar.expanded)
    }

    /// Inserts a value at a path unless one exists, and creates the missing maps.
    pub(super) fn put_if_absent(&mut self, path: &[&str], value: Node) {
        let (Value::Map(entries), Some((key, rest))) = (&mut self.value, path.split_first()) else { return };
        let at = match entries.iter().position(|entry| entry.key == *key) {
            Some(_) if rest.is_empty() => return,
            Some(at) => at,
            None => {
                let empty = Node { place: value.place, value: Value::Map(Vec::new()) };
                let node = if rest.is_empty() { value.clone() } else { empty };
                entries.push(Entry { key: (*key).to_owned(), key_place: value.place, node });
                entries.len() - 1
            }
        };
        entries[at].node.put_if_absent(rest, value);
    }
}

/// Merges the layers in order. Maps are merged key by key, and any other value replaces the earlier one.
pub(super) fn merge(mut layers: Vec<Node>) -> Option<Node> {
    let maps = layers.iter().rev().take_while(|node| matches!(node.value, Value::Map(_))).count();
    if maps <= 1 {
        return layers.pop();
    }
    let place = layers.last()?.place;
    let mut positions = BTreeMap::new();
    let mut keys = Vec::<(String, Place, Vec<Node>)>::new();
    for layer in layers.split_off(layers.len() - maps) {
        let Value::Map(entries) = layer.value else { continue };
        for Entry { key, key_place, node } in entries {
            let at = *positions.entry(key.clone()).or_insert(keys.len());
            match keys.get_mut(at) {
                Some((_, place, nodes)) => {
                    *place = key_place;
                    nodes.push(node);
                }
                None => keys.push((key, key_place, vec![node])),
            }
        }
    }
    let entry = |(key, key_place, nodes)| Some(Entry { key, key_place, node: merge(nodes)? });
    Some(Node { place, value: Value::Map(keys.into_iter().filter_map(entry).collect()) })
}

pub(crate) fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Finding;
    use crate::size_limit::SizeLimit;

    fn tree(text: &str) -> (Option<Node>, Vec<Finding>) {
        let mut findings = Vec::new();
        (parse(text, 0, &mut SizeLimit::default(), &mut findings), findings)
    }

    #[test]
    fn every_value_has_its_line_and_column() {
        let (node, findings) = tree("a:\n  b: { c: 1 }\n  d: [x, 'y']\n");
        assert!(findings.is_empty());
        let shown = |(place, exact): (Place, bool)| (place.line, place.column, place.end_column, exact);
        let at = |path| node.as_ref().and_then(|node| node.nearest(path)).map(shown);
        assert_eq!(at("a.b"), Some((2, 2, 3, true)));
        assert_eq!(at("a.b.c"), Some((2, 10, 11, true)));
        assert_eq!(at("a.d.1"), Some((3, 9, 12, true)));
        assert_eq!(at("a.zz"), Some((1, 0, 1, false)));
        assert_eq!(at("zz"), None);
    }

    #[test]
    fn aliases_are_values_and_bombs_are_refused() {
        let (node, findings) = tree("a: &x { b: 1 }\nc: *x\n");
        assert!(findings.is_empty() && node.is_some_and(|node| node.nearest("c.b").is_some_and(|(_, exact)| exact)));
        let mut bomb = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
        for level in 1..12 {
            let before = level - 1;
            bomb.push_str(&format!("a{level}: &a{level} [{}]\n", vec![format!("*a{before}"); 10].join(",")));
        }
        let (node, findings) = tree(&bomb);
        assert!(node.is_none() && findings[0].message.contains("values in one file"));
    }

    #[test]
    fn aliases_cannot_nest_a_tree_without_limit() {
        let nested = |level: usize| format!("a{level}: &a{level} [[[[*a{}]]]]\n", level - 1);
        let chain = |levels: usize| tree(&format!("a0: &a0 x\n{}", (1..=levels).map(nested).collect::<String>()));
        assert!(chain(10).0.is_some());
        assert!(chain(30).1[0].message.contains("too deeply"));
    }

    #[test]
    fn excessive_nesting_is_refused_without_panic() {
        assert!(tree(&"[".repeat(100_000)).0.is_none());
        assert!(tree(&"a: ".repeat(10_000)).0.is_none());
        for text in [
            "\u{feff}a: 1",
            "? [a]\n: b",
            "- ",
            "--- a\n--- b",
            "a: !!str 1",
            "a: *b",
            "&a [*a]",
            "\0",
            "%YAML 9\n",
            "a: |\n",
        ] {
            let _ = tree(text);
        }
    }

    #[test]
    fn maps_merge_and_lists_replace() {
        let base = tree("a: { b: 1, c: [1, 2] }");
        let over = tree("a: { c: [3], d: 4 }");
        let merged = merge(base.0.into_iter().chain(over.0).collect());
        let has = |path: &str| merged.as_ref().and_then(|node| node.nearest(path)).is_some_and(|(_, exact)| exact);
        assert!(has("a.b") && has("a.d") && has("a.c.0") && !has("a.c.1"));
    }

    #[test]
    fn merge_keys_fill_in_what_a_map_lacks() {
        let node = tree("a: &a { x: 1, y: 1 }\nb: &b { y: 2, z: 2 }\nc: { <<: [*a, *b], x: 3 }\n")
            .0
            .expect("the text should be valid YAML");
        let lines = ["c.x", "c.y", "c.z"].map(|path| node.nearest(path).map(|(place, _)| place.line));
        assert_eq!(lines, [Some(3), Some(1), Some(2)]);
    }
}
