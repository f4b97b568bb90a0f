//! OpenTelemetry's names as Prometheus writes them.
//!
//! Invalid characters become underscores, and the unit is appended unless the name has it. The rules are those of the OpenTelemetry
//! collector's Prometheus exporters with suffixes on, so that dashboards find the names they know. Limitation: two names that differ
//! only in invalid characters become one.

use std::borrow::Cow;

/// What decides the suffix, in addition to the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A cumulative sum that only grows: `_total`.
    Counter,
    /// With unit `1`: `_ratio`.
    Gauge,
    Other,
}

/// Unit of OpenTelemetry (UCUM) and its word.
const UNITS: [(&str, &str); 32] = [
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("B", "bytes"),
    ("KB", "kilobytes"),
    ("MB", "megabytes"),
    ("GB", "gigabytes"),
    ("TB", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("%", "percent"),
    ("1", ""),
    ("", ""),
];

/// The unit after a slash.
const PER: [(&str, &str); 7] =
    [("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];

/// The name of a metric; never empty.
pub fn metric(name: &str, unit: &str, shape: Shape) -> String {
    let mut out = String::with_capacity(name.len() + unit.len() + 16);
    // The suffix occurs once, at the end, wherever it was before.
    let last = match shape {
        Shape::Counter => "total",
        Shape::Gauge if unit == "1" => "ratio",
        _ => "",
    };
    tokens_of(name).filter(|token| *token != last).for_each(|token| join(&mut out, token));
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let main = unit_word(main, &UNITS);
    if !main.is_empty() && !tokens_of(name).any(|token| token == main) {
        join(&mut out, &main);
    }
    let per = unit_word(per, &PER);
    if !per.is_empty() && !tokens_of(name).any(|token| token == per) {
        join(&mut out, "per");
        join(&mut out, &per);
    }
    if !last.is_empty() {
        join(&mut out, last);
    }
    match out.as_bytes().first() {
        None => out.push('_'),
        Some(first) if first.is_ascii_digit() => out.insert(0, '_'),
        Some(_) => {}
    }
    out
}

fn join(out: &mut String, token: &str) {
    if !out.is_empty() {
        out.push('_');
    }
    out.push_str(token);
}

fn tokens_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':').filter(|token| !token.is_empty())
}

/// A unit's word with underscores between its parts; empty for none.
fn unit_word<'a>(unit: &'a str, known: &[(&str, &'static str)]) -> Cow<'a, str> {
    let unit = unit.trim();
    // `{request}` is an annotation, not a unit.
    if unit.contains(['{', '}']) {
        return Cow::Borrowed("");
    }
    if let Some((_, word)) = known.iter().find(|(short, _)| *short == unit) {
        return Cow::Borrowed(word);
    }
    let mut word = String::new();
    tokens_of(unit).for_each(|token| join(&mut word, token));
    Cow::Owned(word)
}

/// The name of a label; empty only for the empty name.
pub fn label(name: &str) -> String {
    let mut out = Vec::with_capacity(name.len() + 4);
    put_label(&mut out, name.as_bytes());
    // Nothing but ASCII is written.
    String::from_utf8(out).unwrap_or_default()
}

/// Appends what [`label`] gives for a name that is UTF-8.
pub fn put_label(out: &mut Vec<u8>, name: &[u8]) {
    let from = out.len();
    // One underscore per character: continuation bytes are skipped.
    let starts = name.iter().filter(|byte| **byte & 0xc0 != 0x80);
    out.extend(starts.map(|byte| if byte.is_ascii_alphanumeric() { *byte } else { b'_' }));
    let prefix: &[u8] = match out[from..] {
        [b'0'..=b'9', ..] => b"key_",
        [b'_', second, ..] if second != b'_' => b"key",
        _ => return,
    };
    out.splice(from..from, prefix.iter().copied());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_prometheus_exporter() {
        let table = [
            ("http.server.request.duration", "s", Shape::Other, "http_server_request_duration_seconds"),
            ("http.server.requests", "{request}", Shape::Counter, "http_server_requests_total"),
            ("requests", "{request}/s", Shape::Gauge, "requests_per_second"),
            ("process.memory.usage", "By", Shape::Gauge, "process_memory_usage_bytes"),
            ("memory_bytes", "By", Shape::Gauge, "memory_bytes"),
            ("total.things", "1", Shape::Counter, "things_total"),
            ("cpu.utilization", "1", Shape::Gauge, "cpu_utilization_ratio"),
            ("cpu.utilization", "1", Shape::Other, "cpu_utilization"),
            ("disk.speed", "MiBy/s", Shape::Gauge, "disk_speed_mebibytes_per_second"),
            ("2xx", "", Shape::Gauge, "_2xx"),
            ("a--b..c", "furlong", Shape::Gauge, "a_b_c_furlong"),
            ("jobs.per.batch", "1/s", Shape::Other, "jobs_per_batch_per_second"),
            ("speed", "m/{lap}", Shape::Gauge, "speed_meters"),
            ("2.total", "square foot", Shape::Counter, "_2_square_foot_total"),
            ("ä", "", Shape::Gauge, "_"),
            ("", "", Shape::Other, "_"),
        ];
        for (name, unit, shape, expected) in table {
            assert_eq!(metric(name, unit, shape), expected, "{name} in {unit}");
        }
    }

    #[test]
    fn labels_begin_with_a_letter() {
        let table =
            [("http.method", "http_method"), ("2nd", "key_2nd"), ("_x", "key_x"), ("__x", "__x"), ("ä", "_"), ("", "")];
        for (name, expected) in table {
            assert_eq!(label(name), expected, "{name}");
        }
    }
}
