//! Tables that map the JSON names in OTLP's messages to protobuf fields.
//!
//! They follow `common`, `resource`, `logs`, `trace` and `metrics` of opentelemetry-proto 1.x. A test compares them
//! with the descriptors of the `opentelemetry-proto` crate. Limitation: a field that is added upstream is ignored in
//! JSON until its row is added here.

use model::proto::otlp::{
    any_value, array_value, buckets, entity_ref, exemplar, exponential_histogram, exponential_histogram_data_point,
    gauge, histogram, histogram_data_point, instrumentation_scope, key_value, key_value_list, log_record, logs_data,
    metric, metrics_data, number_data_point, resource, resource_logs, resource_metrics, resource_spans, scope_logs,
    scope_metrics, scope_spans, span, span_event, span_link, status, sum, summary, summary_data_point, traces_data,
    value_at_quantile,
};
use model::proto::pyroscope::{label_pair, push_request, raw_profile_series, raw_sample};

#[derive(Clone, Copy)]
pub(super) enum Type {
    Text,
    Base64,
    /// A trace ID or span ID of this many bytes, or empty. OTLP encodes it in hex, unlike protobuf's JSON mapping.
    Id(usize),
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Fixed32,
    Fixed64,
    /// The time of a log record. One that does not fit into 64 bits is repaired.
    LogTime,
    Sfixed64,
    Double,
    /// An enum, given by number or by name.
    Enum(&'static [&'static str]),
    Message(&'static Message),
}

/// Whether a field is repeated, and whether its default value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// The default value is omitted.
    Plain,
    /// The default value is written too. This applies to members of a oneof and to `optional` fields.
    Explicit,
    Repeated,
}

pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) number: u32,
    pub(super) kind: Type,
    pub(super) presence: Presence,
}

pub(super) struct Message {
    pub(super) name: &'static str,
    pub(super) fields: &'static [Field],
}

const fn one(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Plain }
}

const fn explicit(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Explicit }
}

const fn many(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Repeated }
}

const TRACE_ID: Type = Type::Id(16);
const SPAN_ID: Type = Type::Id(8);

macro_rules! messages {
    ($($name:ident = [$($field:expr),* $(,)?];)*) => {
        $(pub(super) static $name: Message = Message { name: stringify!($name), fields: &[$($field),*] };)*
        /// All messages, for the test that compares them with the published descriptors.
        #[cfg(test)]
        pub(super) static ALL: &[&Message] = &[$(&$name),*];
    };
}

const TEMPORALITY: Type = Type::Enum(&[
    "AGGREGATION_TEMPORALITY_UNSPECIFIED",
    "AGGREGATION_TEMPORALITY_DELTA",
    "AGGREGATION_TEMPORALITY_CUMULATIVE",
]);
const SPAN_KIND: Type = Type::Enum(&[
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
]);
const STATUS_CODE: Type = Type::Enum(&["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"]);
const SEVERITY: Type = Type::Enum(&[
    "SEVERITY_NUMBER_UNSPECIFIED",
    "SEVERITY_NUMBER_TRACE",
    "SEVERITY_NUMBER_TRACE2",
    "SEVERITY_NUMBER_TRACE3",
    "SEVERITY_NUMBER_TRACE4",
    "SEVERITY_NUMBER_DEBUG",
    "SEVERITY_NUMBER_DEBUG2",
    "SEVERITY_NUMBER_DEBUG3",
    "SEVERITY_NUMBER_DEBUG4",
    "SEVERITY_NUMBER_INFO",
    "SEVERITY_NUMBER_INFO2",
    "SEVERITY_NUMBER_INFO3",
    "SEVERITY_NUMBER_INFO4",
    "SEVERITY_NUMBER_WARN",
    "SEVERITY_NUMBER_WARN2",
    "SEVERITY_NUMBER_WARN3",
    "SEVERITY_NUMBER_WARN4",
    "SEVERITY_NUMBER_ERROR",
    "SEVERITY_NUMBER_ERROR2",
    "SEVERITY_NUMBER_ERROR3",
    "SEVERITY_NUMBER_ERROR4",
    "SEVERITY_NUMBER_FATAL",
    "SEVERITY_NUMBER_FATAL2",
    "SEVERITY_NUMBER_FATAL3",
    "SEVERITY_NUMBER_FATAL4",
]);

/// The request of Pyroscope's `push.v1`.
pub(super) static PUSH_REQUEST: Message =
    Message { name: "PUSH_REQUEST", fields: &[many("series", push_request::SERIES, Type::Message(&PROFILE_SERIES))] };
