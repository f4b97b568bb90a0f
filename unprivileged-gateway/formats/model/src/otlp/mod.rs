//! Validates an OTLP request without decoding it.
//!
//! [`check`] walks the bytes using the tables of `schema`, and accepts the same input as prost's decoder for the
//! `opentelemetry-proto` types. It checks wire types of known fields, UTF-8, lengths, varints, groups and the nesting
//! limit.
//!
//! prost allows 100 message levels, which gives the documented limit of 32 nested maps or 48 nested lists in a log
//! body. No other limit is applied, so that no valid request is rejected.

mod merge;
mod repair;
pub mod schema;
mod shape;
mod times;
mod to_json;

pub use merge::{merged_attribute, merged_log_record, merged_resource, merged_scope, merged_value};
pub use repair::{Repair, repaired};
pub use shape::{FieldLimit, Shape, occurrences, put_field};
pub use times::{
    AHEAD_NS_MAX, EARLIEST_NS, ORIGINAL_TIME, has_impossible_times, is_possible_time, unit_of_time, with_possible_times,
};
pub use to_json::resource_group_to_json;

use crate::Malformed;
use crate::any_value::plain_attribute;
use crate::proto::otlp::{any_value, log_record};
use crate::wire::{self, FIXED32, FIXED64, LEN, NESTING_MAX, VARINT, WireError, is_text};
use schema::{
    ANY_VALUE, FieldType, KEY_VALUE, LOG_RECORD, LOGS_REQUEST, METRICS_REQUEST, MessageSchema, TRACES_REQUEST,
};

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
    pub(crate) fn shape(self) -> &'static MessageSchema {
        match self {
            RequestKind::Logs => &LOGS_REQUEST,
            RequestKind::Traces => &TRACES_REQUEST,
            RequestKind::Metrics => &METRICS_REQUEST,
        }
    }
}

fn check_message(schema: &'static MessageSchema, bytes: &[u8], levels: u32) -> Result<Counts, Malformed> {
    let mut validator =
        Validator { failed_at: None, odd_ids: false, present_ids: 0, earliest_minus_one: u64::MAX, latest: 0 };
    match validator.message(bytes, schema, levels) {
        Ok(items) => {
            let times = (validator.earliest_minus_one.wrapping_add(1), validator.latest);
            Ok(Counts { items, odd_ids: validator.odd_ids, times })
        }
        Err(error) => {
            let start = bytes.as_ptr() as usize;
            let (part, address) = validator.failed_at.unwrap_or((schema.name, start));
            Err(Malformed { part, what: error.text(), at: address.saturating_sub(start) })
        }
    }
}

/// The state of one pass over a message and the messages inside it.
struct Validator {
    /// The name of the innermost message that failed, and the address of its first unread byte.
    failed_at: Option<(&'static str, usize)>,
    odd_ids: bool,
    /// Bit n is set if field n of the current span holds a non-zero ID.
    present_ids: u32,
    /// The earliest time minus one. A missing time is 0, which wraps around and so is never the earliest.
    earliest_minus_one: u64,
    latest: u64,
}

impl Validator {
    /// Validates one message, and returns the number of its items. `levels` is the remaining nesting depth, which prost
    /// calls `recurse_count`. Only messages and unknown fields use a level.
    fn message(&mut self, mut input: &[u8], schema: &'static MessageSchema, levels: u32) -> Result<u32, WireError> {
        let mut items = u32::from(schema.item);
        let mut current_variant = 0;
        if schema.ids > 0 {
            self.present_ids = 0;
        }

        while !input.is_empty() {
            match self.field(&mut input, schema, levels) {
                Ok((_, 0)) => {}
                // A oneof keeps the last variant: the count of an earlier one is discarded.
                Ok((number, count)) if schema.oneof && number != current_variant => {
                    current_variant = number;
                    items = count;
                }
                Ok((_, count)) => items = items.saturating_add(count),
                Err(error) => {
                    self.failed_at.get_or_insert((schema.name, input.as_ptr() as usize));
                    return Err(error);
                }
            }
        }

        if schema.ids > 0 {
            self.odd_ids |= self.present_ids & schema.ids != schema.ids;
        }
        Ok(items)
    }

