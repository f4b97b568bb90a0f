//! Parses a pprof into frames and counts, for display.

use crate::{
    ClosedPath, END, LocationKind, MAPPINGS, NO_ACCESS, PID, PROCESS, TRUNCATED, malformed, repeated_up_to, wire_error,
};
use model::Malformed;
use model::proto::pprof::{function, label, line, location, mapping, profile, sample, value_type};
use model::wire::{Fields, Value};
use std::collections::HashMap;
use std::ops::Range;

/// The maximum uncompressed size of a profile that is parsed.
pub const PROFILE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of samples, locations, functions, mappings or strings in one profile.
const ENTRIES_MAX: usize = 1 << 18;
/// The maximum stack depth. Frames further out are omitted.
const DEPTH_MAX: usize = 2_048;
/// The maximum number of frames that inlining adds to all stacks. After that, a location has only its innermost line.
const INLINED_FRAMES_MAX: usize = 1 << 20;
const CLOSED_PATHS_MAX: usize = 16;
/// The maximum length of a name that is read. Many frames and processes may refer to one name and copy it.
const NAME_BYTES_MAX: usize = 4 << 10;

/// A frame for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Frame<'a> {
    pub name: &'a str,
    /// The source file, or the mapped file if the source file is unknown.
    pub file: &'a str,
    /// The line number, or 0 if it is unknown.
    pub line: u32,
    pub kind: LocationKind,
}

/// One stack of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The PID, or 0 if it is not set.
    pub pid: u32,
    /// The number of times that the stack was sampled.
    pub count: u64,
    /// The writer's code for how unwinding ended; 0 means a complete stack.
    pub end: u32,
    /// Indices into [`Profile::frames`], innermost first.
    pub frames: Vec<u32>,
}

/// A parsed profile that borrows its names from the input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile<'a> {
    /// The profile's time in Unix nanoseconds.
    pub time_ns: u64,
    pub duration_ns: u64,
    pub period_ns: u64,
    /// The PID and name of each process.
    pub processes: Vec<(u32, &'a str)>,
    pub closed_paths: Vec<ClosedPath<'a>>,
    /// One frame for each line of each location, so an inlined function has its own.
    pub frames: Vec<Frame<'a>>,
    pub samples: Vec<Sample>,
}

/// Parses an uncompressed pprof.
///
/// Fails if the pprof is invalid, has no period, has a dangling reference, or exceeds the limits above. Never panics.
/// The stacks take at most four times the memory of `bytes`, and the tables some tens of MiB.
pub fn read(bytes: &[u8]) -> Result<Profile<'_>, Malformed> {
    if bytes.len() > PROFILE_BYTES_MAX {
        return Err(malformed("the profile is larger than 16 MiB"));
    }
    let raw = Raw::read(bytes)?;
    if raw.period == 0 {
        return Err(malformed("the profile has no period"));
    }
    let mut out = Profile {
        time_ns: raw.time,
        duration_ns: raw.duration,
        period_ns: raw.period,
        processes: raw.comments.iter().filter_map(|i| process(raw.text(*i).ok()?)).collect(),
        closed_paths: raw
            .comments
            .iter()
            .filter_map(|i| closed_path(raw.text(*i).ok()?))
            .take(CLOSED_PATHS_MAX)
            .collect(),
        frames: Vec::with_capacity(raw.lines.len()),
        samples: Vec::with_capacity(raw.samples.len()),
    };
    for line in &raw.lines {
        out.frames.push(raw.frame(line)?);
    }

    let key = |name: &str| raw.strings.iter().position(|s| *s == name.as_bytes()).map(|i| i as u64);
    let keys = (key(PID), key(END));
    // Go writes the sample count first, then the time.
    let value = raw.types.iter().position(|name| *name == raw.period_type).unwrap_or(0);
    // One byte of a stack can stand for many inlined functions.
    let mut inlined_left = INLINED_FRAMES_MAX;
    for sample in raw.samples {
        out.samples.push(read_sample(sample, &raw.locations, &mut inlined_left, keys, value, raw.period)?);
    }
    Ok(out)
}

