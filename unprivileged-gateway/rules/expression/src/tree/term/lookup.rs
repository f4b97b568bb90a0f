//! Finds the value that a name has in a search.
//!
//! It is the value that the name has in a rule. If there is none, it is the field of that name in the text of a line,
//! or the attribute of the last event of a span that has one.

use crate::record::name::{Meaning, is_other_spelling};
use crate::{Draft, Fault, Field, Level, Map, Name, Reads, Value};
use logs::loki::extracted::{LineParser, label_name};
use model::proto::otlp::span_event;
use model::signal::Signal;

#[derive(Clone, Debug)]
pub struct Lookup {
    pub(crate) key: Box<str>,
    pub(crate) name: Name,
    signal: Signal,
    /// Whether the content of a record may supply the value. It never does for what only the gateway knows.
    pub(crate) reads_content: bool,
    /// The parsers of a query in LogQL. They replace the search for a field in any format.
    parsers: Option<Box<[LineParser]>>,
}

impl Lookup {
    pub fn new(key: &str, signal: Signal) -> Lookup {
        let name = Name::new(key, signal).unwrap_or_else(|| Name::attribute(key, signal));
        let reads_content = name.keys().next().is_some() && matches!(signal, Signal::Logs | Signal::Traces);
        let key = key.strip_prefix(crate::ATTRIBUTE_PREFIX).unwrap_or(key).into();
        Lookup { key, name, signal, reads_content, parsers: None }
    }

    /// Returns the lookup of a label filter of LogQL that follows these parsers.
    pub(crate) fn in_loki(key: &str, parsers: &[LineParser]) -> Lookup {
        let name = Name::in_loki(key);
        let key = label_name(name.text()).into();
        Lookup { key, name, signal: Signal::Logs, reads_content: !parsers.is_empty(), parsers: Some(parsers.into()) }
    }

    /// Returns the lookup for the choice of a tenant, which the text of a record must not influence.
    pub(crate) fn preferring_source(self) -> Lookup {
        Lookup { name: self.name.preferring_source(), reads_content: false, ..self }
    }

    /// Returns the lookup that reads only labels and attributes.
    pub(crate) fn without_content(self) -> Lookup {
        Lookup { reads_content: false, ..self }
    }

    /// Returns the lookup of the service, the status or the kind, which an attribute with that name would hide.
    pub(crate) fn without_attribute(&self) -> Option<Lookup> {
        let is_hidden = matches!(self.name.meaning, Some(Meaning::Service | Meaning::Status | Meaning::Kind));
        is_hidden.then(|| Lookup { name: self.name.clone().without_attribute(), reads_content: false, ..self.clone() })
    }

    pub(crate) fn meaning(&self) -> Option<Meaning> {
        self.name.meaning
    }

    /// Returns nil if the record has no such field.
    pub fn get<'a>(&self, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        let value = self.name.get(draft);
        if !value.as_ref().is_ok_and(|value| value.is_blank()) || !self.reads_content {
            return value;
        }

        if let Some(parsers) = &self.parsers {
            return self.extracted(parsers, draft);
        }

        let found = if self.signal == Signal::Logs { self.in_line(draft)? } else { self.in_events(draft)? };
        found.map_or(value, Ok)
    }

    fn extracted<'a>(&self, parsers: &[LineParser], draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        let mut key = &*self.key;
        if let Some(hidden) = self.name.hidden_metadata()
            && !Name::in_loki(hidden).get(draft)?.is_blank()
        {
            key = hidden;
        }

        let line = draft.get(Field::Body)?.to_text(draft.arena)?;
        match parsers.iter().find_map(|parser| parser.label(line, key)) {
            Some(value) => draft.arena.copy(&value).map(Value::Text),
            None => Ok(Value::Nil),
        }
    }

    fn in_line<'a>(&self, draft: &Draft<'a>) -> Result<Option<Value<'a>>, Fault> {
        let text = draft.get(Field::Body)?.to_text(draft.arena)?;
        let mut found = None;
        logs::parse::visit_fields(text, &mut |path, value| {
            if found.is_none() && is_other_spelling(path, self.key.as_bytes()) && !value.is_null() {
                found = Some(value);
            }
        });
        let Some(value) = found else { return Ok(None) };
        let start = (value.raw().as_ptr() as usize).wrapping_sub(text.as_ptr() as usize);
        let is_bare = text.get(..start).is_some_and(|before| before.ends_with(b"="));
        let value = value.text();
        let value = if is_bare { without_punctuation(&value) } else { &value };
        Ok(Some(Value::Text(draft.arena.copy(value)?)))
    }

    fn in_events<'a>(&self, draft: &Draft<'a>) -> Result<Option<Value<'a>>, Fault> {
        let Value::Messages(events) = draft.get(Field::Events)? else { return Ok(None) };
        let mut found = None;
        for event in events.iter() {
            found = Map::Encoded(event, span_event::ATTRIBUTES).get(self.key.as_bytes(), draft.arena)?.or(found);
        }
        Ok(found)
    }

    pub(crate) fn add_reads(&self, reads: &mut Reads) {
        reads.add_name(&self.name);
        if self.reads_content {
            reads.level = reads.level.max(Level::of_records(self.signal));
        }
    }
}

/// Removes what ends a clause from a value within a sentence, as in `Order(id=7, customer=globex).`
pub(super) fn without_punctuation(mut value: &[u8]) -> &[u8] {
    while let [rest @ .., last] = value
        && !rest.is_empty()
        && match last {
            b',' | b';' | b'.' => true,
            b')' => !rest.contains(&b'('),
            b']' => !rest.contains(&b'['),
            _ => false,
        }
    {
        value = rest;
    }
    value
}
