//! Defines which texts of a record a word is searched in.
//!
//! They are the text and the values of the attributes of a log record; the name, the service, the status message, the
//! attributes and the events of a span; and the name and the label values of a metric or a profile.

use crate::{Arena, Fault, Field, Map, Record, Value};
use model::edit::last;
use model::proto::otlp::span_event;
use model::signal::Signal;

/// Returns true for the text that is searched for, which ends the visit.
pub type TextVisitor<'t> = &'t mut dyn FnMut(&[u8]) -> bool;

/// Whether any text of a record passes the test. This is what [`Record::any_text`] does by default.
pub fn any_text<R: Record + ?Sized>(
    record: &R,
    signal: Signal,
    arena: &Arena,
    test: TextVisitor<'_>,
) -> Result<bool, Fault> {
    let fields: &[Field] = match signal {
        Signal::Logs => &[Field::Body, Field::LogAttributes, Field::LogEventName],
        Signal::Traces => {
            &[Field::SpanName, Field::Service, Field::StatusMessage, Field::SpanAttributes, Field::Events]
        }
        Signal::Metrics => &[Field::MetricName, Field::PointAttributes],
        Signal::Profiles => &[Field::ResourceAttributes],
    };
    for field in fields {
        let is_found = match record.field(*field, arena)? {
            Value::Map(map) if *field != Field::Body => in_attributes(map, signal, arena, test)?,
            Value::Messages(events) => in_events(events.iter(), arena, test)?,
            value if *field == Field::Body => test(&logs::ansi::strip(value.to_text(arena)?)),
            value => in_value(value, arena, test)?,
        };
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}

fn in_value<'a>(value: Value<'a>, arena: &'a Arena, test: TextVisitor<'_>) -> Result<bool, Fault> {
    Ok(match value {
        Value::Int(number) => test(itoa::Buffer::new().format(number).as_bytes()),
        _ => !value.is_blank() && test(value.to_text(arena)?),
    })
}

/// The keys of a span's attributes count too, because they often say what happened, as `exception.type` does.
fn in_attributes<'a>(map: Map<'a>, signal: Signal, arena: &'a Arena, test: TextVisitor<'_>) -> Result<bool, Fault> {
    for (key, value) in map.pairs(arena)? {
        if in_value(*value, arena, test)? || signal == Signal::Traces && test(key) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn in_events<'a>(
    events: impl Iterator<Item = &'a [u8]>,
    arena: &'a Arena,
    test: TextVisitor<'_>,
) -> Result<bool, Fault> {
    for event in events {
        let attributes = Map::Encoded(event, span_event::ATTRIBUTES);
        if test(last(event, span_event::NAME)) || in_attributes(attributes, Signal::Traces, arena, test)? {
            return Ok(true);
        }
    }
    Ok(false)
}
