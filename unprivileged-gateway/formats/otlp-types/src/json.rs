//! Writes the values whose form in OTLP/JSON differs from serde's default.

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use serde::Serializer;
use std::fmt::Display;

/// Writes a 64-bit number as a string, because JavaScript would round it.
pub(crate) fn decimal<S: Serializer>(number: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

pub(crate) fn decimals<S: Serializer>(numbers: &[u64], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(numbers.iter().map(u64::to_string))
}

/// Writes the ID of a trace or a span.
pub(crate) fn hex<S: Serializer>(id: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    let digits: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    serializer.serialize_str(&digits)
}

pub(crate) fn base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

/// Writes a double, and uses a word for the values that JSON has no number for.
pub(crate) fn any_double<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    match *value {
        f64::INFINITY => serializer.serialize_str("Infinity"),
        f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
        value if value.is_nan() => serializer.serialize_str("NaN"),
        value => serializer.serialize_f64(value),
    }
}

pub(crate) fn is_zero(index: &i32) -> bool {
    *index == 0
}
