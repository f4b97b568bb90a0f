//! Parses a YAML file into settings with their positions.
//!
//! The result has the same form as for Alloy's syntax, so the same code converts what both languages have in common.
//! Scalars stay text, and the caller parses numbers. Limitation: after a syntax error the rest of the file is not read.

use crate::source::{Position, SyntaxError};
use crate::value::{Body, Node, Setting, Text, Value};
use config::no_break_space;
use granit_parser::{Event, Options, Parser, ScalarStyle};
use std::collections::BTreeSet;

/// The maximum number of values in one file, counting each use of an alias, and a long string as several.
const VALUES_MAX: usize = 50_000;
const DEPTH_MAX: usize = 32;

/// Converts a scalar to a value, given whether it is unquoted.
pub(crate) type Scalar = fn(&str, bool) -> Value;

/// Parses the booleans of YAML 1.1, which Go programs accept.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Reads a file that has one map.
pub(crate) fn parse(text: &str, file: usize, scalar: Scalar) -> Result<Body, SyntaxError> {
    let mut all = documents(text, file, scalar)?.into_iter();
    match (all.next(), all.next()) {
        (None, _) => Ok(Body::default()),
        (_, Some(Node { at, .. })) => {
            Err(SyntaxError::new(at, "a second YAML document starts here", "put each one into a file of its own"))
        }
        (Some(Node { value: Value::Map(body), .. }), _) => Ok(body),
        (Some(Node { at, .. }), _) => {
            Err(SyntaxError::new(at, "expected a map of settings", "check that this is the right file"))
        }
    }
}

/// Reads all documents that are not empty.
pub(crate) fn documents(text: &str, file: usize, scalar: Scalar) -> Result<Vec<Node>, SyntaxError> {
    if let Some(byte) = no_break_space::find(text) {
        return Err(SyntaxError::new(Position { file, byte }, no_break_space::MESSAGE, no_break_space::HELP));
    }
    let mut options = Options::default();
    options.set_emit_comments(false);
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    // The parser counts characters; positions are in bytes.
    let bytes: Vec<usize> = text.char_indices().map(|(at, _)| at).collect();
    let at = |index: usize| Position { file, byte: bytes.get(index).copied().unwrap_or(text.len()) };
    let mut reader = Reader { scalar, open: Vec::new(), anchors: Vec::new(), roots: Vec::new(), values: 0 };
    for event in Parser::new_from_str_with_options(text, options) {
        match event {
            Ok((event, span)) => reader.take(event, at(span.start.index()))?,
            Err(error) => {
                let message = format!("this is not valid YAML: {}", error.info());
                return Err(SyntaxError::new(
                    at(error.marker().index()),
                    message,
                    "check quotes, brackets and indentation here and above",
                ));
            }
        }
    }
    Ok(reader.roots)
}

/// Reads every scalar below `value` again with `scalar`, which finds the variables of one program.
pub(crate) fn reread(value: &mut Value, scalar: Scalar) {
    match value {
        Value::Map(body) => {
            for entry in &mut body.0 {
                reread(&mut entry.value, scalar);
            }
        }
        Value::List(items) => {
            for item in items.iter_mut() {
                reread(&mut item.value, scalar);
            }
        }
        _ => {
            let is_typed = !matches!(value, Value::Text(_));
            *value = crate::conversion::as_text(value).map_or(Value::Null, |text| scalar(text.opening(), is_typed));
        }
    }
}

enum OpenCollection {
    Map(Position, Vec<Setting>, Option<(String, Position)>, usize),
    List(Position, Vec<Node>, usize),
}

struct Reader {
    scalar: Scalar,
    open: Vec<OpenCollection>,
    anchors: Vec<(usize, Node)>,
    roots: Vec<Node>,
    values: usize,
}

