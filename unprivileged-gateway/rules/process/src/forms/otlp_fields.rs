//! Knows where each field lies in OTLP's messages, and reads and writes it there.

use expression::{Arena, Fault, Field, List, Map, Messages, Value};
use model::edit::all;
use model::proto::otlp::{
    buckets, data_point, exemplar, exponential_histogram_data_point as exponential, histogram_data_point,
    instrumentation_scope, log_record, metric, number_data_point, resource, span, span_event, span_link, status, sum,
    summary_data_point,
};
use model::wire::{self, FIXED32, FIXED64, Fields, VARINT, copy_fields, put_bytes, put_varint, zigzag};

/// The values of `metric.type` are the positions in this list.
pub(super) const METRIC_TYPES: [u32; 6] =
    [0, metric::GAUGE, metric::SUM, metric::HISTOGRAM, metric::EXPONENTIAL_HISTOGRAM, metric::SUMMARY];
/// Protobuf has no field 0, so that number can stand for "none".
const NO_PARENT: u32 = 0;
const NO_ATTRIBUTES: u32 = 0;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Text,
    Id,
    Any,
    Pairs,
    /// Messages whose attributes have this number.
    Messages(u32),
    Bool,
    Varint,
    Zigzag,
    Fixed32,
    Fixed64,
    Double,
    /// A list of numbers, which is packed or not.
    Varints,
    Fixed64s,
    Doubles,
}

#[derive(Clone, Copy)]
pub(super) struct Place {
    /// The field number of the nested message that holds the field, such as a span's status, or [`NO_PARENT`].
    parent: u32,
    number: u32,
    encoding: Encoding,
}

