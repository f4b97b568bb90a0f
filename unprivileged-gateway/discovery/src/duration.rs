//! Parses and formats durations in Prometheus' syntax, such as `30s`, `1m30s` or `1d`.
//!
//! Unlike the configuration's durations they have weeks and years, and no micro- or nanoseconds.

use std::time::Duration;

/// The units in milliseconds, largest first. A year is 365 days.
const UNITS: [(&str, u64); 7] = [
    ("y", 31_536_000_000),
    ("w", 604_800_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Parses a duration such as `1h30m`. Each unit may occur once, from largest to smallest. `0` needs no unit.
pub(super) fn parse(text: &str) -> Option<Duration> {
    match text {
        "" => return None,
        "0" => return Some(Duration::ZERO),
        _ => {}
    }
    let (mut rest, mut total, mut smallest) = (text, 0_u64, 0);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest.get(..digits)?.parse().ok()?;
        let tail = rest.get(digits..)?;
        let letters = tail.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(tail.len());
        let (unit, next) = tail.split_at(letters);
        let at = UNITS.iter().position(|(name, _)| *name == unit).filter(|at| *at >= smallest)?;
        total = total.checked_add(number.checked_mul(UNITS[at].1)?)?;
        (rest, smallest) = (next, at + 1);
    }
    Some(Duration::from_millis(total))
}

/// Formats a duration such as `1m30s`, truncated to milliseconds. Weeks and years are used only if they divide it.
pub(super) fn print(duration: Duration) -> String {
    let mut left = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if left == 0 {
        return "0s".to_owned();
    }
    let mut text = String::new();
    for (name, unit) in UNITS {
        let whole_only = matches!(name, "y" | "w");
        if left >= unit && (!whole_only || left % unit == 0) {
            text.push_str(&format!("{}{name}", left / unit));
            left %= unit;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_and_print_as_in_prometheus() {
        for (text, ms, printed) in [
            ("30s", 30_000, "30s"),
            ("90s", 90_000, "1m30s"),
            ("1h30m", 5_400_000, "1h30m"),
            ("7d", 604_800_000, "1w"),
            ("8d", 691_200_000, "8d"),
            ("1s500ms", 1_500, "1s500ms"),
            ("0", 0, "0s"),
            ("0s", 0, "0s"),
        ] {
            let duration = parse(text);
            assert_eq!(duration, Some(Duration::from_millis(ms)), "{text}");
            assert_eq!(duration.map(print).as_deref(), Some(printed));
        }
        for text in ["", "30", "s", "1m1h", "1s1s", "1.5s", "-1s", "30S", "99999999999999999y", "1s "] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
