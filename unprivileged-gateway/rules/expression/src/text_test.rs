//! The tests of the notation in maps. They see every value as text, and a missing one as empty.

use crate::{Arena, Fault, Value};
use logs::level;
use model::pattern::{Budget, Pattern, PatternError, Search};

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
    /// Matches the whole value. It has the expression as it was written.
    Whole(Pattern, Box<str>),
    /// Matches anywhere in the value.
    Within(Search),
    OneOf(Vec<String>),
    Compare(Comparison, Quantity),
}

/// What a test expects of a value, in the form that the checks of a configuration need.
pub(crate) enum Expected<'t> {
    Words(Vec<String>),
    Expression(&'t Pattern, &'t str),
    Bound(Comparison, Quantity),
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

/// Reads `250ms` or `1m30.5s`. jiff cannot do this, because it takes the time of day `12:30:00` for a duration, and
/// rejects `1.5h30m`, which Go accepts.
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

/// Reads a duration as Go does, which allows a sign and `0`, but no space.
pub(crate) fn go_duration_ns(text: &str) -> Option<i64> {
    if text.contains(char::is_whitespace) {
        return None;
    }
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let ns = if unsigned == "0" { 0 } else { duration_ns(unsigned)? };
    Some(if text.starts_with('-') { -ns } else { ns })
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
    pub(crate) fn whole(expression: &str, budget: &mut Budget) -> Result<TextTest, PatternError> {
        Ok(TextTest::Whole(Pattern::new(expression, budget)?, expression.into()))
    }

    pub(crate) fn expected(&self) -> Option<Expected<'_>> {
        Some(match self {
            TextTest::Within(_) => return None,
            TextTest::Whole(pattern, expression) => match words(expression) {
                Some(words) => Expected::Words(words.into_iter().map(str::to_owned).collect()),
                None => Expected::Expression(pattern, expression),
            },
            TextTest::OneOf(words) => Expected::Words(words.clone()),
            TextTest::Compare(comparison, bound) => Expected::Bound(*comparison, *bound),
        })
    }

    #[inline]
    pub(crate) fn holds<'a>(&self, value: Value<'a>, arena: &'a Arena) -> Result<bool, Fault> {
        Ok(match self {
            TextTest::Within(search) => search.is_match(value.to_text(arena)?),
            TextTest::Whole(pattern, _) => pattern.is_match(&String::from_utf8_lossy(value.to_text(arena)?)),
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

/// Returns the words of an expression such as `a|b` or `(a|b)`.
fn words(expression: &str) -> Option<Vec<&str>> {
    let list = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(expression);
    list.chars().all(|c| c.is_ascii_alphanumeric() || "|/_-".contains(c)).then(|| list.split('|').collect())
}

/// Replaces the spellings of levels in a list of words, such as `ERROR` or `warning`, with their names.
pub(crate) fn with_canonical_levels(expression: &str) -> String {
    let Some(words) = words(expression) else { return expression.to_owned() };
    words.into_iter().map(canonical_level).collect::<Vec<_>>().join("|")
}

/// Returns the name of a level for a longer or a shorter spelling of it. A level that is only counted as another, as
/// `notice` is as `info`, stays as it is, because the other would select more records.
fn canonical_level(word: &str) -> &str {
    let lower = word.to_ascii_lowercase();
    let is_spelling = |level: &&str| {
        let mut letters = level.chars();
        lower.starts_with(level) || lower.chars().all(|letter| letters.any(|own| own == letter))
    };
    level::of_value(word.as_bytes()).filter(|_| word.len() > 2).filter(is_spelling).unwrap_or(word)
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
