//! Translates OpenTelemetry's metric names, label names and units to Prometheus' conventions.
//!
//! Invalid characters become underscores, and the unit is appended unless the name has it. The rules are those of
//! Prometheus' OTLP receiver with its default settings, so that dashboards find the names they know. Prometheus rejects
//! a name without any Latin letter or digit; here it is written with its code points.
//!
//! Limitation: two metrics whose names differ only in invalid characters become one.

use crate::metadata_names::metadata_name;
use std::borrow::Cow;

/// The property of a metric that determines its suffix, in addition to the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A monotonic cumulative sum, which gets the suffix `_total`.
    Counter,
    /// A gauge, which gets the suffix `_ratio` if its unit is `1`.
    Gauge,
    Other,
}

/// OpenTelemetry's units (UCUM), with their Prometheus names.
const UNITS: [(&str, &str); 27] = [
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

/// The units that may follow a slash.
const PER: [(&str, &str); 7] =
    [("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];

/// Returns the Prometheus name of a metric, which is never empty.
pub fn metric(name: &str, unit: &str, shape: Shape) -> String {
    let mut out = String::with_capacity(name.len() + unit.len() + 16);
    let spelled = lacks_latin(name.as_bytes()).then(|| label(name));
    let name = spelled.as_deref().unwrap_or(name);
    // The suffix is removed from the rest of the name, so that it occurs only once, at the end.
    let suffix = match shape {
        Shape::Counter => "total",
        Shape::Gauge if unit == "1" => "ratio",
        _ => "",
    };
    let (main, per) = unit_words(unit);
    let main = if tokens_of(name).any(|token| token == main) { "" } else { &main };
    let main = if per.is_empty() { main } else { main.trim_end_matches('_') };
    for token in tokens_of(name).chain([main, &per]).filter(|token| *token != suffix) {
        join(&mut out, token);
    }
    join(&mut out, suffix);
    match out.as_bytes().first() {
        None => out.push('_'),
        Some(first) if first.is_ascii_digit() => out.insert(0, '_'),
        Some(_) => {}
    }
    out
}

fn join(out: &mut String, token: &str) {
    if !out.is_empty() && !token.is_empty() {
        out.push('_');
    }
    out.push_str(token);
}

fn tokens_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_invalid).filter(|token| !token.is_empty())
}

fn is_invalid(c: char) -> bool {
    !c.is_ascii_alphanumeric() && c != ':'
}

/// Whether the name is in a non-Latin script, so that sanitising would leave only underscores.
fn lacks_latin(name: &[u8]) -> bool {
    !name.iter().any(u8::is_ascii_alphanumeric) && !name.is_ascii()
}

/// Translates a unit for a family's metadata. For example, `By/s` becomes `bytes_per_second`.
pub fn unit(unit: &str) -> String {
    let (main, per) = unit_words(unit);
    let mut out = main.trim_end_matches('_').to_owned();
    join(&mut out, &per);
    out
}

/// Translates a family's unit to OpenTelemetry's form, such as `bytes_per_second` to `By/s`. Unknown units are kept.
pub fn otlp_unit(unit: &str) -> Cow<'_, str> {
    fn symbol<'a>(word: &'a str, known: &[(&'static str, &str)]) -> &'a str {
        known.iter().find(|(_, long)| *long == word).map_or(word, |(short, _)| short)
    }
    match unit.split_once("_per_") {
        Some((main, per)) => format!("{}/{}", symbol(main, &UNITS), symbol(per, &PER)).into(),
        None if unit == "ratio" => "1".into(),
        None if unit.is_empty() => unit.into(),
        None => symbol(unit, &UNITS).into(),
    }
}

/// Translates the parts before and after a unit's slash, such as `bytes` and `per_second`.
fn unit_words(unit: &str) -> (Cow<'_, str>, String) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let per = unit_word(per, &PER);
    let per = if per.is_empty() { String::new() } else { format!("per_{}", per.trim_end_matches('_')) };
    (unit_word(main, &UNITS), per)
}

/// Translates one unit, joining its words with underscores. The result is empty if there is no unit.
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
    for token in tokens_of(unit) {
        join(&mut word, token);
    }
    // Prometheus keeps the underscore that replaces a trailing invalid character, so `[degF]` becomes `degF_`.
    if !word.is_empty() && unit.ends_with(is_invalid) {
        word.push('_');
    }
    Cow::Owned(word)
}

/// Returns the Prometheus name of a label, which is empty only if `name` is.
pub fn label(name: &str) -> String {
    let mut out = Vec::with_capacity(name.len() + 4);
    put_label(&mut out, name.as_bytes());
    // The output is always ASCII.
    String::from_utf8(out).unwrap_or_default()
}

/// Appends the result of [`label`] for a UTF-8 name.
pub fn put_label(out: &mut Vec<u8>, name: &[u8]) {
    if lacks_latin(name) {
        return out.extend(metadata_name(name));
    }
    let from = out.len();
    // Continuation bytes are skipped, so that each character becomes one underscore.
    let starts = name.iter().filter(|byte| **byte & 0xc0 != 0x80);
    out.extend(starts.map(|byte| if byte.is_ascii_alphanumeric() { *byte } else { b'_' }));
    let prefix: &[u8] = match out[from..] {
        [b'0'..=b'9', ..] => b"key_",
        [b'_', second, ..] if second != b'_' => b"key",
        _ => return,
    };
    out.splice(from..from, prefix.iter().copied());
}

/// Returns `service.namespace/service.name`, only the name if there is no namespace, or nothing if there is no name.
pub fn job(namespace: &[u8], name: &[u8]) -> Vec<u8> {
    match (namespace.is_empty(), name.is_empty()) {
        (_, true) => Vec::new(),
        (true, false) => name.to_vec(),
        (false, false) => [namespace, b"/", name].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_those_of_prometheus() {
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
            ("heap", "MB", Shape::Gauge, "heap_MB"),
            ("heap", "B", Shape::Gauge, "heap_B"),
            ("second.level", "1/s", Shape::Gauge, "second_level_per_second"),
            ("heat", "[degF]", Shape::Gauge, "heat_degF_"),
            ("fall", "m/s²", Shape::Gauge, "fall_meters_per_s"),
            ("注文", "", Shape::Counter, "key_6ce8_6587_total"),
            ("-", "", Shape::Gauge, "_"),
            ("", "", Shape::Other, "_"),
        ];
        for (name, unit, shape, expected) in table {
            assert_eq!(metric(name, unit, shape), expected, "{name} in {unit}");
        }
    }

    #[test]
    fn units_are_translated_in_both_directions() {
        for (symbol, word) in [("s", "seconds"), ("By/s", "bytes_per_second"), ("MB", "MB"), ("", "")] {
            assert_eq!((unit(symbol).as_str(), &*otlp_unit(word)), (word, symbol));
        }
        assert_eq!((unit("{request}"), otlp_unit("ratio")), (String::new(), "1".into()));
    }

    #[test]
    fn labels_begin_with_a_letter() {
        let table = [
            ("http.method", "http_method"),
            ("2nd", "key_2nd"),
            ("_x", "key_x"),
            ("__x", "__x"),
            ("ä", "key_e4"),
            ("", ""),
        ];
        for (name, expected) in table {
            assert_eq!(label(name), expected, "{name}");
        }
    }
}
