//! Reads the YAML of a configuration, within limits on its number of values and its expanded size.
//!
//! The first error ends the parsing. Its message quotes only keys of the schema, because the rest may be secret.

use super::{Entry, Node, Scalar, Value};
use crate::finding::Finding;
use crate::no_break_space;
use crate::schema::is_known_key;
use crate::size_limit::{NODE_BYTES, SizeLimit};
use crate::source::Place;
use crate::yaml_reader::{self, Content, Dialect, Location, RawScalar};

/// The maximum number of nodes in a document, counting each use of an alias. It is far above any real file, and far
/// below a YAML bomb.
const NODES_MAX: usize = 100_000;

/// The maximum length of a key, which is repeated in the path of every value below it. YAML itself allows no more
/// without `?`.
const KEY_CHARS_MAX: usize = 1024;

/// Parses a whole text; an empty one is an empty map.
pub(crate) fn parse(text: &str, source: usize, size: &mut SizeLimit, findings: &mut Vec<Finding>) -> Option<Node> {
    let node = parse_document(text, source, size, findings)?;
    let value = if matches!(node.value, Value::Null | Value::Removed) { Value::Map(Vec::new()) } else { node.value };
    Some(Node { place: node.place, value })
}

/// Parses a whole text; an empty one gives [`Value::Null`].
pub(crate) fn parse_document(
    text: &str,
    source: usize,
    size: &mut SizeLimit,
    findings: &mut Vec<Finding>,
) -> Option<Node> {
    if let Some(at) = no_break_space::find(text) {
        let line = text[..at].split('\n').count();
        let column = text[..at].chars().rev().take_while(|c| *c != '\n').count();
        let place = Place { source, line, column, end_line: line, end_column: column + 1 };
        findings.push(Finding::error("", Some(place), no_break_space::MESSAGE).help(no_break_space::HELP));
        return None;
    }
    parse_value(text, source, size, findings)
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
    let mut dialect = Strict { text, size, findings, nodes: 0 };
    let root = yaml_reader::read(text, source, &mut dialect).ok()?.pop();
    let start = Place { source, line: 1, column: 0, end_line: 1, end_column: 0 };
    Some(root.map_or(Node { place: start, value: Value::Null }, to_node))
}

fn to_node(node: yaml_reader::Node<Value>) -> Node {
    let value = match node.content {
        Content::Scalar(value) => value,
        Content::Map(entries) => {
            let mut map = Vec::with_capacity(entries.len());
            for entry in entries {
                map.push(Entry { key: entry.key, key_place: entry.key_at.place, node: to_node(entry.node) });
            }
            Value::Map(map)
        }
        Content::List(items) => {
            let mut list = Vec::with_capacity(items.len());
            for item in items {
                list.push(to_node(item));
            }
            Value::List(list)
        }
    };
    Node { place: node.at.place, value }
}

/// Parsing has stopped, and a finding gives the reason.
struct Reported;

struct Strict<'a> {
    text: &'a str,
    size: &'a mut SizeLimit,
    findings: &'a mut Vec<Finding>,
    nodes: usize,
}

impl Strict<'_> {
    fn charge(&mut self, bytes: usize, at: Location) -> Result<(), Reported> {
        if self.size.charge(bytes, at.place, self.findings) { Ok(()) } else { Err(Reported) }
    }
}

