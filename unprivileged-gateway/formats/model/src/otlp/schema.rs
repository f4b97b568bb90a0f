//! Describes each OTLP message by a table with the number and type of its fields.
//!
//! Limitation: the tables are not generated. A test compares them with prost on tens of thousands of damaged requests.

use crate::proto::otlp::{
    any_value, array_value, buckets, entity_ref, exemplar, exponential_histogram, exponential_histogram_data_point,
    gauge, histogram, histogram_data_point, instrumentation_scope, key_value, key_value_list, log_record, logs_data,
    metric, metrics_data, number_data_point, resource, resource_logs, resource_metrics, resource_spans, scope_logs,
    scope_metrics, scope_spans, span, span_event, span_link, status, sum, summary, summary_data_point, traces_data,
    value_at_quantile,
};
use FieldType::{
    Bytes, Fixed32 as F32, Fixed64 as F64, Fixed64s as F64s, Id, Message as M, Text, Time, Varint, Varints,
};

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

/// The highest field number of any OTLP message below.
pub(super) const NUMBER_MAX: usize = span::FLAGS as usize;

/// The fields of one message by number. `item` is set for the messages that [`super::Counts`] counts.
pub(crate) struct MessageSchema {
    pub(super) name: &'static str,
    pub(crate) fields: [FieldType; NUMBER_MAX + 1],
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
}

const fn shape(name: &'static str, fields: &[(u32, FieldType)]) -> MessageSchema {
    let mut by_number = [FieldType::Unknown; NUMBER_MAX + 1];
    let mut i = 0;
    while i < fields.len() {
        by_number[fields[i].0 as usize] = fields[i].1;
        i += 1;
    }
    MessageSchema { name, fields: by_number, item: false, oneof: false, singular: 0, choice: false, ids: 0 }
}

const fn item(mut shape: MessageSchema) -> MessageSchema {
    shape.item = true;
    shape
}

const fn oneof(mut shape: MessageSchema) -> MessageSchema {
    shape.oneof = true;
    shape
}

const fn singular(mut shape: MessageSchema, number: u32) -> MessageSchema {
    shape.singular |= 1 << number;
    shape
}

const fn required_ids(mut shape: MessageSchema, ids: u32) -> MessageSchema {
    shape.ids = ids;
    shape
}

const fn choice(mut shape: MessageSchema) -> MessageSchema {
    shape.choice = true;
    shape
}

// opentelemetry.proto.common.v1 and resource.v1
pub(super) static ANY_VALUE: MessageSchema = choice(singular(
    singular(
        shape(
            "AnyValue",
            &[
                (any_value::STRING_VALUE, Text),
                (any_value::BOOL_VALUE, Varint),
                (any_value::INT_VALUE, Varint),
                (any_value::DOUBLE_VALUE, F64),
                (any_value::ARRAY_VALUE, M(&ARRAY_VALUE)),
                (any_value::KVLIST_VALUE, M(&KEY_VALUE_LIST)),
                (any_value::BYTES_VALUE, Bytes),
                (any_value::STRING_VALUE_STRINDEX, Varint),
            ],
        ),
        any_value::ARRAY_VALUE,
    ),
    any_value::KVLIST_VALUE,
));
static ARRAY_VALUE: MessageSchema = shape("ArrayValue", &[(array_value::VALUES, M(&ANY_VALUE))]);
static KEY_VALUE_LIST: MessageSchema = shape("KeyValueList", &[(key_value_list::VALUES, M(&KEY_VALUE))]);
pub(super) static KEY_VALUE: MessageSchema = singular(
    shape("KeyValue", &[(key_value::KEY, Text), (key_value::VALUE, M(&ANY_VALUE)), (key_value::KEY_STRINDEX, Varint)]),
    key_value::VALUE,
);
pub(super) static SCOPE: MessageSchema = shape(
    "InstrumentationScope",
    &[
        (instrumentation_scope::NAME, Text),
        (instrumentation_scope::VERSION, Text),
        (instrumentation_scope::ATTRIBUTES, M(&KEY_VALUE)),
        (instrumentation_scope::DROPPED_ATTRIBUTES_COUNT, Varint),
    ],
);
static ENTITY_REF: MessageSchema = shape(
    "EntityRef",
    &[
        (entity_ref::SCHEMA_URL, Text),
        (entity_ref::TYPE, Text),
        (entity_ref::ID_KEYS, Text),
        (entity_ref::DESCRIPTION_KEYS, Text),
    ],
);
pub(super) static RESOURCE: MessageSchema = shape(
    "Resource",
    &[
        (resource::ATTRIBUTES, M(&KEY_VALUE)),
        (resource::DROPPED_ATTRIBUTES_COUNT, Varint),
        (resource::ENTITY_REFS, M(&ENTITY_REF)),
    ],
);

