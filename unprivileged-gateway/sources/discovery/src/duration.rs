//! Parses and formats durations in Prometheus' syntax, such as `30s`, `1m30s` or `1d`.

use model::quantity::print_with_units;
use std::time::Duration;

pub(super) use model::foreign_quantity::duration as parse;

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

/// Formats a duration such as `1m30s`, truncated to milliseconds. Weeks and years are used only if they divide it.
pub(super) fn print(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    print_with_units(
        ms,
        UNITS.into_iter().filter(|(name, unit)| !matches!(*name, "y" | "w") || ms.is_multiple_of(*unit)),
    )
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
    }
}