impl Dialect for Strict<'_> {
    type Scalar = Value;
    type Error = Reported;
    const ALLOWS_SEVERAL_MERGES: bool = false;

    fn scalar(&mut self, raw: RawScalar, at: Location) -> Result<Value, Reported> {
        self.charge(raw.text.len(), at)?;
        if raw.is_null {
            // The parser spells an absent value `~`.
            return Ok(if raw.text.is_empty() || raw.text == "~" { Value::Null } else { Value::Removed });
        }
        Ok(Value::Scalar(Scalar { text: raw.text, plain: raw.is_plain, expanded: false }))
    }

    fn key(&mut self, scalar: Value, at: Location) -> Result<Option<String>, Reported> {
        let Value::Scalar(Scalar { text, .. }) = scalar else { return Ok(Some("null".to_owned())) };
        if text.chars().nth(KEY_CHARS_MAX).is_some() {
            let message = format!("this key is longer than {KEY_CHARS_MAX} characters");
            return Err(self.error(at, &message, "choose a shorter name"));
        }
        Ok(Some(text))
    }

    fn charge_alias(&mut self, target: &yaml_reader::Node<Value>, at: Location) -> Result<(), Reported> {
        self.nodes += target.total(|_| 1);
        self.charge(target.total(bytes), at)
    }

    fn charge_node(&mut self, node: &yaml_reader::Node<Value>, has_anchor: bool) -> Result<(), Reported> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            let message = format!("more than {NODES_MAX} values in one file");
            return Err(self.error(node.at, &message, "use fewer aliases, or split the file"));
        }
        let copied = if has_anchor { node.total(bytes) } else { 0 };
        self.charge(NODE_BYTES + copied, node.at)
    }

    fn error(&mut self, at: Location, message: &str, help: &str) -> Reported {
        self.findings.push(Finding::error("", Some(at.place), message).help(help));
        Reported
    }

    fn syntax_error(&mut self, at: Location, message: &str) -> Reported {
        // Errors at the end of the text are moved to its last line, which an editor can go to.
        let last = self.text.lines().count().max(1);
        let (line, column) = if at.place.line > last {
            (last, self.text.lines().last().map_or(0, |line| line.chars().count()))
        } else {
            (at.place.line.max(1), at.place.column)
        };
        let place = Place { line, column, end_line: line, end_column: column + 1, ..at.place };

        let shown = self.text.lines().nth(line - 1).unwrap_or_default();
        let help = if shown.contains('\t') {
            "indent with spaces; YAML forbids tabs"
        } else if shown.contains("${") {
            "${NAME} is not allowed inside { } and [ ]; write this part in block style, with one key per line"
        } else {
            "check quotes, brackets and indentation here and on the line above; the rest of the file was not checked"
        };
        self.error(Location { place, ..at }, message, help)
    }

    fn on_further_document(&mut self, at: Location) -> Result<(), Reported> {
        let help = "use one document per file, and pass several files with -c";
        Err(self.error(at, "a second YAML document begins here", help))
    }

    fn on_tag(&mut self, at: Location) -> Result<(), Reported> {
        let help = "remove the `!...` before the value, or put quotes around a value that begins with `!`";
        Err(self.error(at, "YAML tags are not supported", help))
    }

    fn on_duplicate_key(&mut self, key: &str, at: Location, first_line: usize) -> Result<(), Reported> {
        let message = if is_known_key(key) { format!("duplicate key `{key}`") } else { "duplicate key".to_owned() };
        Err(self.error(at, &message, &format!("it is first set on line {first_line}; remove one of the two")))
    }

    /// In `{ password: ab,cd }`, YAML reads `cd` as a key without a value. Later checks would quote it.
    fn on_flow_entry(&mut self, entry: &yaml_reader::Entry<Value>) -> Result<(), Reported> {
        if !matches!(entry.node.content, Content::Scalar(Value::Null)) || is_known_key(&entry.key) {
            return Ok(());
        }
        let help = "write `key: value`, or put quotes around a value that has a comma or a brace";
        Err(self.error(entry.key_at, "this is read as a key without a value", help))
    }
}

/// Returns the number of bytes that a copy of a node is charged, without its children.
fn bytes(content: &Content<Value>) -> usize {
    let own: usize = match content {
        Content::Map(entries) => entries.iter().map(|entry| NODE_BYTES + entry.key.len()).sum(),
        Content::Scalar(Value::Scalar(scalar)) => scalar.text.len(),
        Content::Scalar(_) | Content::List(_) => 0,
    };
    NODE_BYTES + own
}