/// Returns where a field is encoded, or `None` if the message has no such field. `data` is the metric's type, as the
/// number of the field that has its points, such as `metric::SUM`.
#[inline]
pub(super) fn place(field: Field, data: u32) -> Option<Place> {
    use Encoding::{Any, Bool, Double, Doubles, Fixed32, Fixed64, Fixed64s, Id, Pairs, Text, Varint, Varints, Zigzag};
    use metric::{EXPONENTIAL_HISTOGRAM as EXPONENTIAL, GAUGE, HISTOGRAM, SUM, SUMMARY};
    let at = |number, encoding| Some(Place { parent: NO_PARENT, number, encoding });
    let within = |parent, number, encoding| Some(Place { parent, number, encoding });
    let exemplars = Encoding::Messages(exemplar::FILTERED_ATTRIBUTES);
    match (field, data) {
        (Field::ResourceAttributes, _) => at(resource::ATTRIBUTES, Pairs),
        (Field::ResourceDroppedAttributes, _) => at(resource::DROPPED_ATTRIBUTES_COUNT, Varint),
        (Field::ScopeName, _) => at(instrumentation_scope::NAME, Text),
        (Field::ScopeVersion, _) => at(instrumentation_scope::VERSION, Text),
        (Field::ScopeAttributes, _) => at(instrumentation_scope::ATTRIBUTES, Pairs),
        (Field::ScopeDroppedAttributes, _) => at(instrumentation_scope::DROPPED_ATTRIBUTES_COUNT, Varint),
        (Field::Body, _) => at(log_record::BODY, Any),
        (Field::LogAttributes, _) => at(log_record::ATTRIBUTES, Pairs),
        (Field::LogTime, _) => at(log_record::TIME_UNIX_NANO, Fixed64),
        (Field::ObservedTime, _) => at(log_record::OBSERVED_TIME_UNIX_NANO, Fixed64),
        (Field::SeverityNumber, _) => at(log_record::SEVERITY_NUMBER, Varint),
        (Field::SeverityText, _) => at(log_record::SEVERITY_TEXT, Text),
        (Field::LogTraceId, _) => at(log_record::TRACE_ID, Id),
        (Field::LogSpanId, _) => at(log_record::SPAN_ID, Id),
        (Field::LogEventName, _) => at(log_record::EVENT_NAME, Text),
        (Field::LogFlags, _) => at(log_record::FLAGS, Fixed32),
        (Field::LogDroppedAttributes, _) => at(log_record::DROPPED_ATTRIBUTES_COUNT, Varint),
        (Field::SpanName, _) => at(span::NAME, Text),
        (Field::SpanAttributes, _) => at(span::ATTRIBUTES, Pairs),
        (Field::TraceId, _) => at(span::TRACE_ID, Id),
        (Field::SpanId, _) => at(span::SPAN_ID, Id),
        (Field::ParentSpanId, _) => at(span::PARENT_SPAN_ID, Id),
        (Field::TraceState, _) => at(span::TRACE_STATE, Text),
        (Field::SpanKind, _) => at(span::KIND, Varint),
        (Field::SpanStart, _) => at(span::START_TIME_UNIX_NANO, Fixed64),
        (Field::SpanEnd, _) => at(span::END_TIME_UNIX_NANO, Fixed64),
        (Field::StatusCode, _) => within(span::STATUS, status::CODE, Varint),
        (Field::StatusMessage, _) => within(span::STATUS, status::MESSAGE, Text),
        (Field::Events, _) => at(span::EVENTS, Encoding::Messages(span_event::ATTRIBUTES)),
        (Field::Links, _) => at(span::LINKS, Encoding::Messages(span_link::ATTRIBUTES)),
        (Field::SpanFlags, _) => at(span::FLAGS, Fixed32),
        (Field::SpanDroppedAttributes, _) => at(span::DROPPED_ATTRIBUTES_COUNT, Varint),
        (Field::DroppedEvents, _) => at(span::DROPPED_EVENTS_COUNT, Varint),
        (Field::DroppedLinks, _) => at(span::DROPPED_LINKS_COUNT, Varint),
        (Field::EventName, _) => at(span_event::NAME, Text),
        (Field::EventAttributes, _) => at(span_event::ATTRIBUTES, Pairs),
        (Field::EventTime, _) => at(span_event::TIME_UNIX_NANO, Fixed64),
        (Field::EventDroppedAttributes, _) => at(span_event::DROPPED_ATTRIBUTES_COUNT, Varint),
        (Field::MetricName, _) => at(metric::NAME, Text),
        (Field::Description, _) => at(metric::DESCRIPTION, Text),
        (Field::Unit, _) => at(metric::UNIT, Text),
        (Field::Metadata, _) => at(metric::METADATA, Pairs),
        (Field::Temporality, SUM | HISTOGRAM | EXPONENTIAL) => within(data, sum::AGGREGATION_TEMPORALITY, Varint),
        (Field::IsMonotonic, SUM) => within(data, sum::IS_MONOTONIC, Bool),
        (Field::Points, _) => within(data, sum::DATA_POINTS, Encoding::Messages(super::point_attributes(data)?)),
        (Field::PointAttributes, _) => at(super::point_attributes(data)?, Pairs),
        (Field::PointStart, _) => at(data_point::START_TIME_UNIX_NANO, Fixed64),
        (Field::PointTime, _) => at(data_point::TIME_UNIX_NANO, Fixed64),
        (Field::ValueDouble, GAUGE | SUM) => at(number_data_point::AS_DOUBLE, Double),
        (Field::ValueInt, GAUGE | SUM) => at(number_data_point::AS_INT, Fixed64),
        (Field::PointFlags, GAUGE | SUM | SUMMARY) => at(number_data_point::FLAGS, Varint),
        (Field::PointFlags, HISTOGRAM | EXPONENTIAL) => at(histogram_data_point::FLAGS, Varint),
        (Field::Exemplars, GAUGE | SUM) => at(number_data_point::EXEMPLARS, exemplars),
        (Field::Exemplars, HISTOGRAM) => at(histogram_data_point::EXEMPLARS, exemplars),
        (Field::Exemplars, EXPONENTIAL) => at(exponential::EXEMPLARS, exemplars),
        (Field::Count, HISTOGRAM | EXPONENTIAL | SUMMARY) => at(histogram_data_point::COUNT, Fixed64),
        (Field::Sum, HISTOGRAM | EXPONENTIAL | SUMMARY) => at(histogram_data_point::SUM, Double),
        (Field::BucketCounts, HISTOGRAM) => at(histogram_data_point::BUCKET_COUNTS, Fixed64s),
        (Field::ExplicitBounds, HISTOGRAM) => at(histogram_data_point::EXPLICIT_BOUNDS, Doubles),
        (Field::Scale, EXPONENTIAL) => at(exponential::SCALE, Zigzag),
        (Field::ZeroCount, EXPONENTIAL) => at(exponential::ZERO_COUNT, Fixed64),
        (Field::PositiveOffset, EXPONENTIAL) => within(exponential::POSITIVE, buckets::OFFSET, Zigzag),
        (Field::PositiveCounts, EXPONENTIAL) => within(exponential::POSITIVE, buckets::BUCKET_COUNTS, Varints),
        (Field::NegativeOffset, EXPONENTIAL) => within(exponential::NEGATIVE, buckets::OFFSET, Zigzag),
        (Field::NegativeCounts, EXPONENTIAL) => within(exponential::NEGATIVE, buckets::BUCKET_COUNTS, Varints),
        (Field::Quantiles, SUMMARY) => at(summary_data_point::QUANTILE_VALUES, Encoding::Messages(NO_ATTRIBUTES)),
        _ => None,
    }
}

