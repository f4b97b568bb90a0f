//! Encodes folded stacks as pprof.

use crate::{ClosedPath, END, LocationKind, NO_ACCESS, OFF_CPU, PID, PROCESS, TRUNCATED, UNKNOWN};
use model::Malformed;
use model::proto::pprof::{function, label, line, location, mapping, profile, sample, value_type};
use model::wire::{put_bytes, put_varint, varint_key, varint_len};
use std::collections::HashMap;

/// A file that is mapped into one or more processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    pub start: u64,
    pub limit: u64,
    pub offset: u64,
    /// The string index of the file's path.
    pub file: u32,
    /// The string index of the hexadecimal build ID.
    pub build_id: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub address: u64,
    /// The index of the mapping plus one, or 0 if there is none.
    pub mapping: u32,
    /// The string index of the function name, or 0 if it is unknown.
    pub function: u32,
    /// The string index of the source file, or 0 if it is unknown.
    pub file: u32,
    /// The line number, or 0 if it is unknown.
    pub line: u32,
    pub kind: LocationKind,
}

/// The tables that stacks refer to. String 0 is the empty string.
#[derive(Clone, Copy, Debug)]
pub struct Tables<'a> {
    pub strings: &'a [&'a str],
    pub mappings: &'a [Mapping],
    pub locations: &'a [Location],
}

/// One distinct stack and how often it was sampled.
#[derive(Clone, Copy, Debug)]
pub struct Stack<'a> {
    pub pid: u32,
    pub count: u64,
    /// The caller's code for how unwinding ended. 0 means a complete stack, and is not written.
    pub end: u32,
    /// Indices into the locations, innermost first.
    pub locations: &'a [u32],
}

/// The properties of the whole profiling window.
#[derive(Clone, Debug, Default)]
pub struct ProfileHeader<'a> {
    /// The profile's time in Unix nanoseconds.
    pub time_ns: u64,
    pub duration_ns: u64,
    /// See [`crate::period_ns`].
    pub period_ns: u64,
    /// Whether the values measure off-CPU time instead of CPU time.
    pub off_cpu: bool,
    /// The PID and name of each process.
    pub processes: Vec<(u32, &'a str)>,
    pub closed_paths: Vec<ClosedPath<'a>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of distinct stacks.
    pub samples: usize,
    /// The maximum size before compression. A single stack may exceed it.
    pub bytes: usize,
}

impl Default for Limits {
    /// Returns Pyroscope's default limits.
    fn default() -> Limits {
        Limits { samples: 16_000, bytes: 4 << 20 }
    }
}

/// One uncompressed pprof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedProfile {
    pub pprof: Vec<u8>,
    /// The total count of its stacks.
    pub samples: u64,
}

/// The encoded size of a string's key and length.
const STRING_OVERHEAD_BYTES: usize = 6;
/// The maximum encoded size of a location with its line, function and mapping, excluding names.
const LOCATION_BYTES_MAX: usize = 128;
/// The maximum encoded size of a sample, excluding its list of locations.
const SAMPLE_BYTES_MAX: usize = 64;
/// The maximum encoded size of a location ID in a sample.
const LOCATION_ID_BYTES_MAX: usize = 5;

/// Encodes the stacks of one window as pprof, split into several profiles if they exceed the limits.
///
/// Each stack becomes one sample, in the given order. The sample and period type is `cpu`/`nanoseconds`, and the value
/// is the count times the period. Fails if an index is out of range or the period is 0, which is a bug in the caller.
pub fn build<'a>(
    header: &ProfileHeader<'_>,
    tables: Tables<'_>,
    stacks: impl IntoIterator<Item = Stack<'a>>,
    limits: Limits,
) -> Result<Vec<EncodedProfile>, Malformed> {
    if header.period_ns == 0 {
        return Err(malformed("the period is 0", 0));
    }
    let mut profiles = Vec::new();
    let mut open = ProfileBuilder::new(header, tables);
    for (at, stack) in stacks.into_iter().enumerate() {
        let full = open.stacks >= limits.samples || open.bytes() + open.cost(&stack, at)? > limits.bytes;
        if full && open.stacks > 0 {
            profiles.push(std::mem::replace(&mut open, ProfileBuilder::new(header, tables)).close());
        }
        open.add(&stack, at)?;
    }
    if open.stacks > 0 {
        profiles.push(open.close());
    }
    Ok(profiles)
}

