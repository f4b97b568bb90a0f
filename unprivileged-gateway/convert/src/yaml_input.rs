//! Parses a YAML file into settings with their positions.
//!
//! The result has the same form as for Alloy's syntax, so the same code converts what both languages have in common.
//! Scalars stay text, and the caller parses numbers. Limitation: after a syntax error the rest of the file is not read.

use crate::source::{Position, SyntaxError};
use crate::value::{Body, Node, Setting, Text, Value};
use config::no_break_space;
use config::yaml_reader::{self, Content, Dialect, Location, RawScalar};

/// The maximum number of values in one file, counting each use of an alias, and a long string as several.
const VALUES_MAX: usize = 50_000;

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

    let offsets = text.char_indices().map(|(at, _)| at).collect();
    let mut dialect = Lenient { scalar, offsets, end: Position { file, byte: text.len() }, values: 0 };
    let roots = yaml_reader::read(text, file, &mut dialect)?;
    Ok(roots.into_iter().map(|root| dialect.node(root)).filter(|root| root.value != Value::Null).collect())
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
            *value = crate::value::as_text(value).map_or(Value::Null, |text| scalar(text.opening(), is_typed));
        }
    }
}

/// Accepts tags, duplicate keys and several documents.
struct Lenient {
    scalar: Scalar,
    /// The byte offset of each character, because the parser counts characters.
    offsets: Vec<usize>,
    end: Position,
    values: usize,
}

impl Lenient {
    fn position(&self, at: Location) -> Position {
        self.offsets.get(at.chars_before).map_or(self.end, |byte| Position { byte: *byte, ..self.end })
    }

    fn node(&self, node: yaml_reader::Node<Value>) -> Node {
        let value = match node.content {
            Content::Scalar(value) => value,
            Content::Map(entries) => {
                let mut settings = Vec::with_capacity(entries.len());
                for entry in entries {
                    let at = self.position(entry.key_at);
                    settings.push(Setting::new(entry.key, String::new(), at, self.node(entry.node).value));
                }
                Value::Map(Body(settings))
            }
            Content::List(items) => {
                let mut list = Vec::with_capacity(items.len());
                for item in items {
                    list.push(self.node(item));
                }
                Value::List(list)
            }
        };
        Node { at: self.position(node.at), value }
    }

    fn charge(&mut self, values: usize, at: Location) -> Result<(), SyntaxError> {
        self.values += values;
        if self.values > VALUES_MAX {
            let message = format!("there are more than {VALUES_MAX} values");
            return Err(self.error(at, &message, "check that this is the right file"));
        }
        Ok(())
    }
}

impl Dialect for Lenient {
    type Scalar = Value;
    type Error = SyntaxError;
    const ALLOWS_SEVERAL_MERGES: bool = true;

    fn scalar(&mut self, raw: RawScalar, _: Location) -> Result<Value, SyntaxError> {
        Ok(match raw {
            RawScalar { is_key: true, text, .. } => Value::Text(Text::from(text)),
            RawScalar { is_null: true, .. } => Value::Null,
            RawScalar { text, is_plain, .. } => (self.scalar)(&text, is_plain),
        })
    }

    fn key(&mut self, scalar: Value, _: Location) -> Result<Option<String>, SyntaxError> {
        let Value::Text(name) = scalar else { return Ok(None) };
        Ok(Some(name.plain().unwrap_or_default().to_owned()))
    }

    fn charge_alias(&mut self, target: &yaml_reader::Node<Value>, at: Location) -> Result<(), SyntaxError> {
        self.charge(target.total(weight), at)
    }

    fn charge_node(&mut self, node: &yaml_reader::Node<Value>, has_anchor: bool) -> Result<(), SyntaxError> {
        self.charge(1, node.at)?;
        if has_anchor {
            // An anchor keeps a copy of its value, and anchors may be nested.
            self.values += node.total(weight);
        }
        Ok(())
    }

    fn error(&mut self, at: Location, message: &str, help: &str) -> SyntaxError {
        SyntaxError::new(self.position(at), message, help)
    }

    fn syntax_error(&mut self, at: Location, message: &str) -> SyntaxError {
        self.error(at, message, "check quotes, brackets and indentation here and above")
    }
}

/// Returns the number of values that a copy of a node is charged, without its children.
fn weight(content: &Content<Value>) -> usize {
    match content {
        Content::Scalar(Value::Text(text)) => 1 + text.opening().len() / 256,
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
