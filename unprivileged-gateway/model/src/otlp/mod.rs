//! Validates an OTLP request without decoding it.
//!
//! Each OTLP message has a table with the number and type of its fields. [`check`] walks the bytes using these tables,
//! and accepts the same input as prost's decoder for the `opentelemetry-proto` types. It checks wire types of known
//! fields, UTF-8, lengths, varints, groups and the nesting limit.
//!
//! prost allows 100 message levels, which gives the documented limit of 32 nested maps or 48 nested lists in a log
//! body. No other limit is applied, so that no valid request is rejected.
//!
//! Limitation: the tables are not generated. A test compares them with prost on tens of thousands of damaged requests.

mod repair;
mod shape;
mod times;

pub use repair::{Repair, repaired};
pub use shape::{FieldLimit, Shape, occurrences, put_field};
pub use times::{
    AHEAD_NS_MAX, EARLIEST_NS, ORIGINAL_TIME, has_impossible_times, is_possible_time, unit_of_time, with_possible_times,
};

use crate::Malformed;
use crate::any_value::plain_attribute;
use crate::proto::otlp::{
    any_value, array_value, buckets, entity_ref, exemplar, exponential_histogram, exponential_histogram_data_point,
    gauge, histogram, histogram_data_point, instrumentation_scope, key_value, key_value_list, log_record, logs_data,
    metric, metrics_data, number_data_point, resource, resource_logs, resource_metrics, resource_spans, scope_logs,
    scope_metrics, scope_spans, span, span_event, span_link, status, sum, summary, summary_data_point, traces_data,
    value_at_quantile,
};
use crate::wire::{self, FIXED32, FIXED64, LEN, NESTING_MAX, VARINT, WireError, is_text};

/// The declared kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Logs,
    Traces,
    Metrics,
}

/// A summary of a request. `items` counts log records, spans or data points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub items: u32,
    /// Whether a trace or span ID has an invalid length, or a span has no ID; see [`repaired`].
    pub odd_ids: bool,
    /// The earliest and the latest time of a log record or data point, or zeros if none has a time.
    pub times: (u64, u64),
}

/// Checks a whole `Export{Logs,Trace,Metrics}ServiceRequest` and counts its items. Allocates nothing.
///
/// Returns [`Malformed`] for exactly the input that prost rejects; the sender must not retry such a request. Never
/// panics. The rules follow opentelemetry-proto 1.x and `encoding.rs` of prost 0.14.
pub fn check(kind: RequestKind, bytes: &[u8]) -> Result<Counts, Malformed> {
    check_message(kind.shape(), bytes, NESTING_MAX)
}

impl RequestKind {
    fn shape(self) -> &'static MessageSchema {
        match self {
            RequestKind::Logs => &LOGS_REQUEST,
            RequestKind::Traces => &TRACES_REQUEST,
            RequestKind::Metrics => &METRICS_REQUEST,
        }
    }
}

fn check_message(shape: &'static MessageSchema, bytes: &[u8], levels: u32) -> Result<Counts, Malformed> {
    let mut walk = Walk { stopped: None, odd_ids: false, ids: 0, times: (u64::MAX, 0) };
    match walk.message(bytes, shape, levels) {
        Ok(items) => Ok(Counts { items, odd_ids: walk.odd_ids, times: (walk.times.0.wrapping_add(1), walk.times.1) }),
        Err(error) => {
            let (part, address) = walk.stopped.unwrap_or((shape.name, bytes.as_ptr() as usize));
            Err(Malformed { part, what: error.text(), at: address.saturating_sub(bytes.as_ptr() as usize) })
        }
    }
}

struct Walk {
    /// The name of the innermost message that failed, and the address of its first unread byte.
    stopped: Option<(&'static str, usize)>,
    odd_ids: bool,
    /// Bit n is set if field n of the current span holds a non-zero ID.
    ids: u32,
    /// The earliest time less one, so that 0 is never the earliest, and the latest time.
    times: (u64, u64),
}

impl Walk {
    /// Walks one message. `levels` is prost's `recurse_count`. Only messages and unknown fields use a level.
    fn message(&mut self, mut b: &[u8], shape: &'static MessageSchema, levels: u32) -> Result<u32, WireError> {
        let mut items = u32::from(shape.item);
        let mut chosen = 0;
        if shape.ids > 0 {
            self.ids = 0;
        }
        while !b.is_empty() {
            match self.field(&mut b, shape, levels) {
                Ok((_, 0)) => {}
                // A oneof keeps the last variant: the count of an earlier one is discarded.
                Ok((number, n)) if shape.oneof && number != chosen => {
                    chosen = number;
                    items = n;
                }
                Ok((_, n)) => items = items.saturating_add(n),
                Err(error) => {
                    self.stopped.get_or_insert((shape.name, b.as_ptr() as usize));
                    return Err(error);
                }
            }
        }
        if shape.ids > 0 {
            self.odd_ids |= self.ids & shape.ids != shape.ids;
        }
        Ok(items)
    }

