//! Parses the durations in the flags and the configurations of both programs, such as `90s`, `1h30m` or `1w`.

use std::time::Duration;

/// The units in nanoseconds, largest first.
pub const UNITS: [(&str, u64); 8] = [
    ("w", 604_800_000_000_000),
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidQuantity {
    NoUnit,
    /// The text is not a number followed by a known unit.
    Malformed,
    /// The value does not fit into 64 bits.
    TooLarge,
}

/// Returns the sum of one or more integers, each with a unit.
pub fn parse(text: &str) -> Result<Duration, InvalidQuantity> {
    let mut rest = text;
    let mut nanoseconds: u64 = 0;
    loop {
        let (number, tail) = split_number(rest)?;
        let (unit, next) = tail.split_at(tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len()));
        if tail.is_empty() {
            return Err(InvalidQuantity::NoUnit);
        }
        let (_, factor) = UNITS.iter().find(|(name, _)| *name == unit).ok_or(InvalidQuantity::Malformed)?;
        let sum = number.checked_mul(*factor).and_then(|part| part.checked_add(nanoseconds));
        nanoseconds = sum.ok_or(InvalidQuantity::TooLarge)?;
        if next.is_empty() {
            return Ok(Duration::from_nanos(nanoseconds));
        }
        rest = next;
    }
}

/// Returns the integer at the start of a text, and the rest.
pub fn split_number(text: &str) -> Result<(u64, &str), InvalidQuantity> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    if digits == 0 {
        return Err(InvalidQuantity::Malformed);
    }
    let number = text[..digits].parse().map_err(|_| InvalidQuantity::TooLarge)?;
    Ok((number, &text[digits..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_units_add_up_in_any_order() {
        for (text, milliseconds) in
            [("1w", 604_800_000), ("1h30m", 5_400_000), ("30m1h", 5_400_000), ("1s500ms", 1_500)]
        {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(parse("1m30"), Err(InvalidQuantity::NoUnit));
    }
}
