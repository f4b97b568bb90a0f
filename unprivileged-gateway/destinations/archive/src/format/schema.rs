//! The columns of an object, and the fields of OTLP that they hold.
//!
//! The names and types are those of ClickHouse's tables `otel_logs` and `otel_traces`. `Tenant` and the columns whose
//! names begin with `Bulkhead` are our own.
//!
//! Invariant: these tables are part of format 1 (docs/wire.md). A change needs a new version, and a reader for this
//! one.

use arrow_schema::{DataType, Field, Fields, Schema, TimeUnit};
use model::proto::otlp::{log_record, span, span_event, span_link, status};
use model::signal::Signal;
use std::sync::Arc;

/// What a column holds. It decides the type in Parquet, and how a field of OTLP is turned into a value and back.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// The time of the record, by which it has its hour.
    Start,
    /// A later time, as the nanoseconds since [`Kind::Start`].
    After,
    Time,
    /// A varint of one byte.
    Level,
    /// A fixed32 of one byte.
    Flags,
    /// An enumeration, as the name at its index.
    Name(&'static [&'static str]),
    /// Bytes in hexadecimal.
    Id,
    Text,
    /// A text that many rows share.
    Label,
    /// An `AnyValue` as text.
    Value,
    /// `KeyValue`s as a map of texts.
    Attributes,
    /// Attributes whose values many rows share.
    SharedAttributes,
    Messages(&'static [Column]),
    Bytes,
    SharedBytes,
}

pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The number of its field, or 0 if it holds none.
    pub(super) field: u32,
    /// The number of the field whose message has `field`, or 0 if the row's own message has it.
    pub(super) parent: u32,
}

const fn of_field(name: &'static str, kind: Kind, field: u32) -> Column {
    Column { name, kind, field, parent: 0 }
}

const fn column(name: &'static str, kind: Kind) -> Column {
    of_field(name, kind, 0)
}

pub(super) const TIMESTAMP: &str = "Timestamp";
pub(super) const TRACE_ID: &str = "TraceId";
pub(super) const DURATION: &str = "Duration";

/// What the records of one resource and scope share. A reader needs none of these, because the origin has them all.
pub(super) const GROUP: [Column; 8] = [
    column("ServiceName", Kind::Label),
    column("Tenant", Kind::Label),
    column("ResourceAttributes", Kind::SharedAttributes),
    column("ResourceSchemaUrl", Kind::Label),
    column("ScopeName", Kind::Label),
    column("ScopeVersion", Kind::Label),
    column("ScopeAttributes", Kind::SharedAttributes),
    column("ScopeSchemaUrl", Kind::Label),
];

const LOG: [Column; 10] = [
    of_field(TIMESTAMP, Kind::Start, log_record::TIME_UNIX_NANO),
    of_field("Body", Kind::Value, log_record::BODY),
    of_field("LogAttributes", Kind::Attributes, log_record::ATTRIBUTES),
    of_field("SeverityText", Kind::Label, log_record::SEVERITY_TEXT),
    of_field("SeverityNumber", Kind::Level, log_record::SEVERITY_NUMBER),
    of_field(TRACE_ID, Kind::Id, log_record::TRACE_ID),
    of_field("SpanId", Kind::Id, log_record::SPAN_ID),
    of_field("TraceFlags", Kind::Flags, log_record::FLAGS),
    of_field("EventName", Kind::Label, log_record::EVENT_NAME),
    of_field("BulkheadObservedAfter", Kind::After, log_record::OBSERVED_TIME_UNIX_NANO),
];

/// The indexes in [`LOG`] of the columns from which the line of a file is restored.
pub(super) const LINE_TEXT: usize = 1;
pub(super) const LINE_FIELDS: usize = 2;
pub(super) const LINE_TRACE_ID: usize = 5;
pub(super) const LINE_SPAN_ID: usize = 6;

const SPAN_KINDS: [&str; 6] = ["Unspecified", "Internal", "Server", "Client", "Producer", "Consumer"];
const STATUS_CODES: [&str; 3] = ["Unset", "Ok", "Error"];

