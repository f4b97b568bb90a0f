//! Splits and filters the profiles of other programs.
//!
//! Each part holds only the locations, functions and strings that its samples refer to, renumbered.
//!
//! All pprof data is kept: mappings, inlined lines, labels, comments. The first mapping is in every part, because
//! readers take it for the program itself.
//! Limitation: a single sample that is larger than the limit gives a part that is larger too.

use super::{Limits, bad, fault, repeated};
use crate::Malformed;
use crate::wire::{Fields, LEN, VARINT, Value, WireError, put_bytes, put_varint, varint_len};
use std::collections::HashMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The most samples, locations, functions, mappings and names of one profile, each.
const ENTRIES_MAX: usize = 1 << 20;
/// What an entry may grow by when its numbers change. Unit: bytes.
const GROWTH_BYTES_MAX: usize = 48;

/// Entries by their number.
#[derive(Debug, Default)]
struct Table<'a> {
    entries: Vec<&'a [u8]>,
    /// Index by id.
    places: HashMap<u64, u32>,
}

impl<'a> Table<'a> {
    fn add(&mut self, entry: &'a [u8]) -> Result<(), Malformed> {
        let id = number(entry, 1)?;
        self.places.insert(id, self.entries.len() as u32);
        self.entries.push(entry);
        Ok(())
    }

    fn place(&self, id: u64) -> Result<usize, Malformed> {
        self.places.get(&id).map(|at| *at as usize).ok_or(bad("something is named that is not there"))
    }
}

/// A pprof, not compressed; everything is borrowed.
#[derive(Debug, Default)]
pub struct ExternalProfile<'a> {
    samples: Vec<&'a [u8]>,
    locations: Table<'a>,
    functions: Table<'a>,
    mappings: Table<'a>,
    strings: Vec<&'a [u8]>,
    /// `ValueType`s of the samples' values.
    types: Vec<&'a [u8]>,
    /// Fields of the whole profile: times, period, comments.
    head: Vec<(u32, Value<'a>)>,
}

impl<'a> ExternalProfile<'a> {
    /// Errors: it is not a pprof, or has more than a million entries of one kind. Takes at most some ten times the memory of `bytes`.
    pub fn open(bytes: &'a [u8]) -> Result<ExternalProfile<'a>, Malformed> {
        let mut it = ExternalProfile::default();
        for field in Fields(bytes) {
            match field.map_err(fault)? {
                (1, Value::Bytes(b)) => it.types.push(b),
                (2, Value::Bytes(b)) => it.samples.push(b),
                (3, Value::Bytes(b)) => it.mappings.add(b)?,
                (4, Value::Bytes(b)) => it.locations.add(b)?,
                (5, Value::Bytes(b)) => it.functions.add(b)?,
                (6, Value::Bytes(b)) => it.strings.push(b),
                (1..=6, _) => return Err(fault(WireError::Type)),
                (number @ 7..=15, value) => it.head.push((number, value)),
                _ => {}
            }
            let tables = [&it.mappings, &it.locations, &it.functions].map(|table| table.entries.len());
            let most = [it.samples.len(), it.strings.len(), it.types.len(), it.head.len()];
            if tables.into_iter().chain(most).any(|n| n > ENTRIES_MAX) {
                return Err(bad("more than 1,048,576 entries of one kind"));
            }
        }
        if it.types.is_empty() || it.strings.first().is_none_or(|empty| !empty.is_empty()) {
            return Err(bad("it declares no sample types, or its first string is not empty"));
        }
        Ok(it)
    }

    pub fn samples(&self) -> usize {
        self.samples.len()
    }

    /// Names of the samples' values, such as `alloc_space`.
    pub fn types(&self) -> Result<Vec<&'a [u8]>, Malformed> {
        self.types.iter().map(|value_type| self.text(number(value_type, 1)?)).collect()
    }

