//! Renders a resource and a scope once for all their records in Alloy's format.
//!
//! In that format, an OTLP log record becomes a line of JSON that ends with its resource and its scope. A *hint* is an
//! attribute such as `loki.format` that changes the conversion. `enriched` is the encoded resource, including the
//! attributes that the gateway has added.
//!
//! Invariant: the lines and labels are those of [`alloy::encode`], byte for byte. A record is left to that function if
//! it has a hint or a level of its own, repeats a field, or needs to be truncated.

use super::Options;
use super::alloy::{self, ATTRIBUTE_LABELS, FORMAT, RawLabels};
use super::resource::labels_hash;
use model::any_value::map_pairs;
use model::otlp;
use std::sync::{Arc, OnceLock};

/// OTLP defines the severity numbers from 0 to 24.
const SEVERITIES: usize = 25;
/// Most programs log at no more levels than this.
const USUAL_LEVELS: usize = 3;
/// The bytes that a label takes in memory besides its name and its value.
const LABEL_OVERHEAD: usize = 48;

/// The rendered labels of a stream, and their hash.
pub(super) type StreamKey = (Arc<str>, u64);

#[derive(Debug)]
pub(super) struct AlloyResource {
    /// The labels apart from the level.
    raw_labels: RawLabels,
    /// The part `,"resources":{...}` of a line.
    json: Vec<u8>,
    /// The stream of each severity, or `None` if its labels exceed a limit.
    streams: Box<[OnceLock<Option<StreamKey>>; SEVERITIES]>,
}

pub(super) struct AlloyScope<'a> {
    pub(super) resource: &'a AlloyResource,
    /// The JSON of the resource and the scope, with which every line of this scope ends.
    end: Vec<u8>,
}

/// What [`AlloyScope::write_line`] has read of a record.
pub(super) struct Written {
    pub(super) severity: i32,
    pub(super) timestamp: u64,
}

impl AlloyResource {
    /// Returns `None` if the labels or the format of its records depend on more than their severity.
    pub(super) fn new(enriched: &[u8], options: &Options) -> Option<AlloyResource> {
        // `read` takes a record, a resource and a scope, of which this file passes one at a time.
        let mut parts = alloy::read(&[], enriched, &[]).ok()?;
        if parts.resource.iter().any(|(key, _)| matches!(*key, ATTRIBUTE_LABELS | FORMAT | b"level")) {
            return None;
        }
        let raw_labels = alloy::labels(&parts, &options.limits).ok()?;
        alloy::keep_for_line(&mut parts.resource, &raw_labels);
        let mut json = Vec::with_capacity(enriched.len());
        alloy::json_map(&mut json, "resources", &parts.resource, options.limits.line_bytes).ok()?;
        Some(AlloyResource { raw_labels, json, streams: Box::default() })
    }

    /// Estimates its memory.
    pub(super) fn bytes(&self) -> usize {
        let labels: usize = self.raw_labels.iter().map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD).sum();
        self.json.capacity() + size_of_val(&*self.streams) + (1 + USUAL_LEVELS) * labels
    }

    pub(super) fn scope(&self, scope: &[u8], line_bytes: usize) -> Option<AlloyScope<'_>> {
        let scope = otlp::merged_scope(scope).ok()?;
        let mut end = self.json.clone();
        alloy::json_scope(&mut end, &alloy::read(&[], &[], &scope).ok()?, line_bytes).ok()?;
        Some(AlloyScope { resource: self, end })
    }

    /// Returns the stream for a severity, and renders it at its first use. `enriched` and `options` must be those that
    /// were passed to [`AlloyResource::new`].
    pub(super) fn stream(&self, severity: i32, enriched: &[u8], options: &Options) -> Option<&StreamKey> {
        let slot = self.streams.get(usize::try_from(severity).ok()?)?;
        slot.get_or_init(|| self.render_stream(severity, enriched, options)).as_ref()
    }

    #[cold]
    fn render_stream(&self, severity: i32, enriched: &[u8], options: &Options) -> Option<StreamKey> {
        let mut raw = self.raw_labels.clone();
        if severity != 0 {
            raw.insert(b"level".to_vec(), alloy::level_name(severity));
        }
        let labels = alloy::stream_labels(&map_pairs(enriched).ok()?, &raw, options).ok()?;
        let (labels, violation) = labels.finish(&options.limits);
        if violation.is_some() {
            return None;
        }
        Some((labels.as_str().into(), labels_hash(&labels)))
    }
}