// opentelemetry.proto.logs.v1
pub(super) static LOGS_REQUEST: MessageSchema =
    shape("ExportLogsServiceRequest", &[(logs_data::RESOURCE_LOGS, M(&RESOURCE_LOGS))]);
static RESOURCE_LOGS: MessageSchema = shape(
    "ResourceLogs",
    &[
        (resource_logs::RESOURCE, M(&RESOURCE)),
        (resource_logs::SCOPE_LOGS, M(&SCOPE_LOGS)),
        (resource_logs::SCHEMA_URL, Text),
    ],
);
static SCOPE_LOGS: MessageSchema = shape(
    "ScopeLogs",
    &[(scope_logs::SCOPE, M(&SCOPE)), (scope_logs::LOG_RECORDS, M(&LOG_RECORD)), (scope_logs::SCHEMA_URL, Text)],
);
pub(super) static LOG_RECORD: MessageSchema = item(singular(
    shape(
        "LogRecord",
        &[
            (log_record::TIME_UNIX_NANO, Time),
            (log_record::SEVERITY_NUMBER, Varint),
            (log_record::SEVERITY_TEXT, Text),
            (log_record::BODY, M(&ANY_VALUE)),
            (log_record::ATTRIBUTES, M(&KEY_VALUE)),
            (log_record::DROPPED_ATTRIBUTES_COUNT, Varint),
            (log_record::FLAGS, F32),
            (log_record::TRACE_ID, Id(16)),
            (log_record::SPAN_ID, Id(8)),
            (log_record::OBSERVED_TIME_UNIX_NANO, Time),
            (log_record::EVENT_NAME, Text),
        ],
    ),
    log_record::BODY,
));

// opentelemetry.proto.trace.v1
pub(super) static TRACES_REQUEST: MessageSchema =
    shape("ExportTraceServiceRequest", &[(traces_data::RESOURCE_SPANS, M(&RESOURCE_SPANS))]);