fn process(comment: &str) -> Option<(u32, &str)> {
    let (pid, name) = comment.strip_prefix(PROCESS)?.split_once(' ')?;
    Some((pid.parse().ok()?, name))
}

fn closed_path(comment: &str) -> Option<ClosedPath<'_>> {
    let (path, remedy) = comment.strip_prefix(NO_ACCESS)?.split_once('\t')?;
    Some(ClosedPath { path, remedy })
}

/// The unresolved sections. The string table comes last, so references can only be resolved at the end.
#[derive(Default)]
struct Raw<'a> {
    time: u64,
    duration: u64,
    period: u64,
    /// The string indices of the sample types.
    types: Vec<u64>,
    /// The string index of the period's type.
    period_type: u64,
    comments: Vec<u64>,
    samples: Vec<&'a [u8]>,
    strings: Vec<&'a [u8]>,
    /// The indices into `lines` of each location, innermost first, by ID.
    locations: HashMap<u64, Range<u32>>,
    lines: Vec<RawLine>,
    /// The string indices of each function's name and file, by ID.
    functions: HashMap<u64, (u64, u64)>,
    /// The string index of each mapping's file, by ID.
    mappings: HashMap<u64, u64>,
}

struct RawLine {
    mapping: u64,
    function: u64,
    line: u64,
}

impl<'a> Raw<'a> {
    fn read(bytes: &'a [u8]) -> Result<Raw<'a>, Malformed> {
        let mut raw = Raw::default();
        for field in Fields(bytes) {
            match field.map_err(wire_error)? {
                (profile::SAMPLE_TYPE, Value::Bytes(b)) => raw.types.extend(numbers(b, [value_type::TYPE])?),
                (profile::SAMPLE, Value::Bytes(b)) => raw.samples.push(b),
                (profile::MAPPING, Value::Bytes(b)) => {
                    let [id, file] = numbers(b, [mapping::ID, mapping::FILENAME])?;
                    raw.mappings.insert(id, file);
                }
                (profile::LOCATION, Value::Bytes(b)) => raw.add_location(b)?,
                (profile::FUNCTION, Value::Bytes(b)) => {
                    let [id, name, file] = numbers(b, [function::ID, function::NAME, function::FILENAME])?;
                    raw.functions.insert(id, (name, file));
                }
                (profile::STRING_TABLE, Value::Bytes(b)) => raw.strings.push(b),
                (profile::TIME_NANOS, Value::Varint(v)) => raw.time = v,
                (profile::DURATION_NANOS, Value::Varint(v)) => raw.duration = v,
                (profile::PERIOD_TYPE, Value::Bytes(b)) => [raw.period_type] = numbers(b, [value_type::TYPE])?,
                (profile::PERIOD, Value::Varint(v)) => raw.period = v,
                (profile::COMMENT, value) => repeated_up_to(ENTRIES_MAX + 1, value, &mut raw.comments)?,
                _ => {}
            }
            let counts = [raw.samples.len(), raw.strings.len(), raw.lines.len(), raw.functions.len()];
            if counts
                .into_iter()
                .chain([raw.mappings.len(), raw.comments.len(), raw.types.len()])
                .any(|n| n > ENTRIES_MAX)
            {
                return Err(malformed("the profile has more than 262,144 entries of one kind"));
            }
        }
        Ok(raw)
    }

    fn add_location(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let [id, mapping] = numbers(bytes, [location::ID, location::MAPPING_ID])?;
        let first = self.lines.len();
        for field in Fields(bytes).take(DEPTH_MAX) {
            if let (location::LINE, Value::Bytes(line)) = field.map_err(wire_error)? {
                let [function, line] = numbers(line, [line::FUNCTION_ID, line::LINE])?;
                self.lines.push(RawLine { mapping, function, line });
            }
        }

        if self.lines.len() == first {
            self.lines.push(RawLine { mapping, function: 0, line: 0 });
        }
        self.locations.insert(id, first as u32..self.lines.len() as u32);
        Ok(())
    }

    fn text(&self, i: u64) -> Result<&'a str, Malformed> {
        let bytes = usize::try_from(i)
            .ok()
            .and_then(|i| self.strings.get(i))
            .ok_or(malformed("a string index is out of range"));
        let bytes = bytes?;
        if let Some(head) = bytes.get(..NAME_BYTES_MAX) {
            return Ok(head.utf8_chunks().next().map_or("", |chunk| chunk.valid()));
        }
        // A frame with an invalid name is kept under a placeholder.
        Ok(std::str::from_utf8(bytes).unwrap_or("[not UTF-8]"))
    }