/// Returns a message that may occur several times, which protobuf merges.
#[inline]
fn merged<'a>(message: &'a [u8], number: u32, arena: &'a Arena) -> Result<&'a [u8], Fault> {
    let mut parts = all(message, number);
    match (parts.next(), parts.next()) {
        (only, None) => Ok(only.unwrap_or_default()),
        _ => arena.copy(&all(message, number).collect::<Vec<_>>().concat()),
    }
}

impl Place {
    /// Returns the field number of the messages that it holds, and that of their attributes.
    pub(super) fn messages(self) -> Option<(u32, u32)> {
        if let Encoding::Messages(attributes) = self.encoding { Some((self.number, attributes)) } else { None }
    }

    #[inline]
    pub(super) fn read<'a>(self, field: Field, message: &'a [u8], arena: &'a Arena) -> Result<Value<'a>, Fault> {
        let Place { parent, number, encoding } = self;
        let message = if parent == NO_PARENT { message } else { merged(message, parent, arena)? };
        let found = || Fields(message).readable().filter(move |(found, _)| *found == number).map(|(_, value)| value);
        Ok(match encoding {
            Encoding::Any => Value::decode(merged(message, number, arena)?, arena)?,
            Encoding::Pairs => Value::Map(Map::Encoded(message, number)),
            Encoding::Messages(attributes) => {
                Value::Messages(Messages { parent: message, number: number as u16, attributes: attributes as u16 })
            }
            Encoding::Varints | Encoding::Fixed64s | Encoding::Doubles => {
                Value::List(List::Items(arena.collect(found().flat_map(|value| self.decode_numbers(value)).map(Ok))?))
            }
            _ => match (found().last(), encoding) {
                (Some(wire::Value::Bytes(text)), Encoding::Text) => Value::Text(text),
                (Some(wire::Value::Bytes(id)), Encoding::Id) if id.len() == field.id_bytes() => Value::Id(id),
                (Some(wire::Value::Varint(bits) | wire::Value::Fixed64(bits)), _) => self.decode_number(bits),
                (Some(wire::Value::Fixed32(bits)), _) => self.decode_number(bits.into()),
                _ => field.unset(),
            },
        })
    }

