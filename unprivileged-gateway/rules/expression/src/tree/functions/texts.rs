//! The converters of strings.

use super::call::Arguments;
use super::conversions::as_string;
use super::{BOOL, Function, INT, Kind, LIST, Parameter, TEXT, converter, format, optional, required, target};
use crate::arena::append;
use crate::{Fault, Type, Value};
use memchr::memmem;

const ONE: &[Parameter] = &[target(TEXT)];
const PREFIX: &[Parameter] = &[target(TEXT), required("prefix", TEXT)];
const SUFFIX: &[Parameter] = &[target(TEXT), required("suffix", TEXT)];

pub(super) const FUNCTIONS: &[Function] = &[
    converter("Concat", &[required("vals", LIST), required("delimiter", TEXT)], Type::Text, concat),
    converter(
        "ConvertCase",
        &[target(TEXT), required("to_case", Kind::Choice(&["lower", "upper", "snake", "camel"]))],
        Type::Text,
        |call| in_case(call, call.text(1)?),
    ),
    converter("Format", &[required("format", TEXT), required("vals", LIST)], Type::Text, |call| {
        call.new_text(format::printf(&call.str(0)?, call.items(1)?, call.arena)?)
    }),
    converter("HasPrefix", PREFIX, Type::Bool, |call| Ok(Value::Bool(call.text(0)?.starts_with(call.text(1)?)))),
    converter("HasSuffix", SUFFIX, Type::Bool, |call| Ok(Value::Bool(call.text(0)?.ends_with(call.text(1)?)))),
    converter("Split", &[target(TEXT), required("delimiter", TEXT)], Type::List, |call| {
        call.new_list(split(call.text(0)?, call.text(1)?).map(Value::Text))
    }),
    converter(
        "Substring",
        &[target(TEXT), required("start", INT), required("length", INT), optional("utf8_safe", BOOL)],
        Type::Text,
        substring,
    ),
    converter("ToCamelCase", ONE, Type::Text, |call| in_case(call, b"camel")),
    converter("ToLowerCase", ONE, Type::Text, |call| in_case(call, b"lower")),
    converter("ToSnakeCase", ONE, Type::Text, |call| in_case(call, b"snake")),
    converter("ToUpperCase", ONE, Type::Text, |call| in_case(call, b"upper")),
    converter("Trim", &[target(TEXT), optional("replacement", TEXT)], Type::Text, |call| {
        let characters: std::collections::BTreeSet<char> =
            String::from_utf8_lossy(call.text_or(1, b" ")?).chars().collect();
        call.new_text(call.str(0)?.trim_matches(|character| characters.contains(&character)))
    }),
    converter("TrimPrefix", PREFIX, Type::Text, |call| {
        let text = call.text(0)?;
        Ok(Value::Text(text.strip_prefix(call.text(1)?).unwrap_or(text)))
    }),
    converter("TrimSuffix", SUFFIX, Type::Text, |call| {
        let text = call.text(0)?;
        Ok(Value::Text(text.strip_suffix(call.text(1)?).unwrap_or(text)))
    }),
];

fn concat<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let delimiter = call.text(1)?;
    let mut joined = Vec::new();
    for (at, item) in call.items(0)?.iter().enumerate() {
        if at > 0 {
            append(&mut joined, delimiter)?;
        }
        append(&mut joined, as_string(*item, call.arena)?.unwrap_or(b"<nil>"))?;
    }
    call.new_text(joined)
}

fn is_char_start(text: &[u8], at: usize) -> bool {
    text.get(at).is_none_or(|byte| byte & 0xc0 != 0x80)
}

/// An empty delimiter divides the text into its characters.
pub(super) fn split<'a>(text: &'a [u8], delimiter: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let is_between_characters = move |at: &usize| !delimiter.is_empty() || *at > 0 && is_char_start(text, *at);
    let ends = memmem::find_iter(text, delimiter).filter(is_between_characters);
    let mut start = 0;
    ends.chain((!delimiter.is_empty()).then_some(text.len())).map(move |end| {
        let part = &text[start..end];
        start = end + delimiter.len();
        part
    })
}

fn substring<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const OUT_OF_RANGE: Fault = Fault::Invalid("the range is empty, or not within the string");
    let text = call.text(0)?;
    let mut start = usize::try_from(call.int(1)?).map_err(|_| OUT_OF_RANGE)?;
    let length = usize::try_from(call.int(2)?).ok().filter(|length| *length > 0).ok_or(OUT_OF_RANGE)?;
    let mut end = start.checked_add(length).filter(|end| *end <= text.len()).ok_or(OUT_OF_RANGE)?;
    if call.bool_or(3, false)? {
        start = (start..).find(|at| is_char_start(text, *at)).unwrap_or(start);
        end = (start..=end).rfind(|at| is_char_start(text, *at)).unwrap_or(start);
    }
    Ok(Value::Text(&text[start..end]))
}

fn in_case<'a>(call: &Arguments<'_, 'a>, case: &[u8]) -> Result<Value<'a>, Fault> {
    let text = call.text(0)?;
    // One character stays one character, so `ß` has no upper case.
    let each = |convert: fn(char) -> String| {
        let one = |character| {
            Some(convert(character)).filter(|new| new.chars().count() == 1).unwrap_or_else(|| character.into())
        };
        String::from_utf8_lossy(text).chars().map(one).collect::<String>().into_bytes()
    };
    call.new_text(match case {
        b"lower" if text.is_ascii() => text.to_ascii_lowercase(),
        b"upper" if text.is_ascii() => text.to_ascii_uppercase(),
        b"lower" => each(|character| character.to_lowercase().collect()),
        b"upper" => each(|character| character.to_uppercase().collect()),
        b"snake" => snake_case(text.trim_ascii()),
        _ => camel_case(text.trim_ascii()),
    })
}

const SEPARATORS: &[u8] = b" _-.";

/// A word ends at a separator, between a letter and a digit, and before the capital that begins the next word.
fn snake_case(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 8);
    for (at, byte) in text.iter().enumerate() {
        let before = at.checked_sub(1).map_or(b' ', |at| text[at]);
        let is_before_lower = text.get(at + 1).is_some_and(u8::is_ascii_lowercase);
        let begins_word = match byte {
            b'A'..=b'Z' => {
                before.is_ascii_lowercase() || before.is_ascii_digit() || before.is_ascii_uppercase() && is_before_lower
            }
            b'a'..=b'z' => before.is_ascii_digit(),
            b'0'..=b'9' => before.is_ascii_alphabetic(),
            _ => false,
        };
        out.extend(begins_word.then_some(b'_'));
        out.push(if SEPARATORS.contains(byte) { b'_' } else { byte.to_ascii_lowercase() });
    }
    out
}

/// Only ASCII letters and digits remain.
fn camel_case(text: &[u8]) -> Vec<u8> {
    let in_place = |(at, byte): (usize, &u8)| match at.checked_sub(1).map_or(b' ', |at| text[at]) {
        before if SEPARATORS.contains(&before) || before.is_ascii_digit() => byte.to_ascii_uppercase(),
        before if before.is_ascii_uppercase() => byte.to_ascii_lowercase(),
        _ => *byte,
    };
    text.iter().enumerate().map(in_place).filter(u8::is_ascii_alphanumeric).collect()
}
