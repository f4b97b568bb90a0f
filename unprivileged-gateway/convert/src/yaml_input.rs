//! A YAML file as settings, each with its place.
//!
//! The same form that Alloy's text becomes, so that what both languages express alike is understood by the same code. Scalars stay text; the caller
//! parses numbers. Limitation: after a syntax error nothing more of the file is read.

use crate::source::{Position, SyntaxError};
use crate::value::{Body, Node, Setting, Text, Value};
use granit_parser::{Event, Options, Parser, ScalarStyle};
use std::collections::BTreeSet;

/// Most values of one file, aliases counted as often as they are used.
const VALUES_MAX: usize = 50_000;
/// Deepest nesting.
const DEPTH_MAX: usize = 32;

/// What a scalar is, given whether it is unquoted.
pub(crate) type Scalar = fn(&str, bool) -> Value;

/// Message and help for [`no_break_space`].
pub const NO_BREAK_SPACE: (&str, &str) =
    ("a no-break space (U+00A0) is here, as in text copied from a web page", "write an ordinary blank");

/// The first no-break space where YAML needs a blank: in an indentation, or after a key's colon.
pub fn no_break_space(text: &str) -> Option<usize> {
    let mut end = 0;
    text.split_inclusive('\n').find_map(|line| {
        end += line.len();
        let content = line.trim_start_matches([' ', '-']);
        let value = content.trim_start_matches(|c: char| c.is_alphanumeric() || "_-.".contains(c)).strip_prefix(':');
        [content].into_iter().chain(value).find(|rest| rest.starts_with('\u{a0}')).map(|rest| end - rest.len())
    })
}

/// True and false as YAML 1.1 spells them, which is what programs in Go read.
pub(crate) fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Reads a document. `scalar` finds the variables of that program in a text.
pub(crate) fn parse(text: &str, file: usize, scalar: Scalar) -> Result<Body, SyntaxError> {
    if let Some(byte) = no_break_space(text) {
        return Err(SyntaxError::new(Position { file, byte }, NO_BREAK_SPACE.0, NO_BREAK_SPACE.1));
    }
    let mut options = Options::default();
    options.set_emit_comments(false);
    options.flow_nesting_limit = DEPTH_MAX;
    options.block_nesting_limit = DEPTH_MAX;
    // The parser counts characters; places are bytes.
    let bytes: Vec<usize> = text.char_indices().map(|(at, _)| at).collect();
    let at = |index: usize| Position { file, byte: bytes.get(index).copied().unwrap_or(text.len()) };
    let mut reader = Reader { scalar, open: Vec::new(), anchors: Vec::new(), root: None, values: 0 };
    for event in Parser::new_from_str_with_options(text, options) {
        match event {
            Ok((Event::DocumentStart(..), _)) if reader.root.is_some() => break,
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
    match reader.root.map(|node| (node.at, node.value)) {
        None | Some((_, Value::Null)) => Ok(Body::default()),
        Some((_, Value::Map(body))) => Ok(body),
        Some((at, _)) => Err(SyntaxError::new(at, "this is no map of settings", "is it the right file?")),
    }
}

enum Open {
    Map(Position, Vec<Setting>, Option<(String, Position)>, usize),
    List(Position, Vec<Node>, usize),
}

struct Reader {
    scalar: Scalar,
    open: Vec<Open>,
    anchors: Vec<(usize, Node)>,
    root: Option<Node>,
    values: usize,
}

impl Reader {
    fn take(&mut self, event: Event<'_>, at: Position) -> Result<(), SyntaxError> {
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let is_key = matches!(self.open.last(), Some(Open::Map(_, _, None, _)));
                let value = match () {
                    () if is_key => Value::Text(Text::from(text.into_owned())),
                    () if is_null => Value::Null,
                    () => (self.scalar)(&text, style == ScalarStyle::Plain),
                };
                self.finish(Node { at, value }, anchor)
            }
            Event::MappingStart(_, anchor, _) => {
                self.open.push(Open::Map(at, Vec::new(), None, anchor));
                Ok(())
            }
            Event::SequenceStart(_, anchor, _) => {
                self.open.push(Open::List(at, Vec::new(), anchor));
                Ok(())
            }
            Event::MappingEnd | Event::SequenceEnd => match self.open.pop() {
                Some(Open::Map(at, entries, _, anchor)) => {
                    self.finish(Node { at, value: Value::Map(with_merged(entries)) }, anchor)
                }
                Some(Open::List(at, items, anchor)) => self.finish(Node { at, value: Value::List(items) }, anchor),
                None => Ok(()),
            },
            Event::Alias(anchor) => {
                let Some(node) = self.anchors.iter().rev().find(|(id, _)| *id == anchor).map(|(_, node)| node) else {
                    return Err(SyntaxError::new(
                        at,
                        "this alias is inside the value it refers to",
                        "write the value out",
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
                "is it the right file?",
            ));
        }
        if anchor != 0 {
            // A copy is as large as what it is made of, and anchors may be nested.
            self.values += count(&node.value);
            self.anchors.push((anchor, node.clone()));
        }
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(Open::List(_, items, _)) => items.push(node),
            Some(Open::Map(_, entries, key, _)) => match key.take() {
                Some((name, at)) => entries.push(Setting::new(name, String::new(), at, node.value)),
                None => match &node.value {
                    Value::Text(name) => *key = Some((name.plain().unwrap_or_default().to_owned(), node.at)),
                    _ => return Err(SyntaxError::new(node.at, "a key must be a plain word", "write `key: value`")),
                },
            },
        }
        Ok(())
    }
}

/// Resolves `<<: *other` and `<<: [*a, *b]`: their keys count where the map, or an earlier one of them, has none of that name.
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
        _ => 1,
    }
}