impl Reader {
    fn take(&mut self, event: Event<'_>, at: Position) -> Result<(), SyntaxError> {
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let is_key = matches!(self.open.last(), Some(OpenCollection::Map(_, _, None, _)));
                let value = match () {
                    () if is_key => Value::Text(Text::from(text.into_owned())),
                    () if is_null => Value::Null,
                    () => (self.scalar)(&text, style == ScalarStyle::Plain),
                };
                self.finish(Node { at, value }, anchor)
            }
            Event::MappingStart(_, anchor, _) => {
                self.open.push(OpenCollection::Map(at, Vec::new(), None, anchor));
                Ok(())
            }
            Event::SequenceStart(_, anchor, _) => {
                self.open.push(OpenCollection::List(at, Vec::new(), anchor));
                Ok(())
            }
            Event::MappingEnd | Event::SequenceEnd => match self.open.pop() {
                Some(OpenCollection::Map(at, entries, _, anchor)) => {
                    self.finish(Node { at, value: Value::Map(with_merged(entries)) }, anchor)
                }
                Some(OpenCollection::List(at, items, anchor)) => {
                    self.finish(Node { at, value: Value::List(items) }, anchor)
                }
                None => Ok(()),
            },
            Event::Alias(anchor) => {
                let Some(node) = self.anchors.iter().rev().find(|(id, _)| *id == anchor).map(|(_, node)| node) else {
                    return Err(SyntaxError::new(
                        at,
                        "this alias is inside the value it refers to",
                        "replace the alias with an explicit value",
                    ));
                };
                self.values += count(&node.value);
                let node = if self.values > VALUES_MAX {
                    Node { at, value: Value::Null }
                } else {
                    Node { at, value: node.value.clone() }
                };
                self.finish(node, 0)
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, node: Node, anchor: usize) -> Result<(), SyntaxError> {
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(SyntaxError::new(
                node.at,
                format!("there are more than {VALUES_MAX} values"),
                "check that this is the right file",
            ));
        }
        if anchor != 0 {
            // An anchor keeps a copy of its value, and anchors may be nested.
            self.values += count(&node.value);
            self.anchors.push((anchor, node.clone()));
        }
        match self.open.last_mut() {
            None => self.roots.extend((node.value != Value::Null).then_some(node)),
            Some(OpenCollection::List(_, items, _)) => items.push(node),
            Some(OpenCollection::Map(_, entries, key, _)) => match key.take() {
                Some((name, at)) => entries.push(Setting::new(name, String::new(), at, node.value)),
                None => match &node.value {
                    Value::Text(name) => *key = Some((name.plain().unwrap_or_default().to_owned(), node.at)),
                    _ => return Err(SyntaxError::new(node.at, "a key must be a string", "write `key: value`")),
                },
            },
        }
        Ok(())
    }
}

/// Resolves `<<: *other` and `<<: [*a, *b]`. A merged key applies unless the map or an earlier merged map has it.
fn with_merged(entries: Vec<Setting>) -> Body {
    let (merges, mut own): (Vec<Setting>, Vec<Setting>) = entries.into_iter().partition(|entry| entry.name == "<<");
    let mut names: BTreeSet<String> = own.iter().map(|entry| entry.name.clone()).collect();
    for merge in merges {
        let maps: Option<Vec<&Body>> = match &merge.value {
            Value::List(items) => items.iter().map(|item| item.value.body()).collect(),
            value => value.body().map(|body| vec![body]),
        };
        match maps {
            Some(maps) => own.extend(
                maps.into_iter().flat_map(|map| &map.0).filter(|entry| names.insert(entry.name.clone())).cloned(),
            ),
            None => own.push(merge),
        }
    }
    Body(own)
}

fn count(value: &Value) -> usize {
    match value {
        Value::Map(body) => 1 + body.0.iter().map(|entry| count(&entry.value)).sum::<usize>(),
        Value::List(items) => 1 + items.iter().map(|item| count(&item.value)).sum::<usize>(),
        Value::Text(text) => 1 + text.opening().len() / 256,
        _ => 1,
    }
}

/// Reads a scalar without variables, as Prometheus does.
pub(crate) fn bare(text: &str, _: bool) -> Value {
    Value::Text(Text::from(text))
}

/// Reads a scalar without variables, and keeps the type of booleans and numbers so that it can be copied unchanged.
pub(crate) fn typed(text: &str, plain: bool) -> Value {
    match (plain, text) {
        (true, "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON") => Value::Bool(true),
        (true, "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF") => Value::Bool(false),
        // A number must print as it was written. Others, such as a version, stay strings.
        (true, _) => match text.parse::<f64>().ok().filter(|number| number.to_string() == text) {
            Some(number) => Value::Number(number),
            None => bare(text, plain),
        },
        (false, _) => bare(text, plain),
    }
}

