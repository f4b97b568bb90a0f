//! The values of one column while rows are collected, and their conversion to Arrow.
//!
//! Arrow's own builders cannot be read, so they could neither reorder rows nor repeat the values of a group.

use super::schema::Kind;
use arrow_array::types::UInt32Type;
use arrow_array::{
    ArrayRef, BinaryArray, DictionaryArray, ListArray, MapArray, StringArray, StructArray, TimestampNanosecondArray,
    UInt8Array, UInt32Array, UInt64Array,
};
use arrow_buffer::OffsetBuffer;
use arrow_schema::{ArrowError, DataType, FieldRef};
use model::passthrough_hasher::PassthroughHasher;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::ops::Range;
use std::sync::{Arc, LazyLock, OnceLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Senders cannot choose values that collide, because they do not know the seed.
static SEED: LazyLock<u64> = LazyLock::new(|| std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0));

fn range_at(ends: &[u32], index: usize) -> Range<usize> {
    let start = if index == 0 { 0 } else { ends[index - 1] };
    start as usize..ends[index] as usize
}

#[derive(Default)]
pub(super) struct Texts {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Texts {
    #[inline]
    fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        self.ends.push(self.bytes.len() as u32);
    }

    fn get(&self, index: usize) -> &[u8] {
        &self.bytes[range_at(&self.ends, index)]
    }

    fn array(&self, data_type: &DataType, rows: &[u32]) -> Result<ArrayRef, ArrowError> {
        let offsets = OffsetBuffer::<i32>::from_lengths(rows.iter().map(|row| self.get(*row as usize).len()));
        let mut bytes = Vec::with_capacity(offsets[rows.len()] as usize);
        for row in rows {
            bytes.extend_from_slice(self.get(*row as usize));
        }
        if *data_type == DataType::Binary {
            return Ok(Arc::new(BinaryArray::try_new(offsets, bytes.into(), None)?));
        }
        Ok(Arc::new(StringArray::try_new(offsets, bytes.into(), None)?))
    }
}

/// Distinct texts, each with a number.
#[derive(Default)]
pub(super) struct Dictionary {
    texts: Texts,
    by_hash: HashMap<u64, u32, BuildHasherDefault<PassthroughHasher>>,
    /// Parquet's writer hashes the texts only once if every part of the column has the same array.
    array: OnceLock<ArrayRef>,
}

impl Dictionary {
    /// Returns the number of a text. The numbers of new texts ascend from 0.
    #[inline]
    pub(super) fn intern(&mut self, text: &[u8]) -> u32 {
        let hash = xxh3_64_with_seed(text, *SEED);
        if let Some(known) = self.by_hash.get(&hash)
            && self.texts.get(*known as usize) == text
        {
            return *known;
        }
        let number = self.texts.ends.len() as u32;
        self.texts.push_with(|out| out.extend_from_slice(text));
        self.by_hash.insert(hash, number);
        number
    }

    fn array(&self, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
        if let Some(array) = self.array.get() {
            return Ok(array.clone());
        }
        let array = self.texts.array(data_type, &Vec::from_iter(0..self.texts.ends.len() as u32))?;
        Ok(self.array.get_or_init(|| array).clone())
    }
}

pub(super) enum Values {
    Numbers(Vec<u64>),
    Texts(Texts),
    Shared(Dictionary, Vec<u32>),
    /// A list or a map. Each row has the rows of the children up to its end.
    Nested {
        ends: Vec<u32>,
        children: Vec<Values>,
    },
}

impl Values {
    pub(super) fn new(kind: Kind) -> Values {
        match kind {
            Kind::Start | Kind::After | Kind::Time | Kind::Level | Kind::Flags => Values::Numbers(Vec::new()),
            Kind::Id | Kind::Text | Kind::Value | Kind::Bytes => Values::Texts(Texts::default()),
            Kind::Label | Kind::SharedBytes => Values::Shared(Dictionary::default(), Vec::new()),
            Kind::Name(names) => {
                let mut dictionary = Dictionary::default();
                for name in names {
                    dictionary.intern(name.as_bytes());
                }
                Values::Shared(dictionary, Vec::new())
            }
            Kind::Attributes | Kind::SharedAttributes | Kind::Messages(_) => {
                let children = kind.children().iter().map(|child| Values::new(child.kind)).collect();
                Values::Nested { ends: Vec::new(), children }
            }
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Values::Numbers(numbers) => numbers.len(),
            Values::Texts(texts) => texts.ends.len(),
            Values::Shared(_, numbers) => numbers.len(),
            Values::Nested { ends, .. } => ends.len(),
        }
    }

    /// Adds a number, or the text with that number in the dictionary.
    #[inline]
    pub(super) fn push_number(&mut self, number: u64) {
        match self {
            Values::Numbers(numbers) => numbers.push(number),
            Values::Shared(_, numbers) => numbers.push(number as u32),
            Values::Texts(_) | Values::Nested { .. } => unreachable!("the kind of the column has no numbers"),
        }
    }

