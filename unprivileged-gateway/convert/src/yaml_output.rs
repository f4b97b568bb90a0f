//! Writes readable YAML: block style, one key per line, and a comment on where each part came from.
//!
//! The gateway expands variables in plain scalars only, so a text with one is written without quotes and must be valid
//! that way. Every other text that YAML could misread gets quotes.

use crate::names::free_name;
use crate::value::{Piece, Text};
use config::yaml_writer::{self, Block, Entry, Quoting, is_plain};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Yaml {
    /// A number, boolean or keyword that is written without quotes.
    Word(String),
    Text(Text),
    List(Vec<Yaml>),
    Map(Map),
}

/// A map that keeps its keys in insertion order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Map {
    lines: Vec<MapEntry>,
    /// The position of each key.
    index: BTreeMap<String, usize>,
}

#[derive(Clone, Debug, PartialEq)]
struct MapEntry {
    key: String,
    notes: Vec<String>,
    value: Yaml,
}

impl From<Map> for Yaml {
    fn from(map: Map) -> Yaml {
        Yaml::Map(map)
    }
}

impl Yaml {
    pub(crate) fn list(items: impl IntoIterator<Item = Yaml>) -> Yaml {
        Yaml::List(items.into_iter().collect())
    }

    pub(crate) fn word(word: impl ToString) -> Yaml {
        Yaml::Word(word.to_string())
    }

    pub(crate) fn text(text: impl Into<Text>) -> Yaml {
        Yaml::Text(text.into())
    }

    pub(crate) fn map(&self) -> Option<&Map> {
        if let Yaml::Map(map) = self { Some(map) } else { None }
    }

    pub(crate) fn to_text(&self) -> Option<Text> {
        match self {
            Yaml::Text(text) => Some(text.clone()),
            Yaml::Word(word) => Some(word.as_str().into()),
            Yaml::List(_) | Yaml::Map(_) => None,
        }
    }

    pub(crate) fn has_variable(&self) -> bool {
        match self {
            Yaml::Word(_) => false,
            Yaml::Text(text) => text.plain().is_none(),
            Yaml::List(items) => items.iter().any(Yaml::has_variable),
            Yaml::Map(map) => map.entries().any(|(_, value)| value.has_variable()),
        }
    }

    /// Returns a word, or a text without variables.
    pub(crate) fn plain(&self) -> Option<&str> {
        match self {
            Yaml::Word(word) => Some(word),
            Yaml::Text(text) => text.plain(),
            _ => None,
        }
    }
}

