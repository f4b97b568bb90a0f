//! Keeps a rule from deleting lines that only `multiline: auto` has tied to the text that the rule matches.
//!
//! When a rule would drop a joined record, it is asked again for each part of it that certainly belongs together. The
//! first part is dropped if the rule matches the record's own text, and a later one if it matches each of its lines.

use expression::{Arena, Fault, Field, Layer, Name, Record, Value};
use logs::level::{self, NO_LEVEL, severity_number};
use logs::multiline::{certain_parts, own_text};

/// The lines of a record that a rule does not drop.
pub(crate) struct Spared {
    pub(crate) text: Vec<u8>,
    /// Their own level, if the record's first line is gone.
    pub(crate) level: Option<&'static str>,
}

/// Returns `None` if the whole record is dropped. `drops` is the rule's condition.
pub(crate) fn spared(record: &dyn Record, text: &[u8], drops: impl Fn(&dyn Record) -> bool) -> Option<Spared> {
    memchr::memchr(b'\n', text)?;
    // After a colon, free text is the rest of the message.
    let is_announced = own_text(text).trim_ascii_end().ends_with(b":");
    let mut spared: Option<Spared> = None;
    for range in certain_parts(text) {
        let is_first = range.start == 0;
        let part = &text[range];
        let level = if is_first { None } else { level::detect(part).or((!is_announced).then_some(NO_LEVEL)) };
        let drops = |line| drops(&Line { record, line, level });
        let is_dropped = if is_first { drops(own_text(part)) } else { part.split(|byte| *byte == b'\n').all(drops) };
        match &mut spared {
            _ if is_dropped => {}
            Some(Spared { text, .. }) => text.extend([b"\n", part].concat()),
            None => spared = Some(Spared { text: part.to_vec(), level }),
        }
    }
    spared
}

/// One line of a record. With `level`, its part counts as a record of its own, without the other's parsed fields.
struct Line<'r> {
    record: &'r dyn Record,
    line: &'r [u8],
    level: Option<&'static str>,
}

impl Record for Line<'_> {
    fn field<'a>(&'a self, field: Field, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        Ok(match (field, self.level) {
            (Field::Body, _) => Value::Text(self.line),
            (Field::LogLevel, Some(level)) => level.into(),
            (Field::SeverityNumber, Some(NO_LEVEL)) => Value::Int(0),
            (Field::SeverityNumber, Some(level)) => Value::Int(severity_number(level) as i64),
            (Field::SeverityText, Some(level)) => Value::Text(arena.copy(level.to_ascii_uppercase().as_bytes())?),
            _ => self.record.field(field, arena)?,
        })
    }

    fn entry<'a>(&'a self, field: Field, key: &[u8], arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        self.record.entry(field, key, arena)
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        if matches!(layer, Layer::Parsed) && self.level.is_some() {
            return Ok(None);
        }
        self.record.attribute(name, layer, arena)
    }

    fn prefers_own(&self) -> bool {
        self.record.prefers_own()
    }
}
