//! The representation of settings that all input languages share.
//!
//! Each entry records whether it was read, so that the others can be reported. A value that only the running program
//! could compute is [`Value::Opaque`], with the reason.

use crate::source::Position;
use std::cell::Cell;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub(crate) at: Position,
    pub(crate) value: Value,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Number(f64),
    Text(Text),
    List(Vec<Node>),
    Map(Body),
    /// The export of another component, such as `loki.write.default.receiver`.
    Reference(Vec<String>),
    /// A value that only the running program can compute, with the name of the function or operator.
    Opaque(String),
}

impl Value {
    pub(crate) fn body(&self) -> Option<&Body> {
        match self {
            Value::Map(body) => Some(body),
            _ => None,
        }
    }

    pub(crate) fn rename_variables(&mut self, rename: &dyn Fn(&mut String)) {
        match self {
            Value::Text(text) => {
                for piece in &mut text.0 {
                    if let Piece::Variable { name, .. } = piece {
                        rename(name);
                    }
                }
            }
            Value::List(items) => {
                for item in items {
                    item.value.rename_variables(rename);
                }
            }
            Value::Map(body) => {
                for entry in &mut body.0 {
                    entry.value.rename_variables(rename);
                }
            }
            _ => {}
        }
    }
}

pub(crate) fn as_text(value: &Value) -> Option<Text> {
    match value {
        Value::Text(text) => Some(text.clone()),
        Value::Number(number) => Some(Text::from(number.to_string())),
        Value::Bool(flag) => Some(Text::from(flag.to_string())),
        _ => None,
    }
}

/// A string that may contain variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Text(pub(crate) Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Words(String),
    Variable { name: String, default: Option<String> },
}

impl Text {
    pub(crate) fn variable(name: String) -> Text {
        Text(vec![Piece::Variable { name, default: None }])
    }

    /// Gives every variable without a default the empty string as its default.
    pub(crate) fn optional(mut self) -> Text {
        for piece in &mut self.0 {
            if let Piece::Variable { default, .. } = piece {
                default.get_or_insert_default();
            }
        }
        self
    }

    /// Returns the string if it contains no variables.
    pub(crate) fn plain(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Piece::Words(words)] => Some(words),
            _ => None,
        }
    }

    /// The literal text before the first variable.
    pub(crate) fn opening(&self) -> &str {
        match self.0.first() {
            Some(Piece::Words(words)) => words,
            _ => "",
        }
    }

    pub(crate) fn join(mut self, other: Text) -> Text {
        // No empty literals between variables: a text that is only a variable must be recognisable as one.
        self.0.retain(|piece| !is_empty_literal(piece));
        for piece in other.0.into_iter().filter(|piece| !is_empty_literal(piece)) {
            match (self.0.last_mut(), piece) {
                (Some(Piece::Words(before)), Piece::Words(words)) => before.push_str(&words),
                (_, piece) => self.0.push(piece),
            }
        }
        self
    }

    /// Returns the text without this literal end, if it has it.
    pub(crate) fn strip_suffix(&self, end: &str) -> Option<Text> {
        let (Piece::Words(last), before) = self.0.split_last()? else { return None };
        Some(Text(before.to_vec()).join(last.strip_suffix(end)?.into()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.plain() == Some("")
    }
}

fn is_empty_literal(piece: &Piece) -> bool {
    matches!(piece, Piece::Words(words) if words.is_empty())
}

impl From<&str> for Text {
    fn from(words: &str) -> Text {
        Text(vec![Piece::Words(words.to_owned())])
    }
}

impl From<&String> for Text {
    fn from(words: &String) -> Text {
        Text::from(words.as_str())
    }
}

impl From<String> for Text {
    fn from(words: String) -> Text {
        Text(vec![Piece::Words(words)])
    }
}

/// The settings below one name, in file order. A name may occur several times.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Body(pub(crate) Vec<Setting>);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Setting {
    pub(crate) name: String,
    /// The text between a block's name and its brace.
    pub(crate) label: String,
    pub(crate) at: Position,
    pub(crate) value: Value,
    /// Whether it was converted or reported. Any other setting is reported as lost.
    is_used: Cell<bool>,
}