static RESOURCE_SPANS: MessageSchema = shape(
    "ResourceSpans",
    &[
        (resource_spans::RESOURCE, M(&RESOURCE)),
        (resource_spans::SCOPE_SPANS, M(&SCOPE_SPANS)),
        (resource_spans::SCHEMA_URL, Text),
    ],
);
static SCOPE_SPANS: MessageSchema = shape(
    "ScopeSpans",
    &[(scope_spans::SCOPE, M(&SCOPE)), (scope_spans::SPANS, M(&SPAN)), (scope_spans::SCHEMA_URL, Text)],
);
static SPAN: MessageSchema = required_ids(
    item(shape(
        "Span",
        &[
            (span::TRACE_ID, Id(16)),
            (span::SPAN_ID, Id(8)),
            (span::TRACE_STATE, Text),
            (span::PARENT_SPAN_ID, Id(8)),
            (span::NAME, Text),
            (span::KIND, Varint),
            (span::START_TIME_UNIX_NANO, F64),
            (span::END_TIME_UNIX_NANO, F64),
            (span::ATTRIBUTES, M(&KEY_VALUE)),
            (span::DROPPED_ATTRIBUTES_COUNT, Varint),
            (span::EVENTS, M(&EVENT)),
            (span::DROPPED_EVENTS_COUNT, Varint),
            (span::LINKS, M(&LINK)),
            (span::DROPPED_LINKS_COUNT, Varint),
            (span::STATUS, M(&STATUS)),
            (span::FLAGS, F32),
        ],
    )),
    1 << span::TRACE_ID | 1 << span::SPAN_ID,
);
static EVENT: MessageSchema = shape(
    "Span.Event",
    &[
        (span_event::TIME_UNIX_NANO, F64),
        (span_event::NAME, Text),
        (span_event::ATTRIBUTES, M(&KEY_VALUE)),
        (span_event::DROPPED_ATTRIBUTES_COUNT, Varint),
    ],
);
static LINK: MessageSchema = shape(
    "Span.Link",
    &[
        (span_link::TRACE_ID, Id(16)),
        (span_link::SPAN_ID, Id(8)),
        (span_link::TRACE_STATE, Text),
        (span_link::ATTRIBUTES, M(&KEY_VALUE)),
        (span_link::DROPPED_ATTRIBUTES_COUNT, Varint),
        (span_link::FLAGS, F32),
    ],
);
static STATUS: MessageSchema = shape("Status", &[(status::MESSAGE, Text), (status::CODE, Varint)]);

// opentelemetry.proto.metrics.v1
pub(super) static METRICS_REQUEST: MessageSchema =
    shape("ExportMetricsServiceRequest", &[(metrics_data::RESOURCE_METRICS, M(&RESOURCE_METRICS))]);
static RESOURCE_METRICS: MessageSchema = shape(
    "ResourceMetrics",
    &[
        (resource_metrics::RESOURCE, M(&RESOURCE)),
        (resource_metrics::SCOPE_METRICS, M(&SCOPE_METRICS)),
        (resource_metrics::SCHEMA_URL, Text),
    ],
);
static SCOPE_METRICS: MessageSchema = shape(
    "ScopeMetrics",
    &[(scope_metrics::SCOPE, M(&SCOPE)), (scope_metrics::METRICS, M(&METRIC)), (scope_metrics::SCHEMA_URL, Text)],
);
static METRIC: MessageSchema = oneof(shape(
    "Metric",
    &[
        (metric::NAME, Text),
        (metric::DESCRIPTION, Text),
        (metric::UNIT, Text),
        (metric::GAUGE, M(&GAUGE)),
        (metric::SUM, M(&SUM)),
        (metric::HISTOGRAM, M(&HISTOGRAM)),
        (metric::EXPONENTIAL_HISTOGRAM, M(&EXPONENTIAL_HISTOGRAM)),
        (metric::SUMMARY, M(&SUMMARY)),
        (metric::METADATA, M(&KEY_VALUE)),
    ],
));
static GAUGE: MessageSchema = shape("Gauge", &[(gauge::DATA_POINTS, M(&NUMBER_POINT))]);
static SUM: MessageSchema = shape(
    "Sum",
    &[(sum::DATA_POINTS, M(&NUMBER_POINT)), (sum::AGGREGATION_TEMPORALITY, Varint), (sum::IS_MONOTONIC, Varint)],
);
static HISTOGRAM: MessageSchema =
    shape("Histogram", &[(histogram::DATA_POINTS, M(&HISTOGRAM_POINT)), (histogram::AGGREGATION_TEMPORALITY, Varint)]);
