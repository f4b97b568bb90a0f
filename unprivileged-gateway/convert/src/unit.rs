//! Converts the durations and sizes of other programs to our syntax.

const UNITS: [(&str, u128); 9] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
    ("w", 604_800_000_000_000),
];

/// Converts a duration in Go's syntax (`1h30m`, `1.5s`) or Prometheus' (`1d`). Returns `None` if it is invalid or not a
/// whole number of nanoseconds.
pub(crate) fn duration(text: &str) -> Option<String> {
    nanoseconds(text).map(print)
}

/// Writes a number of nanoseconds as our configuration does.
pub(crate) fn print(mut total: u128) -> String {
    let mut out = String::new();
    for (name, unit) in UNITS.iter().rev().filter(|(name, _)| !matches!(*name, "w" | "\u{b5}s")) {
        if total >= *unit {
            out.push_str(&format!("{}{name}", total / unit));
            total %= unit;
        }
    }
    if out.is_empty() { "0s".to_owned() } else { out }
}

pub(crate) fn nanoseconds(text: &str) -> Option<u128> {
    let mut total = 0_u128;
    let mut rest = text.trim();
    if rest == "0" {
        return Some(0);
    }
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(digits);
        let end = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(end);
        let (_, unit) = UNITS.iter().find(|(name, _)| *name == unit)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + fraction.len() > 15 || whole.len() + fraction.len() == 0 {
            return None;
        }
        let scale = 10_u128.pow(fraction.len() as u32);
        let value = format!("{whole}{fraction}").parse::<u128>().ok()? * unit;
        total += (value % scale == 0).then_some(value / scale)?;
        rest = after;
    }
    Some(total)
}

/// Converts a size such as `10MB`, `512 KiB`, `4M` or `1048576`.
pub(crate) fn size(text: &str) -> Option<String> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().ok()?;
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => "B",
        "k" | "kb" => "kB",
        "m" | "mb" => "MB",
        "g" | "gb" => "GB",
        "ki" | "kib" => "KiB",
        "mi" | "mib" => "MiB",
        "gi" | "gib" => "GiB",
        _ => return None,
    };
    Some(format!("{number}{unit}"))
}

/// Returns the number of bytes in a size.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    model::quantity::parse_size(&size(text)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_keep_their_value() {
        let all = [
            ("1m", "1m"),
            ("90s", "1m30s"),
            ("1.5s", "1s500ms"),
            ("0", "0s"),
            ("2w", "14d"),
            ("100ms", "100ms"),
            ("1h0m0s", "1h"),
        ];
        for (from, to) in &all {
            assert_eq!(duration(from).as_deref(), Some(*to));
        }
        for wrong in ["", "5", "1x", "s", "-1s", ".s", "1s5", "99999999999999999h"] {
            assert_eq!(duration(wrong), None, "{wrong}");
        }
        let all = [("10MB", "10MB"), ("512KiB", "512KiB"), ("4 MiB", "4MiB"), ("1048576", "1048576B"), ("0", "0B")];
        for (from, to) in &all {
            assert_eq!(size(from).as_deref(), Some(*to));
        }
        assert_eq!(size("1.5MB"), None);
    }
}
