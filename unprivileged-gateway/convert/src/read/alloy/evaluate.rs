//! Evaluates the operators whose result is known without running Alloy.
//!
//! Anything else becomes [`Value::Opaque`] and is reported where its value is needed.

use crate::value::{Text, Value};

/// The variable that stands for `constants.hostname` until `Flat::name_host` has run.
pub(super) const KERNEL_HOSTNAME: &str = "constants.hostname";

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
        ("==" | "!=", left @ (Value::Bool(_) | Value::Null), right) | ("==" | "!=", right, left @ Value::Null)
            if !matches!(right, Value::Reference(_)) =>
        {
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
        // Alloy divides integers without a remainder, and `7.0` cannot be told from `7` here.
        "/" if left.fract() != 0.0 || right.fract() != 0.0 || left % right == 0.0 => left / right,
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

/// Evaluates `value[key]`.
pub(super) fn index(value: Value, key: Value) -> Value {
    let name = match &key {
        Value::Text(text) => text.plain().map(str::to_owned),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    match (value, name) {
        (Value::Opaque(why), _) => Value::Opaque(why),
        (value, Some(name)) => field(value, name),
        (_, None) => Value::Opaque("a computed index".to_owned()),
    }
}

pub(super) fn field(value: Value, name: String) -> Value {
    let computed = || Value::Opaque("a field of a computed value".to_owned());
    match value {
        Value::Reference(path) if path == ["constants"] && name == "hostname" => {
            Value::Text(Text::variable(KERNEL_HOSTNAME.to_owned()))
        }
        // One of several targets must not be mistaken for all of them.
        Value::Reference(ref path) if is_targets(&value) && path[1] != "exporter" => computed(),
        Value::Reference(mut path) => {
            path.push(name);
            Value::Reference(path)
        }
        Value::Map(body) => {
            body.0.into_iter().find(|entry| entry.name == name).map_or(Value::Null, |entry| entry.value)
        }
        Value::List(items) if !items.iter().any(|item| is_spliced(&item.value)) => {
            name.parse().ok().and_then(|at| items.into_iter().nth(at)).map_or_else(computed, |item| item.value)
        }
        Value::Opaque(why) => Value::Opaque(why),
        _ => computed(),
    }
}

fn is_targets(value: &Value) -> bool {
    matches!(value, Value::Reference(path) if path.len() > 3 && matches!(&*path[path.len() - 1], "targets" | "output"))
}

/// Returns whether an item of a list may stand for any number of items, as `array.concat` leaves it.
pub(super) fn is_spliced(item: &Value) -> bool {
    is_targets(item) || matches!(item, Value::Opaque(_))
}
