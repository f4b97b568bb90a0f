//! Makes the bytes of a record from its columns and its [`super::layout`].
//!
//! Each function returns `None` if the layout does not fit the columns.

use super::layout::{BOOL, DOUBLE, EMPTY, END, INT, LITERAL, STRING, enclose};
use super::schema::{self, Column, Kind, MESSAGE_COLUMNS_MAX};
use arrow_array::cast::AsArray;
use arrow_array::types::{TimestampNanosecondType, UInt8Type, UInt64Type};
use arrow_array::{Array, BinaryViewArray, StructArray};
use arrow_buffer::{OffsetBuffer, ScalarBuffer};
use arrow_schema::DataType;
use logs::record::{Record, stored};
use model::proto::otlp::{any_value, key_value};
use model::wire::{self, put_number, put_varint};
use std::ops::Range;
use std::str::FromStr;

/// The values of one column in some rows of an object.
pub(super) enum ReadValues {
    Numbers(ScalarBuffer<u64>),
    Texts(BinaryViewArray),
    Nested { offsets: OffsetBuffer<i32>, children: Vec<ReadValues> },
}

impl ReadValues {
    pub(super) fn of(array: &dyn Array) -> Option<ReadValues> {
        let nested = |offsets: &OffsetBuffer<i32>, rows: &StructArray| {
            let children = rows.columns().iter().map(|child| ReadValues::of(child)).collect::<Option<_>>()?;
            Some(ReadValues::Nested { offsets: offsets.clone(), children })
        };
        Some(match array.data_type() {
            DataType::UInt64 => ReadValues::Numbers(array.as_primitive::<UInt64Type>().values().clone()),
            DataType::UInt8 => {
                let numbers = array.as_primitive::<UInt8Type>().values();
                ReadValues::Numbers(numbers.iter().copied().map(u64::from).collect())
            }
            DataType::Timestamp(..) => {
                let times = array.as_primitive_opt::<TimestampNanosecondType>()?;
                ReadValues::Numbers(times.values().inner().clone().into())
            }
            DataType::Utf8View => ReadValues::Texts(array.as_string_view().clone().to_binary_view()),
            DataType::BinaryView => ReadValues::Texts(array.as_binary_view().clone()),
            DataType::Map(..) => nested(array.as_map().offsets(), array.as_map().entries())?,
            DataType::List(_) => nested(array.as_list().offsets(), array.as_list::<i32>().values().as_struct_opt()?)?,
            _ => return None,
        })
    }

    pub(super) fn number(&self, row: usize) -> Option<u64> {
        let ReadValues::Numbers(numbers) = self else { return None };
        numbers.get(row).copied()
    }

    pub(super) fn text(&self, row: usize) -> Option<&[u8]> {
        let ReadValues::Texts(texts) = self else { return None };
        (row < texts.len()).then(|| texts.value(row))
    }

    /// Returns the columns of a list or a map, and their rows that belong to `row`.
    fn children(&self, row: usize) -> Option<(&[ReadValues], Range<usize>)> {
        let ReadValues::Nested { offsets, children } = self else { return None };
        Some((children, *offsets.get(row)? as usize..*offsets.get(row + 1)? as usize))
    }
}

fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Returns the encoding of the double that a text shows.
pub(super) fn double(text: &[u8]) -> Option<[u8; 8]> {
    parse(text).map(f64::to_le_bytes)
}

/// The row from which a message is made.
struct Row<'a> {
    columns: &'static [Column],
    values: &'a [ReadValues],
    index: usize,
    /// How many entries of each list and map have been used.
    used: [usize; MESSAGE_COLUMNS_MAX],
}

impl<'a> Row<'a> {
    fn new(columns: &'static [Column], values: &'a [ReadValues], index: usize) -> Row<'a> {
        Row { columns, values, index, used: [0; _] }
    }

    fn next_child(&mut self, at: usize) -> Option<(&'a [ReadValues], usize)> {
        let (children, mut rows) = self.values.get(at)?.children(self.index)?;
        self.used[at] += 1;
        Some((children, rows.nth(self.used[at] - 1)?))
    }
}

/// Appends one record to `out`.
pub(super) struct Joiner<'a> {
    pub(super) layout: &'a [u8],
    pub(super) rest: &'a [u8],
    pub(super) out: &'a mut Vec<u8>,
}

