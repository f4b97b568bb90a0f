//! Parses and prints the sizes, durations and addresses of our own keys and flags.
//!
//! A value is an integer with a unit. A duration may have several of these (`1h30m`). Bare numbers and fractions are
//! rejected, so that a printed value is exact.

use ipc::duration::{UNITS, split_number};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

pub use ipc::duration::{InvalidQuantity, parse as parse_duration};

/// The size units, largest first. A value is printed with the first unit that divides it.
const SIZES: [(&str, u64); 8] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
    ("B", 1),
];

/// Parses a size such as `8GiB`, `500MB` or `0B` into bytes. Binary and decimal units are distinct.
pub fn parse_size(text: &str) -> Result<u64, InvalidQuantity> {
    let (number, unit) = split_number(text)?;
    if unit.is_empty() {
        return Err(InvalidQuantity::NoUnit);
    }
    let factor = SIZES.iter().find(|(name, _)| *name == unit).ok_or(InvalidQuantity::Malformed)?.1;
    number.checked_mul(factor).ok_or(InvalidQuantity::TooLarge)
}

/// Parses `127.0.0.1:4317`, `[::1]:4317` or `localhost:4317`. A listener binds one address, so `localhost` is IPv4.
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    if let Some(port) = text.strip_prefix("localhost:") {
        return port.parse().ok().map(|port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
    }
    text.parse().ok()
}

/// Suggests a correction for an invalid size such as `8Gi`, `8 gb` or `8G`.
pub fn suggest_size(text: &str) -> Option<String> {
    let (number, unit) = split_number(text).ok()?;
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "k" | "ki" | "kib" => "KiB",
        "m" | "mi" | "mib" => "MiB",
        "g" | "gi" | "gib" => "GiB",
        "t" | "ti" | "tib" => "TiB",
        "kb" => "kB",
        "mb" => "MB",
        "gb" => "GB",
        "b" | "byte" | "bytes" => "B",
        _ => return None,
    };
    Some(format!("{number}{unit}"))
}

/// Suggests a correction for an invalid duration such as `5 s`, `5sec` or `5min`.
pub fn suggest_duration(text: &str) -> Option<String> {
    let (number, unit) = split_number(text).ok()?;
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "s" | "sec" | "secs" | "second" | "seconds" => "s",
        "m" | "min" | "mins" | "minute" | "minutes" => "m",
        "h" | "hr" | "hour" | "hours" => "h",
        "d" | "day" | "days" => "d",
        "w" | "week" | "weeks" => "w",
        "ms" | "msec" | "millis" | "milliseconds" => "ms",
        "us" | "\u{b5}s" | "\u{3bc}s" => "us",
        _ => return None,
    };
    Some(format!("{number}{unit}"))
}

/// Suggests a correction for `:4317`, `4317` or `tcp://127.0.0.1:4317`. For safety, a missing host becomes loopback.
pub fn near_address(text: &str) -> Option<String> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest).trim_end_matches('/');
    let guess = match bare.strip_prefix(':').unwrap_or(bare) {
        port if port.parse::<u16>().is_ok() => format!("127.0.0.1:{port}"),
        other => other.to_owned(),
    };
    (guess != text).then_some(guess).filter(|guess| parse_address(guess).is_some())
}

/// Formats a size exactly. For example, 67108864 is `64MiB`, 5000 is `5kB`, and 0 is `0B`.
pub fn print_size(bytes: u64) -> String {
    let (unit, factor) = match bytes {
        0 => ("B", 1),
        _ => *SIZES.iter().find(|(_, factor)| bytes.is_multiple_of(*factor)).unwrap_or(&("B", 1)),
    };
    format!("{}{unit}", bytes / factor)
}

/// Formats a duration exactly. For example, 90 seconds is `1m30s`, and zero is `0s`.
pub fn print_duration(duration: Duration) -> String {
    // Days are easier to compare than weeks.
    let units = UNITS.into_iter().filter(|(name, _)| *name != "w");
    print_with_units(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX), units)
}

/// Formats an age with its `count` largest units, such as `3 h 12 min` with two.
pub fn print_age(seconds: f64, count: usize) -> String {
    let s = seconds as u64;
    let parts = [(s / 86_400, "d"), (s / 3_600 % 24, "h"), (s / 60 % 60, "min"), (s % 60, "s")];
    let shown = parts.into_iter().skip_while(|(number, unit)| *number == 0 && *unit != "s").take(count);
    shown.map(|(number, unit)| format!("{number} {unit}")).collect::<Vec<_>>().join(" ")
}

/// Formats a duration as a sum of `units`, which are names and factors, largest first.
pub fn print_with_units<'a>(mut rest: u64, units: impl IntoIterator<Item = (&'a str, u64)>) -> String {
    let mut text = String::new();
    for (unit, factor) in units {
        if rest >= factor {
            text.push_str(&format!("{}{unit}", rest / factor));
            rest %= factor;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_without_a_unit_is_rejected() {
        assert_eq!(parse_size("16"), Err(InvalidQuantity::NoUnit));
        assert_eq!(parse_duration("15"), Err(InvalidQuantity::NoUnit));
        assert_eq!(parse_duration("1h30"), Err(InvalidQuantity::NoUnit));
    }

    #[test]
    fn malformed_and_huge_quantities_are_distinguished() {
        for text in ["", "MiB", "-1MiB", "1.5GiB", "8 GiB", "8gib", "8Gi", "1MiB2KiB"] {
            assert_eq!(parse_size(text), Err(InvalidQuantity::Malformed), "{text}");
        }
        for text in ["", "s", "-5s", "1.5h", "5 s", "5min"] {
            assert_eq!(parse_duration(text), Err(InvalidQuantity::Malformed), "{text}");
        }
        assert_eq!(parse_size("99999999999TiB"), Err(InvalidQuantity::TooLarge));
        assert_eq!(parse_duration("99999999999d"), Err(InvalidQuantity::TooLarge));
    }

    #[test]
    fn printed_quantities_round_trip() {
        for bytes in [0, 1, 999, 1000, 1024, 64 << 20, 8 << 30, 5_000_000, u64::MAX] {
            assert_eq!(parse_size(&print_size(bytes)), Ok(bytes));
        }
        for nanos in [0, 1, 1_000, 5_000_000, 90_000_000_000, 86_400_000_000_001, u64::MAX] {
            let duration = Duration::from_nanos(nanos);
            assert_eq!(parse_duration(&print_duration(duration)), Ok(duration));
        }
        assert_eq!(print_size(64 << 20), "64MiB");
        assert_eq!(print_duration(Duration::from_secs(90)), "1m30s");
    }

    #[test]
    fn address_needs_host_and_port() {
        assert_eq!(parse_address("localhost:4317"), "127.0.0.1:4317".parse().ok());
        assert!(parse_address("[::1]:4317").is_some());
        for text in ["4317", ":4317", "127.0.0.1", "host:4317", "127.0.0.1:99999"] {
            assert_eq!(parse_address(text), None, "{text}");
        }
    }
}
