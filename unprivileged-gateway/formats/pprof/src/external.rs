//! Splits and filters the profiles of other programs.
//!
//! Each part holds only the locations, functions and strings that its samples refer to, renumbered.
//!
//! All pprof data is kept, including mappings, inlined lines, labels and comments. Every part has the first mapping,
//! because readers treat it as the main binary. Limitation: a part exceeds the size limit if a single sample does.

use crate::{Limits, malformed, repeated, wire_error};
use model::Malformed;
use model::proto::pprof::{function, label, line, location, mapping, profile, sample, table_entry, value_type};
use model::wire::{Fields, Value, WireError, len_key, put_bytes, put_varint, varint_key, varint_len};
use std::collections::HashMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The maximum number of samples, locations, functions, mappings or strings in one profile.
const ENTRIES_MAX: usize = 1 << 20;
/// The maximum growth of an entry when its IDs are renumbered.
const GROWTH_BYTES_MAX: usize = 48;

/// The encoded entries of one pprof table.
#[derive(Debug, Default)]
struct Table<'a> {
    entries: Vec<&'a [u8]>,
    /// The index of each entry, by ID.
    indices: HashMap<u64, u32>,
}

impl<'a> Table<'a> {
    fn add(&mut self, entry: &'a [u8]) -> Result<(), Malformed> {
        let id = number(entry, table_entry::ID)?;
        self.indices.insert(id, self.entries.len() as u32);
        self.entries.push(entry);
        Ok(())
    }

    fn index_of(&self, id: u64) -> Result<usize, Malformed> {
        self.indices.get(&id).map(|at| *at as usize).ok_or(malformed("a location, function or mapping ID is undefined"))
    }
}

/// A borrowed, uncompressed pprof.
#[derive(Debug, Default)]
pub struct ExternalProfile<'a> {
    samples: Vec<&'a [u8]>,
    locations: Table<'a>,
    functions: Table<'a>,
    mappings: Table<'a>,
    strings: Vec<&'a [u8]>,
    /// The `ValueType`s of the sample values.
    types: Vec<&'a [u8]>,
    /// The fields that apply to the whole profile, such as times, period and comments.
    head: Vec<(u32, Value<'a>)>,
}

impl<'a> ExternalProfile<'a> {
    /// Indexes a pprof, using up to about ten times the memory of `bytes`. Fails if it is invalid or has more than
    /// [`ENTRIES_MAX`] entries of one kind.
    pub fn open(bytes: &'a [u8]) -> Result<ExternalProfile<'a>, Malformed> {
        let mut profile = ExternalProfile::default();
        for field in Fields(bytes) {
            match field.map_err(wire_error)? {
                (profile::SAMPLE_TYPE, Value::Bytes(b)) => profile.types.push(b),
                (profile::SAMPLE, Value::Bytes(b)) => profile.samples.push(b),
                (profile::MAPPING, Value::Bytes(b)) => profile.mappings.add(b)?,
                (profile::LOCATION, Value::Bytes(b)) => profile.locations.add(b)?,
                (profile::FUNCTION, Value::Bytes(b)) => profile.functions.add(b)?,
                (profile::STRING_TABLE, Value::Bytes(b)) => profile.strings.push(b),
                (profile::SAMPLE_TYPE..=profile::STRING_TABLE, _) => return Err(wire_error(WireError::Type)),
                (number @ profile::DROP_FRAMES..=profile::DOC_URL, value) => profile.head.push((number, value)),
                _ => {}
            }
            let tables = [&profile.mappings, &profile.locations, &profile.functions].map(|table| table.entries.len());
            let counts = [profile.samples.len(), profile.strings.len(), profile.types.len(), profile.head.len()];
            if tables.into_iter().chain(counts).any(|n| n > ENTRIES_MAX) {
                return Err(malformed("the profile has more than 1,048,576 entries of one kind"));
            }
        }
        if profile.types.is_empty() || profile.strings.first().is_none_or(|empty| !empty.is_empty()) {
            return Err(malformed("the profile declares no sample types, or its first string is not empty"));
        }
        Ok(profile)
    }

    pub fn samples(&self) -> usize {
        self.samples.len()
    }

    /// Returns the names of the sample types, such as `alloc_space`.
    pub fn types(&self) -> Result<Vec<&'a [u8]>, Malformed> {
        self.types.iter().map(|value_type| self.text(number(value_type, value_type::TYPE)?)).collect()
    }