    fn text(&self, at: u64) -> Result<&'a [u8], Malformed> {
        let text = usize::try_from(at).ok().and_then(|at| self.strings.get(at));
        text.copied().ok_or(bad("a name is not in the strings"))
    }

    /// Values of a sample, in the order of the types.
    pub(super) fn values(&self, sample: usize, to: &mut Vec<i64>) -> Result<(), Malformed> {
        let mut values = Vec::with_capacity(self.types.len());
        for field in Fields(self.samples.get(sample).copied().unwrap_or_default()) {
            if let (2, value) = field.map_err(fault)? {
                repeated(value, &mut values)?;
            }
        }
        to.clear();
        to.extend(values.into_iter().map(|value| value as i64));
        if to.len() != self.types.len() {
            return Err(bad("a sample has not as many values as there are types"));
        }
        Ok(())
    }

    /// The hash of each location, independent of ids: address, functions and lines.
    pub(super) fn location_hashes(&self) -> Result<Vec<u64>, Malformed> {
        let mut function_hashes = Vec::with_capacity(self.functions.entries.len());
        for function in &self.functions.entries {
            let name = xxh3_64(self.text(number(function, 2)?)?);
            function_hashes.push(name ^ xxh3_64(self.text(number(function, 4)?)?).rotate_left(1));
        }
        let hash = |location: &&[u8]| {
            let mut words = vec![number(location, 3)?];
            for field in Fields(location) {
                if let (4, Value::Bytes(line)) = field.map_err(fault)? {
                    words.push(function_hashes[self.functions.place(number(line, 1)?)?]);
                    words.push(number(line, 2)?);
                }
            }
            Ok(hash_of(&words))
        };
        self.locations.entries.iter().map(hash).collect()
    }

    /// The hash of a stack with its labels. `locations`: [`ExternalProfile::location_hashes`].
    pub(super) fn stack_hash(&self, sample: usize, locations: &[u64]) -> Result<u64, Malformed> {
        let (mut ids, mut words) = (Vec::new(), Vec::new());
        for field in Fields(self.samples.get(sample).copied().unwrap_or_default()) {
            match field.map_err(fault)? {
                (1, value) => repeated(value, &mut ids)?,
                (3, Value::Bytes(label)) => {
                    words.push(xxh3_64(self.text(number(label, 1)?)?));
                    words.push(xxh3_64(self.text(number(label, 2)?)?));
                    words.push(number(label, 3)?);
                }
                _ => {}
            }
        }
        words.push(ids.len() as u64);
        for id in ids {
            words.push(locations[self.locations.place(id)?]);
        }
        Ok(hash_of(&words))
    }

    /// Writes samples again, in as many profiles as the limits require. `values(i, v)` may change the values of sample `i`; a sample without any
    /// value but 0 is left out. No profile if nothing is left.
    pub fn write(
        &self,
        limits: Limits,
        mut values: impl FnMut(usize, &mut Vec<i64>) -> Result<(), Malformed>,
    ) -> Result<Vec<Vec<u8>>, Malformed> {
        let mut parts = Vec::new();
        let mut writer = PartWriter::new(self)?;
        let mut own = Vec::new();
        for (at, sample) in self.samples.iter().enumerate() {
            self.values(at, &mut own)?;
            values(at, &mut own)?;
            if own.iter().all(|value| *value == 0) {
                continue;
            }
            let full = writer.samples >= limits.samples || writer.bytes() + writer.cost(sample)? > limits.bytes;
            if full && writer.samples > 0 {
                parts.push(std::mem::replace(&mut writer, PartWriter::new(self)?).close());
            }
            writer.sample(sample, &own)?;
        }
        if writer.samples > 0 {
            parts.push(writer.close());
        }
        Ok(parts)
    }
}

fn hash_of(words: &[u64]) -> u64 {
    let mut hash = Xxh3::new();
    words.iter().for_each(|word| hash.update(&word.to_le_bytes()));
    hash.digest()
}

/// A number field of a message; 0 if it is absent.
fn number(message: &[u8], field: u32) -> Result<u64, Malformed> {
    let mut found = 0;
    for part in Fields(message) {
        if let (number, Value::Varint(value)) = part.map_err(fault)?
            && number == field
        {
            found = value;
        }
    }
    Ok(found)
}

/// One part while it is written: one buffer per section.
struct PartWriter<'f, 'a> {
    of: &'f ExternalProfile<'a>,
    samples: usize,
    head: Vec<u8>,
    sections: [Vec<u8>; 5],
    /// New id by index; 0: not copied.
    locations: Vec<u32>,
    functions: Vec<u32>,
    mappings: Vec<u32>,
    strings: Vec<u32>,
    /// Copied so far: locations, functions, mappings, strings.
    taken: [u32; 4],
}

const SAMPLES: usize = 0;
const MAPPINGS: usize = 1;
const LOCATIONS: usize = 2;
const FUNCTIONS: usize = 3;
const STRINGS: usize = 4;