fn malformed(what: &'static str, at: usize) -> Malformed {
    Malformed { part: "stacks", what, at }
}

/// Builds one pprof. Each section has its own buffer, because new names occur in the middle of a sample.
struct ProfileBuilder<'a> {
    tables: Tables<'a>,
    period_ns: u64,
    head: Vec<u8>,
    samples: Vec<u8>,
    mappings: Vec<u8>,
    locations: Vec<u8>,
    functions: Vec<u8>,
    strings: Vec<u8>,
    next_string: u64,
    next_mapping: u64,
    next_location: u64,
    /// These map an index in the tables to an ID in this pprof, or to 0 if the entry is not written yet.
    string_ids: Vec<u64>,
    mapping_ids: Vec<u64>,
    location_ids: Vec<u64>,
    function_ids: HashMap<(u64, u64), u64>,
    /// The IDs of built-in names, which are not in the tables.
    builtin_strings: HashMap<&'static str, u64>,
    /// The IDs of synthetic mappings such as `[kernel]` and `[python]`.
    builtin_mappings: HashMap<&'static str, u64>,
    pid: u64,
    end: u64,
    stacks: usize,
    total_count: u64,
    scratch: Vec<u8>,
}

impl<'a> ProfileBuilder<'a> {
    fn new(header: &ProfileHeader<'_>, tables: Tables<'a>) -> ProfileBuilder<'a> {
        let mut builder = ProfileBuilder {
            tables,
            period_ns: header.period_ns,
            head: Vec::new(),
            samples: Vec::new(),
            mappings: Vec::new(),
            locations: Vec::new(),
            functions: Vec::new(),
            strings: Vec::new(),
            next_string: 0,
            next_mapping: 1,
            next_location: 1,
            string_ids: vec![0; tables.strings.len()],
            mapping_ids: vec![0; tables.mappings.len()],
            location_ids: vec![0; tables.locations.len()],
            function_ids: HashMap::new(),
            builtin_strings: HashMap::new(),
            builtin_mappings: HashMap::new(),
            pid: 0,
            end: 0,
            stacks: 0,
            total_count: 0,
            scratch: Vec::new(),
        };
        builder.put_string("");
        let cpu = builder.put_string(if header.off_cpu { OFF_CPU } else { "cpu" });
        let nanoseconds = builder.put_string("nanoseconds");
        builder.pid = builder.put_string(PID);
        builder.end = builder.put_string(END);
        let mut value_type = Vec::new();
        number(&mut value_type, value_type::TYPE, cpu);
        number(&mut value_type, value_type::UNIT, nanoseconds);
        put_bytes(&mut builder.head, profile::SAMPLE_TYPE, &value_type);
        number(&mut builder.head, profile::TIME_NANOS, header.time_ns);
        number(&mut builder.head, profile::DURATION_NANOS, header.duration_ns);
        put_bytes(&mut builder.head, profile::PERIOD_TYPE, &value_type);
        number(&mut builder.head, profile::PERIOD, header.period_ns);