    fn frame(&self, location: &RawLine) -> Result<Frame<'a>, Malformed> {
        let mapped = match self.mappings.get(&location.mapping) {
            Some(file) => self.text(*file)?,
            None => "",
        };
        let (name, file) = match self.functions.get(&location.function) {
            Some((name, file)) => (self.text(*name)?, self.text(*file)?),
            None => (crate::UNKNOWN, ""),
        };
        let kind = match mapped {
            "" if name.starts_with(TRUNCATED) => LocationKind::Truncated,
            _ if mapped.ends_with(".dll") => LocationKind::DotNet,
            _ => MAPPINGS.iter().find(|(_, name)| *name == mapped).map_or(LocationKind::User, |(kind, _)| *kind),
        };
        Ok(Frame {
            name,
            file: if file.is_empty() { mapped } else { file },
            line: location.line.try_into().unwrap_or(0),
            kind,
        })
    }
}

/// The string indices of `pid` and `end`.
type Keys = (Option<u64>, Option<u64>);

fn read_sample(
    b: &[u8],
    locations: &HashMap<u64, Range<u32>>,
    inlined_left: &mut usize,
    keys: Keys,
    value: usize,
    period: u64,
) -> Result<Sample, Malformed> {
    let (pid, end) = keys;
    let mut out = Sample::default();
    let mut ids = Vec::new();
    let mut values = Vec::new();
    for field in Fields(b) {
        match field.map_err(wire_error)? {
            (sample::LOCATION_ID, value) => repeated_up_to(DEPTH_MAX, value, &mut ids)?,
            (sample::VALUE, numbers) => repeated_up_to(value + 1, numbers, &mut values)?,
            (sample::LABEL, Value::Bytes(label)) => {
                let [key, number] = numbers(label, [label::KEY, label::NUM])?;
                let number = u32::try_from(number).unwrap_or(0);
                match Some(key) {
                    key if key == pid => out.pid = number,
                    key if key == end => out.end = number,
                    _ => {}
                }
            }
            _ => {}
        }
    }

    out.frames.reserve_exact(ids.len());
    for id in ids {
        let lines = locations.get(&id).ok_or(malformed("a sample refers to a missing location"))?;
        let inlined = (lines.len() - 1).min(*inlined_left);
        *inlined_left -= inlined;
        out.frames.extend(lines.clone().take(1 + inlined));
    }
    out.frames.truncate(DEPTH_MAX);
    out.count = values.get(value).map_or(0, |v| v / period);
    Ok(out)
}

/// Returns the values of these varint fields, with 0 for an absent field.
fn numbers<const N: usize>(b: &[u8], fields: [u32; N]) -> Result<[u64; N], Malformed> {
    let mut out = [0; N];
    for field in Fields(b) {
        let (number, value) = field.map_err(wire_error)?;
        if let (Some(i), Value::Varint(v)) = (fields.iter().position(|f| *f == number), value) {
            out[i] = v;
        }
    }
    Ok(out)
}
