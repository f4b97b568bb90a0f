//! Writes an OTLP request as OTLP/JSON, from the tables of [`super::schema`] and without decoding it.
//!
//! The request must have passed [`super::check`], which also limits its depth. Unknown fields are omitted. The output
//! is at most about 20 times as large as the input.

use super::RequestKind;
use super::schema::{Field, MessageSchema, Presence, Type};
use crate::any_value::{base64, double, int, json_string};
use crate::hex;
use crate::wire::{self, Fields, Value};

impl RequestKind {
    /// Returns the name of the array that is the only member of a request in JSON.
    pub fn json_name(self) -> &'static str {
        self.shape().declared[0].name
    }
}

/// Appends one element of that array: a `ResourceLogs`, a `ResourceSpans` or a `ResourceMetrics`.
pub fn resource_group_to_json(out: &mut Vec<u8>, kind: RequestKind, group: &[u8]) {
    write_value(out, kind.shape().declared[0].kind, Value::Bytes(group));
}

fn write_message(out: &mut Vec<u8>, schema: &MessageSchema, message: &[u8]) {
    // Bit n is set if field n occurs. Of the variants of a oneof, the last one counts.
    let mut present = 0_u32;
    for (number, _) in Fields(message).readable().filter(|(number, _)| schema.knows(*number)) {
        present = if schema.choice { 1 << number } else { present | 1 << number };
    }

    out.push(b'{');
    for (index, field) in schema.declared.iter().filter(|field| present & 1 << field.number != 0).enumerate() {
        out.extend_from_slice(if index == 0 { b"\"" } else { b",\"" });
        out.extend_from_slice(field.name.as_bytes());
        out.extend_from_slice(b"\":");
        let values = Fields(message).readable().filter(|(number, _)| *number == field.number).map(|(_, value)| value);
        if field.presence == Presence::Repeated {
            write_array(out, field.kind, values);
        } else {
            write_singular(out, field, values);
        }
    }
    out.push(b'}');
}

/// The occurrences of a message are merged, and of any other type the last one counts.
fn write_singular<'a>(out: &mut Vec<u8>, field: &Field, mut values: impl Iterator<Item = Value<'a>>) {
    let Some(first) = values.next() else { return };
    let Some(second) = values.next() else { return write_value(out, field.kind, first) };
    let Type::Message(schema) = field.kind else {
        return write_value(out, field.kind, values.last().unwrap_or(second));
    };

    let mut merged = Vec::new();
    for value in [first, second].into_iter().chain(values) {
        if let Value::Bytes(part) = value {
            merged.extend_from_slice(part);
        }
    }
    write_message(out, schema, &merged);
}

fn write_array<'a>(out: &mut Vec<u8>, kind: Type, values: impl Iterator<Item = Value<'a>>) {
    out.push(b'[');
    let start = out.len();
    let mut write = |value| {
        if out.len() > start {
            out.push(b',');
        }
        write_value(out, kind, value);
    };

    for value in values {
        match (kind, value) {
            (Type::Fixed64 | Type::Double, Value::Bytes(packed)) => {
                for bytes in packed.as_chunks().0 {
                    write(Value::Fixed64(u64::from_le_bytes(*bytes)));
                }
            }
            (Type::Uint64, Value::Bytes(mut packed)) => {
                while let Ok(number) = wire::varint(&mut packed) {
                    write(Value::Varint(number));
                }
            }
            _ => write(value),
        }
    }
    out.push(b']');
}

fn write_value(out: &mut Vec<u8>, kind: Type, value: Value<'_>) {
    let (number, bytes) = match value {
        Value::Varint(number) | Value::Fixed64(number) => (number, &[][..]),
        Value::Fixed32(number) => (number.into(), &[][..]),
        Value::Bytes(bytes) => (0, bytes),
        Value::Group => (0, &[][..]),
    };

    match kind {
        Type::Message(schema) => write_message(out, schema, bytes),
        Type::Text => json_string(out, bytes, false),
        Type::Base64 => quoted(out, |out| base64(out, bytes)),
        Type::Id(_) => quoted(out, |out| hex::append(out, bytes)),
        Type::Bool => out.extend_from_slice(if number == 0 { b"false" } else { b"true" }),
        Type::Int32 | Type::Enum(_) => int(out, (number as i32).into()),
        Type::Uint32 | Type::Fixed32 => int(out, (number as u32).into()),
        Type::Sint32 => int(out, i64::from(number as u32 >> 1) ^ -((number & 1) as i64)),
        Type::Int64 | Type::Sfixed64 => quoted(out, |out| int(out, number as i64)),
        Type::Uint64 | Type::Fixed64 | Type::LogTime | Type::PointTime => {
            quoted(out, |out| out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()));
        }
        Type::Double if f64::from_bits(number).is_finite() => double(out, f64::from_bits(number)),
        Type::Double => quoted(out, |out| double(out, f64::from_bits(number))),
    }
}

fn quoted(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.push(b'"');
    write(out);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::KeyValue;
    use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
    use opentelemetry_proto::tonic::metrics::v1::{
        ExponentialHistogram, ExponentialHistogramDataPoint, Metric, ResourceMetrics, ScopeMetrics, metric::Data,
    };
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use prost::Message;

    fn json(group: &[u8]) -> String {
        let mut out = Vec::new();
        resource_group_to_json(&mut out, RequestKind::Metrics, group);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn numbers_have_the_forms_of_the_specification() {
        let point = ExponentialHistogramDataPoint {
            time_unix_nano: u64::MAX,
            sum: Some(f64::NAN),
            scale: -3,
            positive: Some(Buckets { offset: 2, bucket_counts: vec![0, 300] }),
            min: Some(0.0),
            ..Default::default()
        };
        let data = ExponentialHistogram { data_points: vec![point], aggregation_temporality: 2 };
        let metric = Metric { name: "a\"".into(), data: Some(Data::ExponentialHistogram(data)), ..Metric::default() };
        let scope = ScopeMetrics { metrics: vec![metric], ..ScopeMetrics::default() };
        let text = json(&ResourceMetrics { scope_metrics: vec![scope], ..ResourceMetrics::default() }.encode_to_vec());

        for part in [
            r#"{"scopeMetrics":[{"metrics":[{"name":"a\"","#,
            r#""timeUnixNano":"18446744073709551615""#,
            r#""sum":"NaN""#,
            r#""scale":-3"#,
            r#""positive":{"offset":2,"bucketCounts":["0","300"]}"#,
            r#""min":0"#,
            r#""aggregationTemporality":2"#,
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn a_resource_that_occurs_twice_is_merged() {
        let with_key = |key: &str| {
            let attributes = vec![KeyValue { key: key.into(), ..KeyValue::default() }];
            let resource = Some(Resource { attributes, ..Resource::default() });
            ResourceMetrics { resource, ..ResourceMetrics::default() }.encode_to_vec()
        };
        assert_eq!(
            json(&[with_key("a"), with_key("b")].concat()),
            r#"{"resource":{"attributes":[{"key":"a"},{"key":"b"}]}}"#
        );
    }
}
