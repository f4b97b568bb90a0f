//! Describes each OTLP message by one table of its fields, for validation and for the reader of OTLP/JSON.
//!
//! The tables follow `common`, `resource`, `logs`, `trace` and `metrics` of opentelemetry-proto 1.x. Tests compare them
//! with its descriptors, and with prost on tens of thousands of damaged requests. Limitation: a field that is added
//! upstream is not validated, and is ignored in JSON, until its row is added here.

use crate::proto::otlp::{
    any_value, array_value, buckets, entity_ref, exemplar, exponential_histogram, exponential_histogram_data_point,
    gauge, histogram, histogram_data_point, instrumentation_scope, key_value, key_value_list, log_record, logs_data,
    metric, metrics_data, number_data_point, resource, resource_logs, resource_metrics, resource_spans, scope_logs,
    scope_metrics, scope_spans, span, span_event, span_link, status, sum, summary, summary_data_point, traces_data,
    value_at_quantile,
};

#[derive(Clone, Copy)]
pub enum Type {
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
    /// The time of a data point.
    PointTime,
    Sfixed64,
    Double,
    /// An enum, given by number or by name.
    Enum(&'static [&'static str]),
    Message(&'static MessageSchema),
}

/// Whether a field is repeated, and whether its default value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// The default value is omitted.
    Plain,
    /// The default value is written too. This applies to members of a oneof and to `optional` fields.
    Explicit,
    Repeated,
}

pub struct Field {
    pub name: &'static str,
    pub number: u32,
    pub kind: Type,
    pub presence: Presence,
}

/// The type of a field, in as much detail as validation needs.
#[derive(Clone, Copy)]
pub(crate) enum FieldType {
    Unknown,
    Varint,
    Fixed64,
    /// The time of a log record or of a data point.
    Time,
    Fixed32,
    Text,
    Bytes,
    /// An ID that has this length or is empty.
    Id(u8),
    /// Repeated numbers, packed or unpacked.
    Varints,
    Fixed64s,
    Message(&'static MessageSchema),
}

impl FieldType {
    const fn of(field: &Field) -> FieldType {
        let is_repeated = matches!(field.presence, Presence::Repeated);
        match field.kind {
            Type::Text => FieldType::Text,
            Type::Base64 => FieldType::Bytes,
            Type::Id(length) => FieldType::Id(length as u8),
            Type::Message(inner) => FieldType::Message(inner),
            Type::LogTime | Type::PointTime => FieldType::Time,
            Type::Fixed32 => FieldType::Fixed32,
            Type::Fixed64 | Type::Sfixed64 | Type::Double if is_repeated => FieldType::Fixed64s,
            Type::Fixed64 | Type::Sfixed64 | Type::Double => FieldType::Fixed64,
            Type::Bool | Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Sint32 | Type::Enum(_) => {
                if is_repeated {
                    FieldType::Varints
                } else {
                    FieldType::Varint
                }
            }
        }
    }
}

/// The highest field number of any OTLP message below.
pub(super) const NUMBER_MAX: usize = span::FLAGS as usize;

pub struct MessageSchema {
    pub name: &'static str,
    pub declared: &'static [Field],
    /// The types of the declared fields, by number.
    pub(crate) fields: [FieldType; NUMBER_MAX + 1],
    /// [`super::Counts`] counts messages of this type.
    pub(super) item: bool,
    /// The items are inside a oneof, so those of a replaced variant do not count.
    pub(super) oneof: bool,
    /// Bit n is set if field n is a singular message, whose occurrences are merged.
    pub(super) singular: u32,
    /// All fields are variants of one oneof.
    pub(super) choice: bool,
    /// Bit n is set if field n is a required ID.
    pub(super) ids: u32,
}

impl MessageSchema {
    pub(super) fn knows(&self, number: u32) -> bool {
        !matches!(self.fields.get(number as usize), None | Some(FieldType::Unknown))
    }

    const fn item(self) -> MessageSchema {
        MessageSchema { item: true, ..self }
    }

    const fn oneof(self) -> MessageSchema {
        MessageSchema { oneof: true, ..self }
    }

    const fn choice(self) -> MessageSchema {
        MessageSchema { choice: true, ..self }
    }