    fn decode_number(self, bits: u64) -> Value<'static> {
        match self.encoding {
            Encoding::Bool => Value::Bool(bits != 0),
            Encoding::Zigzag => Value::Int((bits >> 1) as i64 ^ -((bits & 1) as i64)),
            Encoding::Double | Encoding::Doubles => Value::Double(f64::from_bits(bits)),
            _ => Value::Int(bits as i64),
        }
    }

    /// Returns the numbers in one occurrence of a repeated field.
    fn decode_numbers<'a>(self, value: wire::Value<'a>) -> impl Iterator<Item = Value<'a>> {
        let (single, mut packed) = match value {
            wire::Value::Bytes(packed) => (None, packed),
            wire::Value::Varint(bits) | wire::Value::Fixed64(bits) => (Some(bits), &[][..]),
            _ => (None, &[][..]),
        };
        let read = if self.encoding == Encoding::Varints { wire::varint } else { wire::fixed64 };
        single
            .into_iter()
            .chain(std::iter::from_fn(move || read(&mut packed).ok()))
            .map(move |bits| self.decode_number(bits))
    }

    /// Returns the bits with which a number is written in this encoding.
    fn number_bits(self, value: Value<'_>) -> u64 {
        match value {
            Value::Bool(value) => u64::from(value),
            // All fields with these two encodings have 32 bits in OTLP.
            Value::Int(value) if self.encoding == Encoding::Zigzag => zigzag((value as i32).into()),
            Value::Int(value) if self.encoding == Encoding::Varint => (value as i32) as u64,
            Value::Int(value) => value as u64,
            Value::Double(value) => value.to_bits(),
            _ => 0,
        }
    }

    fn put_key(self, wire_type: u8, out: &mut Vec<u8>) {
        put_varint(out, u64::from(self.number << 3) | u64::from(wire_type));
    }

    /// Appends the field. It omits an unset value and any list of messages, so changing such a list clears it.
    fn write<'a>(self, value: Value<'a>, arena: &'a Arena, out: &mut Vec<u8>) -> Result<(), Fault> {
        let Place { number, encoding, .. } = self;
        match (encoding, value) {
            (_, Value::Nil) | (Encoding::Messages(_), _) | (Encoding::Text, Value::Text([])) => {}
            (Encoding::Id, Value::Id(id)) if id.iter().all(|byte| *byte == 0) => {}
            (Encoding::Any, _) => value.encode_as(number, out),
            (Encoding::Pairs, Value::Map(map)) => map.encode_as(number, out),
            (_, Value::Text(text)) => put_bytes(out, number, String::from_utf8_lossy(text).as_bytes()),
            (_, Value::Id(id)) => put_bytes(out, number, id),
            (_, Value::List(list)) => {
                let mut packed = Vec::new();
                for item in list.items(arena)? {
                    if encoding == Encoding::Varints {
                        put_varint(&mut packed, self.number_bits(*item))
                    } else {
                        packed.extend(self.number_bits(*item).to_le_bytes())
                    }
                }
                put_bytes(out, number, &packed);
            }
            (Encoding::Fixed32, _) => {
                self.put_key(FIXED32, out);
                out.extend((self.number_bits(value) as u32).to_le_bytes());
            }
            (Encoding::Fixed64 | Encoding::Double, _) => {
                self.put_key(FIXED64, out);
                out.extend(self.number_bits(value).to_le_bytes());
            }
            _ => {
                self.put_key(VARINT, out);
                put_varint(out, self.number_bits(value));
            }
        }
        Ok(())
    }
}

/// A set of protobuf field numbers below 64, with one bit for each.
#[derive(Default)]
struct FieldNumbers(u64);

impl FieldNumbers {
    fn insert(&mut self, number: u32) {
        self.0 |= 1 << number;
    }

    fn contains(&self, number: u32) -> bool {
        number < u64::BITS && self.0 & (1 << number) != 0
    }

    fn pop_lowest(&mut self) -> Option<u32> {
        if self.0 == 0 {
            return None;
        }
        let lowest = self.0.trailing_zeros();
        self.0 &= !(1 << lowest);
        Some(lowest)
    }
}

/// The fields of a message that changes affect.
#[derive(Default)]
struct Affected {
    /// These are written anew instead of being copied.
    replaced: FieldNumbers,
    /// The nested messages among them.
    parents: FieldNumbers,
}

impl Affected {
    fn add(&mut self, field: Field, place: Place) {
        if place.parent == NO_PARENT {
            self.replaced.insert(place.number);
        } else {
            self.replaced.insert(place.parent);
            self.parents.insert(place.parent);
        }
        // The two types of a value are a oneof, so each replaces the other.
        if matches!(field, Field::ValueDouble | Field::ValueInt) {
            self.replaced.insert(number_data_point::AS_DOUBLE);
            self.replaced.insert(number_data_point::AS_INT);
        }
    }
}