impl<'f, 'a> PartWriter<'f, 'a> {
    fn new(of: &'f ExternalProfile<'a>) -> Result<PartWriter<'f, 'a>, Malformed> {
        let mut writer = PartWriter {
            of,
            samples: 0,
            head: Vec::new(),
            sections: Default::default(),
            locations: vec![0; of.locations.entries.len()],
            functions: vec![0; of.functions.entries.len()],
            mappings: vec![0; of.mappings.entries.len()],
            strings: vec![0; of.strings.len()],
            taken: [0; 4],
        };
        put_bytes(&mut writer.sections[STRINGS], 6, b"");
        for value_type in &of.types {
            let renamed = writer.renamed(value_type, &[1, 2])?;
            put_bytes(&mut writer.head, 1, &renamed);
        }
        for (field, value) in &of.head {
            writer.head_field(*field, *value)?;
        }
        if let Some(program) = of.mappings.entries.first() {
            writer.mapping(number(program, 1)?)?;
        }
        Ok(writer)
    }

    /// Which strings a field of the profile names, if any.
    fn head_field(&mut self, field: u32, value: Value<'a>) -> Result<(), Malformed> {
        match (field, value) {
            (11, Value::Bytes(value_type)) => {
                let renamed = self.renamed(value_type, &[1, 2])?;
                put_bytes(&mut self.head, 11, &renamed);
            }
            (13, comments) => {
                let mut texts = Vec::new();
                repeated(comments, &mut texts)?;
                for text in texts {
                    let text = self.string(text)?;
                    put_number(&mut self.head, 13, text);
                }
            }
            (7 | 8 | 14 | 15, Value::Varint(text)) => {
                let text = self.string(text)?;
                put_number(&mut self.head, field, text);
            }
            (_, Value::Varint(plain)) => put_number(&mut self.head, field, plain),
            _ => return Err(fault(WireError::Type)),
        }
        Ok(())
    }