static PROFILE_SERIES: Message = Message {
    name: "RAW_PROFILE_SERIES",
    fields: &[
        many("labels", raw_profile_series::LABELS, Type::Message(&LABEL_PAIR)),
        many("samples", raw_profile_series::SAMPLES, Type::Message(&RAW_SAMPLE)),
    ],
};
static LABEL_PAIR: Message = Message {
    name: "LABEL_PAIR",
    fields: &[one("name", label_pair::NAME, Type::Text), one("value", label_pair::VALUE, Type::Text)],
};
static RAW_SAMPLE: Message =
    Message { name: "RAW_SAMPLE", fields: &[one("rawProfile", raw_sample::RAW_PROFILE, Type::Base64)] };

messages! {
    ANY_VALUE = [
        explicit("stringValue", any_value::STRING_VALUE, Type::Text),
        explicit("boolValue", any_value::BOOL_VALUE, Type::Bool),
        explicit("intValue", any_value::INT_VALUE, Type::Int64),
        explicit("doubleValue", any_value::DOUBLE_VALUE, Type::Double),
        explicit("arrayValue", any_value::ARRAY_VALUE, Type::Message(&ARRAY_VALUE)),
        explicit("kvlistValue", any_value::KVLIST_VALUE, Type::Message(&KEY_VALUE_LIST)),
        explicit("bytesValue", any_value::BYTES_VALUE, Type::Base64),
        explicit("stringValueStrindex", any_value::STRING_VALUE_STRINDEX, Type::Int32),
    ];
    ARRAY_VALUE = [many("values", array_value::VALUES, Type::Message(&ANY_VALUE))];
    KEY_VALUE_LIST = [many("values", key_value_list::VALUES, Type::Message(&KEY_VALUE))];
    KEY_VALUE = [
        one("key", key_value::KEY, Type::Text),
        one("value", key_value::VALUE, Type::Message(&ANY_VALUE)),
        one("keyStrindex", key_value::KEY_STRINDEX, Type::Int32),
    ];
    INSTRUMENTATION_SCOPE = [
        one("name", instrumentation_scope::NAME, Type::Text),
        one("version", instrumentation_scope::VERSION, Type::Text),
        many("attributes", instrumentation_scope::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", instrumentation_scope::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
    ];
    ENTITY_REF = [
        one("schemaUrl", entity_ref::SCHEMA_URL, Type::Text),
        one("type", entity_ref::TYPE, Type::Text),
        many("idKeys", entity_ref::ID_KEYS, Type::Text),
        many("descriptionKeys", entity_ref::DESCRIPTION_KEYS, Type::Text),
    ];
    RESOURCE = [
        many("attributes", resource::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", resource::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        many("entityRefs", resource::ENTITY_REFS, Type::Message(&ENTITY_REF)),
    ];
    EXPORT_LOGS_SERVICE_REQUEST = [many("resourceLogs", logs_data::RESOURCE_LOGS, Type::Message(&RESOURCE_LOGS))];
    RESOURCE_LOGS = [
        one("resource", resource_logs::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeLogs", resource_logs::SCOPE_LOGS, Type::Message(&SCOPE_LOGS)),
        one("schemaUrl", resource_logs::SCHEMA_URL, Type::Text),
    ];
    SCOPE_LOGS = [
        one("scope", scope_logs::SCOPE, Type::Message(&INSTRUMENTATION_SCOPE)),
        many("logRecords", scope_logs::LOG_RECORDS, Type::Message(&LOG_RECORD)),
        one("schemaUrl", scope_logs::SCHEMA_URL, Type::Text),
    ];
    LOG_RECORD = [
        one("timeUnixNano", log_record::TIME_UNIX_NANO, Type::LogTime),
        one("observedTimeUnixNano", log_record::OBSERVED_TIME_UNIX_NANO, Type::LogTime),
        one("severityNumber", log_record::SEVERITY_NUMBER, SEVERITY),
        one("severityText", log_record::SEVERITY_TEXT, Type::Text),
        one("body", log_record::BODY, Type::Message(&ANY_VALUE)),
        many("attributes", log_record::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", log_record::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        one("flags", log_record::FLAGS, Type::Fixed32),
        one("traceId", log_record::TRACE_ID, TRACE_ID),
        one("spanId", log_record::SPAN_ID, SPAN_ID),
        one("eventName", log_record::EVENT_NAME, Type::Text),
    ];
    EXPORT_TRACE_SERVICE_REQUEST = [many("resourceSpans", traces_data::RESOURCE_SPANS, Type::Message(&RESOURCE_SPANS))];
    RESOURCE_SPANS = [
        one("resource", resource_spans::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeSpans", resource_spans::SCOPE_SPANS, Type::Message(&SCOPE_SPANS)),
        one("schemaUrl", resource_spans::SCHEMA_URL, Type::Text),
    ];
    SCOPE_SPANS = [
        one("scope", scope_spans::SCOPE, Type::Message(&INSTRUMENTATION_SCOPE)),
        many("spans", scope_spans::SPANS, Type::Message(&SPAN)),
        one("schemaUrl", scope_spans::SCHEMA_URL, Type::Text),
    ];
    SPAN = [
        one("traceId", span::TRACE_ID, TRACE_ID),
        one("spanId", span::SPAN_ID, SPAN_ID),
        one("traceState", span::TRACE_STATE, Type::Text),
        one("parentSpanId", span::PARENT_SPAN_ID, SPAN_ID),
        one("flags", span::FLAGS, Type::Fixed32),
        one("name", span::NAME, Type::Text),
        one("kind", span::KIND, SPAN_KIND),
        one("startTimeUnixNano", span::START_TIME_UNIX_NANO, Type::Fixed64),
        one("endTimeUnixNano", span::END_TIME_UNIX_NANO, Type::Fixed64),
        many("attributes", span::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", span::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        many("events", span::EVENTS, Type::Message(&EVENT)),
        one("droppedEventsCount", span::DROPPED_EVENTS_COUNT, Type::Uint32),
        many("links", span::LINKS, Type::Message(&LINK)),
        one("droppedLinksCount", span::DROPPED_LINKS_COUNT, Type::Uint32),
        one("status", span::STATUS, Type::Message(&STATUS)),
    ];
    EVENT = [
        one("timeUnixNano", span_event::TIME_UNIX_NANO, Type::Fixed64),
        one("name", span_event::NAME, Type::Text),
        many("attributes", span_event::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", span_event::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
    ];
    LINK = [
        one("traceId", span_link::TRACE_ID, TRACE_ID),
        one("spanId", span_link::SPAN_ID, SPAN_ID),
        one("traceState", span_link::TRACE_STATE, Type::Text),
        many("attributes", span_link::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", span_link::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        one("flags", span_link::FLAGS, Type::Fixed32),
    ];
    STATUS = [one("message", status::MESSAGE, Type::Text), one("code", status::CODE, STATUS_CODE)];
    EXPORT_METRICS_SERVICE_REQUEST = [
        many("resourceMetrics", metrics_data::RESOURCE_METRICS, Type::Message(&RESOURCE_METRICS)),
    ];
    RESOURCE_METRICS = [
        one("resource", resource_metrics::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeMetrics", resource_metrics::SCOPE_METRICS, Type::Message(&SCOPE_METRICS)),
        one("schemaUrl", resource_metrics::SCHEMA_URL, Type::Text),
    ];
    SCOPE_METRICS = [
        one("scope", scope_metrics::SCOPE, Type::Message(&INSTRUMENTATION_SCOPE)),
        many("metrics", scope_metrics::METRICS, Type::Message(&METRIC)),
        one("schemaUrl", scope_metrics::SCHEMA_URL, Type::Text),
    ];
    METRIC = [
        one("name", metric::NAME, Type::Text),
        one("description", metric::DESCRIPTION, Type::Text),
        one("unit", metric::UNIT, Type::Text),
        explicit("gauge", metric::GAUGE, Type::Message(&GAUGE)),
        explicit("sum", metric::SUM, Type::Message(&SUM)),
        explicit("histogram", metric::HISTOGRAM, Type::Message(&HISTOGRAM)),
        explicit("exponentialHistogram", metric::EXPONENTIAL_HISTOGRAM, Type::Message(&EXPONENTIAL_HISTOGRAM)),
        explicit("summary", metric::SUMMARY, Type::Message(&SUMMARY)),
        many("metadata", metric::METADATA, Type::Message(&KEY_VALUE)),
    ];
    GAUGE = [many("dataPoints", gauge::DATA_POINTS, Type::Message(&NUMBER_DATA_POINT))];
    SUM = [
        many("dataPoints", sum::DATA_POINTS, Type::Message(&NUMBER_DATA_POINT)),
        one("aggregationTemporality", sum::AGGREGATION_TEMPORALITY, TEMPORALITY),
        one("isMonotonic", sum::IS_MONOTONIC, Type::Bool),
    ];
    HISTOGRAM = [
        many("dataPoints", histogram::DATA_POINTS, Type::Message(&HISTOGRAM_DATA_POINT)),
        one("aggregationTemporality", histogram::AGGREGATION_TEMPORALITY, TEMPORALITY),
    ];
    EXPONENTIAL_HISTOGRAM = [
        many("dataPoints", exponential_histogram::DATA_POINTS, Type::Message(&EXPONENTIAL_HISTOGRAM_DATA_POINT)),
        one("aggregationTemporality", exponential_histogram::AGGREGATION_TEMPORALITY, TEMPORALITY),
    ];
    SUMMARY = [many("dataPoints", summary::DATA_POINTS, Type::Message(&SUMMARY_DATA_POINT))];
    NUMBER_DATA_POINT = [
        many("attributes", number_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", number_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", number_data_point::TIME_UNIX_NANO, Type::Fixed64),
        explicit("asDouble", number_data_point::AS_DOUBLE, Type::Double),
        explicit("asInt", number_data_point::AS_INT, Type::Sfixed64),
        many("exemplars", number_data_point::EXEMPLARS, Type::Message(&EXEMPLAR)),
        one("flags", number_data_point::FLAGS, Type::Uint32),
    ];
    HISTOGRAM_DATA_POINT = [
        many("attributes", histogram_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", histogram_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", histogram_data_point::TIME_UNIX_NANO, Type::Fixed64),
        one("count", histogram_data_point::COUNT, Type::Fixed64),
        explicit("sum", histogram_data_point::SUM, Type::Double),
        many("bucketCounts", histogram_data_point::BUCKET_COUNTS, Type::Fixed64),
        many("explicitBounds", histogram_data_point::EXPLICIT_BOUNDS, Type::Double),
        many("exemplars", histogram_data_point::EXEMPLARS, Type::Message(&EXEMPLAR)),
        one("flags", histogram_data_point::FLAGS, Type::Uint32),
        explicit("min", histogram_data_point::MIN, Type::Double),
        explicit("max", histogram_data_point::MAX, Type::Double),
    ];
    EXPONENTIAL_HISTOGRAM_DATA_POINT = [
        many("attributes", exponential_histogram_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", exponential_histogram_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", exponential_histogram_data_point::TIME_UNIX_NANO, Type::Fixed64),
        one("count", exponential_histogram_data_point::COUNT, Type::Fixed64),
        explicit("sum", exponential_histogram_data_point::SUM, Type::Double),
        one("scale", exponential_histogram_data_point::SCALE, Type::Sint32),
        one("zeroCount", exponential_histogram_data_point::ZERO_COUNT, Type::Fixed64),
        one("positive", exponential_histogram_data_point::POSITIVE, Type::Message(&BUCKETS)),
        one("negative", exponential_histogram_data_point::NEGATIVE, Type::Message(&BUCKETS)),
        one("flags", exponential_histogram_data_point::FLAGS, Type::Uint32),
        many("exemplars", exponential_histogram_data_point::EXEMPLARS, Type::Message(&EXEMPLAR)),
        explicit("min", exponential_histogram_data_point::MIN, Type::Double),
        explicit("max", exponential_histogram_data_point::MAX, Type::Double),
        one("zeroThreshold", exponential_histogram_data_point::ZERO_THRESHOLD, Type::Double),
    ];
    BUCKETS = [
        one("offset", buckets::OFFSET, Type::Sint32),
        many("bucketCounts", buckets::BUCKET_COUNTS, Type::Uint64),
    ];
    SUMMARY_DATA_POINT = [
        many("attributes", summary_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", summary_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", summary_data_point::TIME_UNIX_NANO, Type::Fixed64),
        one("count", summary_data_point::COUNT, Type::Fixed64),
        one("sum", summary_data_point::SUM, Type::Double),
        many("quantileValues", summary_data_point::QUANTILE_VALUES, Type::Message(&VALUE_AT_QUANTILE)),
        one("flags", summary_data_point::FLAGS, Type::Uint32),
    ];
    VALUE_AT_QUANTILE = [
        one("quantile", value_at_quantile::QUANTILE, Type::Double),
        one("value", value_at_quantile::VALUE, Type::Double),
    ];
    EXEMPLAR = [
        many("filteredAttributes", exemplar::FILTERED_ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("timeUnixNano", exemplar::TIME_UNIX_NANO, Type::Fixed64),
        explicit("asDouble", exemplar::AS_DOUBLE, Type::Double),
        explicit("asInt", exemplar::AS_INT, Type::Sfixed64),
        one("spanId", exemplar::SPAN_ID, SPAN_ID),
        one("traceId", exemplar::TRACE_ID, TRACE_ID),
    ];
}
