//! Builds the tree of a YAML text, within limits on its depth, its number of values and its expanded size.
//!
//! Limitation: a text with a syntax error gives one finding, because nothing after it can be trusted.

use super::{Entry, Node, Scalar, Value};
use crate::finding::Finding;
use crate::mask::safe_key;
use crate::no_break_space;
use crate::size_limit::{NODE_BYTES, SizeLimit};
use crate::source::Place;
use granit_parser::{Event, Options, Parser, ScalarStyle, Span};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of nodes in a document, counting each use of an alias. It is far above any real file, and far
/// below a YAML bomb.
const NODES_MAX: usize = 100_000;

/// The maximum nesting depth, which is several times what the configuration needs.
const DEPTH_MAX: usize = 32;

/// The maximum length of a key, which is repeated in the path of every value below it. YAML itself allows no more
/// without `?`.
const KEY_CHARS_MAX: usize = 1024;

/// Parses a whole text; an empty one is an empty map.
pub(crate) fn parse(text: &str, source: usize, size: &mut SizeLimit, findings: &mut Vec<Finding>) -> Option<Node> {
    if let Some(at) = no_break_space::find(text) {
        let line = text[..at].split('\n').count();
        let column = text[..at].chars().rev().take_while(|c| *c != '\n').count();
        let place = Place { source, line, column, end_line: line, end_column: column + 1 };
        findings.push(Finding::error("", Some(place), no_break_space::MESSAGE).help(no_break_space::HELP));
        return None;
    }
    let node = parse_value(text, source, size, findings)?;
    let value = if matches!(node.value, Value::Null | Value::Removed) { Value::Map(Vec::new()) } else { node.value };
    Some(Node { place: node.place, value })
}

/// Parses one value. An empty text gives [`Value::Null`].
///
/// It reports syntax errors, duplicate keys, invalid keys and a second document.
pub(crate) fn parse_value(
    text: &str,
    source: usize,
    size: &mut SizeLimit,
    findings: &mut Vec<Finding>,
) -> Option<Node> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    let parser = Parser::new_from_str_with_options(text, options);
    let mut builder = Builder {
        source,
        size,
        findings,
        open: Vec::new(),
        anchors: BTreeMap::new(),
        root: None,
        nodes: 0,
        documents: 0,
    };
    for event in parser {
        match event {
            Ok((event, span)) => {
                if !builder.handle(event, &span) {
                    return None;
                }
            }
            Err(error) => {
                let mark = *error.marker();
                let place = builder.syntax_place(text, mark.line(), mark.col());
                findings.push(syntax_error(text, place, &error.info()));
                return None;
            }
        }
    }
    let start = Place { source, line: 1, column: 0, end_line: 1, end_column: 0 };
    Some(builder.root.unwrap_or(Node { place: start, value: Value::Null }))
}

fn syntax_error(text: &str, place: Place, info: &str) -> Finding {
    let line = text.lines().nth(place.line.saturating_sub(1)).unwrap_or_default();
    let help = if line.contains('\t') {
        "indent with spaces; YAML forbids tabs"
    } else if line.contains("${") && line.contains('{') {
        "${NAME} is not allowed inside { } and [ ]; write this part in block style, with one key per line"
    } else {
        "check quotes, brackets and indentation here and on the line above; the rest of the file was not checked"
    };
    Finding::error("", Some(place), format!("this is not valid YAML: {info}")).help(help)
}

/// A collection that is still open.
enum OpenCollection {
    /// `lines` holds the line of the first occurrence of each key.
    Map {
        place: Place,
        entries: Vec<Entry>,
        lines: BTreeMap<String, usize>,
        key: Option<(String, Place)>,
        anchor: usize,
    },
    List {
        place: Place,
        items: Vec<Node>,
        anchor: usize,
    },
}

struct Builder<'a> {
    source: usize,
    size: &'a mut SizeLimit,
    findings: &'a mut Vec<Finding>,
    open: Vec<OpenCollection>,
    anchors: BTreeMap<usize, Node>,
    root: Option<Node>,
    nodes: usize,
    documents: usize,
}