    const fn required_ids(self, ids: u32) -> MessageSchema {
        MessageSchema { ids, ..self }
    }
}

pub const fn message(name: &'static str, declared: &'static [Field]) -> MessageSchema {
    let mut fields = [FieldType::Unknown; NUMBER_MAX + 1];
    let mut singular = 0;
    let mut rest = declared;
    while let [field, later @ ..] = rest {
        fields[field.number as usize] = FieldType::of(field);
        if matches!((field.kind, field.presence), (Type::Message(_), Presence::Plain | Presence::Explicit)) {
            singular |= 1 << field.number;
        }
        rest = later;
    }
    MessageSchema { name, declared, fields, item: false, oneof: false, singular, choice: false, ids: 0 }
}

pub const fn one(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Plain }
}

const fn explicit(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Explicit }
}

pub const fn many(name: &'static str, number: u32, kind: Type) -> Field {
    Field { name, number, kind, presence: Presence::Repeated }
}

const TRACE_ID: Type = Type::Id(16);
const SPAN_ID: Type = Type::Id(8);

macro_rules! messages {
    ($($name:ident = $message:expr;)*) => {
        $(pub static $name: MessageSchema = $message;)*
        /// All messages, for the test that compares them with the published descriptors.
        pub static ALL: &[&MessageSchema] = &[$(&$name),*];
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

messages! {
    ANY_VALUE = message("AnyValue", &[
        explicit("stringValue", any_value::STRING_VALUE, Type::Text),
        explicit("boolValue", any_value::BOOL_VALUE, Type::Bool),
        explicit("intValue", any_value::INT_VALUE, Type::Int64),
        explicit("doubleValue", any_value::DOUBLE_VALUE, Type::Double),
        explicit("arrayValue", any_value::ARRAY_VALUE, Type::Message(&ARRAY_VALUE)),
        explicit("kvlistValue", any_value::KVLIST_VALUE, Type::Message(&KEY_VALUE_LIST)),
        explicit("bytesValue", any_value::BYTES_VALUE, Type::Base64),
        explicit("stringValueStrindex", any_value::STRING_VALUE_STRINDEX, Type::Int32),
    ]).choice();
    ARRAY_VALUE = message("ArrayValue", &[many("values", array_value::VALUES, Type::Message(&ANY_VALUE))]);
    KEY_VALUE_LIST = message("KeyValueList", &[many("values", key_value_list::VALUES, Type::Message(&KEY_VALUE))]);
    KEY_VALUE = message("KeyValue", &[
        one("key", key_value::KEY, Type::Text),
        one("value", key_value::VALUE, Type::Message(&ANY_VALUE)),
        one("keyStrindex", key_value::KEY_STRINDEX, Type::Int32),
    ]);
    SCOPE = message("InstrumentationScope", &[
        one("name", instrumentation_scope::NAME, Type::Text),
        one("version", instrumentation_scope::VERSION, Type::Text),
        many("attributes", instrumentation_scope::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", instrumentation_scope::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
    ]);
    ENTITY_REF = message("EntityRef", &[
        one("schemaUrl", entity_ref::SCHEMA_URL, Type::Text),
        one("type", entity_ref::TYPE, Type::Text),
        many("idKeys", entity_ref::ID_KEYS, Type::Text),
        many("descriptionKeys", entity_ref::DESCRIPTION_KEYS, Type::Text),
    ]);
    RESOURCE = message("Resource", &[
        many("attributes", resource::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", resource::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        many("entityRefs", resource::ENTITY_REFS, Type::Message(&ENTITY_REF)),
    ]);
    LOGS_REQUEST = message("ExportLogsServiceRequest", &[
        many("resourceLogs", logs_data::RESOURCE_LOGS, Type::Message(&RESOURCE_LOGS)),
    ]);
    RESOURCE_LOGS = message("ResourceLogs", &[
        one("resource", resource_logs::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeLogs", resource_logs::SCOPE_LOGS, Type::Message(&SCOPE_LOGS)),
        one("schemaUrl", resource_logs::SCHEMA_URL, Type::Text),
    ]);
    SCOPE_LOGS = message("ScopeLogs", &[
        one("scope", scope_logs::SCOPE, Type::Message(&SCOPE)),
        many("logRecords", scope_logs::LOG_RECORDS, Type::Message(&LOG_RECORD)),
        one("schemaUrl", scope_logs::SCHEMA_URL, Type::Text),
    ]);
    LOG_RECORD = message("LogRecord", &[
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
    ]).item();
    TRACES_REQUEST = message("ExportTraceServiceRequest", &[
        many("resourceSpans", traces_data::RESOURCE_SPANS, Type::Message(&RESOURCE_SPANS)),
    ]);
    RESOURCE_SPANS = message("ResourceSpans", &[
        one("resource", resource_spans::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeSpans", resource_spans::SCOPE_SPANS, Type::Message(&SCOPE_SPANS)),
        one("schemaUrl", resource_spans::SCHEMA_URL, Type::Text),
    ]);
    SCOPE_SPANS = message("ScopeSpans", &[
        one("scope", scope_spans::SCOPE, Type::Message(&SCOPE)),
        many("spans", scope_spans::SPANS, Type::Message(&SPAN)),
        one("schemaUrl", scope_spans::SCHEMA_URL, Type::Text),
    ]);
    SPAN = message("Span", &[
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
    ]).item().required_ids(1 << span::TRACE_ID | 1 << span::SPAN_ID);
    EVENT = message("Span.Event", &[
        one("timeUnixNano", span_event::TIME_UNIX_NANO, Type::Fixed64),
        one("name", span_event::NAME, Type::Text),
        many("attributes", span_event::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", span_event::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
    ]);
    LINK = message("Span.Link", &[
        one("traceId", span_link::TRACE_ID, TRACE_ID),
        one("spanId", span_link::SPAN_ID, SPAN_ID),
        one("traceState", span_link::TRACE_STATE, Type::Text),
        many("attributes", span_link::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("droppedAttributesCount", span_link::DROPPED_ATTRIBUTES_COUNT, Type::Uint32),
        one("flags", span_link::FLAGS, Type::Fixed32),
    ]);
    STATUS = message("Status", &[one("message", status::MESSAGE, Type::Text), one("code", status::CODE, STATUS_CODE)]);
    METRICS_REQUEST = message("ExportMetricsServiceRequest", &[
        many("resourceMetrics", metrics_data::RESOURCE_METRICS, Type::Message(&RESOURCE_METRICS)),
    ]);
    RESOURCE_METRICS = message("ResourceMetrics", &[
        one("resource", resource_metrics::RESOURCE, Type::Message(&RESOURCE)),
        many("scopeMetrics", resource_metrics::SCOPE_METRICS, Type::Message(&SCOPE_METRICS)),
        one("schemaUrl", resource_metrics::SCHEMA_URL, Type::Text),
    ]);
    SCOPE_METRICS = message("ScopeMetrics", &[
        one("scope", scope_metrics::SCOPE, Type::Message(&SCOPE)),
        many("metrics", scope_metrics::METRICS, Type::Message(&METRIC)),
        one("schemaUrl", scope_metrics::SCHEMA_URL, Type::Text),
    ]);
    METRIC = message("Metric", &[
        one("name", metric::NAME, Type::Text),
        one("description", metric::DESCRIPTION, Type::Text),
        one("unit", metric::UNIT, Type::Text),
        explicit("gauge", metric::GAUGE, Type::Message(&GAUGE)),
        explicit("sum", metric::SUM, Type::Message(&SUM)),
        explicit("histogram", metric::HISTOGRAM, Type::Message(&HISTOGRAM)),
        explicit("exponentialHistogram", metric::EXPONENTIAL_HISTOGRAM, Type::Message(&EXPONENTIAL_HISTOGRAM)),
        explicit("summary", metric::SUMMARY, Type::Message(&SUMMARY)),
        many("metadata", metric::METADATA, Type::Message(&KEY_VALUE)),
    ]).oneof();
    GAUGE = message("Gauge", &[many("dataPoints", gauge::DATA_POINTS, Type::Message(&NUMBER_DATA_POINT))]);
    SUM = message("Sum", &[
        many("dataPoints", sum::DATA_POINTS, Type::Message(&NUMBER_DATA_POINT)),
        one("aggregationTemporality", sum::AGGREGATION_TEMPORALITY, TEMPORALITY),
        one("isMonotonic", sum::IS_MONOTONIC, Type::Bool),
    ]);
    HISTOGRAM = message("Histogram", &[
        many("dataPoints", histogram::DATA_POINTS, Type::Message(&HISTOGRAM_DATA_POINT)),
        one("aggregationTemporality", histogram::AGGREGATION_TEMPORALITY, TEMPORALITY),
    ]);
    EXPONENTIAL_HISTOGRAM = message("ExponentialHistogram", &[
        many("dataPoints", exponential_histogram::DATA_POINTS, Type::Message(&EXPONENTIAL_HISTOGRAM_DATA_POINT)),
        one("aggregationTemporality", exponential_histogram::AGGREGATION_TEMPORALITY, TEMPORALITY),
    ]);
    SUMMARY = message("Summary", &[many("dataPoints", summary::DATA_POINTS, Type::Message(&SUMMARY_DATA_POINT))]);
    NUMBER_DATA_POINT = message("NumberDataPoint", &[
        many("attributes", number_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", number_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", number_data_point::TIME_UNIX_NANO, Type::PointTime),
        explicit("asDouble", number_data_point::AS_DOUBLE, Type::Double),
        explicit("asInt", number_data_point::AS_INT, Type::Sfixed64),
        many("exemplars", number_data_point::EXEMPLARS, Type::Message(&EXEMPLAR)),
        one("flags", number_data_point::FLAGS, Type::Uint32),
    ]).item();
    HISTOGRAM_DATA_POINT = message("HistogramDataPoint", &[
        many("attributes", histogram_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", histogram_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", histogram_data_point::TIME_UNIX_NANO, Type::PointTime),
        one("count", histogram_data_point::COUNT, Type::Fixed64),
        explicit("sum", histogram_data_point::SUM, Type::Double),
        many("bucketCounts", histogram_data_point::BUCKET_COUNTS, Type::Fixed64),
        many("explicitBounds", histogram_data_point::EXPLICIT_BOUNDS, Type::Double),
        many("exemplars", histogram_data_point::EXEMPLARS, Type::Message(&EXEMPLAR)),
        one("flags", histogram_data_point::FLAGS, Type::Uint32),
        explicit("min", histogram_data_point::MIN, Type::Double),
        explicit("max", histogram_data_point::MAX, Type::Double),
    ]).item();
    EXPONENTIAL_HISTOGRAM_DATA_POINT = message("ExponentialHistogramDataPoint", &[
        many("attributes", exponential_histogram_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", exponential_histogram_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", exponential_histogram_data_point::TIME_UNIX_NANO, Type::PointTime),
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
    ]).item();
    BUCKETS = message("Buckets", &[
        one("offset", buckets::OFFSET, Type::Sint32),
        many("bucketCounts", buckets::BUCKET_COUNTS, Type::Uint64),
    ]);
    SUMMARY_DATA_POINT = message("SummaryDataPoint", &[
        many("attributes", summary_data_point::ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("startTimeUnixNano", summary_data_point::START_TIME_UNIX_NANO, Type::Fixed64),
        one("timeUnixNano", summary_data_point::TIME_UNIX_NANO, Type::PointTime),
        one("count", summary_data_point::COUNT, Type::Fixed64),
        one("sum", summary_data_point::SUM, Type::Double),
        many("quantileValues", summary_data_point::QUANTILE_VALUES, Type::Message(&VALUE_AT_QUANTILE)),
        one("flags", summary_data_point::FLAGS, Type::Uint32),
    ]).item();
    VALUE_AT_QUANTILE = message("ValueAtQuantile", &[
        one("quantile", value_at_quantile::QUANTILE, Type::Double),
        one("value", value_at_quantile::VALUE, Type::Double),
    ]);
    EXEMPLAR = message("Exemplar", &[
        many("filteredAttributes", exemplar::FILTERED_ATTRIBUTES, Type::Message(&KEY_VALUE)),
        one("timeUnixNano", exemplar::TIME_UNIX_NANO, Type::Fixed64),
        explicit("asDouble", exemplar::AS_DOUBLE, Type::Double),
        explicit("asInt", exemplar::AS_INT, Type::Sfixed64),
        one("spanId", exemplar::SPAN_ID, SPAN_ID),
        one("traceId", exemplar::TRACE_ID, TRACE_ID),
    ]);
}
