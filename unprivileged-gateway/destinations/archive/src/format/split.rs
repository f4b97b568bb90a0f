//! Distributes the fields of a record over its columns, and notes its [`super::layout`].
//!
//! Invariant: [`super::join`] returns the same bytes for any input. What a column cannot hold exactly goes to the rest,
//! and the column then shows it as well as it can.

use super::layout::{self, BOOL, DOUBLE, Delimited, EMPTY, END, INT, LITERAL, STRING};
use super::schema::{self, Column, Kind};
use super::values::Values;
use model::any_value::{self, Any};
use model::proto::otlp::{self, key_value};
use model::wire::{Fields, Value, put_varint, varint_len};

/// A map shows at most this many attributes. The SDKs send 128 at most.
pub(super) const ENTRIES_MAX: usize = 512;
/// The JSON of a list or a map is cut soon after this size, because escapes can make it six times as large.
const JSON_BYTES_MAX: usize = 1 << 20;

/// The result of splitting one record, apart from its columns.
#[derive(Default)]
pub(super) struct Splitter {
    pub(super) layout: Vec<u8>,
    pub(super) rest: Vec<u8>,
    /// The value of the column [`Kind::Start`].
    start: u64,
    text: Vec<u8>,
}

/// The row that a message fills.
struct Row<'a> {
    columns: &'static [Column],
    values: &'a mut [Values],
    index: usize,
}

impl Splitter {
    /// Adds a row for a record with the time `start`.
    pub(super) fn record(&mut self, columns: &'static [Column], values: &mut [Values], start: u64, record: &[u8]) {
        self.layout.clear();
        self.rest.clear();
        self.start = start;

        let index = values[0].len();
        values[0].push_number(start);
        self.row(Row { columns, values, index }, record);
    }

    fn row(&mut self, mut row: Row<'_>, message: &[u8]) {
        self.message(&mut row, 0, message);
        for (values, column) in row.values.iter_mut().zip(row.columns) {
            values.end_row(column.kind, row.index);
        }
    }

    fn message(&mut self, row: &mut Row<'_>, parent: u32, message: &[u8]) {
        let mut fields = Fields(message);
        while !fields.0.is_empty() {
            let before = fields.0;
            let field = fields.next().and_then(Result::ok);
            // After an error, this is all that is left.
            let encoded = &before[..before.len() - fields.0.len()];

            let steps_before = self.layout.len();
            let has_short_key = encoded[0] < 0x80;
            if !(has_short_key && field.is_some_and(|field| self.field(row, parent, field, encoded.len()))) {
                self.layout.truncate(steps_before);
                self.literal(encoded);
            }
        }
        self.layout.push(END);
    }

    fn literal(&mut self, bytes: &[u8]) {
        self.layout.push(LITERAL);
        put_varint(&mut self.rest, bytes.len() as u64);
        self.rest.extend_from_slice(bytes);
    }

    /// Returns false if the field cannot be made from a column. It has then added nothing to the rest.
    #[inline]
    fn field(&mut self, row: &mut Row<'_>, parent: u32, (number, value): (u32, Value<'_>), bytes: usize) -> bool {
        self.layout.push(number as u8);
        if let Value::Bytes(content) = value {
            self.layout.push(layout::width(bytes, content));
        }

        let Some(at) = schema::position(row.columns, parent, number) else {
            let is_parent = parent == 0 && row.columns.iter().any(|column| column.parent == number);
            let (true, Value::Bytes(content)) = (is_parent, value) else { return false };
            self.message(row, number, content);
            return true;
        };

        let values = &mut row.values[at];
        match (row.columns[at].kind, value) {
            (Kind::Start, Value::Fixed64(time)) => time == self.start,
            (Kind::Attributes, Value::Bytes(attribute)) => self.attribute(values, attribute),
            (Kind::Messages(columns), Value::Bytes(message)) => {
                let values = values.children();
                self.row(Row { columns, index: values[0].len(), values }, message);
                true
            }
            // The field has appeared before.
            _ if values.len() > row.index => false,
            (kind, value) => self.scalar(kind, values, value, bytes),
        }
    }

    #[inline]
    fn scalar(&mut self, kind: Kind, values: &mut Values, value: Value<'_>, bytes: usize) -> bool {
        let (number, is_exact) = match (kind, value) {
            (Kind::After, Value::Fixed64(time)) => (time.saturating_sub(self.start), time >= self.start),
            (Kind::Time, Value::Fixed64(time)) => (time, true),
            (Kind::Flags, Value::Fixed32(flags)) => (u64::from(flags & 0xff), flags <= 0xff),
            (Kind::Level, Value::Varint(level @ ..0x80)) => (level, bytes == 2),
            (Kind::Name(names), Value::Varint(index)) if index < names.len() as u64 => (index, bytes == 2),
            (Kind::Text | Kind::Label, Value::Bytes(text)) => return values.push_text(text),
            (Kind::Id, Value::Bytes(id)) => {
                values.push_id(id);
                return true;
            }
            (Kind::Value, Value::Bytes(any)) => {
                self.value(values, any);
                return true;
            }
            _ => return false,
        };
        values.push_number(number);
        is_exact
    }

    /// Returns false if the map gets no entry for it.
    #[inline]
    fn attribute(&mut self, map: &mut Values, attribute: &[u8]) -> bool {
        if let Some(key) = Delimited::read(attribute, key_value::KEY)
            && let Some(value @ Delimited { after: [], .. }) = Delimited::read(key.after, key_value::VALUE)
        {
            let Some(values) = map.push_key(key.content, ENTRIES_MAX) else { return false };
            self.layout.extend([key.width, value.width]);
            self.value(values, value.content);
            return true;
        }

        let is_shown = self.show_attribute(map, attribute);
        if is_shown {
            self.literal(attribute);
        }
        is_shown
    }

    /// Adds an attribute to the open row of a map, without a layout. Returns whether the map has taken it.
    pub(super) fn show_attribute(&mut self, map: &mut Values, attribute: &[u8]) -> bool {
        let Ok((key, any)) = any_value::key_value(attribute) else { return false };
        let Some(values) = map.push_key(key, ENTRIES_MAX) else { return false };
        self.show_value(values, any);
        true
    }

    /// Adds the text of an `AnyValue`, and leaves it in `self.text`.
    pub(super) fn show_value(&mut self, values: &mut Values, any: &[u8]) {
        self.text.clear();
        if Any::parse(any).and_then(|any| any_value::text(&mut self.text, any, JSON_BYTES_MAX)).is_err() {
            self.text.clear();
        }
        values.push_text(&self.text);
    }

    #[inline]
    fn value(&mut self, values: &mut Values, any: &[u8]) {
        if let Some(text @ Delimited { after: [], .. }) = Delimited::read(any, otlp::any_value::STRING_VALUE) {
            if values.push_text(text.content) {
                self.layout.extend([STRING, text.width])
            } else {
                self.literal(any)
            }
            return;
        }

        self.show_value(values, any);
        match (any, Any::parse(any)) {
            ([], _) => self.layout.push(EMPTY),
            ([BOOL, 0 | 1], _) => self.layout.push(BOOL),
            ([INT, digits @ ..], Ok(Any::Int(number))) if digits.len() == varint_len(number.cast_unsigned()) => {
                self.layout.push(INT);
            }
            ([DOUBLE, bits @ ..], _) if super::join::double(&self.text).is_some_and(|restored| restored == bits) => {
                self.layout.push(DOUBLE);
            }
            _ => self.literal(any),
        }
    }
}