    #[inline]
    pub(super) fn push_bytes(&mut self, bytes: &[u8]) {
        match self {
            Values::Texts(texts) => texts.push_with(|out| out.extend_from_slice(bytes)),
            Values::Shared(dictionary, numbers) => numbers.push(dictionary.intern(bytes)),
            Values::Numbers(_) | Values::Nested { .. } => unreachable!("the kind of the column has no texts"),
        }
    }

    /// Returns false if the bytes were not UTF-8, so that the column has them with U+FFFD.
    #[inline]
    pub(super) fn push_text(&mut self, text: &[u8]) -> bool {
        let is_text = model::wire::is_text(text);
        if is_text {
            self.push_bytes(text)
        } else {
            self.push_bytes(String::from_utf8_lossy(text).as_bytes())
        }
        is_text
    }

    #[inline]
    pub(super) fn push_id(&mut self, id: &[u8]) {
        let Values::Texts(texts) = self else { unreachable!("the kind of the column has no IDs") };
        texts.push_with(|out| model::hex::append(out, id));
    }

    /// Adds a key to the open row of a map, and returns the column to which its value must be added. Returns `None` if
    /// the row has that key or `entries_max` keys, or the key is not UTF-8.
    #[inline]
    pub(super) fn push_key(&mut self, key: &[u8], entries_max: usize) -> Option<&mut Values> {
        let Values::Nested { ends, children } = self else { unreachable!("the column is no map") };
        let [Values::Shared(dictionary, keys), values] = &mut children[..] else {
            unreachable!("the column is no map")
        };
        let of_row = &keys[ends.last().map_or(0, |end| *end as usize)..];
        if of_row.len() >= entries_max || !model::wire::is_text(key) {
            return None;
        }

        let number = dictionary.intern(key);
        if of_row.contains(&number) {
            return None;
        }
        keys.push(number);
        Some(values)
    }

    pub(super) fn children(&mut self) -> &mut [Values] {
        let Values::Nested { children, .. } = self else { unreachable!("the column is no list or map") };
        children
    }

    /// Closes a list or a map, and gives a column that has no value for the row its default.
    #[inline]
    pub(super) fn end_row(&mut self, kind: Kind, row: usize) {
        match (&mut *self, kind) {
            (Values::Nested { ends, children }, _) => ends.push(children[0].len() as u32),
            (values, _) if values.len() > row => {}
            (Values::Numbers(_), _) | (_, Kind::Name(_)) => self.push_number(0),
            _ => self.push_bytes(&[]),
        }
    }

    /// Returns the values of these rows, which may repeat.
    pub(super) fn array(&self, data_type: &DataType, rows: &[u32]) -> Result<ArrayRef, ArrowError> {
        match (self, data_type) {
            (Values::Numbers(numbers), _) => Ok(number_array(data_type, rows.iter().map(|row| numbers[*row as usize]))),
            (Values::Texts(texts), _) => texts.array(data_type, rows),
            (Values::Shared(dictionary, numbers), DataType::Dictionary(_, of_texts)) => {
                let keys = UInt32Array::from_iter_values(rows.iter().map(|row| numbers[*row as usize]));
                Ok(Arc::new(DictionaryArray::<UInt32Type>::try_new(keys, dictionary.array(of_texts)?)?))
            }
            (Values::Nested { ends, children }, DataType::List(child)) => {
                let (offsets, messages) = nested_arrays(ends, children, child, rows)?;
                Ok(Arc::new(ListArray::try_new(child.clone(), offsets, Arc::new(messages), None)?))
            }
            (Values::Nested { ends, children }, DataType::Map(child, is_sorted)) => {
                let (offsets, entries) = nested_arrays(ends, children, child, rows)?;
                Ok(Arc::new(MapArray::try_new(child.clone(), offsets, entries, None, *is_sorted)?))
            }
            _ => unreachable!("the values and the type follow from the same kind"),
        }
    }
}

fn number_array(data_type: &DataType, numbers: impl Iterator<Item = u64>) -> ArrayRef {
    match data_type {
        DataType::UInt8 => Arc::new(UInt8Array::from_iter_values(numbers.map(|number| number as u8))),
        DataType::UInt64 => Arc::new(UInt64Array::from_iter_values(numbers)),
        _ => {
            let times = TimestampNanosecondArray::from_iter_values(numbers.map(u64::cast_signed));
            Arc::new(times.with_data_type(data_type.clone()))
        }
    }
}

fn nested_arrays(
    ends: &[u32],
    children: &[Values],
    child: &FieldRef,
    rows: &[u32],
) -> Result<(OffsetBuffer<i32>, StructArray), ArrowError> {
    let DataType::Struct(fields) = child.data_type() else { unreachable!("lists and maps have structs") };
    let offsets = OffsetBuffer::<i32>::from_lengths(rows.iter().map(|row| range_at(ends, *row as usize).len()));
    let mut child_rows = Vec::with_capacity(offsets[rows.len()] as usize);
    for row in rows {
        let range = range_at(ends, *row as usize);
        child_rows.extend(range.start as u32..range.end as u32);
    }

    let arrays = children.iter().zip(fields).map(|(values, field)| values.array(field.data_type(), &child_rows));
    Ok((offsets, StructArray::try_new(fields.clone(), arrays.collect::<Result<_, _>>()?, None)?))
}