    /// Validates the next field, and returns its number and the number of items in it.
    #[inline(always)]
    fn field(
        &mut self,
        input: &mut &[u8],
        schema: &'static MessageSchema,
        levels: u32,
    ) -> Result<(u32, u32), WireError> {
        let (number, wire_type) = wire::key(input)?;
        let mut items = 0;

        match (schema.fields.get(number as usize).unwrap_or(&FieldType::Unknown), wire_type) {
            (FieldType::Message(inner), LEN) => {
                if levels == 0 {
                    return Err(WireError::Depth);
                }

                let start = *input;
                let content = wire::bytes(input)?;
                if std::ptr::eq(*inner, &LOG_RECORD) && levels >= 3 && self.plain_log_record(content).is_some() {
                    items = 1;
                } else if levels < 2 || !is_plain(content, inner) {
                    items = self.message(content, inner, levels - 1).inspect_err(|_| *input = start)?;
                } else if std::ptr::eq(*inner, &KEY_VALUE) && number <= 15 {
                    skip_plain_attributes(input, wire::len_key(number));
                }
            }
            (FieldType::Text, LEN) => {
                if !is_text(wire::bytes(input)?) {
                    return Err(WireError::Text);
                }
            }
            (FieldType::Bytes, LEN) => drop(wire::bytes(input)?),
            (FieldType::Id(length), LEN) => {
                let id = wire::bytes(input)?;
                self.odd_ids |= !id.is_empty() && id.len() != usize::from(*length);
                if schema.ids > 0 && id.iter().any(|byte| *byte != 0) {
                    self.present_ids |= 1 << number;
                }
            }
            (FieldType::Varint | FieldType::Varints, VARINT) => drop(wire::varint(input)?),
            (FieldType::Fixed64 | FieldType::Fixed64s, FIXED64) => drop(wire::fixed64(input)?),
            (FieldType::Time, FIXED64) => self.record_time(wire::fixed64(input)?),
            (FieldType::Fixed32, FIXED32) => drop(wire::fixed32(input)?),
            (FieldType::Varints, LEN) => {
                let mut packed = wire::bytes(input)?;
                while !packed.is_empty() {
                    wire::varint(&mut packed)?;
                }
            }
            (FieldType::Fixed64s, LEN) => {
                if !wire::bytes(input)?.len().is_multiple_of(8) {
                    return Err(WireError::Short);
                }
            }
            (FieldType::Unknown, _) => wire::on_copy(input, |input| wire::skip(input, number, wire_type, levels))?,
            _ => return Err(WireError::Type),
        }
        Ok((number, items))
    }

    /// Validates a log record with the usual fields and plain values, without the tables. Returns `None` for any other
    /// record, which is then validated with the tables. Recording its times a second time does no harm.
    #[inline]
    fn plain_log_record(&mut self, mut record: &[u8]) -> Option<()> {
        while let Some((&key, rest)) = record.split_first() {
            record = rest;
            let input = &mut record;
            let is_valid = match (u32::from(key >> 3), key & 7) {
                (log_record::TIME_UNIX_NANO | log_record::OBSERVED_TIME_UNIX_NANO, FIXED64) => {
                    wire::fixed64(input).map(|time| self.record_time(time)).is_ok()
                }
                (log_record::SEVERITY_NUMBER | log_record::DROPPED_ATTRIBUTES_COUNT, VARINT) => {
                    wire::varint(input).is_ok()
                }
                (log_record::SEVERITY_TEXT | log_record::EVENT_NAME, LEN) => is_text(wire::bytes(input).ok()?),
                (log_record::BODY, LEN) => is_plain(wire::bytes(input).ok()?, &ANY_VALUE),
                (log_record::ATTRIBUTES, LEN) => is_plain(wire::bytes(input).ok()?, &KEY_VALUE),
                (log_record::FLAGS, FIXED32) => wire::fixed32(input).is_ok(),
                (log_record::TRACE_ID, LEN) => matches!(wire::bytes(input).ok()?.len(), 0 | 16),
                (log_record::SPAN_ID, LEN) => matches!(wire::bytes(input).ok()?.len(), 0 | 8),
                _ => false,
            };
            if !is_valid {
                return None;
            }
        }
        Some(())
    }

    #[inline(always)]
    fn record_time(&mut self, time: u64) {
        self.earliest_minus_one = self.earliest_minus_one.min(time.wrapping_sub(1));
        self.latest = self.latest.max(time);
    }
}

/// Skips the valid scalar attributes that come next. Attributes follow each other, so this saves most table lookups.
#[inline(always)]
fn skip_plain_attributes(input: &mut &[u8], key: u8) {
    while let Some((attribute, rest)) = wire::split_field(input, key)
        && is_plain(attribute, &KEY_VALUE)
    {
        *input = rest;
    }
}

/// Whether this is a valid scalar attribute or value in the usual encoding, which needs no table lookup.
#[inline(always)]
fn is_plain(message: &[u8], schema: &MessageSchema) -> bool {
    if std::ptr::eq(schema, &KEY_VALUE) {
        return plain_attribute(message).is_some_and(|(key, value)| is_text(key) && is_plain_value(value));
    }
    std::ptr::eq(schema, &ANY_VALUE) && is_plain_value(message)
}

#[inline(always)]
fn is_plain_value(any: &[u8]) -> bool {
    // This is a `match` because the compiler does not inline `map_or_else` here.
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
