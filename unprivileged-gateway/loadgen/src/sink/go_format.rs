//! Formats times, sizes and quoted strings as the real servers do, which are written in Go.

use std::fmt::Write as _;

const SECOND_NS: i64 = 1_000_000_000;

/// Returns the year, month, day, hour, minute and second in UTC.
fn civil(seconds: i64) -> [i64; 6] {
    let (days, of_day) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
    // Years are counted from March, in eras of 400 years.
    let from_march = days + 719_468;
    let (era, day) = (from_march.div_euclid(146_097), from_march.rem_euclid(146_097));
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let of_year = day - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = year + era * 400 + i64::from(month <= 2);
    [year, month, day, of_day / 3_600, of_day / 60 % 60, of_day % 60]
}

/// Formats a time like `2026-12-24T15:13:11Z`.
pub(super) fn rfc3339(at_ns: i64) -> String {
    let [year, month, day, hour, minute, second] = civil(at_ns.div_euclid(SECOND_NS));
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// Formats a time like `2026-12-24 14:25:49.95 +0000 UTC`, without trailing zeros in the fraction.
pub(super) fn time(at_ns: i64) -> String {
    let [year, month, day, hour, minute, second] = civil(at_ns.div_euclid(SECOND_NS));
    let fraction = format!(".{:09}", at_ns.rem_euclid(SECOND_NS));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction} +0000 UTC")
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
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= base && unit < 3 {
        value /= base;
        unit += 1;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    match unit > 0 && value < 10.0 {
        true => format!("{value:.1} {}", units[unit]),
        false => format!("{value:.0} {}", units[unit]),
    }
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
