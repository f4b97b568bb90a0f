//! Keeps a rule from dropping lines that `multiline: auto` may have joined to a record by mistake.
//!
//! When a rule would drop a joined record, the record is split into parts whose lines certainly belong together, such
//! as a stack trace. The first part is dropped if the rule matches the record's message ([`own_text`]), and a later
//! part if the rule matches each of its lines. The other parts are spared.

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
    let has_several_lines = memchr::memchr(b'\n', text).is_some();
    if !has_several_lines {
        return None;
    }

    // After a colon, free text is the rest of the message, so a part without a level has that of the record.
    let is_announced = own_text(text).trim_ascii_end().ends_with(b":");
    let default_level = if is_announced { None } else { Some(NO_LEVEL) };

    let mut spared: Option<Spared> = None;
    for range in certain_parts(text) {
        let is_first = range.start == 0;
        let part = &text[range];
        let level = if is_first { None } else { level::detect(part).or(default_level) };
        let drops = |line| drops(&Line { record, line, level });
        let is_dropped = if is_first { drops(own_text(part)) } else { part.split(|byte| *byte == b'\n').all(drops) };
        if is_dropped {
            continue;
        }
        match &mut spared {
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