impl Setting {
    pub(crate) fn new(name: String, label: String, at: Position, value: Value) -> Setting {
        Setting { name, label, at, value, is_used: Cell::new(false) }
    }

    pub(crate) fn body(&self) -> Option<&Body> {
        self.value.body()
    }

    pub(crate) fn mark_used(&self) {
        self.is_used.set(true);
    }

    /// Marks it as read with all settings below it.
    pub(crate) fn mark_all_used(&self) {
        self.mark_used();
        for body in self.bodies() {
            body.mark_all_used();
        }
    }

    pub(crate) fn is_handled(&self) -> bool {
        self.is_used.get()
    }

    /// Returns its map, or the maps in its list.
    fn bodies(&self) -> Vec<&Body> {
        match &self.value {
            Value::List(items) => items.iter().filter_map(|item| item.value.body()).collect(),
            value => value.body().into_iter().collect(),
        }
    }
}

impl Body {
    /// Returns the entry of this name, and marks it as read.
    pub(crate) fn take(&self, name: &str) -> Option<&Setting> {
        self.all(name).next()
    }

    /// Returns the settings below this name, or `None` if it is missing or not a map. Any other value stays unread.
    pub(crate) fn below(&self, name: &str) -> Option<&Body> {
        let entry = self.peek(name).filter(|entry| matches!(entry.value, Value::Map(_) | Value::Null))?;
        entry.mark_used();
        entry.value.body()
    }

    /// Returns every entry of this name, and marks them as read.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &Setting> {
        self.0.iter().filter(move |entry| entry.name == name).inspect(|entry| entry.mark_used())
    }

    /// Reads without marking the value as read.
    pub(crate) fn peek(&self, name: &str) -> Option<&Setting> {
        self.0.iter().find(|entry| entry.name == name)
    }

    /// Returns the unread settings with their full paths, such as `client.tls.min_version`.
    pub(crate) fn unused_settings(&self) -> Vec<(String, Position)> {
        let mut found = Vec::new();
        self.collect_unused("", &mut found);
        found
    }

    fn collect_unused(&self, parent: &str, found: &mut Vec<(String, Position)>) {
        for entry in &self.0 {
            let path = if parent.is_empty() { entry.name.clone() } else { format!("{parent}.{}", entry.name) };
            if !entry.is_handled() {
                found.push((path, entry.at));
            } else {
                for body in entry.bodies() {
                    body.collect_unused(&path, found);
                }
            }
        }
    }

    /// Marks all settings below as read. The caller has converted or reported them as a whole.
    pub(crate) fn mark_all_used(&self) {
        for entry in &self.0 {
            entry.mark_all_used();
        }
    }
}

/// A component or section of the old configuration.
#[derive(Clone, Copy)]
pub(crate) struct SourceSection<'a> {
    /// The name in the report, such as `loki.write.default` or a path in a YAML file.
    pub(crate) id: &'a str,
    pub(crate) at: Position,
    pub(crate) body: &'a Body,
}

impl<'a> SourceSection<'a> {
    /// Returns the settings below a name, which are reported under the same ID.
    pub(crate) fn below(self, name: &str) -> Option<SourceSection<'a>> {
        Some(SourceSection { body: self.body.below(name)?, at: self.body.peek(name)?.at, ..self })
    }

    /// Returns each block of this name, or each map in the list of this name. Any other value stays unread.
    pub(crate) fn each(self, name: &'a str) -> impl Iterator<Item = SourceSection<'a>> {
        self.body.0.iter().filter(move |entry| entry.name == name).flat_map(move |entry| {
            let values: Vec<(Position, &Value)> = match &entry.value {
                Value::List(items) => items.iter().map(|item| (item.at, &item.value)).collect(),
                value => vec![(entry.at, value)],
            };
            if values.iter().all(|(_, value)| matches!(value, Value::Map(_) | Value::Null)) {
                entry.mark_used();
            }
            let items = values.into_iter().filter_map(|(at, value)| Some((at, value.body()?)));
            items.map(move |(at, body)| SourceSection { at, body, ..self })
        })
    }
}