static EXPONENTIAL_HISTOGRAM: MessageSchema = shape(
    "ExponentialHistogram",
    &[
        (exponential_histogram::DATA_POINTS, M(&EXPONENTIAL_POINT)),
        (exponential_histogram::AGGREGATION_TEMPORALITY, Varint),
    ],
);
static SUMMARY: MessageSchema = shape("Summary", &[(summary::DATA_POINTS, M(&SUMMARY_POINT))]);
static NUMBER_POINT: MessageSchema = item(shape(
    "NumberDataPoint",
    &[
        (number_data_point::START_TIME_UNIX_NANO, F64),
        (number_data_point::TIME_UNIX_NANO, Time),
        (number_data_point::AS_DOUBLE, F64),
        (number_data_point::EXEMPLARS, M(&EXEMPLAR)),
        (number_data_point::AS_INT, F64),
        (number_data_point::ATTRIBUTES, M(&KEY_VALUE)),
        (number_data_point::FLAGS, Varint),
    ],
));
static HISTOGRAM_POINT: MessageSchema = item(shape(
    "HistogramDataPoint",
    &[
        (histogram_data_point::START_TIME_UNIX_NANO, F64),
        (histogram_data_point::TIME_UNIX_NANO, Time),
        (histogram_data_point::COUNT, F64),
        (histogram_data_point::SUM, F64),
        (histogram_data_point::BUCKET_COUNTS, F64s),
        (histogram_data_point::EXPLICIT_BOUNDS, F64s),
        (histogram_data_point::EXEMPLARS, M(&EXEMPLAR)),
        (histogram_data_point::ATTRIBUTES, M(&KEY_VALUE)),
        (histogram_data_point::FLAGS, Varint),
        (histogram_data_point::MIN, F64),
        (histogram_data_point::MAX, F64),
    ],
));
static EXPONENTIAL_POINT: MessageSchema = item(shape(
    "ExponentialHistogramDataPoint",
    &[
        (exponential_histogram_data_point::ATTRIBUTES, M(&KEY_VALUE)),
        (exponential_histogram_data_point::START_TIME_UNIX_NANO, F64),
        (exponential_histogram_data_point::TIME_UNIX_NANO, Time),
        (exponential_histogram_data_point::COUNT, F64),
        (exponential_histogram_data_point::SUM, F64),
        (exponential_histogram_data_point::SCALE, Varint),
        (exponential_histogram_data_point::ZERO_COUNT, F64),
        (exponential_histogram_data_point::POSITIVE, M(&BUCKETS)),
        (exponential_histogram_data_point::NEGATIVE, M(&BUCKETS)),
        (exponential_histogram_data_point::FLAGS, Varint),
        (exponential_histogram_data_point::EXEMPLARS, M(&EXEMPLAR)),
        (exponential_histogram_data_point::MIN, F64),
        (exponential_histogram_data_point::MAX, F64),
        (exponential_histogram_data_point::ZERO_THRESHOLD, F64),
    ],
));
static BUCKETS: MessageSchema = shape("Buckets", &[(buckets::OFFSET, Varint), (buckets::BUCKET_COUNTS, Varints)]);
static SUMMARY_POINT: MessageSchema = item(shape(
    "SummaryDataPoint",
    &[
        (summary_data_point::START_TIME_UNIX_NANO, F64),
        (summary_data_point::TIME_UNIX_NANO, Time),
        (summary_data_point::COUNT, F64),
        (summary_data_point::SUM, F64),
        (summary_data_point::QUANTILE_VALUES, M(&QUANTILE)),
        (summary_data_point::ATTRIBUTES, M(&KEY_VALUE)),
        (summary_data_point::FLAGS, Varint),
    ],
));
static QUANTILE: MessageSchema =
    shape("ValueAtQuantile", &[(value_at_quantile::QUANTILE, F64), (value_at_quantile::VALUE, F64)]);
static EXEMPLAR: MessageSchema = shape(
    "Exemplar",
    &[
        (exemplar::TIME_UNIX_NANO, F64),
        (exemplar::AS_DOUBLE, F64),
        (exemplar::SPAN_ID, Id(8)),
        (exemplar::TRACE_ID, Id(16)),
        (exemplar::AS_INT, F64),
        (exemplar::FILTERED_ATTRIBUTES, M(&KEY_VALUE)),
    ],
);
