//! Builds trees with positions from a YAML text, and resolves its aliases and merge keys.
//!
//! The configuration and the converter each read YAML through their own [`Dialect`], which gives scalars their meaning
//! and limits the size of the tree. Limitation: reading stops at a syntax error, because nothing after it can be
//! trusted.

use crate::source::Place;
use granit_parser::{ErrorKind, Event, Marker, Options, Parser, ScalarStyle, ScanError, StructureStyle};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum nesting depth, which is several times what a configuration needs.
const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy, Debug)]
pub struct Location {
    pub place: Place,
    /// The number of characters before it in the text.
    pub chars_before: usize,
}

/// One value and its position. `S` is the dialect's type of scalars.
#[derive(Clone, Debug)]
pub struct Node<S> {
    pub at: Location,
    pub content: Content<S>,
}

#[derive(Clone, Debug)]
pub enum Content<S> {
    Scalar(S),
    /// The entries are in file order, with duplicates, and are followed by the merged ones.
    Map(Vec<Entry<S>>),
    List(Vec<Node<S>>),
}

#[derive(Clone, Debug)]
pub struct Entry<S> {
    pub key: String,
    pub key_at: Location,
    pub node: Node<S>,
}

impl<S> Node<S> {
    /// Adds up the weights of this node and of all nodes below it.
    pub fn total(&self, weight: fn(&Content<S>) -> usize) -> usize {
        let below: usize = match &self.content {
            Content::Scalar(_) => 0,
            Content::Map(entries) => entries.iter().map(|entry| entry.node.total(weight)).sum(),
            Content::List(items) => items.iter().map(|item| item.total(weight)).sum(),
        };
        weight(&self.content) + below
    }

    fn depth(&self) -> usize {
        match &self.content {
            Content::Scalar(_) => 0,
            Content::Map(entries) => 1 + entries.iter().map(|entry| entry.node.depth()).max().unwrap_or(0),
            Content::List(items) => 1 + items.iter().map(Node::depth).max().unwrap_or(0),
        }
    }
}

/// A scalar as it is written.
pub struct RawScalar {
    pub text: String,
    /// Whether it is unquoted.
    pub is_plain: bool,
    pub is_null: bool,
    pub is_key: bool,
}

/// What differs between the readers of YAML. An error of any method stops the reading.
pub trait Dialect {
    type Scalar: Clone;
    type Error;
    /// Whether a map may have several `<<`. Otherwise only the first one is resolved.
    const ALLOWS_SEVERAL_MERGES: bool;

    fn scalar(&mut self, raw: RawScalar, at: Location) -> Result<Self::Scalar, Self::Error>;
    /// Returns the text of a key, or `None` if the scalar is not a string.
    fn key(&mut self, scalar: Self::Scalar, at: Location) -> Result<Option<String>, Self::Error>;
    /// Charges the copy that an alias makes of `target`, before it is made.
    fn charge_alias(&mut self, target: &Node<Self::Scalar>, at: Location) -> Result<(), Self::Error>;
    /// Charges a complete node without its children. If it has an anchor, a copy of all of it is made afterwards.
    fn charge_node(&mut self, node: &Node<Self::Scalar>, has_anchor: bool) -> Result<(), Self::Error>;
    fn error(&mut self, at: Location, message: &str, help: &str) -> Self::Error;
    fn syntax_error(&mut self, at: Location, message: &str) -> Self::Error;

    fn on_further_document(&mut self, _at: Location) -> Result<(), Self::Error> {
        Ok(())
    }
    fn on_tag(&mut self, _at: Location) -> Result<(), Self::Error> {
        Ok(())
    }
    fn on_duplicate_key(&mut self, _key: &str, _at: Location, _first_line: usize) -> Result<(), Self::Error> {
        Ok(())
    }
    /// Called for each entry of a map in braces.
    fn on_flow_entry(&mut self, _entry: &Entry<Self::Scalar>) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// Returns the root of each document. `source` becomes the [`Place::source`] of every position.
pub fn read<D: Dialect>(text: &str, source: usize, dialect: &mut D) -> Result<Vec<Node<D::Scalar>>, D::Error> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    let locate = |start: Marker, end: Marker| Location {
        place: Place { source, line: start.line(), column: start.col(), end_line: end.line(), end_column: end.col() },
        chars_before: start.index(),
    };

    let mut builder = Builder { dialect, open: Vec::new(), anchors: BTreeMap::new(), roots: Vec::new() };
    for event in Parser::new_from_str_with_options(text, options) {
        match event {
            Ok((event, span)) => builder.handle(event, locate(span.start, span.end))?,
            Err(error) => {
                let message = format!("this is not valid YAML: {}", describe(&error));
                return Err(builder.dialect.syntax_error(locate(*error.marker(), *error.marker()), &message));
            }
        }
    }
    Ok(builder.roots)
}

/// Describes a syntax error without a character of the text, which could be a part of a secret.
fn describe(error: &ScanError) -> String {
    match error.kind() {
        ErrorKind::UnexpectedCharacter { .. } => "unexpected character".to_owned(),
        ErrorKind::MismatchedFlowCollectionEnd { .. } => "mismatched brackets".to_owned(),
        ErrorKind::UnclosedFlowCollection { .. } => "unclosed bracket".to_owned(),
        _ => error.info(),
    }
}

/// A map or a list whose end has not been read.
struct OpenCollection<S> {
    node: Node<S>,
    /// The parser's number for the anchor, or 0 without one.
    anchor: usize,
    style: StructureStyle,
    /// The key that waits for its value.
    key: Option<(String, Location)>,
    /// The line of the first occurrence of each key.
    lines: BTreeMap<String, usize>,
}

