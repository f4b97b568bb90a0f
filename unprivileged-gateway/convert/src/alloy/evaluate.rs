//! Evaluates the operators and functions whose result is known without running Alloy.
//!
//! Anything else becomes [`Value::Opaque`] and is reported where its value is needed.

use crate::value::{Node, Piece, Text, Value};

/// The maximum total size of the separators that `string.join` inserts.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// Returns the precedence of an operator, or `None` if the sign is not an operator.
pub(super) fn precedence(sign: &str) -> Option<u8> {
    Some(match sign {
        "||" => 1,
        "&&" => 2,
        "==" | "!=" | "<" | "<=" | ">" | ">=" => 3,
        "+" | "-" => 4,
        "*" | "/" | "%" => 5,
        "^" => 6,
        _ => return None,
    })
}

pub(super) fn unary(sign: &str, value: Value) -> Value {
    match (sign, value) {
        ("!", Value::Bool(flag)) => Value::Bool(!flag),
        ("-", Value::Number(number)) => Value::Number(-number),
        (_, Value::Opaque(why)) => Value::Opaque(why),
        _ => Value::Opaque(format!("the operator `{sign}`")),
    }
}

pub(super) fn binary(sign: &str, left: Value, right: Value) -> Value {
    match (sign, left, right) {
        (_, Value::Opaque(why), _) | (_, _, Value::Opaque(why)) => Value::Opaque(why),
        ("+", Value::Text(left), Value::Text(right)) => Value::Text(left.join(right)),
        ("&&", Value::Bool(left), Value::Bool(right)) => Value::Bool(left && right),
        ("||", Value::Bool(left), Value::Bool(right)) => Value::Bool(left || right),
        (_, Value::Number(left), Value::Number(right)) => numbers(sign, left, right),
        ("==" | "!=", Value::Text(left), Value::Text(right)) if left.plain().and(right.plain()).is_some() => {
            Value::Bool((left == right) == (sign == "=="))
        }
        _ => Value::Opaque(format!("the operator `{sign}`")),
    }
}

fn numbers(sign: &str, left: f64, right: f64) -> Value {
    let number = match sign {
        "+" => left + right,
        "-" => left - right,
        "*" => left * right,
        "/" => left / right,
        "%" => left % right,
        "^" => left.powf(right),
        "==" => return Value::Bool(left == right),
        "!=" => return Value::Bool(left != right),
        "<" => return Value::Bool(left < right),
        "<=" => return Value::Bool(left <= right),
        ">" => return Value::Bool(left > right),
        ">=" => return Value::Bool(left >= right),
        _ => return Value::Opaque(format!("the operator `{sign}`")),
    };
    if number.is_finite() { Value::Number(number) } else { Value::Opaque(format!("the operator `{sign}`")) }
}

pub(super) fn field(value: Value, name: String) -> Value {
    match value {
        Value::Reference(mut path) => {
            path.push(name);
            if path == ["constants", "hostname"] {
                Value::Text(Text::variable("HOSTNAME".to_owned()))
            } else {
                Value::Reference(path)
            }
        }
        Value::Map(body) => match body.0.into_iter().find(|entry| entry.name == name) {
            Some(entry) => entry.value,
            None => Value::Null,
        },
        Value::Opaque(why) => Value::Opaque(why),
        _ => Value::Opaque("a field of a computed value".to_owned()),
    }
}

/// Calls a function of Alloy's library, under its old or its new name.
pub(super) fn call(name: &str, mut arguments: Vec<Node>) -> Value {
    let unknown = || Value::Opaque(format!("the function `{name}`"));
    match name {
        "env" | "sys.env" => match arguments.first().and_then(plain) {
            Some(variable) if is_variable(variable) => Value::Text(Text::variable(variable.to_owned())),
            _ => unknown(),
        },
        // These only change whether the value is secret.
        "nonsensitive" | "convert.nonsensitive" if arguments.len() == 1 => {
            arguments.pop().map_or(Value::Null, |only| only.value)
        }
        "concat" | "array.concat" => {
            let spliced = arguments.into_iter().flat_map(|argument| match argument.value {
                Value::List(items) => items,
                value => vec![Node { at: argument.at, value }],
            });
            Value::List(spliced.collect())
        }
        "coalesce" | "array.coalesce" => coalesce(arguments).unwrap_or_else(unknown),
        "join" | "string.join" => joined(&arguments).unwrap_or_else(unknown),
        "format" | "string.format" => formatted(arguments).unwrap_or_else(unknown),
        "to_lower" | "string.to_lower" => changed(&arguments, str::to_lowercase).unwrap_or_else(unknown),
        "to_upper" | "string.to_upper" => changed(&arguments, str::to_uppercase).unwrap_or_else(unknown),
        "trim_space" | "string.trim_space" => {
            changed(&arguments, |text| text.trim().to_owned()).unwrap_or_else(unknown)
        }
        _ => unknown(),
    }
}

fn is_variable(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn plain(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Text(text) => text.plain(),
        _ => None,
    }
}

/// Returns the first value that is not empty. A variable followed by a string becomes a variable with a default.
fn coalesce(arguments: Vec<Node>) -> Option<Value> {
    let mut rest = arguments.into_iter().filter(|node| match &node.value {
        Value::Null => false,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        _ => true,
    });
    match rest.next().map(|node| node.value) {
        None => Some(Value::Text(Text::default())),
        Some(Value::Text(text)) => match text.0.as_slice() {
            [Piece::Variable { name, default: None }] => {
                let default = match rest.next() {
                    None => String::new(),
                    Some(node) => plain(&node).filter(|text| !text.contains(['}', '$']))?.to_owned(),
                };
                Some(Value::Text(Text(vec![Piece::Variable { name: name.clone(), default: Some(default) }])))
            }
            _ => text.plain().is_some().then_some(Value::Text(text)),
        },
        Some(value @ (Value::Bool(_) | Value::Number(_) | Value::List(_))) => Some(value),
        Some(_) => None,
    }
}

fn joined(arguments: &[Node]) -> Option<Value> {
    let [list, between] = arguments else { return None };
    let Value::List(items) = &list.value else { return None };
    let between = plain(between)?;
    // This is the only function whose result can be much longer than its source.
    if between.len().saturating_mul(items.len()) > JOINED_BYTES_MAX {
        return None;
    }
    let mut out = Text::default();
    for (at, item) in items.iter().enumerate() {
        let Value::Text(text) = &item.value else { return None };
        out = if at > 0 { out.join(Text::from(between)) } else { out }.join(text.clone());
    }
    Some(Value::Text(out))
}

/// Formats strings and integers with `%s`, `%v` and `%d`. Each argument is used once.
fn formatted(arguments: Vec<Node>) -> Option<Value> {
    let mut arguments = arguments.into_iter();
    let first = arguments.next()?;
    let mut parts = plain(&first)?.split('%');
    let mut out = Text::from(parts.next()?);
    while let Some(part) = parts.next() {
        if part.is_empty() {
            out = out.join(Text::from(format!("%{}", parts.next()?)));
            continue;
        }
        let rest = part.strip_prefix(['s', 'v', 'd'])?;
        let text = match arguments.next()?.value {
            Value::Text(text) => text,
            Value::Number(number) if number.fract() == 0.0 => Text::from(number.to_string()),
            _ => return None,
        };
        out = out.join(text).join(Text::from(rest));
    }
    arguments.next().is_none().then_some(Value::Text(out))
}

fn changed(arguments: &[Node], change: impl Fn(&str) -> String) -> Option<Value> {
    arguments.first().and_then(plain).map(|text| Value::Text(Text::from(change(text))))
}