    #[inline(always)]
    fn field(&mut self, b: &mut &[u8], shape: &'static MessageSchema, levels: u32) -> Result<(u32, u32), WireError> {
        let (number, wire) = wire::key(b)?;
        let mut items = 0;
        match (shape.fields.get(number as usize).unwrap_or(&FieldType::Unknown), wire) {
            (FieldType::Message(inner), LEN) => {
                if levels == 0 {
                    return Err(WireError::Depth);
                }
                let start = *b;
                let content = wire::bytes(b)?;
                if std::ptr::eq(*inner, &LOG_RECORD) && levels >= 3 && self.plain_log_record(content).is_some() {
                    items = 1;
                } else if levels < 2 || !is_plain(content, inner) {
                    items = self.message(content, inner, levels - 1).inspect_err(|_| *b = start)?;
                }
            }
            (FieldType::Text, LEN) => is_text(wire::bytes(b)?).then_some(()).ok_or(WireError::Text)?,
            (FieldType::Bytes, LEN) => drop(wire::bytes(b)?),
            (FieldType::Id(length), LEN) => {
                let id = wire::bytes(b)?;
                self.odd_ids |= !id.is_empty() && id.len() != usize::from(*length);
                if shape.ids > 0 && id.iter().any(|byte| *byte != 0) {
                    self.ids |= 1 << number;
                }
            }
            (FieldType::Varint | FieldType::Varints, VARINT) => drop(wire::varint(b)?),
            (FieldType::Fixed64 | FieldType::Fixed64s, FIXED64) => drop(wire::fixed64(b)?),
            (FieldType::Time, FIXED64) => self.note_time(wire::fixed64(b)?),
            (FieldType::Fixed32, FIXED32) => drop(wire::fixed32(b)?),
            (FieldType::Varints, LEN) => {
                let mut packed = wire::bytes(b)?;
                while !packed.is_empty() {
                    wire::varint(&mut packed)?;
                }
            }
            (FieldType::Fixed64s, LEN) => {
                if !wire::bytes(b)?.len().is_multiple_of(8) {
                    return Err(WireError::Short);
                }
            }
            (FieldType::Unknown, _) => wire::on_copy(b, |b| wire::skip(b, number, wire, levels))?,
            _ => return Err(WireError::Type),
        }
        Ok((number, items))
    }

    /// Validates a log record with the usual fields and plain values, without the tables. Returns `None` for any other
    /// record, which is then walked in full; noting its times again does no harm.
    #[inline]
    fn plain_log_record(&mut self, mut record: &[u8]) -> Option<()> {
        while let Some((&key, rest)) = record.split_first() {
            record = rest;
            let b = &mut record;
            let is_valid = match (u32::from(key >> 3), key & 7) {
                (log_record::TIME_UNIX_NANO | log_record::OBSERVED_TIME_UNIX_NANO, FIXED64) => {
                    wire::fixed64(b).map(|time| self.note_time(time)).is_ok()
                }
                (log_record::SEVERITY_NUMBER | log_record::DROPPED_ATTRIBUTES_COUNT, VARINT) => wire::varint(b).is_ok(),
                (log_record::SEVERITY_TEXT | log_record::EVENT_NAME, LEN) => is_text(wire::bytes(b).ok()?),
                (log_record::BODY, LEN) => is_plain(wire::bytes(b).ok()?, &ANY_VALUE),
                (log_record::ATTRIBUTES, LEN) => is_plain(wire::bytes(b).ok()?, &KEY_VALUE),
                (log_record::FLAGS, FIXED32) => wire::fixed32(b).is_ok(),
                (log_record::TRACE_ID, LEN) => matches!(wire::bytes(b).ok()?.len(), 0 | 16),
                (log_record::SPAN_ID, LEN) => matches!(wire::bytes(b).ok()?.len(), 0 | 8),
                _ => false,
            };
            is_valid.then_some(())?;
        }
        Some(())
    }

