//! A condition on the value of one field: an expression that it matches or does not match, or bounds for its number.

use model::pattern::{Budget, Pattern, PatternError, Search};

/// A condition as it is configured. All its parts must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    pub matches: Option<String>,
    pub not: Option<String>,
    pub bounds: Vec<(Comparison, String)>,
}

impl From<&str> for Condition {
    fn from(expression: &str) -> Condition {
        Condition { matches: Some(expression.to_owned()), ..Condition::default() }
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

/// One compiled part of a condition.
#[derive(Clone, Debug)]
pub(crate) enum Test {
    /// Matches the whole value.
    Whole(Pattern),
    /// Matches anywhere in the value.
    Within(Search),
    Not(Box<Test>),
    Compare(Comparison, Quantity),
}

/// A number, or a duration in seconds. The two are never compared with each other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quantity {
    value: f64,
    is_duration: bool,
}

/// Durations as Go writes them, with their lengths in nanoseconds. A unit comes before those that it begins with.
const UNITS: [(&str, f64); 7] =
    [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 36e11)];

impl Quantity {
    /// Reads `500`, `-0.5`, `1e3`, `250ms` or `1m30.5s`.
    pub(crate) fn read(text: &str) -> Option<Quantity> {
        let mut rest = text.trim();
        if let Ok(value) = rest.parse::<f64>() {
            return value.is_finite().then_some(Quantity { value, is_duration: false });
        }
        let mut nanoseconds = None;
        while !rest.is_empty() {
            let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
            let (unit, length) = UNITS.into_iter().find(|(unit, _)| after.trim_start().starts_with(unit))?;
            nanoseconds = Some(nanoseconds.unwrap_or(0.0) + (number.parse::<f64>().ok()? * length).round());
            rest = &after.trim_start()[unit.len()..];
        }
        Some(Quantity { value: nanoseconds? / 1e9, is_duration: true })
    }
}

impl Test {
    /// Compiles all parts of a condition. The error has the problem, phrased to follow the key, and a hint.
    pub(crate) fn all(
        condition: &Condition,
        is_anywhere: bool,
        budget: &mut Budget,
    ) -> Result<Vec<Test>, (String, &'static str)> {
        if *condition == Condition::default() {
            return Err(("has no condition".into(), "write a regex, or a comparison such as `{ ge: 500 }`"));
        }
        let mut tests = Vec::new();
        for (expression, is_negated) in [(&condition.matches, false), (&condition.not, true)] {
            let Some(expression) = expression else { continue };
            let test =
                Test::expression(expression, is_anywhere, budget).map_err(|why| invalid_regex(expression, &why))?;
            tests.push(if is_negated { Test::Not(Box::new(test)) } else { test });
        }
        for (comparison, bound) in &condition.bounds {
            let why = || format!("is compared with `{bound:.60}`, which is not a number");
            let help = "write a number such as 500 or 0.5, or a duration such as 250ms";
            tests.push(Test::Compare(*comparison, Quantity::read(bound).ok_or_else(|| (why(), help))?));
        }
        Ok(tests)
    }

    /// Compiles an expression.
    pub(crate) fn expression(expression: &str, is_anywhere: bool, budget: &mut Budget) -> Result<Test, PatternError> {
        if is_anywhere {
            Search::new(expression, budget).map(Test::Within)
        } else {
            Pattern::new(expression, budget).map(Test::Whole)
        }
    }

    pub(crate) fn holds(&self, value: &[u8]) -> bool {
        match self {
            Test::Within(search) => search.is_match(value),
            Test::Whole(pattern) => pattern.is_match(&String::from_utf8_lossy(value)),
            Test::Not(test) => !test.holds(value),
            Test::Compare(comparison, bound) => {
                let found = str::from_utf8(value).ok().and_then(Quantity::read);
                found.filter(|found| found.is_duration == bound.is_duration).is_some_and(|found| match comparison {
                    Comparison::Greater => found.value > bound.value,
                    Comparison::AtLeast => found.value >= bound.value,
                    Comparison::Less => found.value < bound.value,
                    Comparison::AtMost => found.value <= bound.value,
                    Comparison::Equal => found.value == bound.value,
                })
            }
        }
    }
}

/// Returns the message and the hint for an expression that cannot be compiled.
pub(crate) fn invalid_regex(expression: &str, why: &PatternError) -> (String, &'static str) {
    let help = "write an RE2 expression in single quotes, such as '\\b\\d{16}\\b'";
    (format!("cannot be used: the regex `{expression:.60}` {why}"), help)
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
            let test = Test::Compare(comparison, Quantity::read(bound).unwrap());
            assert_eq!(test.holds(value.as_bytes()), expected, "{value} {comparison:?} {bound}");
        }
    }
}