    fn text(&self, at: u64) -> Result<&'a [u8], Malformed> {
        let text = usize::try_from(at).ok().and_then(|at| self.strings.get(at));
        text.copied().ok_or(malformed("a string index is out of range"))
    }

    /// Reads the values of a sample into `to`, in the order of the types.
    pub(crate) fn values(&self, sample: usize, to: &mut Vec<i64>) -> Result<(), Malformed> {
        let mut values = Vec::with_capacity(self.types.len());
        for field in Fields(self.samples.get(sample).copied().unwrap_or_default()) {
            if let (sample::VALUE, value) = field.map_err(wire_error)? {
                repeated(value, &mut values)?;
            }
        }
        to.clear();
        to.extend(values.into_iter().map(|value| value as i64));
        if to.len() != self.types.len() {
            return Err(malformed("a sample does not have one value per sample type"));
        }
        Ok(())
    }

    /// Hashes each location by its address, functions and lines, so that the hash is independent of IDs.
    pub(crate) fn location_hashes(&self) -> Result<Vec<u64>, Malformed> {
        let mut function_hashes = Vec::with_capacity(self.functions.entries.len());
        for function in &self.functions.entries {
            let name = xxh3_64(self.text(number(function, function::NAME)?)?);
            function_hashes.push(name ^ xxh3_64(self.text(number(function, function::FILENAME)?)?).rotate_left(1));
        }
        let hash = |location: &&[u8]| {
            let mut words = vec![number(location, location::ADDRESS)?];
            for field in Fields(location) {
                if let (location::LINE, Value::Bytes(line)) = field.map_err(wire_error)? {
                    words.push(function_hashes[self.functions.index_of(number(line, line::FUNCTION_ID)?)?]);
                    words.push(number(line, line::LINE)?);
                }
            }
            Ok(hash_of(&words))
        };
        self.locations.entries.iter().map(hash).collect()
    }

    /// Hashes a stack with its labels. `locations` is the result of [`ExternalProfile::location_hashes`].
    pub(crate) fn stack_hash(&self, sample: usize, locations: &[u64]) -> Result<u64, Malformed> {
        let mut ids = Vec::new();
        let mut words = Vec::new();
        for field in Fields(self.samples.get(sample).copied().unwrap_or_default()) {
            match field.map_err(wire_error)? {
                (sample::LOCATION_ID, value) => repeated(value, &mut ids)?,
                (sample::LABEL, Value::Bytes(label)) => {
                    words.push(xxh3_64(self.text(number(label, label::KEY)?)?));
                    words.push(xxh3_64(self.text(number(label, label::STR)?)?));
                    words.push(number(label, label::NUM)?);
                }
                _ => {}
            }
        }
        words.push(ids.len() as u64);
        for id in ids {
            words.push(locations[self.locations.index_of(id)?]);
        }
        Ok(hash_of(&words))
    }

    /// Writes the samples into as many profiles as the limits require. `values(i, v)` may change the values of sample
    /// `i`. Samples with only zero values are omitted, so the result may be empty.
    pub fn write(
        &self,
        limits: Limits,
        mut values: impl FnMut(usize, &mut Vec<i64>) -> Result<(), Malformed>,
    ) -> Result<Vec<Vec<u8>>, Malformed> {
        let mut parts = Vec::new();
        let mut writer = PartWriter::new(self)?;
        let mut sample_values = Vec::new();
        for (at, sample) in self.samples.iter().enumerate() {
            self.values(at, &mut sample_values)?;
            values(at, &mut sample_values)?;
            if sample_values.iter().all(|value| *value == 0) {
                continue;
            }
            let full = writer.samples >= limits.samples || writer.bytes() + writer.cost(sample)? > limits.bytes;
            if full && writer.samples > 0 {
                parts.push(std::mem::replace(&mut writer, PartWriter::new(self)?).close());
            }
            writer.sample(sample, &sample_values)?;
        }
        if writer.samples > 0 {
            parts.push(writer.close());
        }
        Ok(parts)
    }
}