    #[inline(always)]
    fn note_time(&mut self, time: u64) {
        self.times = (self.times.0.min(time.wrapping_sub(1)), self.times.1.max(time));
    }
}

/// Whether this is a valid scalar attribute or value in the usual encoding, which needs no table lookup.
#[inline(always)]
fn is_plain(message: &[u8], shape: &MessageSchema) -> bool {
    if std::ptr::eq(shape, &KEY_VALUE) {
        return plain_attribute(message).is_some_and(|(key, value)| is_text(key) && is_plain_value(value));
    }
    std::ptr::eq(shape, &ANY_VALUE) && is_plain_value(message)
}

#[inline(always)]
fn is_plain_value(any: &[u8]) -> bool {
    // `map_or_else` is not inlined here.
    match wire::only_bytes(any, any_value::STRING_VALUE) {
        Some(text) => is_text(text),
        None => {
            const DOUBLE: u8 = (any_value::DOUBLE_VALUE as u8) << 3 | FIXED64;
            wire::only_varint(any, any_value::INT_VALUE).is_some()
                || matches!(any, [DOUBLE, bits @ ..] if bits.len() == size_of::<f64>())
                || wire::only_varint(any, any_value::BOOL_VALUE).is_some()
        }
    }
}

/// The type of a field, in as much detail as validation needs.
#[derive(Clone, Copy)]
enum FieldType {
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
const NUMBER_MAX: usize = span::FLAGS as usize;

/// The fields of one message by number. `item` is set for the messages that [`Counts`] counts.
struct MessageSchema {
    name: &'static str,
    fields: [FieldType; NUMBER_MAX + 1],
    item: bool,
    /// The items are inside a oneof, so those of a replaced variant do not count.
    oneof: bool,
    /// Bit n is set if field n is a singular message, whose occurrences are merged.
    singular: u32,
    /// All fields are variants of one oneof.
    choice: bool,
    /// Bit n is set if field n is a required ID.
    ids: u32,
}

impl MessageSchema {
    fn knows(&self, number: u32) -> bool {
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

use FieldType::{
    Bytes, Fixed32 as F32, Fixed64 as F64, Fixed64s as F64s, Id, Message as M, Text, Time, Varint, Varints,
};

// opentelemetry.proto.common.v1 and resource.v1
static ANY_VALUE: MessageSchema = choice(singular(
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
static KEY_VALUE: MessageSchema = singular(
    shape("KeyValue", &[(key_value::KEY, Text), (key_value::VALUE, M(&ANY_VALUE)), (key_value::KEY_STRINDEX, Varint)]),
    key_value::VALUE,
);
static SCOPE: MessageSchema = shape(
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
static RESOURCE: MessageSchema = shape(
    "Resource",
    &[
        (resource::ATTRIBUTES, M(&KEY_VALUE)),
        (resource::DROPPED_ATTRIBUTES_COUNT, Varint),
        (resource::ENTITY_REFS, M(&ENTITY_REF)),
    ],
);

// opentelemetry.proto.logs.v1
static LOGS_REQUEST: MessageSchema =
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
static LOG_RECORD: MessageSchema = item(singular(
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
static TRACES_REQUEST: MessageSchema =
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
static METRICS_REQUEST: MessageSchema =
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
        (exemplar::AS_DOUBLE, Time),
        (exemplar::SPAN_ID, Id(8)),
        (exemplar::TRACE_ID, Id(16)),
        (exemplar::AS_INT, F64),
        (exemplar::FILTERED_ATTRIBUTES, M(&KEY_VALUE)),
    ],
);

/// Merges the duplicate singular fields of a log record. This is slow, but no known encoder produces such fields.
pub fn merged_log_record(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &LOG_RECORD, NESTING_MAX)
}

/// Merges the duplicate singular fields of a resource.
pub fn merged_resource(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &RESOURCE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an instrumentation scope.
pub fn merged_scope(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &SCOPE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an attribute.
pub fn merged_attribute(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &KEY_VALUE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an `AnyValue`.
pub fn merged_value(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &ANY_VALUE, NESTING_MAX)
}

/// Copies a message and merges its duplicate singular fields. In protobuf, concatenating encodings merges them.
///
/// In a oneof only the last variant is kept, merged with the occurrences of that variant directly before it.
fn merged(bytes: &[u8], shape: &'static MessageSchema, levels: u32) -> Result<Vec<u8>, WireError> {
    let levels = levels.checked_sub(1).ok_or(WireError::Depth)?;
    let mut fields = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let whole = rest;
        let (number, wire) = wire::key(&mut rest)?;
        let content = if wire == LEN {
            wire::bytes(&mut rest)?
        } else {
            wire::skip(&mut rest, number, wire, levels + 1)?;
            &[][..]
        };
        fields.push((number, wire, content, &whole[..whole.len() - rest.len()]));
    }
    if shape.choice {
        fields.retain(|f| shape.knows(f.0));
        let last = fields.last().map_or(0, |f| f.0);
        let run = match shape.singular >> last & 1 {
            1 => fields.iter().rposition(|f| f.0 != last).map_or(0, |i| i + 1),
            _ => fields.len().saturating_sub(1),
        };
        fields.drain(..run);
    }
    let mut out = Vec::with_capacity(bytes.len());
    for (i, &(number, wire, content, whole)) in fields.iter().enumerate() {
        let Some(FieldType::Message(inner)) = shape.fields.get(number as usize) else {
            out.extend_from_slice(whole);
            continue;
        };
        if wire != LEN {
            return Err(WireError::Type);
        }
        let content = match shape.singular >> number & 1 {
            0 => merged(content, inner, levels)?,
            _ if fields[..i].iter().any(|f| f.0 == number) => continue,
            _ => {
                let same = fields[i..].iter().filter(|f| f.0 == number).map(|f| f.2);
                merged(&same.collect::<Vec<_>>().concat(), inner, levels)?
            }
        };
        wire::put_varint(&mut out, u64::from(number << 3 | u32::from(LEN)));
        wire::put_varint(&mut out, content.len() as u64);
        out.extend_from_slice(&content);
    }
    Ok(out)
}
