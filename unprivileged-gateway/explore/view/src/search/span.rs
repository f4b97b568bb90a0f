//! Presents an encoded span to a search.

use crate::span::{REQUEST_FIELD, STATEMENT_FIELD, SpanHead, SpanResource, statement};
use expression::{Arena, Fault, Field, Layer, Messages, Name, Record, Value};
use model::proto::otlp::{span, span_event};

pub(crate) struct SpanRecord<'a> {
    pub(crate) origin: &'a SpanResource,
    pub(crate) head: SpanHead<'a>,
}

impl Record for SpanRecord<'_> {
    fn field<'a>(&'a self, field: Field, _: &'a Arena) -> Result<Value<'a>, Fault> {
        let SpanRecord { origin, head } = self;
        Ok(match field {
            Field::Service => (&*origin.service).into(),
            Field::Source => origin.source.name.as_str().into(),
            Field::SenderTenant => origin.source.tenant.as_str().into(),
            Field::SpanName => Value::Text(head.name),
            Field::TraceId => Value::Id(&head.trace_id),
            Field::SpanId => Value::Id(&head.span_id),
            Field::SpanKind => Value::Int(head.kind.into()),
            Field::SpanStart => Value::Int(head.start as i64),
            Field::SpanEnd => Value::Int(head.end as i64),
            Field::StatusCode => Value::Int(head.status.into()),
            Field::StatusMessage => Value::Text(head.status_message),
            Field::SpanAttributes => Value::Map(head.attributes()),
            Field::Events => Value::Messages(Messages {
                parent: head.encoded,
                number: span::EVENTS as u16,
                attributes: span_event::ATTRIBUTES as u16,
            }),
            _ => field.unset(),
        })
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        let map = match layer {
            Layer::Source => self.origin.attributes(),
            Layer::Own => self.head.attributes(),
            Layer::Parsed if name.has_key(REQUEST_FIELD.as_bytes()) => {
                return Ok(self.head.is_request().then_some(Value::Text(self.head.name)));
            }
            Layer::Parsed if name.has_key(STATEMENT_FIELD.as_bytes()) => {
                return statement::id_of(&self.head).map(|id| arena.copy(id.as_bytes()).map(Value::Text)).transpose();
            }
            Layer::Parsed => return Ok(None),
        };
        name.keys().find_map(|key| map.get(key.as_bytes(), arena).transpose()).transpose()
    }

    fn prefers_own(&self) -> bool {
        true
    }
}