/// Works like [`typed`], but keeps a type only if the value prints as it was written, so that it can be [`reread`].
pub(crate) fn exact(text: &str, plain: bool) -> Value {
    match typed(text, plain) {
        Value::Bool(flag) if flag.to_string() != text => bare(text, plain),
        value => value,
    }
}

/// Reads `${NAME}` and `${NAME:default}`, as Promtail does with `-config.expand-env=true`.
pub(crate) fn of_promtail(text: &str, _: bool) -> Value {
    variables(text, |inner| {
        let (name, default) = inner
            .split_once(':')
            .map_or((inner, None), |(name, default)| (name, Some(default.trim_start_matches('-'))));
        (name, default)
    })
}

/// Reads `${env:NAME}` and `${env:NAME:-default}`, as the OpenTelemetry Collector does.
pub(crate) fn of_otelcol(text: &str, plain: bool) -> Value {
    if let value @ (Value::Number(_) | Value::Bool(_)) = exact(text, plain) {
        return value;
    }
    variables(text, |inner| {
        let inner = inner.strip_prefix("env:").unwrap_or(inner);
        let (name, default) = inner.split_once(":-").map_or((inner, None), |(name, default)| (name, Some(default)));
        (name, default)
    })
}

/// Reads `${NAME}` and `$NAME`, as Prometheus does in external labels.
pub(crate) fn of_external_label(text: &str) -> Value {
    let braced = |after: &str| match after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len())
    {
        0 => format!("${after}"),
        end => format!("${{{}}}{}", &after[..end], &after[end..]),
    };
    let part = |part: &str| {
        part.split('$').enumerate().map(|(at, text)| if at == 0 { text.to_owned() } else { braced(text) }).collect()
    };
    variables(&text.split("$$").map(part).collect::<Vec<String>>().join("$$"), |name| (name, None))
}

/// The name of a variable, and its optional default.
type VariableReference<'a> = (&'a str, Option<&'a str>);

/// Parses the variables in a string. `$$` is a literal dollar sign.
fn variables(text: &str, read: fn(&str) -> VariableReference<'_>) -> Value {
    let parts = text.split("$$").map(|part| unescaped(part, read));
    Value::Text(parts.reduce(|all, part| all.join(Text::from("$")).join(part)).unwrap_or_default())
}

fn unescaped(text: &str, read: fn(&str) -> VariableReference<'_>) -> Text {
    let mut out = Text::default();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let found = after.split_once('}').map(|(inner, after)| (read(inner), after));
        let is_variable_name = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        match found {
            Some(((name, default), after)) if is_variable_name(name) => {
                let variable =
                    crate::value::Piece::Variable { name: name.to_owned(), default: default.map(str::to_owned) };
                out = out.join(Text::from(before)).join(Text(vec![variable]));
                rest = after;
            }
            _ => {
                out = out.join(Text::from(before)).join(Text::from("${"));
                rest = after;
            }
        }
    }
    out.join(Text::from(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_has_its_own_variables() {
        let with = |name: &str, default: Option<&str>| {
            let variable = crate::value::Piece::Variable { name: name.into(), default: default.map(str::to_owned) };
            Value::Text(Text::from("a").join(Text(vec![variable])).join(Text::from("b")))
        };
        assert_eq!(of_promtail("a${X:y}b", true), with("X", Some("y")));
        assert_eq!(of_promtail("a${X}b", true), with("X", None));
        assert_eq!(of_otelcol("a${env:X:-y}b", true), with("X", Some("y")));
        assert_eq!(of_otelcol("a${1}${", true), bare("a${1}${", true));
        assert_eq!([typed("1.10", true), typed("5", false)], ["1.10", "5"].map(|text| bare(text, true)));
        assert_eq!([typed("5", true), typed("true", true)], [Value::Number(5.0), Value::Bool(true)]);
    }

    #[test]
    fn every_value_has_its_line() {
        let text = "a: 1\nb:\n  - c: \u{e9}\n    d: ~\n";
        let body = parse(text, 0, bare).expect("the text should be valid YAML");
        let Some(Value::List(items)) = body.take("b").map(|entry| &entry.value) else { panic!("expected a list") };
        let Value::Map(inner) = &items[0].value else { panic!("expected a map") };
        assert_eq!(&text[inner.0[1].at.byte..][..2], "d:");
        assert_eq!(inner.0[1].value, Value::Null);
        assert!(parse("a: [", 0, bare).is_err() && parse("- a", 0, bare).is_err());
    }
}