/// Returns a message with changes to the fields of its level. `data` is as for [`place`].
pub(crate) fn rewritten<'a>(
    message: &'a [u8],
    data: u32,
    changes: impl Iterator<Item = (Field, Value<'a>)> + Clone,
    arena: &'a Arena,
) -> Result<Vec<u8>, Fault> {
    for change in changes.clone() {
        if let (Field::MetricType, Value::Int(position)) = change {
            let type_change = TypeChange { from: data, to: METRIC_TYPES[position as usize] };
            return type_change.apply(message, changes, arena);
        }
    }

    let placed = with_places(changes, data);
    let mut affected = Affected::default();
    let mut out = rewrite_top_level(message, placed.clone(), &mut affected, arena)?;
    while let Some(parent) = affected.parents.pop_lowest() {
        let nested = rewrite_nested(merged(message, parent, arena)?, parent, placed.clone(), arena)?;
        put_bytes(&mut out, parent, &nested);
    }
    Ok(out)
}

/// The conversion of a gauge to a sum or back, which moves the points between these two field numbers of the metric.
struct TypeChange {
    from: u32,
    to: u32,
}

impl TypeChange {
    /// Returns the converted metric. The points move with the changes to the message that holds them, so there must be
    /// such a change. Both conversions make one, because they set or clear the temporality.
    fn apply<'a>(
        self,
        message: &'a [u8],
        changes: impl Iterator<Item = (Field, Value<'a>)> + Clone,
        arena: &'a Arena,
    ) -> Result<Vec<u8>, Fault> {
        // In both directions, the changes concern fields that only a sum has.
        let placed = with_places(changes, metric::SUM);
        let mut affected = Affected::default();
        affected.replaced.insert(self.from);
        let mut out = rewrite_top_level(message, placed.clone(), &mut affected, arena)?;
        if affected.parents.contains(metric::SUM) {
            let nested = rewrite_nested(merged(message, self.from, arena)?, metric::SUM, placed, arena)?;
            put_bytes(&mut out, self.to, &nested);
        }
        Ok(out)
    }
}

/// Adds its place to each change, and skips the changes that have none.
fn with_places<'a>(
    changes: impl Iterator<Item = (Field, Value<'a>)> + Clone,
    data: u32,
) -> impl Iterator<Item = (Field, Place, Value<'a>)> + Clone {
    changes.filter_map(move |(field, value)| Some((field, place(field, data)?, value)))
}

/// Adds the changes to `affected`, and returns the changed message without the affected nested messages.
fn rewrite_top_level<'a>(
    message: &[u8],
    placed: impl Iterator<Item = (Field, Place, Value<'a>)> + Clone,
    affected: &mut Affected,
    arena: &'a Arena,
) -> Result<Vec<u8>, Fault> {
    for (field, place, _) in placed.clone() {
        affected.add(field, place);
    }

    // Copy the unchanged fields, and append the changed ones.
    let mut out = Vec::with_capacity(message.len() + 64);
    copy_fields(&mut out, message, |number| !affected.replaced.contains(number));
    for (_, place, value) in placed.filter(|(_, place, _)| place.parent == NO_PARENT) {
        place.write(value, arena, &mut out)?;
    }
    Ok(out)
}

/// Returns a nested message with those changes whose place is within `parent`.
fn rewrite_nested<'a>(
    nested: &[u8],
    parent: u32,
    placed: impl Iterator<Item = (Field, Place, Value<'a>)> + Clone,
    arena: &'a Arena,
) -> Result<Vec<u8>, Fault> {
    let own = placed.filter(|(_, place, _)| place.parent == parent);
    let mut out = Vec::new();
    copy_fields(&mut out, nested, |number| own.clone().all(|(_, place, _)| place.number != number));
    for (_, place, value) in own {
        place.write(value, arena, &mut out)?;
    }
    Ok(out)
}
