//! Reads the durations and sizes of other programs.
//!
//! Limitations: it accepts some spellings that those programs reject, and a fraction only in a duration's last unit.

use bytesize::ByteSize;
use jiff::fmt::friendly::SpanParser;
use jiff::{SignedDuration, SpanRelativeTo};
use std::time::Duration;

/// Prometheus gives every year this length.
const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);

/// Reads a duration of Go or Prometheus, such as `1h30m`, `1.5s`, `1d` or `0`. Returns `None` if it is negative.
pub fn duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let span = SpanParser::new().parse_span(text).ok()?;
    let without_years = span.years(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    (YEAR * i32::from(span.get_years()) + without_years).try_into().ok()
}

/// Reads a size such as `10MB`, `512 KiB`, `4M` or `1048576`, in which `MB` is a power of 1000.
pub fn size(text: &str) -> Option<u64> {
    text.trim().parse().ok().map(|size: ByteSize| size.as_u64())
}

/// Reads a size of Prometheus or Loki, in which `MB` is a power of 1024.
pub fn binary_size(text: &str) -> Option<u64> {
    match text.strip_suffix('B') {
        Some(start) if start.ends_with(['K', 'M', 'G', 'T', 'P']) => size(&format!("{start}iB")),
        _ => size(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_go_and_prometheus_keep_their_value() {
        for (text, ms) in
            [("0", 0), ("1h0m0s", 3_600_000), ("1m1.5s", 61_500), ("2000µs", 2), ("1y1w", 372 * 86_400_000)]
        {
            assert_eq!(duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for wrong in ["", "5", "1x", "s", "-1s", "1s5", "1mo", "99999999999999999h", "99999999999999999y"] {
            assert_eq!(duration(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_program_decides_what_a_megabyte_is() {
        let texts = ["1.5MB", "4 KiB", "10B", "0", "MB", "-1B"];
        assert_eq!(texts.map(size), [Some(1_500_000), Some(4096), Some(10), Some(0), None, None]);
        assert_eq!(texts.map(binary_size), [Some(3 << 19), Some(4096), Some(10), Some(0), None, None]);
    }
}
