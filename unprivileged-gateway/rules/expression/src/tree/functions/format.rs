//! Implements `Format` with the verbs of Go's `fmt`: `v`, `s`, `q`, `d`, `b`, `o`, `x`, `X`, `f`, `e`, `g` and `t`.
//!
//! Limitation: where Go writes a complaint such as `%!d(string=a)` into the result, the statement fails.

use crate::arena::append;
use crate::{Arena, Fault, Value};
use model::{any_value, hex};

const WIDTH_MAX: usize = 1_000;
const MISMATCH: Fault = Fault::Invalid("the values do not fit the verbs of the format");

struct Verb<'f> {
    flags: &'f str,
    width: usize,
    precision: Option<usize>,
    letter: char,
}

pub(super) fn printf<'a>(mut format: &str, values: &[Value<'a>], arena: &'a Arena) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::new();
    let mut values = values.iter();
    while let Some((before, after)) = format.split_once('%') {
        append(&mut out, before.as_bytes())?;
        format = after;
        let verb = Verb::read(&mut format).ok_or(MISMATCH)?;
        let text =
            if verb.letter == '%' { "%".to_owned() } else { verb.padded(*values.next().ok_or(MISMATCH)?, arena)? };
        append(&mut out, text.as_bytes())?;
    }
    append(&mut out, format.as_bytes())?;
    if values.next().is_some() { Err(MISMATCH) } else { Ok(out) }
}

impl<'f> Verb<'f> {
    fn read(rest: &mut &'f str) -> Option<Verb<'f>> {
        let (specification, after) = rest.split_at(rest.find(|c: char| !"+-.0123456789".contains(c))?);
        let letter = after.chars().next()?;
        *rest = &after[letter.len_utf8()..];
        let numbers = specification.trim_start_matches(['+', '-', '0']);
        let number =
            |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse().ok().filter(|n| *n <= WIDTH_MAX) };
        let (width, precision) = match numbers.split_once('.') {
            Some((width, precision)) => (number(width)?, Some(number(precision)?)),
            None => (number(numbers)?, None),
        };
        Some(Verb { flags: &specification[..specification.len() - numbers.len()], width, precision, letter })
    }

    fn padded<'a>(&self, value: Value<'a>, arena: &'a Arena) -> Result<String, Fault> {
        let mut text = self.text(value, arena)?;
        let is_number = matches!(value, Value::Int(_) | Value::Double(_));
        if is_number && self.flags.contains('+') && !text.starts_with('-') {
            text.insert(0, '+');
        }
        let missing = self.width.saturating_sub(text.chars().count());
        if self.flags.contains('-') {
            text += &" ".repeat(missing);
        } else if self.flags.contains('0') {
            text.insert_str(usize::from(is_number && text.starts_with(['+', '-'])), &"0".repeat(missing));
        } else {
            text.insert_str(0, &" ".repeat(missing));
        }
        Ok(text)
    }

    fn text<'a>(&self, value: Value<'a>, arena: &'a Arena) -> Result<String, Fault> {
        let precision = self.precision.unwrap_or(6);
        let signed = |number: i64, digits: String| if number < 0 { format!("-{digits}") } else { digits };
        let mut bytes = Vec::new();
        Ok(match (self.letter.to_ascii_lowercase(), value) {
            ('v' | 'd', Value::Int(number)) => number.to_string(),
            ('b', Value::Int(number)) => signed(number, format!("{:b}", number.unsigned_abs())),
            ('o', Value::Int(number)) => signed(number, format!("{:o}", number.unsigned_abs())),
            ('x', Value::Int(number)) => self.in_case(signed(number, format!("{:x}", number.unsigned_abs()))),
            ('x', Value::Text(content) | Value::Bytes(content)) => {
                hex::append(&mut bytes, content);
                self.in_case(String::from_utf8_lossy(&bytes).into_owned())
            }
            ('f', Value::Double(number)) => format!("{number:.precision$}"),
            ('e', Value::Double(number)) => self.in_case(with_go_exponent(&format!("{number:.precision$e}"))),
            ('v' | 'g', Value::Double(number)) if number != 0.0 && !(1e-4..1e21).contains(&number.abs()) => {
                with_go_exponent(&format!("{number:e}"))
            }
            ('v' | 'g', Value::Double(number)) => number.to_string(),
            ('v' | 't', Value::Bool(value)) => value.to_string(),
            ('v', Value::Nil) => "<nil>".to_owned(),
            ('q', Value::Text(text)) => {
                any_value::json_string(&mut bytes, text, false);
                String::from_utf8_lossy(&bytes).into_owned()
            }
            ('v' | 's', Value::Text(_) | Value::Id(_) | Value::List(_) | Value::Map(_) | Value::Time(_)) => {
                String::from_utf8_lossy(value.to_text(arena)?)
                    .chars()
                    .take(self.precision.unwrap_or(usize::MAX))
                    .collect()
            }
            _ => return Err(MISMATCH),
        })
    }

    fn in_case(&self, text: String) -> String {
        if self.letter.is_ascii_uppercase() { text.to_ascii_uppercase() } else { text }
    }
}

/// Go writes an exponent with its sign and at least two digits.
fn with_go_exponent(number: &str) -> String {
    let parts = number.split_once('e').and_then(|(mantissa, exponent)| Some((mantissa, exponent.parse::<i32>().ok()?)));
    parts.map_or_else(|| number.to_owned(), |(mantissa, exponent)| format!("{mantissa}e{exponent:+03}"))
}