impl Joiner<'_> {
    pub(super) fn record(mut self, columns: &'static [Column], values: &[ReadValues], row: usize) -> Option<()> {
        let start = values.first()?.number(row)?;
        self.message(&mut Row::new(columns, values, row), 0, start)
    }

    /// Appends the stored form of the line of a file.
    pub(super) fn line(mut self, values: &[ReadValues], row: usize) -> Option<()> {
        if self.layout.is_empty() {
            self.out.extend_from_slice(self.rest);
            return Some(());
        }
        let labels = wire::varint(&mut self.layout).ok()? as usize;
        let bare = stored::read(&mut self.layout)?;
        let text = |at: usize| values.get(at)?.text(row);

        let mut line = Record { at: values.first()?.number(row)?, text: text(schema::LINE_TEXT)?.into(), ..bare };
        if let Some(id) = &mut line.trace_id {
            *id = model::hex::decode_to_array(text(schema::LINE_TRACE_ID)?).ok()?;
        }
        if let Some(id) = &mut line.span_id {
            *id = model::hex::decode_to_array(text(schema::LINE_SPAN_ID)?).ok()?;
        }
        let ([names, texts], entries) = values.get(schema::LINE_FIELDS)?.children(row)? else { return None };
        for (number, entry) in entries.enumerate() {
            let fields = if number < labels { &mut line.labels } else { &mut line.metadata };
            fields.set_if_absent(names.text(entry)?, texts.text(entry)?);
        }
        stored::write(self.out, &line);
        Some(())
    }

    fn step(&mut self) -> Option<u8> {
        self.layout.split_off_first().copied()
    }

    fn literal(&mut self) -> Option<()> {
        self.out.extend_from_slice(wire::bytes(&mut self.rest).ok()?);
        Some(())
    }

    fn message(&mut self, row: &mut Row<'_>, parent: u32, start: u64) -> Option<()> {
        // Many entries can refer to one large value of a dictionary.
        while self.out.len() <= 2 * wal::PAYLOAD_BYTES_MAX {
            match self.step()? {
                END => return Some(()),
                LITERAL => self.literal()?,
                number => self.field(row, parent, number.into(), start)?,
            }
        }
        None
    }

    /// Appends a length-delimited field with the content that `write` appends.
    fn delimited(&mut self, number: u32, width: u8, write: impl FnOnce(&mut Self) -> Option<()>) -> Option<()> {
        let start = self.out.len();
        write(self)?;
        enclose(self.out, start, number, width);
        Some(())
    }

    fn text(&mut self, number: u32, width: u8, text: &[u8]) -> Option<()> {
        if width == 0 {
            wire::put_bytes(self.out, number, text);
            return Some(());
        }
        let start = self.out.len();
        self.out.extend_from_slice(text);
        enclose(self.out, start, number, width);
        Some(())
    }

    fn fixed(&mut self, number: u32, wire_type: u8, bytes: &[u8]) -> Option<()> {
        self.out.push((number as u8) << 3 | wire_type);
        self.out.extend_from_slice(bytes);
        Some(())
    }

    fn field(&mut self, row: &mut Row<'_>, parent: u32, number: u32, start: u64) -> Option<()> {
        let Some(at) = schema::position(row.columns, parent, number) else {
            let width = self.step().filter(|_| parent == 0)?;
            return self.delimited(number, width, |joiner| joiner.message(row, number, start));
        };

        let (values, index) = (row.values.get(at)?, row.index);
        match row.columns[at].kind {
            Kind::Start | Kind::Time => self.fixed(number, wire::FIXED64, &values.number(index)?.to_le_bytes()),
            Kind::After => self.fixed(number, wire::FIXED64, &start.checked_add(values.number(index)?)?.to_le_bytes()),
            Kind::Flags => self.fixed(number, wire::FIXED32, &(values.number(index)? as u32).to_le_bytes()),
            Kind::Level => self.fixed(number, wire::VARINT, &[values.number(index)? as u8]),
            Kind::Name(names) => {
                let name = values.text(index)?;
                self.fixed(number, wire::VARINT, &[names.iter().position(|known| known.as_bytes() == name)? as u8])
            }
            kind => {
                let width = self.step()?;
                self.delimited_field(row, at, kind, (number, width), start)
            }
        }
    }

    fn delimited_field(
        &mut self,
        row: &mut Row<'_>,
        at: usize,
        kind: Kind,
        (number, width): (u32, u8),
        start: u64,
    ) -> Option<()> {
        let text = row.values[at].text(row.index);
        match kind {
            Kind::Id => self.text(number, width, &model::hex::decode(text?).ok()?),
            Kind::Value => self.delimited(number, width, |joiner| joiner.value(text?)),
            Kind::Attributes => {
                let ([keys, texts], entry) = row.next_child(at)? else { return None };
                self.delimited(number, width, |joiner| joiner.attribute(keys.text(entry)?, texts.text(entry)?))
            }
            Kind::Messages(columns) => {
                let (values, index) = row.next_child(at)?;
                self.delimited(number, width, |joiner| joiner.message(&mut Row::new(columns, values, index), 0, start))
            }
            _ => self.text(number, width, text?),
        }
    }

    fn attribute(&mut self, key: &[u8], text: &[u8]) -> Option<()> {
        let key_width = match self.step()? {
            LITERAL => return self.literal(),
            width => width,
        };
        self.text(key_value::KEY, key_width, key)?;
        let value_width = self.step()?;
        self.delimited(key_value::VALUE, value_width, |joiner| joiner.value(text))
    }

    fn value(&mut self, text: &[u8]) -> Option<()> {
        match self.step()? {
            STRING => {
                let width = self.step()?;
                self.text(any_value::STRING_VALUE, width, text)?;
            }
            EMPTY => {}
            BOOL => put_number(self.out, any_value::BOOL_VALUE, parse::<bool>(text)?.into()),
            INT => {
                self.out.push(INT);
                put_varint(self.out, parse::<i64>(text)?.cast_unsigned());
            }
            DOUBLE => self.fixed(any_value::DOUBLE_VALUE, wire::FIXED64, &double(text)?)?,
            LITERAL => self.literal()?,
            _ => return None,
        }
        Some(())
    }
}