    /// A message whose `texts` are numbers of strings; its own number (field 1), if it has one, is left out.
    fn renamed(&mut self, message: &[u8], texts: &[u32]) -> Result<Vec<u8>, Malformed> {
        let mut out = Vec::with_capacity(message.len() + GROWTH_BYTES_MAX);
        for field in Fields(message) {
            match field.map_err(fault)? {
                (field, Value::Varint(text)) if texts.contains(&field) => {
                    let text = self.string(text)?;
                    put_number(&mut out, field, text);
                }
                (1, _) => {}
                (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                _ => return Err(fault(WireError::Type)),
            }
        }
        Ok(out)
    }

    fn string(&mut self, at: u64) -> Result<u64, Malformed> {
        let text = self.of.text(at)?;
        if text.is_empty() {
            return Ok(0);
        }
        let known = &mut self.strings[at as usize];
        if *known == 0 {
            self.taken[3] += 1;
            *known = self.taken[3];
            put_bytes(&mut self.sections[STRINGS], 6, text);
        }
        Ok((*known).into())
    }

    fn mapping(&mut self, id: u64) -> Result<u64, Malformed> {
        if id == 0 {
            return Ok(0);
        }
        let place = self.of.mappings.place(id)?;
        if self.mappings[place] == 0 {
            self.taken[2] += 1;
            self.mappings[place] = self.taken[2];
            let renamed = self.renamed(self.of.mappings.entries[place], &[5, 6])?;
            put_entry(&mut self.sections[MAPPINGS], 3, self.mappings[place], &renamed);
        }
        Ok(self.mappings[place].into())
    }

    fn function(&mut self, id: u64) -> Result<u64, Malformed> {
        if id == 0 {
            return Ok(0);
        }
        let place = self.of.functions.place(id)?;
        if self.functions[place] == 0 {
            self.taken[1] += 1;
            self.functions[place] = self.taken[1];
            let renamed = self.renamed(self.of.functions.entries[place], &[2, 3, 4])?;
            put_entry(&mut self.sections[FUNCTIONS], 5, self.functions[place], &renamed);
        }
        Ok(self.functions[place].into())
    }

    fn location(&mut self, id: u64) -> Result<u64, Malformed> {
        let place = self.of.locations.place(id)?;
        if self.locations[place] == 0 {
            self.taken[0] += 1;
            self.locations[place] = self.taken[0];
            let location = self.of.locations.entries[place];
            let mut out = Vec::with_capacity(location.len() + GROWTH_BYTES_MAX);
            for field in Fields(location) {
                match field.map_err(fault)? {
                    (1, _) => {}
                    (2, Value::Varint(mapping)) => {
                        let mapping = self.mapping(mapping)?;
                        put_number(&mut out, 2, mapping);
                    }
                    (4, Value::Bytes(line)) => {
                        let line = self.line(line)?;
                        put_bytes(&mut out, 4, &line);
                    }
                    (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                    _ => return Err(fault(WireError::Type)),
                }
            }
            put_entry(&mut self.sections[LOCATIONS], 4, self.locations[place], &out);
        }
        Ok(self.locations[place].into())
    }

    fn line(&mut self, line: &[u8]) -> Result<Vec<u8>, Malformed> {
        let mut out = Vec::with_capacity(line.len() + GROWTH_BYTES_MAX);
        for field in Fields(line) {
            match field.map_err(fault)? {
                (1, Value::Varint(function)) => {
                    let function = self.function(function)?;
                    put_number(&mut out, 1, function);
                }
                (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                _ => return Err(fault(WireError::Type)),
            }
        }
        Ok(out)
    }

    fn sample(&mut self, sample: &[u8], values: &[i64]) -> Result<(), Malformed> {
        let (mut ids, mut labels) = (Vec::new(), Vec::new());
        for field in Fields(sample) {
            match field.map_err(fault)? {
                (1, value) => repeated(value, &mut ids)?,
                (3, Value::Bytes(label)) => {
                    let label = self.renamed(label, &[1, 2, 4])?;
                    put_bytes(&mut labels, 3, &label);
                }
                _ => {}
            }
        }
        let (mut places, mut counts) = (Vec::with_capacity(ids.len() * 2), Vec::with_capacity(values.len() * 4));
        for id in ids {
            let location = self.location(id)?;
            put_varint(&mut places, location);
        }
        values.iter().for_each(|value| put_varint(&mut counts, *value as u64));
        let mut out = Vec::with_capacity(places.len() + counts.len() + labels.len() + 16);
        put_bytes(&mut out, 1, &places);
        put_bytes(&mut out, 2, &counts);
        out.extend_from_slice(&labels);
        put_bytes(&mut self.sections[SAMPLES], 2, &out);
        self.samples += 1;
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.head.len() + self.sections.iter().map(Vec::len).sum::<usize>()
    }

    /// Upper bound of the bytes that a sample would add, except for names in its labels, which are short.
    fn cost(&self, sample: &[u8]) -> Result<usize, Malformed> {
        let mut ids = Vec::new();
        let mut bytes = sample.len() + 2 * GROWTH_BYTES_MAX;
        for field in Fields(sample) {
            match field.map_err(fault)? {
                (1, value) => repeated(value, &mut ids)?,
                (3, Value::Bytes(label)) => bytes += GROWTH_BYTES_MAX + self.names(label, &[1, 2, 4])?,
                _ => {}
            }
        }
        for id in ids {
            bytes += 5;
            let place = self.of.locations.place(id)?;
            if self.locations[place] > 0 {
                continue;
            }
            let location = self.of.locations.entries[place];
            bytes += location.len() + GROWTH_BYTES_MAX;
            for field in Fields(location) {
                match field.map_err(fault)? {
                    (2, Value::Varint(id)) if id > 0 => {
                        let mapping = self.of.mappings.place(id)?;
                        if self.mappings[mapping] == 0 {
                            bytes += self.names(self.of.mappings.entries[mapping], &[5, 6])?;
                        }
                    }
                    (4, Value::Bytes(line)) => {
                        let id = number(line, 1)?;
                        let function = if id > 0 { self.of.functions.place(id)? } else { continue };
                        if self.functions[function] == 0 {
                            bytes += self.names(self.of.functions.entries[function], &[2, 3, 4])?;
                        }
                    }
                    _ => {}
                }
            }
        }
        Ok(bytes)
    }

    /// An entry's own size and that of its names that are not here yet.
    fn names(&self, entry: &[u8], texts: &[u32]) -> Result<usize, Malformed> {
        let mut bytes = entry.len() + GROWTH_BYTES_MAX;
        for text in texts {
            let at = number(entry, *text)?;
            let name = self.of.text(at)?.len();
            bytes += if self.strings[at as usize] == 0 { name + 6 } else { 0 };
        }
        Ok(bytes)
    }

    fn close(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes());
        out.extend_from_slice(&self.head);
        self.sections.iter().for_each(|section| out.extend_from_slice(section));
        out
    }
}

/// An entry of a table under its new number.
fn put_entry(section: &mut Vec<u8>, field: u8, id: u32, renamed: &[u8]) {
    section.push(field << 3 | LEN);
    put_varint(section, (1 + varint_len(id.into()) + renamed.len()) as u64);
    put_number(section, 1, id.into());
    section.extend_from_slice(renamed);
}

/// 0 is the default. No pprof message has a field beyond 15; such a field is from a later version.
fn put_number(out: &mut Vec<u8>, field: u32, value: u64) {
    if value > 0 && field <= 15 {
        out.push((field as u8) << 3 | VARINT);
        put_varint(out, value);
    }
}