        let processes = header.processes.iter().map(|(pid, comm)| format!("{PROCESS}{pid} {comm}"));
        let closed =
            header.closed_paths.iter().map(|ClosedPath { path, remedy }| format!("{NO_ACCESS}{path}\t{remedy}"));
        for comment in processes.chain(closed) {
            let comment = builder.put_string(&comment);
            number(&mut builder.head, profile::COMMENT, comment);
        }
        builder
    }

    fn bytes(&self) -> usize {
        let sections = [&self.head, &self.samples, &self.mappings, &self.locations, &self.functions, &self.strings];
        sections.iter().map(|s| s.len()).sum()
    }

    /// Returns an upper bound of the bytes that a stack would add.
    fn cost(&self, stack: &Stack<'_>, at: usize) -> Result<usize, Malformed> {
        let mut bytes = SAMPLE_BYTES_MAX;
        for &i in stack.locations {
            let id = self.location_ids.get(i as usize).ok_or(malformed("a stack refers to a missing location", at))?;
            bytes += LOCATION_ID_BYTES_MAX;
            if *id == 0 {
                bytes += LOCATION_BYTES_MAX + self.names(&self.tables.locations[i as usize], i as usize)?;
            }
        }
        Ok(bytes)
    }

    /// Returns an upper bound of the size of the names that a new location would add.
    fn names(&self, location: &Location, at: usize) -> Result<usize, Malformed> {
        let mut indices = vec![location.function, location.file];
        if location.mapping > 0 {
            let mapping = self.mapping(location, at)?;
            indices.extend([mapping.file, mapping.build_id]);
        }
        let builtin_bytes =
            location.kind.mapping().map_or(0, str::len) + UNKNOWN.len() + TRUNCATED.len() + 4 * STRING_OVERHEAD_BYTES;
        indices.into_iter().try_fold(builtin_bytes, |sum, i| {
            let text = self.tables.strings.get(i as usize).ok_or(malformed("a string index is out of range", at))?;
            let new = self.string_ids[i as usize] == 0;
            Ok(sum + if new { text.len() + STRING_OVERHEAD_BYTES } else { 0 })
        })
    }

    fn mapping(&self, location: &Location, at: usize) -> Result<&'a Mapping, Malformed> {
        let mappings = self.tables.mappings;
        let i = (location.mapping as usize).checked_sub(1);
        i.and_then(|i| mappings.get(i)).ok_or(malformed("a location refers to a missing mapping", at))
    }

    fn add(&mut self, stack: &Stack<'_>, at: usize) -> Result<(), Malformed> {
        let mut ids = std::mem::take(&mut self.scratch);
        ids.clear();
        for &i in stack.locations {
            let id = self.location(i as usize, at)?;
            put_varint(&mut ids, id);
        }
        let value = stack.count.saturating_mul(self.period_ns).min(i64::MAX as u64);
        let mut sample = Vec::with_capacity(ids.len() + SAMPLE_BYTES_MAX);
        put_bytes(&mut sample, sample::LOCATION_ID, &ids);
        let mut values = Vec::with_capacity(10);
        put_varint(&mut values, value);
        put_bytes(&mut sample, sample::VALUE, &values);
        label(&mut sample, self.pid, stack.pid);
        if stack.end > 0 {
            label(&mut sample, self.end, stack.end);
        }
        put_bytes(&mut self.samples, profile::SAMPLE, &sample);
        self.scratch = ids;
        self.stacks += 1;
        self.total_count = self.total_count.saturating_add(stack.count);
        Ok(())
    }

    fn location(&mut self, i: usize, at: usize) -> Result<u64, Malformed> {
        let missing = malformed("a stack refers to a missing location", at);
        match self.location_ids.get(i) {
            None => return Err(missing),
            Some(&id) if id > 0 => return Ok(id),
            Some(_) => {}
        }
        let location = *self.tables.locations.get(i).ok_or(missing)?;
        let mapping = match location.kind.mapping() {
            Some(name) => self.builtin_mapping(name),
            None if location.kind == LocationKind::User && location.mapping > 0 => self.given_mapping(&location, i)?,
            None => 0,
        };
        let name = match (location.function, location.kind) {
            (0, LocationKind::Truncated) => self.builtin_string("[truncated: unknown]"),
            (0, _) => self.builtin_string(UNKNOWN),
            (name, _) => self.string(name, i)?,
        };
        let file = self.string(location.file, i)?;
        let function = self.function(name, file);
        let mut line = Vec::with_capacity(12);
        number(&mut line, line::FUNCTION_ID, function);
        number(&mut line, line::LINE, location.line.into());
        let id = self.next_location;
        self.next_location += 1;
        let mut message = Vec::with_capacity(48);
        number(&mut message, location::ID, id);
        number(&mut message, location::MAPPING_ID, mapping);
        number(&mut message, location::ADDRESS, location.address);
        put_bytes(&mut message, location::LINE, &line);
        put_bytes(&mut self.locations, profile::LOCATION, &message);
        self.location_ids[i] = id;
        Ok(id)
    }

    fn function(&mut self, name: u64, file: u64) -> u64 {
        let next = self.function_ids.len() as u64 + 1;
        let id = *self.function_ids.entry((name, file)).or_insert(next);
        if id == next {
            let mut message = Vec::with_capacity(24);
            number(&mut message, function::ID, id);
            number(&mut message, function::NAME, name);
            number(&mut message, function::SYSTEM_NAME, name);
            number(&mut message, function::FILENAME, file);
            put_bytes(&mut self.functions, profile::FUNCTION, &message);
        }
        id
    }

    fn given_mapping(&mut self, location: &Location, at: usize) -> Result<u64, Malformed> {
        let mapping = *self.mapping(location, at)?;
        let i = location.mapping as usize - 1;
        if self.mapping_ids[i] == 0 {
            let file = self.string(mapping.file, at)?;
            let build_id = self.string(mapping.build_id, at)?;
            self.mapping_ids[i] = self.put_mapping(mapping, file, build_id);
        }
        Ok(self.mapping_ids[i])
    }

    fn builtin_mapping(&mut self, name: &'static str) -> u64 {
        if let Some(&id) = self.builtin_mappings.get(name) {
            return id;
        }
        let file = self.builtin_string(name);
        let id = self.put_mapping(Mapping::default(), file, 0);
        self.builtin_mappings.insert(name, id);
        id
    }

    fn put_mapping(&mut self, mapping: Mapping, file: u64, build_id: u64) -> u64 {
        let id = self.next_mapping;
        self.next_mapping += 1;
        let mut message = Vec::with_capacity(48);
        number(&mut message, mapping::ID, id);
        number(&mut message, mapping::MEMORY_START, mapping.start);
        number(&mut message, mapping::MEMORY_LIMIT, mapping.limit);
        number(&mut message, mapping::FILE_OFFSET, mapping.offset);
        number(&mut message, mapping::FILENAME, file);
        number(&mut message, mapping::BUILD_ID, build_id);
        // Set `has_functions`, so that readers do not try to symbolise from a local file.
        number(&mut message, mapping::HAS_FUNCTIONS, 1);
        put_bytes(&mut self.mappings, profile::MAPPING, &message);
        id
    }

    fn string(&mut self, i: u32, at: usize) -> Result<u64, Malformed> {
        let strings = self.tables.strings;
        let i = i as usize;
        let missing = malformed("a string index is out of range", at);
        let text = *strings.get(i).ok_or(missing)?;
        if text.is_empty() {
            return Ok(0);
        }
        if self.string_ids[i] == 0 {
            self.string_ids[i] = self.put_string(text);
        }
        Ok(self.string_ids[i])
    }

    fn builtin_string(&mut self, text: &'static str) -> u64 {
        if let Some(&id) = self.builtin_strings.get(text) {
            return id;
        }
        let id = self.put_string(text);
        self.builtin_strings.insert(text, id);
        id
    }

    fn put_string(&mut self, text: &str) -> u64 {
        put_bytes(&mut self.strings, profile::STRING_TABLE, text.as_bytes());
        self.next_string += 1;
        self.next_string - 1
    }

    fn close(self) -> EncodedProfile {
        let mut pprof = Vec::with_capacity(self.bytes());
        for section in [self.head, self.samples, self.mappings, self.locations, self.functions, self.strings] {
            pprof.extend_from_slice(&section);
        }
        EncodedProfile { pprof, samples: self.total_count }
    }
}

/// Appends a numeric label to a sample.
fn label(sample: &mut Vec<u8>, key: u64, value: u32) {
    let mut label = Vec::with_capacity(12);
    number(&mut label, label::KEY, key);
    number(&mut label, label::NUM, value.into());
    put_bytes(sample, sample::LABEL, &label);
}

/// Appends a varint field, unless it has the default value 0.
fn number(out: &mut Vec<u8>, field: u32, value: u64) {
    if value > 0 {
        out.reserve(1 + varint_len(value));
        out.push(varint_key(field));
        put_varint(out, value);
    }
}