impl Builder<'_> {
    fn place(&self, span: &Span) -> Place {
        let start = span.start;
        let end = span.end;
        let line = start.line();
        let column = start.col();
        Place { source: self.source, line, column, end_line: end.line(), end_column: end.col() }
    }

    /// Errors at the end of the text are moved to its last line, so that there is something to show.
    fn syntax_place(&self, text: &str, line: usize, column: usize) -> Place {
        let last = text.lines().count().max(1);
        let (line, column) = if line > last {
            (last, text.lines().last().map_or(0, |line| line.chars().count()))
        } else {
            (line.max(1), column)
        };
        Place { source: self.source, line, column, end_line: line, end_column: column + 1 }
    }

    /// Handles one event. Returns false if parsing must stop, in which case a finding gives the reason.
    fn handle(&mut self, event: Event<'_>, span: &Span) -> bool {
        let place = self.place(span);
        match event {
            Event::DocumentStart(..) => return self.document(place),
            Event::Scalar(text, style, anchor, tag) => {
                if tag.is_some() {
                    self.refuse_tag(place);
                }
                if !self.size.charge(text.len(), place, self.findings) {
                    return false;
                }
                let plain = style == ScalarStyle::Plain;
                let value = if plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL") {
                    // The parser spells an absent value `~`.
                    if text.is_empty() || text == "~" { Value::Null } else { Value::Removed }
                } else {
                    Value::Scalar(Scalar { text: text.into_owned(), plain, expanded: false })
                };
                return self.finish(Node { place, value }, anchor);
            }
            Event::MappingStart(_, anchor, tag) => {
                if tag.is_some() {
                    self.refuse_tag(place);
                }
                self.open.push(OpenCollection::Map {
                    place,
                    entries: Vec::new(),
                    lines: BTreeMap::new(),
                    key: None,
                    anchor,
                });
            }
            Event::SequenceStart(_, anchor, tag) => {
                if tag.is_some() {
                    self.refuse_tag(place);
                }
                self.open.push(OpenCollection::List { place, items: Vec::new(), anchor });
            }
            Event::MappingEnd | Event::SequenceEnd => return self.close(place),
            Event::Alias(anchor) => return self.alias(anchor, place),
            _ => {}
        }
        true
    }

    fn document(&mut self, place: Place) -> bool {
        self.documents += 1;
        if self.documents > 1 {
            let finding = Finding::error("", Some(place), "a second YAML document begins here");
            self.findings.push(finding.help("use one document per file, and pass several files with -c"));
        }
        self.documents <= 1
    }

    fn refuse_tag(&mut self, place: Place) {
        let finding = Finding::error("", Some(place), "YAML tags are not supported");
        self.findings.push(finding.help("remove the `!...` before the value"));
    }

    fn alias(&mut self, anchor: usize, place: Place) -> bool {
        let Some(node) = self.anchors.get(&anchor) else {
            let finding = Finding::error("", Some(place), "this alias is inside the value it refers to");
            self.findings.push(finding.help("replace the alias with an explicit value"));
            return false;
        };
        self.nodes += count(node);
        if !self.size.charge(bytes(node), place, self.findings) {
            return false;
        }
        self.finish(Node { place, value: node.value.clone() }, 0)
    }

    fn close(&mut self, end: Place) -> bool {
        let finish = |place: Place| Place { end_line: end.end_line, end_column: end.end_column, ..place };
        match self.open.pop() {
            Some(OpenCollection::Map { place, entries, anchor, .. }) => {
                self.finish(Node { place: finish(place), value: Value::Map(with_merged(entries)) }, anchor)
            }
            Some(OpenCollection::List { place, items, anchor }) => {
                self.finish(Node { place: finish(place), value: Value::List(items) }, anchor)
            }
            None => true,
        }
    }

    fn finish(&mut self, node: Node, anchor: usize) -> bool {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            let finding = Finding::error("", Some(node.place), format!("more than {NODES_MAX} values in one file"));
            self.findings.push(finding.help("use fewer aliases, or split the file"));
            return false;
        }
        // An anchor keeps a copy of its value.
        let copied = if anchor == 0 { 0 } else { bytes(&node) };
        if !self.size.charge(NODE_BYTES + copied, node.place, self.findings) {
            return false;
        }
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(OpenCollection::List { items, .. }) => items.push(node),
            Some(OpenCollection::Map { entries, lines, key, .. }) => match key.take() {
                Some((key, key_place)) => {
                    if let Some(first) = lines.get(&key) {
                        let message = format!("duplicate key `{}`", safe_key(&key));
                        let help = format!("it is first set on line {first}; remove one of the two");
                        self.findings.push(Finding::error("", Some(key_place), message).help(help));
                    } else {
                        lines.insert(key.clone(), key_place.line);
                    }
                    // A duplicate is kept, because its secrets must be found and hidden.
                    entries.push(Entry { key, key_place, node });
                }
                None => match node.value {
                    Value::Scalar(scalar) if scalar.text.chars().nth(KEY_CHARS_MAX).is_some() => {
                        let message = format!("this key is longer than {KEY_CHARS_MAX} characters");
                        self.findings.push(Finding::error("", Some(node.place), message).help("choose a shorter name"));
                        return false;
                    }
                    Value::Scalar(scalar) => *key = Some((scalar.text, node.place)),
                    Value::Null | Value::Removed => *key = Some(("null".to_owned(), node.place)),
                    _ => {
                        let finding = Finding::error("", Some(node.place), "a key must be a string");
                        self.findings.push(finding.help("write `key: value`"));
                        return false;
                    }
                },
            },
        }
        true
    }
}

/// Resolves `<<: *other` and `<<: [*a, *b]`. A merged key applies unless the map or an earlier merged map has it.
fn with_merged(mut entries: Vec<Entry>) -> Vec<Entry> {
    let Some(at) = entries.iter().position(|entry| entry.key == "<<") else { return entries };
    let map = |node: &Node| if let Value::Map(entries) = &node.value { Some(entries.clone()) } else { None };
    let maps: Option<Vec<Vec<Entry>>> = match &entries[at].node.value {
        Value::List(items) => items.iter().map(map).collect(),
        _ => map(&entries[at].node).map(|one| vec![one]),
    };
    let Some(maps) = maps else { return entries };
    entries.remove(at);
    let mut keys: BTreeSet<String> = entries.iter().map(|entry| entry.key.clone()).collect();
    entries.extend(maps.into_iter().flatten().filter(|entry| keys.insert(entry.key.clone())));
    entries
}

fn count(node: &Node) -> usize {
    match &node.value {
        Value::Map(entries) => entries.iter().map(|entry| count(&entry.node)).sum::<usize>() + 1,
        Value::List(items) => items.iter().map(count).sum::<usize>() + 1,
        _ => 1,
    }
}

/// Returns the number of bytes that a copy of the node is charged.
fn bytes(node: &Node) -> usize {
    NODE_BYTES
        + match &node.value {
            Value::Map(entries) => entries.iter().map(|entry| NODE_BYTES + entry.key.len() + bytes(&entry.node)).sum(),
            Value::List(items) => items.iter().map(bytes).sum(),
            Value::Scalar(scalar) => scalar.text.len(),
            Value::Null | Value::Removed | Value::Unusable => 0,
        }
}