/// A text in which nothing is a variable: Prometheus.
pub(crate) fn bare(text: &str, _: bool) -> Value {
    Value::Text(Text::from(text))
}

/// The same, with flags and numbers distinguished from texts: for what is copied as it is.
pub(crate) fn typed(text: &str, plain: bool) -> Value {
    match (plain, text) {
        (true, "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON") => Value::Bool(true),
        (true, "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF") => Value::Bool(false),
        // Only a number that is written as it would be printed; others, such as a version, stay texts.
        (true, _) => match text.parse::<f64>().ok().filter(|number| number.to_string() == text) {
            Some(number) => Value::Number(number),
            None => bare(text, plain),
        },
        (false, _) => bare(text, plain),
    }
}

/// `${NAME}` and `${NAME:default}`: Promtail started with `-config.expand-env=true`.
pub(crate) fn of_promtail(text: &str, _: bool) -> Value {
    variables(text, |inner| {
        let (name, default) = inner
            .split_once(':')
            .map_or((inner, None), |(name, default)| (name, Some(default.trim_start_matches('-'))));
        (name, default)
    })
}

/// `${env:NAME}` and `${env:NAME:-default}`: OpenTelemetry's collector.
pub(crate) fn of_otelcol(text: &str, _: bool) -> Value {
    variables(text, |inner| {
        let inner = inner.strip_prefix("env:").unwrap_or(inner);
        let (name, default) = inner.split_once(":-").map_or((inner, None), |(name, default)| (name, Some(default)));
        (name, default)
    })
}

/// `${NAME}` and `$NAME`: external labels of Prometheus.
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

/// What is between the braces: a name, and perhaps a default.
type Inner<'a> = (&'a str, Option<&'a str>);

/// `$$` is a dollar sign that begins no variable.
fn variables(text: &str, read: fn(&str) -> Inner<'_>) -> Value {
    let parts = text.split("$$").map(|part| unescaped(part, read));
    Value::Text(parts.reduce(|all, part| all.join(Text::from("$")).join(part)).unwrap_or_default())
}

fn unescaped(text: &str, read: fn(&str) -> Inner<'_>) -> Text {
    let (mut out, mut rest) = (Text::default(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let found = after.split_once('}').map(|(inner, after)| (read(inner), after));
        let fine = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        match found {
            Some(((name, default), after)) if fine(name) => {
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
        let body = parse(text, 0, bare).expect("sound");
        let Some(Value::List(items)) = body.take("b").map(|entry| &entry.value) else { panic!("a list") };
        let Value::Map(inner) = &items[0].value else { panic!("a map") };
        assert_eq!(&text[inner.0[1].at.byte..][..2], "d:");
        assert_eq!(inner.0[1].value, Value::Null);
        assert!(parse("a: [", 0, bare).is_err() && parse("- a", 0, bare).is_err());
    }
}