impl AlloyScope<'_> {
    /// Replaces the content of `line`. Returns `None` if the record needs [`alloy::encode`].
    pub(super) fn write_line(
        &self,
        line: &mut Vec<u8>,
        record: &[u8],
        received_at: u64,
        max: usize,
    ) -> Option<Written> {
        let mut parts = alloy::read(record, &[], &[]).ok()?;
        if record.len() > max || parts.attributes.iter().any(|(key, _)| alloy::is_hint(key) || *key == b"level") {
            return None;
        }
        alloy::keep_for_line(&mut parts.attributes, &self.resource.raw_labels);

        line.clear();
        alloy::json_record(line, &parts, max).ok()?;
        // The end begins with a comma, which must not follow the opening brace.
        if line == b"{" || line.len() + self.end.len() > max {
            return None;
        }
        line.extend_from_slice(&self.end);
        Some(Written { severity: parts.record.number, timestamp: parts.record.timestamp(received_at) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::{
        AnyValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value,
    };
    use opentelemetry_proto::tonic::logs::v1::LogRecord;
    use proptest::prelude::*;
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    use prost::Message;

    const KEYS: &str = "[ab<]|[cd]|[e-z]|[e-z]{2}|job|instance|(level|exporter)|k8s\\.pod\\.name|service\\.(name|instance\\.id)|\
        loki\\.(resource\\.labels|attribute\\.labels|format|tenant)";

    fn values() -> impl Strategy<Value = Option<AnyValue>> {
        let nested = KeyValueList { values: vec![KeyValue::default()] };
        let all = prop_oneof![
            4 => "a|b,c|job|raw|logfmt|[a-z{\"<\n\u{2028}é]{0,40}".prop_map(Value::StringValue),
            1 => any::<i64>().prop_map(Value::IntValue),
            1 => Just(Value::KvlistValue(nested)),
        ];
        proptest::option::weighted(0.9, all.prop_map(|value| AnyValue { value: Some(value) }))
    }

    fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
        let one = (KEYS, values()).prop_map(|(key, value)| KeyValue { key, value, ..Default::default() });
        proptest::collection::vec(one, 0..6)
    }

    /// Two records that are joined have their fields twice.
    fn records() -> impl Strategy<Value = Vec<u8>> {
        let one = (values(), attributes(), -1..27, "|INFO", 0..2u8).prop_map(
            |(body, attributes, severity_number, severity_text, id)| {
                let (trace_id, flags, time_unix_nano) = (vec![id; 16], id.into(), id.into());
                LogRecord {
                    body,
                    attributes,
                    severity_number,
                    severity_text,
                    trace_id,
                    flags,
                    time_unix_nano,
                    ..Default::default()
                }
                .encode_to_vec()
            },
        );
        proptest::collection::vec(one, 1..3).prop_map(|parts| parts.concat())
    }

    #[test]
    fn lines_and_labels_equal_those_of_the_general_encoder() {
        let mut runner = TestRunner::deterministic();
        let cases = (attributes(), "|a<", "|1", proptest::collection::vec(records(), 8), 100..1000usize);
        let mut compared = 0;
        for _ in 0..400 {
            let (values, name, version, records, max) = cases.new_tree(&mut runner).unwrap().current();
            let resource = KeyValueList { values }.encode_to_vec();
            let scope = InstrumentationScope { name, version, ..Default::default() }.encode_to_vec();
            let mut options = Options { external_labels: vec![("level".into(), "none".into())], ..Options::default() };
            options.limits.line_bytes = max;
            let Some(prepared) = AlloyResource::new(&resource, &options) else { continue };

            for record in records {
                let mut line = Vec::new();
                let Some(written) = prepared.scope(&scope, max).unwrap().write_line(&mut line, &record, 7, max) else {
                    continue;
                };
                let Some((labels, _)) = prepared.stream(written.severity, &resource, &options) else { continue };
                let expected = alloy::encode(&record, &resource, &scope, 7, &options).unwrap();
                assert_eq!(str::from_utf8(&line), str::from_utf8(&expected.line));
                assert_eq!((labels.to_string(), None), expected.labels.finish(&options.limits));
                assert_eq!((written.timestamp, false), (expected.timestamp, expected.cut));
                compared += 1;
            }
        }
        assert!(compared > 500, "only {compared} records took the fast path");
    }
}