const SPAN: [Column; 13] = [
    of_field(TIMESTAMP, Kind::Start, span::START_TIME_UNIX_NANO),
    of_field("SpanAttributes", Kind::Attributes, span::ATTRIBUTES),
    of_field(TRACE_ID, Kind::Id, span::TRACE_ID),
    of_field("SpanId", Kind::Id, span::SPAN_ID),
    of_field("ParentSpanId", Kind::Id, span::PARENT_SPAN_ID),
    of_field("TraceState", Kind::Text, span::TRACE_STATE),
    of_field("SpanName", Kind::Label, span::NAME),
    of_field("SpanKind", Kind::Name(&SPAN_KINDS), span::KIND),
    of_field(DURATION, Kind::After, span::END_TIME_UNIX_NANO),
    Column { parent: span::STATUS, ..of_field("StatusCode", Kind::Name(&STATUS_CODES), status::CODE) },
    Column { parent: span::STATUS, ..of_field("StatusMessage", Kind::Text, status::MESSAGE) },
    of_field("Events", Kind::Messages(&EVENT), span::EVENTS),
    of_field("Links", Kind::Messages(&LINK), span::LINKS),
];

const EVENT: [Column; 3] = [
    of_field("Timestamp", Kind::Time, span_event::TIME_UNIX_NANO),
    of_field("Name", Kind::Label, span_event::NAME),
    of_field("Attributes", Kind::Attributes, span_event::ATTRIBUTES),
];

const LINK: [Column; 4] = [
    of_field("TraceId", Kind::Id, span_link::TRACE_ID),
    of_field("SpanId", Kind::Id, span_link::SPAN_ID),
    of_field("TraceState", Kind::Text, span_link::TRACE_STATE),
    of_field("Attributes", Kind::Attributes, span_link::ATTRIBUTES),
];

/// The most columns that one message has.
pub(super) const MESSAGE_COLUMNS_MAX: usize = SPAN.len();

/// What the other columns lose of a record. [`super::layout`] and [`super::origin`] describe them.
pub(super) const EXACT: [Column; 4] = [
    column("BulkheadReceived", Kind::Time),
    column("BulkheadLayout", Kind::SharedBytes),
    column("BulkheadRest", Kind::Bytes),
    column("BulkheadOrigin", Kind::SharedBytes),
];

const ENTRY: [Column; 2] = [column("key", Kind::Label), column("value", Kind::Text)];
const SHARED_ENTRY: [Column; 2] = [column("key", Kind::Label), column("value", Kind::Label)];

/// Returns the columns that hold the fields of a record. The first is [`TIMESTAMP`].
pub(super) fn of_record(signal: Signal) -> &'static [Column] {
    if signal == Signal::Traces { &SPAN } else { &LOG }
}

/// Returns the columns of an object in their order. Those that a reader needs are adjacent, so one request reads them.
pub(super) fn all(signal: Signal) -> impl Iterator<Item = &'static Column> {
    GROUP.iter().chain(of_record(signal)).chain(&EXACT)
}

pub(super) fn arrow_schema(signal: Signal) -> Schema {
    Schema::new(Fields::from_iter(all(signal).map(Column::arrow_field)))
}

/// Returns the index of the column that holds a field.
#[inline]
pub(super) fn position(columns: &[Column], parent: u32, field: u32) -> Option<usize> {
    columns.iter().position(|column| column.field == field && column.parent == parent)
}

impl Column {
    fn arrow_field(&self) -> Field {
        Field::new(self.name, self.kind.data_type(), false)
    }
}

impl Kind {
    /// Returns the columns of the entries of a map, or of the messages of a list.
    pub(super) fn children(self) -> &'static [Column] {
        match self {
            Kind::Attributes => &ENTRY,
            Kind::SharedAttributes => &SHARED_ENTRY,
            Kind::Messages(columns) => columns,
            _ => &[],
        }
    }

    fn data_type(self) -> DataType {
        let dictionary = |values| DataType::Dictionary(Box::new(DataType::UInt32), Box::new(values));
        let child = |name| {
            let fields = self.children().iter().map(Column::arrow_field).collect();
            Arc::new(Field::new(name, DataType::Struct(fields), false))
        };
        match self {
            Kind::Start | Kind::Time => DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into())),
            Kind::After => DataType::UInt64,
            Kind::Level | Kind::Flags => DataType::UInt8,
            Kind::Id | Kind::Text | Kind::Value => DataType::Utf8,
            Kind::Name(_) | Kind::Label => dictionary(DataType::Utf8),
            Kind::Attributes | Kind::SharedAttributes => DataType::Map(child("key_value"), false),
            Kind::Messages(_) => DataType::List(child("element")),
            Kind::Bytes => DataType::Binary,
            Kind::SharedBytes => dictionary(DataType::Binary),
        }
    }
}
