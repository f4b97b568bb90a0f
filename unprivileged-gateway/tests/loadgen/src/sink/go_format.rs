//! Formats times, sizes and quoted strings as the real servers do, which are written in Go.

use jiff::Timestamp;
use std::fmt::Write as _;

fn timestamp(at_ns: i64) -> Timestamp {
    Timestamp::from_nanosecond(at_ns.into()).expect("every i64 is within the range of a timestamp")
}

/// Formats a time like `2026-12-24T15:13:11Z`.
pub(super) fn rfc3339(at_ns: i64) -> String {
    timestamp(at_ns).strftime("%FT%TZ").to_string()
}

/// Formats a time like `2026-12-24 14:25:49.95 +0000 UTC`, without trailing zeros in the fraction.
pub(super) fn time(at_ns: i64) -> String {
    timestamp(at_ns).strftime("%F %T%.f +0000 UTC").to_string()
}

/// Formats a size like `100KB` or `202B`, in the largest unit that divides it.
pub(super) fn whole_size(bytes: u64) -> String {
    let unit = |n: u32| 1u64 << (10 * n);
    let largest = (1..=6).rev().find(|n| bytes > 0 && bytes.is_multiple_of(unit(*n))).unwrap_or(0);
    format!("{}{}", bytes / unit(largest), ["B", "KB", "MB", "GB", "TB", "PB", "EB"][largest as usize])
}

/// Formats a size like `2.9 MiB`.
pub(super) fn binary_size(bytes: u64) -> String {
    rounded(bytes, 1_024.0, ["B", "KiB", "MiB", "GiB"])
}

/// Formats a size like `4.2 MB`.
pub(super) fn decimal_size(bytes: u64) -> String {
    rounded(bytes, 1_000.0, ["B", "kB", "MB", "GB"])
}

fn rounded(bytes: u64, base: f64, units: [&str; 4]) -> String {
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= base && unit < 3 {
        value /= base;
        unit += 1;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if unit > 0 && value < 10.0 { format!("{value:.1} {}", units[unit]) } else { format!("{value:.0} {}", units[unit]) }
}

/// Quotes a string like Go's `%q`.
pub(super) fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c.is_ascii_control() => drop(write!(out, "\\x{:02x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_that_of_the_real_servers() {
        let at = 1_798_121_591_377_931_265; // 2026-12-24
        assert_eq!(
            (rfc3339(at).as_str(), time(at).as_str()),
            ("2026-12-24T14:13:11Z", "2026-12-24 14:13:11.377931265 +0000 UTC")
        );
        assert_eq!(time(1_798_122_349_950_000_000), "2026-12-24 14:25:49.95 +0000 UTC");
        assert_eq!(time(951_782_400_000_000_000), "2000-02-29 00:00:00 +0000 UTC");
        assert_eq!((rfc3339(0), rfc3339(-1)), ("1970-01-01T00:00:00Z".into(), "1969-12-31T23:59:59Z".into()));
        assert_eq!([102_400, 202, 3 << 20, 0].map(whole_size), ["100KB", "202B", "3MB", "0B"]);
        assert_eq!(
            (binary_size(4 << 20), binary_size(3_000_100), decimal_size(4 << 20)),
            ("4.0 MiB".into(), "2.9 MiB".into(), "4.2 MB".into())
        );
        assert_eq!(quote("é\"\\\n\x01"), "\"é\\\"\\\\\\n\\x01\"");
    }
}