impl Map {
    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.index.contains_key(key)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Yaml> {
        self.index.get(key).map(|at| &self.lines[*at].value)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Yaml> {
        self.index.get(key).map(|at| &mut self.lines[*at].value)
    }

    /// Returns the map at a path, if there is one.
    pub(crate) fn map(&self, path: &[&str]) -> Option<&Map> {
        path.iter().try_fold(self, |map, key| map.get(key)?.map())
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Yaml)> {
        self.lines.iter().map(|line| (line.key.as_str(), &line.value))
    }

    /// Returns an unused key: `stem`, or else `stem-2` and so on.
    pub(crate) fn free(&self, stem: &str) -> String {
        free_name(stem, self.lines.len(), |name| self.has(name))
    }

    /// Sets a value, replacing an existing one.
    pub(crate) fn put(&mut self, key: &str, value: impl Into<Yaml>) {
        self.slot(key).value = value.into();
    }

    pub(crate) fn put_if_set(&mut self, key: &str, value: Option<Yaml>) {
        if let Some(value) = value {
            self.put(key, value);
        }
    }

    /// Sets a list of texts, unless it is empty.
    pub(crate) fn put_list(&mut self, key: &str, texts: impl IntoIterator<Item = Text>) {
        let items: Vec<Yaml> = texts.into_iter().map(Yaml::Text).collect();
        self.put_if_set(key, (!items.is_empty()).then_some(Yaml::List(items)));
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Yaml> {
        let line = self.lines.remove(*self.index.get(key)?);
        self.order(&[]);
        Some(line.value)
    }

    /// Moves an entry to another map, with its comments.
    pub(crate) fn move_to(&mut self, key: &str, other: &mut Map, new_key: &str) {
        if let Some(at) = self.index.get(key) {
            *other.slot(new_key) = MapEntry { key: new_key.to_owned(), ..self.lines[*at].clone() };
            self.remove(key);
        }
    }

    /// Inserts all entries of another map, and merges the maps that both have.
    pub(crate) fn add(&mut self, other: &Map) {
        for line in &other.lines {
            match &line.value {
                Yaml::Map(inner) if self.has(&line.key) => self.at(&[&line.key]).add(inner),
                value => self.put(&line.key, value.clone()),
            }
        }
    }

    pub(crate) fn extend(&mut self, key: &str, items: Vec<Yaml>) {
        let line = self.slot(key);
        match &mut line.value {
            Yaml::List(before) => before.extend(items),
            value => *value = Yaml::List(items),
        }
    }

    /// Adds a comment above a key, and creates the key if it is missing.
    pub(crate) fn note(&mut self, key: &str, note: impl Into<String>) {
        let note = note.into();
        let notes = &mut self.slot(key).notes;
        if !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Returns the map at a path, and creates it if it is missing.
    pub(crate) fn at(&mut self, path: &[&str]) -> &mut Map {
        let Some((key, rest)) = path.split_first() else { return self };
        let line = self.slot(key);
        if !matches!(line.value, Yaml::Map(_)) {
            line.value = Yaml::Map(Map::default());
        }
        match &mut line.value {
            Yaml::Map(map) => map.at(rest),
            _ => unreachable!("the value was set to a map above"),
        }
    }

    fn slot(&mut self, key: &str) -> &mut MapEntry {
        let at = match self.index.get(key) {
            Some(at) => *at,
            None => {
                self.index.insert(key.to_owned(), self.lines.len());
                self.lines.push(MapEntry { key: key.to_owned(), notes: Vec::new(), value: Yaml::Map(Map::default()) });
                self.lines.len() - 1
            }
        };
        &mut self.lines[at]
    }

    /// Moves these keys to the front, in this order.
    pub(crate) fn order(&mut self, keys: &[&str]) {
        self.lines.sort_by_key(|line| keys.iter().position(|key| *key == line.key).unwrap_or(keys.len()));
        self.index = self.lines.iter().enumerate().map(|(at, line)| (line.key.clone(), at)).collect();
    }

    pub(crate) fn write(&self, indent: usize, out: &mut String) {
        for line in &self.lines {
            if indent == 0 && !out.is_empty() {
                out.push('\n');
            }
            line.entry().write(indent, out);
        }
    }
}

impl MapEntry {
    fn entry(&self) -> Entry<'_> {
        Entry { key: yaml_writer::scalar(&self.key, Quoting::Double), notes: &self.notes, value: self.value.block() }
    }
}

impl Yaml {
    fn block(&self) -> Block<'_> {
        match self {
            // Helm reads this word as a boolean.
            Yaml::Word(word) if word == "off" => Block::Inline(format!("\"{word}\"")),
            Yaml::Word(word) => Block::Inline(word.clone()),
            Yaml::Text(text) => Block::Inline(scalar(text)),
            Yaml::List(items) if items.is_empty() => Block::Inline("[]".to_owned()),
            Yaml::List(items) => {
                let blocks = items.iter().map(Yaml::block).collect();
                if items.iter().all(Yaml::is_short) { Block::compact_list(blocks) } else { Block::List(blocks) }
            }
            Yaml::Map(map) => Block::Map(map.lines.iter().map(MapEntry::entry).collect()),
        }
    }

    /// Whether it may be in `[ ]`, where variables are not expanded.
    fn is_short(&self) -> bool {
        match self {
            Yaml::Word(_) => true,
            Yaml::Text(text) => text.plain().is_some_and(|text| text.len() < 60),
            Yaml::List(_) | Yaml::Map(_) => false,
        }
    }
}

/// Whether a text with variables can be written without quotes. The variables' values do not matter: they are expanded
/// later.
pub(crate) fn can_be_unquoted(text: &Text) -> bool {
    let mut words = String::new();
    for piece in &text.0 {
        match piece {
            Piece::Words(piece) => words.push_str(piece),
            Piece::Variable { default, .. } => words.extend([Some("x"), default.as_deref()].into_iter().flatten()),
        }
    }
    // Such a text is never written in brackets, so commas and inner spaces are harmless, as in label selectors.
    !words.contains(": ")
        && words.trim() == words
        && !words.starts_with(',')
        && is_plain(&words.replace([',', ' '], "x"))
}

fn scalar(text: &Text) -> String {
    if let Some(plain) = text.plain() {
        return yaml_writer::scalar(plain, Quoting::Double);
    }

    let piece = |piece: &Piece| match piece {
        Piece::Words(words) => words.clone(),
        Piece::Variable { name, default: None } => format!("${{{name}}}"),
        Piece::Variable { name, default: Some(default) } => format!("${{{name}:-{default}}}"),
    };
    text.0.iter().map(piece).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_get_quotes_where_yaml_would_misread_them() {
        let shown = |text: &str| scalar(&Text::from(text));
        for plain in ["default", "30s", "4MiB", "/var/log/x", "a.b-c", "default:x"] {
            assert_eq!(shown(plain), plain);
        }
        for quoted in
            ["", "5", "1e3", "no", "a b", "a: b", "#", "http://x/y", "0.0.0.0:4317", "$1", "x:", "0x10", "- a", "*"]
        {
            assert_eq!(shown(quoted), format!("\"{quoted}\""));
        }
        assert_eq!(shown("a\"\\\n\u{7}"), "\"a\\\"\\\\\\n\\U00000007\"");
    }

    #[test]
    fn variables_are_written_unquoted_and_outside_of_brackets() {
        let url = Text::from("http://").join(Text::variable("HOST".into())).join(Text::from(":80/x"));
        assert!(can_be_unquoted(&url) && !can_be_unquoted(&Text::from("a: ").join(Text::variable("B".into()))));
        let mut map = Map::default();
        map.at(&["send", "loki"]).put("url", Yaml::Text(url.clone()));
        map.note("send", "two\nlines");
        map.put("list", Yaml::List(vec![Yaml::text("a"), Yaml::Text(url)]));
        map.put("short", Yaml::List(vec![Yaml::text("a"), Yaml::word(5)]));
        let mut out = String::new();
        map.write(0, &mut out);
        let wanted = "# two lines\nsend:\n  loki:\n    url: http://${HOST}:80/x\n\n\
            list:\n  - a\n  - http://${HOST}:80/x\n\nshort: [ a, 5 ]\n";
        assert_eq!(out, wanted);
    }
}
