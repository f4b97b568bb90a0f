//! The tests of the notation in maps. They see every value as text, and a missing one as empty.

use crate::{Arena, Fault, Value};
use model::pattern::{Pattern, Search};

/// The tests of one field as they are configured. All of them must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldTest {
    pub matches: Option<String>,
    pub not: Option<String>,
    pub bounds: Vec<(Comparison, String)>,
}

impl From<&str> for FieldTest {
    fn from(expression: &str) -> FieldTest {
        FieldTest { matches: Some(expression.to_owned()), ..FieldTest::default() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Greater,
    AtLeast,
    Less,
    AtMost,
    Equal,
}

#[derive(Clone, Debug)]
pub(crate) enum TextTest {
    /// Matches the whole value.
    Whole(Pattern),
    /// Matches anywhere in the value.
    Within(Search),
    OneOf(Vec<String>),
    Compare(Comparison, Quantity),
}

/// A number, or a duration in seconds. The two are never compared with each other.
#[derive(Clone, Copy, Debug)]
pub struct Quantity {
    pub value: f64,
    pub is_duration: bool,
}

/// Durations as Go writes them, with their lengths in nanoseconds. A unit comes before those that it begins with.
const UNITS: [(&str, i64); 7] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Reads `250ms` or `1m30.5s`.
pub(crate) fn duration_ns(mut rest: &str) -> Option<i64> {
    let mut sum = None;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, length) = UNITS.into_iter().find(|(unit, _)| after.trim_start().starts_with(unit))?;
        let ns = match number.parse::<i64>() {
            Ok(whole) => whole.checked_mul(length)?,
            Err(_) => (number.parse::<f64>().ok()? * length as f64).round() as i64,
        };
        sum = Some(ns.checked_add(sum.unwrap_or(0))?);
        rest = &after.trim_start()[unit.len()..];
    }
    sum
}

impl Quantity {
    /// Reads `500`, `-0.5`, `1e3` or a duration.
    pub fn read(text: &str) -> Option<Quantity> {
        match text.trim().parse::<f64>() {
            Ok(value) => value.is_finite().then_some(Quantity { value, is_duration: false }),
            Err(_) => Some(Quantity { value: duration_ns(text.trim())? as f64 / 1e9, is_duration: true }),
        }
    }

    /// Returns `None` if a value is neither a number nor a duration, nor the text of one.
    #[inline]
    pub fn of<'a>(value: Value<'a>, arena: &'a Arena) -> Result<Option<Quantity>, Fault> {
        let number = |value, is_duration| Some(Quantity { value, is_duration });
        Ok(match value {
            Value::Int(value) => number(value as f64, false),
            Value::Double(value) if value.is_finite() => number(value, false),
            Value::Duration(ns) => number(ns as f64 / 1e9, true),
            _ => str::from_utf8(value.to_text(arena)?).ok().and_then(Quantity::read),
        })
    }
}

impl Comparison {
    pub(crate) fn holds(self, found: Quantity, bound: Quantity) -> bool {
        found.is_duration == bound.is_duration
            && match self {
                Comparison::Greater => found.value > bound.value,
                Comparison::AtLeast => found.value >= bound.value,
                Comparison::Less => found.value < bound.value,
                Comparison::AtMost => found.value <= bound.value,
                Comparison::Equal => found.value == bound.value,
            }
    }
}

impl TextTest {
    #[inline]
    pub(crate) fn holds<'a>(&self, value: Value<'a>, arena: &'a Arena) -> Result<bool, Fault> {
        Ok(match self {
            TextTest::Within(search) => search.is_match(value.to_text(arena)?),
            TextTest::Whole(pattern) => pattern.is_match(&String::from_utf8_lossy(value.to_text(arena)?)),
            TextTest::OneOf(words) => {
                let text = value.to_text(arena)?;
                words.iter().any(|word| word.as_bytes() == text)
            }
            TextTest::Compare(comparison, bound) => {
                Quantity::of(value, arena)?.is_some_and(|found| comparison.holds(found, *bound))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Comparison::{AtLeast, AtMost, Equal, Greater, Less};
    use super::*;

    #[test]
    fn numbers_and_durations_are_compared_only_with_their_own_kind() {
        let table = [
            ("500", AtLeast, "500", true),
            ("500", Greater, "500", false),
            ("99", Less, "500", true),
            ("-0.5", AtMost, "-5e-1", true),
            ("0.25s", Equal, "250ms", true),
            ("1m30.5s", Greater, "90s", true),
            ("12.5 µs", Less, "1ms", true),
            ("12", Less, "1h", false),
            ("12ms", Less, "500", false),
            ("", Less, "500", false),
            ("NaN", Less, "500", false),
            ("5 apples", Less, "500", false),
        ];
        for (value, comparison, bound, expected) in table {
            let test = TextTest::Compare(comparison, Quantity::read(bound).unwrap());
            assert_eq!(test.holds(value.into(), &Arena::default()), Ok(expected), "{value} {comparison:?} {bound}");
        }
    }
}