fn hash_of(words: &[u64]) -> u64 {
    let mut hash = Xxh3::new();
    for word in words {
        hash.update(&word.to_le_bytes());
    }
    hash.digest()
}

/// Returns a varint field of a message, or 0 if it is absent.
fn number(message: &[u8], field: u32) -> Result<u64, Malformed> {
    let mut found = 0;
    for part in Fields(message) {
        if let (number, Value::Varint(value)) = part.map_err(wire_error)?
            && number == field
        {
            found = value;
        }
    }
    Ok(found)
}

/// Writes one part, with one buffer per section.
struct PartWriter<'f, 'a> {
    source: &'f ExternalProfile<'a>,
    samples: usize,
    head: Vec<u8>,
    sections: [Vec<u8>; 5],
    /// These map an index in the source to the new ID, or to 0 if the entry is not copied yet.
    locations: Vec<u32>,
    functions: Vec<u32>,
    mappings: Vec<u32>,
    strings: Vec<u32>,
    /// The number of locations, functions, mappings and strings that are copied so far.
    copied: [u32; 4],
}

const SAMPLES: usize = 0;
const MAPPINGS: usize = 1;
const LOCATIONS: usize = 2;
const FUNCTIONS: usize = 3;
const STRINGS: usize = 4;

impl<'f, 'a> PartWriter<'f, 'a> {
    fn new(source: &'f ExternalProfile<'a>) -> Result<PartWriter<'f, 'a>, Malformed> {
        let mut writer = PartWriter {
            source,
            samples: 0,
            head: Vec::new(),
            sections: Default::default(),
            locations: vec![0; source.locations.entries.len()],
            functions: vec![0; source.functions.entries.len()],
            mappings: vec![0; source.mappings.entries.len()],
            strings: vec![0; source.strings.len()],
            copied: [0; 4],
        };
        put_bytes(&mut writer.sections[STRINGS], profile::STRING_TABLE, b"");
        for value_type in &source.types {
            let renumbered = writer.renumbered(value_type, &[value_type::TYPE, value_type::UNIT])?;
            put_bytes(&mut writer.head, profile::SAMPLE_TYPE, &renumbered);
        }
        for (field, value) in &source.head {
            writer.head_field(*field, *value)?;
        }
        if let Some(program) = source.mappings.entries.first() {
            writer.mapping(number(program, mapping::ID)?)?;
        }
        Ok(writer)
    }

    /// Copies a top-level field, and renumbers the strings that it refers to.
    fn head_field(&mut self, field: u32, value: Value<'a>) -> Result<(), Malformed> {
        match (field, value) {
            (profile::PERIOD_TYPE, Value::Bytes(value_type)) => {
                let renumbered = self.renumbered(value_type, &[value_type::TYPE, value_type::UNIT])?;
                put_bytes(&mut self.head, profile::PERIOD_TYPE, &renumbered);
            }
            (profile::COMMENT, comments) => {
                let mut texts = Vec::new();
                repeated(comments, &mut texts)?;
                for text in texts {
                    let text = self.string(text)?;
                    put_number(&mut self.head, profile::COMMENT, text);
                }
            }
            (
                profile::DROP_FRAMES | profile::KEEP_FRAMES | profile::DEFAULT_SAMPLE_TYPE | profile::DOC_URL,
                Value::Varint(text),
            ) => {
                let text = self.string(text)?;
                put_number(&mut self.head, field, text);
            }
            (_, Value::Varint(plain)) => put_number(&mut self.head, field, plain),
            _ => return Err(wire_error(WireError::Type)),
        }
        Ok(())
    }