struct Builder<'a, D: Dialect> {
    dialect: &'a mut D,
    open: Vec<OpenCollection<D::Scalar>>,
    anchors: BTreeMap<usize, Node<D::Scalar>>,
    roots: Vec<Node<D::Scalar>>,
}

impl<D: Dialect> Builder<'_, D> {
    fn handle(&mut self, event: Event<'_>, at: Location) -> Result<(), D::Error> {
        if let Event::Scalar { tag: Some(_), .. }
        | Event::MappingStart { tag: Some(_), .. }
        | Event::SequenceStart { tag: Some(_), .. } = &event
        {
            self.dialect.on_tag(at)?;
        }

        match event {
            Event::DocumentStart { .. } if !self.roots.is_empty() => self.dialect.on_further_document(at)?,
            Event::Scalar { value: text, style, anchor_id, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let is_null = is_plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let is_key = self
                    .open
                    .last()
                    .is_some_and(|open| matches!(open.node.content, Content::Map(_)) && open.key.is_none());
                let scalar =
                    self.dialect.scalar(RawScalar { text: text.into_owned(), is_plain, is_null, is_key }, at)?;
                self.finish(Node { at, content: Content::Scalar(scalar) }, anchor_id)?;
            }
            Event::MappingStart { anchor_id, style, .. } => {
                self.begin(Node { at, content: Content::Map(Vec::new()) }, anchor_id, style)
            }
            Event::SequenceStart { anchor_id, style, .. } => {
                self.begin(Node { at, content: Content::List(Vec::new()) }, anchor_id, style)
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => self.close(at.place)?,
            Event::Alias { anchor_id, .. } => self.alias(anchor_id, at)?,
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self, node: Node<D::Scalar>, anchor: usize, style: StructureStyle) {
        self.open.push(OpenCollection { node, anchor, style, key: None, lines: BTreeMap::new() });
    }

    fn close(&mut self, end: Place) -> Result<(), D::Error> {
        let Some(OpenCollection { mut node, anchor, .. }) = self.open.pop() else { return Ok(()) };
        node.at.place.end_line = end.end_line;
        node.at.place.end_column = end.end_column;
        if let Content::Map(entries) = &mut node.content {
            resolve_merges(entries, D::ALLOWS_SEVERAL_MERGES);
        }
        self.finish(node, anchor)
    }

    fn alias(&mut self, anchor: usize, at: Location) -> Result<(), D::Error> {
        let Some(target) = self.anchors.get(&anchor) else {
            let message = "this alias is inside the value it refers to";
            return Err(self.dialect.error(at, message, "replace the alias with an explicit value"));
        };

        // Trees are copied and walked recursively, and the parser limits only the nesting that is written.
        if self.open.len() + target.depth() > 2 * DEPTH_MAX {
            let message = "this alias nests its value too deeply";
            return Err(self.dialect.error(at, message, "use fewer aliases within aliases"));
        }

        self.dialect.charge_alias(target, at)?;
        let content = target.content.clone();
        self.finish(Node { at, content }, 0)
    }

    /// Adds a complete node to the collection around it.
    fn finish(&mut self, node: Node<D::Scalar>, anchor: usize) -> Result<(), D::Error> {
        self.dialect.charge_node(&node, anchor != 0)?;
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }

        let Some(parent) = self.open.last_mut() else {
            self.roots.push(node);
            return Ok(());
        };
        match (&mut parent.node.content, parent.key.take()) {
            (Content::List(items), _) => items.push(node),
            (Content::Map(entries), Some((key, key_at))) => {
                if let Some(first_line) = parent.lines.get(&key) {
                    self.dialect.on_duplicate_key(&key, key_at, *first_line)?;
                } else {
                    parent.lines.insert(key.clone(), key_at.place.line);
                }
                let entry = Entry { key, key_at, node };
                if parent.style == StructureStyle::Flow {
                    self.dialect.on_flow_entry(&entry)?;
                }
                entries.push(entry);
            }
            _ => {
                let Node { at, content } = node;
                let key = if let Content::Scalar(scalar) = content { self.dialect.key(scalar, at)? } else { None };
                let key = key.ok_or_else(|| self.dialect.error(at, "a key must be a string", "write `key: value`"))?;
                parent.key = Some((key, at));
            }
        }
        Ok(())
    }
}

/// Resolves `<<: *other` and `<<: [*a, *b]`. A merged key applies unless the map or an earlier merged map has it.
fn resolve_merges<S: Clone>(entries: &mut Vec<Entry<S>>, allows_several: bool) {
    let Some(first) = entries.iter().position(|entry| entry.key == "<<") else { return };
    let merges: Vec<Entry<S>> = if allows_several {
        entries.extract_if(.., |entry| entry.key == "<<").collect()
    } else if merged_maps(&entries[first].node).is_some() {
        vec![entries.remove(first)]
    } else {
        return;
    };

    let mut keys: BTreeSet<String> = entries.iter().map(|entry| entry.key.clone()).collect();
    for merge in merges {
        let Some(maps) = merged_maps(&merge.node) else {
            entries.push(merge);
            continue;
        };
        entries.extend(maps.into_iter().flatten().filter(|entry| keys.insert(entry.key.clone())).cloned());
    }
}

/// Returns the maps in the value of a `<<`, or `None` if it is neither a map nor a list of maps.
fn merged_maps<S>(node: &Node<S>) -> Option<Vec<&[Entry<S>]>> {
    let nodes = if let Content::List(items) = &node.content { items.as_slice() } else { std::slice::from_ref(node) };
    nodes.iter().map(|node| if let Content::Map(map) = &node.content { Some(map.as_slice()) } else { None }).collect()
}
