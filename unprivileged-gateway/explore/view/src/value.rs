//! Formats OpenTelemetry's `AnyValue` as text and as JSON.
//!
//! Values deeper than [`DEPTH_MAX`] or longer than [`VALUE_BYTES_MAX`] are truncated with a marker.

use model::base64;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use serde_json::{Map, Value};

/// The maximum nesting depth of lists and maps that is shown.
pub(super) const DEPTH_MAX: usize = 32;
/// The maximum length of an attribute value that is shown.
pub(super) const VALUE_BYTES_MAX: usize = 8 * 1024;
/// The maximum length of a line in the view.
pub(super) const LINE_BYTES_MAX: usize = 32 * 1024;
const MARKER_END: &str = " bytes in total)";
const MARKER_BYTES_MAX: usize = 48;
const TOO_DEEP: &str = "(truncated: nested too deeply)";

/// Returns the longest prefix of `text` that has at most `bytes_max` bytes and ends at a character boundary.
pub(super) fn head(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Truncates `text` to `bytes_max` bytes and appends its full length, if it is longer.
pub(super) fn cut(text: &str, bytes_max: usize) -> String {
    let is_cut = || text.len() <= bytes_max.saturating_add(MARKER_BYTES_MAX) && text.ends_with(MARKER_END);
    if text.len() <= bytes_max || is_cut() {
        return text.to_owned();
    }
    format!("{}… (truncated, {}{MARKER_END}", head(text, bytes_max), text.len())
}

/// Formats a body or attribute as Loki receives it: strings unchanged, lists and maps as JSON, bytes as base64.
pub(super) fn text(value: Option<&AnyValue>, bytes_max: usize) -> String {
    match value.and_then(|value| value.value.as_ref()) {
        None => String::new(),
        Some(Any::StringValue(text)) => cut(text, bytes_max),
        Some(Any::BytesValue(bytes)) => cut(&base64::encode(&bytes[..bytes.len().min(bytes_max)]), bytes_max),
        Some(Any::ArrayValue(_) | Any::KvlistValue(_)) => cut(&json(value, 0).to_string(), bytes_max),
        Some(other) => scalar(other),
    }
}

fn scalar(value: &Any) -> String {
    match value {
        Any::BoolValue(value) => value.to_string(),
        Any::IntValue(value) => value.to_string(),
        Any::DoubleValue(value) => double(*value),
        Any::StringValueStrindex(_)
        | Any::StringValue(_)
        | Any::BytesValue(_)
        | Any::ArrayValue(_)
        | Any::KvlistValue(_) => String::new(),
    }
}

/// Formats the shortest digits that round-trip, with an exponent below 1e-6 and from 1e21 on, as in JSON.
fn double(value: f64) -> String {
    let size = value.abs();
    if value.is_infinite() {
        return if value > 0.0 { "Infinity".to_owned() } else { "-Infinity".to_owned() };
    }
    if size == 0.0 || value.is_nan() || (1e-6..1e21).contains(&size) {
        return value.to_string();
    }
    let digits = format!("{value:e}");
    match digits.split_once('e') {
        Some((mantissa, exponent)) if !exponent.starts_with('-') => format!("{mantissa}e+{exponent}"),
        _ => digits,
    }
}

fn json(value: Option<&AnyValue>, depth: usize) -> Value {
    match value.and_then(|value| value.value.as_ref()) {
        None => Value::Null,
        Some(Any::StringValue(text)) => cut(text, VALUE_BYTES_MAX).into(),
        Some(Any::BoolValue(value)) => (*value).into(),
        // Beyond 2^53 a browser would round it.
        Some(Any::IntValue(value)) if value.unsigned_abs() > 1 << 53 => value.to_string().into(),
        Some(Any::IntValue(value)) => (*value).into(),
        // Whole numbers have no decimal point, as in JavaScript and Loki's JSON.
        Some(Any::DoubleValue(value)) if value.fract() == 0.0 && value.abs() < 1e15 => (*value as i64).into(),
        Some(Any::DoubleValue(value)) if value.is_finite() => (*value).into(),
        Some(Any::BytesValue(bytes)) => base64::encode(&bytes[..bytes.len().min(VALUE_BYTES_MAX / 2)]).into(),
        Some(Any::ArrayValue(_) | Any::KvlistValue(_)) if depth >= DEPTH_MAX => TOO_DEEP.into(),
        Some(Any::ArrayValue(list)) => list.values.iter().map(|value| json(Some(value), depth + 1)).collect(),
        Some(Any::KvlistValue(map)) => Value::Object(object(&map.values, depth + 1)),
        Some(other) => scalar(other).into(),
    }
}

/// Converts attributes to a JSON object. If a key is repeated, the last value wins.
pub(super) fn object(attributes: &[KeyValue], depth: usize) -> Map<String, Value> {
    attributes
        .iter()
        .map(|attribute| (cut(&attribute.key, VALUE_BYTES_MAX), json(attribute.value.as_ref(), depth)))
        .collect()
}

/// Converts an attribute name to its form in Loki's structured metadata.
pub(super) fn metadata_name(name: &str) -> String {
    let name = model::metadata_names::metadata_name(head(name, VALUE_BYTES_MAX).as_bytes());
    String::from_utf8_lossy(&name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::ArrayValue;

    fn any(value: Any) -> AnyValue {
        AnyValue { value: Some(value) }
    }

    #[test]
    fn nesting_beyond_the_limit_is_cut_and_reported() {
        let mut value = any(Any::IntValue(7));
        for _ in 0..200 {
            value = any(Any::ArrayValue(ArrayValue { values: vec![value] }));
        }
        let text = text(Some(&value), 4096);
        assert!(text.contains(TOO_DEEP) && text.starts_with(&"[".repeat(DEPTH_MAX)), "{text}");
    }

    #[test]
    fn long_values_are_cut_between_characters() {
        let value = any(Any::StringValue("é".repeat(100)));
        assert_eq!(text(Some(&value), 11), format!("{}… (truncated, 200 bytes in total)", "é".repeat(5)));
        assert_eq!(head("日本", 1), "");
    }

    #[test]
    fn numbers_a_browser_would_round_are_text() {
        assert_eq!(json(Some(&any(Any::IntValue(i64::MIN))), 0), Value::from("-9223372036854775808"));
        assert_eq!(json(Some(&any(Any::IntValue(5))), 0), Value::from(5));
        assert_eq!(json(Some(&any(Any::DoubleValue(f64::NAN))), 0), Value::from("NaN"));
    }

    #[test]
    fn names_of_metadata_have_only_letters_digits_and_underscores() {
        assert_eq!(metadata_name("k8s.pod.uid"), "k8s_pod_uid");
        assert_eq!(metadata_name("größe-1"), "gr__e_1");
    }
}