    /// Copies a message without its ID, and renumbers the string indices in the fields `texts`.
    fn renumbered(&mut self, message: &[u8], texts: &[u32]) -> Result<Vec<u8>, Malformed> {
        let mut out = Vec::with_capacity(message.len() + GROWTH_BYTES_MAX);
        for field in Fields(message) {
            match field.map_err(wire_error)? {
                (field, Value::Varint(text)) if texts.contains(&field) => {
                    let text = self.string(text)?;
                    put_number(&mut out, field, text);
                }
                (table_entry::ID, _) => {}
                (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                _ => return Err(wire_error(WireError::Type)),
            }
        }
        Ok(out)
    }

    fn string(&mut self, at: u64) -> Result<u64, Malformed> {
        let text = self.source.text(at)?;
        if text.is_empty() {
            return Ok(0);
        }
        let id = &mut self.strings[at as usize];
        if *id == 0 {
            self.copied[3] += 1;
            *id = self.copied[3];
            put_bytes(&mut self.sections[STRINGS], profile::STRING_TABLE, text);
        }
        Ok((*id).into())
    }

    fn mapping(&mut self, id: u64) -> Result<u64, Malformed> {
        if id == 0 {
            return Ok(0);
        }
        let index = self.source.mappings.index_of(id)?;
        if self.mappings[index] == 0 {
            self.copied[2] += 1;
            self.mappings[index] = self.copied[2];
            let renumbered =
                self.renumbered(self.source.mappings.entries[index], &[mapping::FILENAME, mapping::BUILD_ID])?;
            put_entry(&mut self.sections[MAPPINGS], profile::MAPPING, self.mappings[index], &renumbered);
        }
        Ok(self.mappings[index].into())
    }

    fn function(&mut self, id: u64) -> Result<u64, Malformed> {
        if id == 0 {
            return Ok(0);
        }
        let index = self.source.functions.index_of(id)?;
        if self.functions[index] == 0 {
            self.copied[1] += 1;
            self.functions[index] = self.copied[1];
            let renumbered = self.renumbered(
                self.source.functions.entries[index],
                &[function::NAME, function::SYSTEM_NAME, function::FILENAME],
            )?;
            put_entry(&mut self.sections[FUNCTIONS], profile::FUNCTION, self.functions[index], &renumbered);
        }
        Ok(self.functions[index].into())
    }

    fn location(&mut self, id: u64) -> Result<u64, Malformed> {
        let index = self.source.locations.index_of(id)?;
        if self.locations[index] == 0 {
            self.copied[0] += 1;
            self.locations[index] = self.copied[0];
            let location = self.source.locations.entries[index];
            let mut out = Vec::with_capacity(location.len() + GROWTH_BYTES_MAX);
            for field in Fields(location) {
                match field.map_err(wire_error)? {
                    (location::ID, _) => {}
                    (location::MAPPING_ID, Value::Varint(mapping)) => {
                        let mapping = self.mapping(mapping)?;
                        put_number(&mut out, location::MAPPING_ID, mapping);
                    }
                    (location::LINE, Value::Bytes(line)) => {
                        let line = self.line(line)?;
                        put_bytes(&mut out, location::LINE, &line);
                    }
                    (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                    _ => return Err(wire_error(WireError::Type)),
                }
            }
            put_entry(&mut self.sections[LOCATIONS], profile::LOCATION, self.locations[index], &out);
        }
        Ok(self.locations[index].into())
    }

    fn line(&mut self, line: &[u8]) -> Result<Vec<u8>, Malformed> {
        let mut out = Vec::with_capacity(line.len() + GROWTH_BYTES_MAX);
        for field in Fields(line) {
            match field.map_err(wire_error)? {
                (line::FUNCTION_ID, Value::Varint(function)) => {
                    let function = self.function(function)?;
                    put_number(&mut out, line::FUNCTION_ID, function);
                }
                (field, Value::Varint(plain)) => put_number(&mut out, field, plain),
                _ => return Err(wire_error(WireError::Type)),
            }
        }
        Ok(out)
    }

    fn sample(&mut self, sample: &[u8], values: &[i64]) -> Result<(), Malformed> {
        let mut ids = Vec::new();
        let mut labels = Vec::new();
        for field in Fields(sample) {
            match field.map_err(wire_error)? {
                (sample::LOCATION_ID, value) => repeated(value, &mut ids)?,
                (sample::LABEL, Value::Bytes(label)) => {
                    let label = self.renumbered(label, &[label::KEY, label::STR, label::NUM_UNIT])?;
                    put_bytes(&mut labels, sample::LABEL, &label);
                }
                _ => {}
            }
        }
        let mut location_ids = Vec::with_capacity(ids.len() * 2);
        let mut counts = Vec::with_capacity(values.len() * 4);
        for id in ids {
            let location = self.location(id)?;
            put_varint(&mut location_ids, location);
        }
        for value in values {
            put_varint(&mut counts, *value as u64);
        }
        let mut out = Vec::with_capacity(location_ids.len() + counts.len() + labels.len() + 16);
        put_bytes(&mut out, sample::LOCATION_ID, &location_ids);
        put_bytes(&mut out, sample::VALUE, &counts);
        out.extend_from_slice(&labels);
        put_bytes(&mut self.sections[SAMPLES], profile::SAMPLE, &out);
        self.samples += 1;
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.head.len() + self.sections.iter().map(Vec::len).sum::<usize>()
    }

    /// Returns an upper bound of the bytes that a sample would add.
    fn cost(&self, sample: &[u8]) -> Result<usize, Malformed> {
        let mut ids = Vec::new();
        let mut bytes = sample.len() + 2 * GROWTH_BYTES_MAX;
        for field in Fields(sample) {
            match field.map_err(wire_error)? {
                (sample::LOCATION_ID, value) => repeated(value, &mut ids)?,
                (sample::LABEL, Value::Bytes(label)) => {
                    bytes += GROWTH_BYTES_MAX + self.names(label, &[label::KEY, label::STR, label::NUM_UNIT])?
                }
                _ => {}
            }
        }
        for id in ids {
            bytes += 5;
            let index = self.source.locations.index_of(id)?;
            if self.locations[index] > 0 {
                continue;
            }
            let location = self.source.locations.entries[index];
            bytes += location.len() + GROWTH_BYTES_MAX;
            for field in Fields(location) {
                match field.map_err(wire_error)? {
                    (location::MAPPING_ID, Value::Varint(id)) if id > 0 => {
                        let mapping = self.source.mappings.index_of(id)?;
                        if self.mappings[mapping] == 0 {
                            bytes += self.names(
                                self.source.mappings.entries[mapping],
                                &[mapping::FILENAME, mapping::BUILD_ID],
                            )?;
                        }
                    }
                    (location::LINE, Value::Bytes(line)) => {
                        let id = number(line, line::FUNCTION_ID)?;
                        let function = if id > 0 { self.source.functions.index_of(id)? } else { continue };
                        if self.functions[function] == 0 {
                            bytes += self.names(
                                self.source.functions.entries[function],
                                &[function::NAME, function::SYSTEM_NAME, function::FILENAME],
                            )?;
                        }
                    }
                    _ => {}
                }
            }
        }
        Ok(bytes)
    }

    /// Returns the size of an entry plus that of its strings that are not copied yet.
    fn names(&self, entry: &[u8], texts: &[u32]) -> Result<usize, Malformed> {
        let mut bytes = entry.len() + GROWTH_BYTES_MAX;
        for text in texts {
            let at = number(entry, *text)?;
            let name = self.source.text(at)?.len();
            bytes += if self.strings[at as usize] == 0 { name + 6 } else { 0 };
        }
        Ok(bytes)
    }

    fn close(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes());
        out.extend_from_slice(&self.head);
        for section in &self.sections {
            out.extend_from_slice(section);
        }
        out
    }
}

/// Appends a table entry with its new ID.
fn put_entry(section: &mut Vec<u8>, field: u32, id: u32, renumbered: &[u8]) {
    section.push(len_key(field));
    put_varint(section, (1 + varint_len(id.into()) + renumbered.len()) as u64);
    put_number(section, table_entry::ID, id.into());
    section.extend_from_slice(renumbered);
}

/// Appends a varint field unless it is 0. Fields above 15 are skipped, because pprof does not define any.
fn put_number(out: &mut Vec<u8>, field: u32, value: u64) {
    if value > 0 && field <= 15 {
        out.push(varint_key(field));
        put_varint(out, value);
    }
}
