//! The stack table of one window and label set.
//!
//! Strings, mappings and locations are lists. A stack is a list of location indexes, leaf first. All numbers are
//! fixed-width and little-endian, so the decoder can check lengths before it allocates. It then checks every index
//! against its list.

use std::collections::HashMap;
use std::fmt;

const MAGIC: [u8; 4] = *b"BKS1";
/// The maximum number of strings in a table.
pub const STRINGS_MAX: usize = 262_144;
/// The maximum length of a string. Longer ones are truncated when they are encoded.
pub const STRING_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of mappings in a table.
pub const MAPPINGS_MAX: usize = 65_536;
/// The maximum number of locations in a table.
pub const LOCATIONS_MAX: usize = 131_072;
/// The maximum number of stacks in a table.
pub const STACKS_MAX: usize = 131_072;
/// The maximum depth of a stack. It covers 127 kernel frames and 640 user frames with a margin.
pub const DEPTH_MAX: usize = 1024;

/// The encoded sizes of the entries of a table.
const STRING_BYTES_MIN: usize = 4;
const MAPPING_BYTES: usize = 32;
const LOCATION_BYTES: usize = 25;
const STACK_BYTES_MIN: usize = 11;

/// The reason for which unwinding stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum UnwindEnd {
    /// Unwinding reached the thread's first frame.
    Complete = 0,
    /// The address is in no known mapping.
    NoMapping = 1,
    /// The address is in a mapping, but no row of the unwind table covers it.
    Gap = 2,
    /// The row has a DWARF expression that the unwinder does not support.
    Unsupported = 3,
    /// The stack could not be read.
    ReadFault = 4,
    /// The stack exceeds the maximum depth.
    Depth = 5,
    /// A return address is invalid.
    BadPc = 6,
    /// Unwinding finished by following frame pointers.
    FramePointer = 7,
    /// No unwind table is loaded for the file.
    NoTable = 8,
    /// The task is a kernel thread, or has no user space.
    KernelOnly = 9,
}

impl UnwindEnd {
    /// All reasons, in the order of their numbers.
    pub const ALL: [UnwindEnd; 10] = [
        UnwindEnd::Complete,
        UnwindEnd::NoMapping,
        UnwindEnd::Gap,
        UnwindEnd::Unsupported,
        UnwindEnd::ReadFault,
        UnwindEnd::Depth,
        UnwindEnd::BadPc,
        UnwindEnd::FramePointer,
        UnwindEnd::NoTable,
        UnwindEnd::KernelOnly,
    ];

    /// Returns the value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            UnwindEnd::Complete => "complete",
            UnwindEnd::NoMapping => "no_mapping",
            UnwindEnd::Gap => "gap",
            UnwindEnd::Unsupported => "unsupported",
            UnwindEnd::ReadFault => "read_fault",
            UnwindEnd::Depth => "depth",
            UnwindEnd::BadPc => "bad_pc",
            UnwindEnd::FramePointer => "frame_pointer",
            UnwindEnd::NoTable => "no_table",
            UnwindEnd::KernelOnly => "kernel_only",
        }
    }

    pub fn from_number(number: u8) -> Option<UnwindEnd> {
        UnwindEnd::ALL.get(number as usize).copied()
    }
}

/// The kind of code at a location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum LocationKind {
    /// Native user code.
    User = 0,
    Kernel = 1,
    Python = 2,
    /// The artificial root of a truncated stack, named `[truncated: REASON]`.
    Truncated = 3,
    /// A Java method, or a stub of the JVM.
    Java = 4,
    JavaScript = 5,
    Php = 6,
    Ruby = 7,
}

impl LocationKind {
    const ALL: [LocationKind; 8] = [
        LocationKind::User,
        LocationKind::Kernel,
        LocationKind::Python,
        LocationKind::Truncated,
        LocationKind::Java,
        LocationKind::JavaScript,
        LocationKind::Php,
        LocationKind::Ruby,
    ];
}

/// A mapped file. Strings are indexes into [`Table::strings`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mapping {
    /// The first address.
    pub start: u64,
    /// The end address (exclusive).
    pub limit: u64,
    /// The file offset that corresponds to `start`.
    pub offset: u64,
    /// The string index of the path.
    pub file: u32,
    /// The string index of the hexadecimal build ID, or 0.
    pub build_id: u32,
}

/// A location in code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Location {
    /// The address in the process. It is 0 for a kernel frame of which only the name is known.
    pub address: u64,
    /// The index of the mapping plus 1, or 0 if there is none.
    pub mapping: u32,
    /// The string index of the function name, or 0.
    pub function: u32,
    /// The string index of the source file, or 0.
    pub file: u32,
    /// The line number, or 0.
    pub line: u32,
    pub kind: LocationKind,
}

/// A stack and its number of samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    /// An index into [`crate::Stacks::processes`]; see [`Table::process_indexes_valid`].
    pub process: u32,
    pub count: u32,
    pub end: UnwindEnd,
    /// Indexes into [`Table::locations`], leaf first.
    pub locations: Vec<u32>,
}

/// A stack table. String 0 is the empty string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub strings: Vec<String>,
    pub mappings: Vec<Mapping>,
    pub locations: Vec<Location>,
    pub stacks: Vec<Stack>,
}

impl Default for Table {
    fn default() -> Table {
        Table { strings: vec![String::new()], mappings: vec![], locations: vec![], stacks: vec![] }
    }
}

/// An error in decoding a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The table does not start with [`MAGIC`].
    Magic,
    /// The input ends inside the named section.
    Short(&'static str),
    /// A count exceeds its limit.
    TooMany { what: &'static str, count: u64, max: usize },
    /// A string is not UTF-8, or string 0 is not empty.
    Text(u32),
    /// An index is out of range.
    Pointer { what: &'static str, at: u32, number: u32 },
    /// A location kind or end reason is unknown.
    Number { what: &'static str, number: u8 },
    /// The table is followed by this many bytes.
    Trailing(usize),
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::Magic => write!(f, "stack table does not start with \"BKS1\""),
            Malformed::Short(what) => write!(f, "stack table is truncated in its {what}"),
            Malformed::TooMany { what, count, max } => {
                write!(f, "stack table has {count} {what}; the maximum is {max}")
            }
            Malformed::Text(index) => write!(f, "string {index} of a stack table is not valid"),
            Malformed::Pointer { what, at, number } => write!(f, "{what} {at} has invalid index {number}"),
            Malformed::Number { what, number } => write!(f, "stack table has unknown {what} {number}"),
            Malformed::Trailing(len) => write!(f, "stack table has trailing data of length {len}"),
        }
    }
}

impl std::error::Error for Malformed {}

impl Table {
    /// Encodes the table without checking this module's limits. [`Table::decode`] rejects a table that exceeds them.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.strings.len() * 24 + self.locations.len() * LOCATION_BYTES);
        out.extend_from_slice(&MAGIC);
        for count in [self.strings.len(), self.mappings.len(), self.locations.len(), self.stacks.len()] {
            out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
        }

        for string in &self.strings {
            let truncated = &string[..string.floor_char_boundary(STRING_BYTES_MAX)];
            out.extend_from_slice(&(truncated.len() as u32).to_le_bytes());
            out.extend_from_slice(truncated.as_bytes());
        }

        for mapping in &self.mappings {
            for word in [mapping.start, mapping.limit, mapping.offset] {
                out.extend_from_slice(&word.to_le_bytes());
            }
            for word in [mapping.file, mapping.build_id] {
                out.extend_from_slice(&word.to_le_bytes());
            }
        }

        for location in &self.locations {
            out.extend_from_slice(&location.address.to_le_bytes());
            for word in [location.mapping, location.function, location.file, location.line] {
                out.extend_from_slice(&word.to_le_bytes());
            }
            out.push(location.kind as u8);
        }

        for stack in &self.stacks {
            out.extend_from_slice(&stack.process.to_le_bytes());
            out.extend_from_slice(&stack.count.to_le_bytes());
            out.push(stack.end as u8);
            // A depth that overflows u16 is far above `DEPTH_MAX`, so the decoder rejects it either way.
            out.extend_from_slice(&u16::try_from(stack.locations.len()).unwrap_or(u16::MAX).to_le_bytes());
            for index in &stack.locations {
                out.extend_from_slice(&index.to_le_bytes());
            }
        }
        out
    }

    /// Decodes a table, and checks that its string, mapping and location indexes are in range.
    pub fn decode(bytes: &[u8]) -> Result<Table, Malformed> {
        let mut reader = Reader { rest: bytes };
        if reader.take::<4>("magic")? != MAGIC {
            return Err(Malformed::Magic);
        }

        let string_count = reader.count("strings", STRINGS_MAX)?;
        let mapping_count = reader.count("mappings", MAPPINGS_MAX)?;
        let location_count = reader.count("locations", LOCATIONS_MAX)?;
        let stack_count = reader.count("stacks", STACKS_MAX)?;

        let table = Table {
            strings: reader.list("strings", string_count, STRING_BYTES_MIN, Reader::string)?,
            mappings: reader.list("mappings", mapping_count, MAPPING_BYTES, Reader::mapping)?,
            locations: reader.list("locations", location_count, LOCATION_BYTES, Reader::location)?,
            stacks: reader.list("stacks", stack_count, STACK_BYTES_MIN, Reader::stack)?,
        };
        if !reader.rest.is_empty() {
            return Err(Malformed::Trailing(reader.rest.len()));
        }

        table.check_indexes()?;
        Ok(table)
    }

    /// Whether every stack's process is below `count`, the length of [`crate::Stacks::processes`].
    pub fn process_indexes_valid(&self, count: usize) -> bool {
        self.stacks.iter().all(|stack| (stack.process as usize) < count)
    }

    /// Checks that string 0 is empty, and that all string, mapping and location indexes are in range.
    fn check_indexes(&self) -> Result<(), Malformed> {
        if self.strings.first().is_none_or(|first| !first.is_empty()) {
            return Err(Malformed::Text(0));
        }

        let check_string = |what, at: usize, number: u32| match self.strings.get(number as usize) {
            Some(_) => Ok(()),
            None => Err(Malformed::Pointer { what, at: at as u32, number }),
        };
        for (at, mapping) in self.mappings.iter().enumerate() {
            check_string("file of mapping", at, mapping.file)?;
            check_string("build id of mapping", at, mapping.build_id)?;
        }

        for (at, location) in self.locations.iter().enumerate() {
            check_string("function of location", at, location.function)?;
            check_string("file of location", at, location.file)?;
            if location.mapping as usize > self.mappings.len() {
                let number = location.mapping;
                return Err(Malformed::Pointer { what: "mapping of location", at: at as u32, number });
            }
        }

        for (at, stack) in self.stacks.iter().enumerate() {
            if let Some(&number) = stack.locations.iter().find(|index| **index as usize >= self.locations.len()) {
                return Err(Malformed::Pointer { what: "location of stack", at: at as u32, number });
            }
        }
        Ok(())
    }
}

/// Consumes an encoded table. The parameter `what` of its methods names the section for error messages.
struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        let (head, tail) = self.rest.split_first_chunk::<N>().ok_or(Malformed::Short(what))?;
        self.rest = tail;
        Ok(*head)
    }

    fn u32(&mut self, what: &'static str) -> Result<u32, Malformed> {
        self.take::<4>(what).map(u32::from_le_bytes)
    }

    fn u64(&mut self, what: &'static str) -> Result<u64, Malformed> {
        self.take::<8>(what).map(u64::from_le_bytes)
    }

    fn count(&mut self, what: &'static str, max: usize) -> Result<usize, Malformed> {
        let count = self.u32(what)?;
        if count as usize > max {
            return Err(Malformed::TooMany { what, count: u64::from(count), max });
        }
        Ok(count as usize)
    }

    /// Reads `count` entries of at least `min_bytes` each. It allocates only if the input is long enough.
    fn list<T>(
        &mut self,
        what: &'static str,
        count: usize,
        min_bytes: usize,
        mut read_entry: impl FnMut(&mut Self, u32) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        if count.saturating_mul(min_bytes) > self.rest.len() {
            return Err(Malformed::Short(what));
        }
        (0..count as u32).map(|at| read_entry(self, at)).collect()
    }

    fn string(&mut self, at: u32) -> Result<String, Malformed> {
        let len = self.count("bytes in a string", STRING_BYTES_MAX)?;
        let (head, tail) = self.rest.split_at_checked(len).ok_or(Malformed::Short("strings"))?;
        self.rest = tail;
        std::str::from_utf8(head).map(str::to_owned).map_err(|_| Malformed::Text(at))
    }

    fn mapping(&mut self, _: u32) -> Result<Mapping, Malformed> {
        const WHAT: &str = "mappings";
        Ok(Mapping {
            start: self.u64(WHAT)?,
            limit: self.u64(WHAT)?,
            offset: self.u64(WHAT)?,
            file: self.u32(WHAT)?,
            build_id: self.u32(WHAT)?,
        })
    }

    fn location(&mut self, _: u32) -> Result<Location, Malformed> {
        const WHAT: &str = "locations";
        let address = self.u64(WHAT)?;
        let mapping = self.u32(WHAT)?;
        let function = self.u32(WHAT)?;
        let file = self.u32(WHAT)?;
        let line = self.u32(WHAT)?;

        let [number] = self.take::<1>(WHAT)?;
        let kind = LocationKind::ALL
            .get(number as usize)
            .copied()
            .ok_or(Malformed::Number { what: "location kind", number })?;
        Ok(Location { address, mapping, function, file, line, kind })
    }

    fn stack(&mut self, _: u32) -> Result<Stack, Malformed> {
        const WHAT: &str = "stacks";
        let process = self.u32(WHAT)?;
        let count = self.u32(WHAT)?;
        let [number] = self.take::<1>(WHAT)?;
        let end = UnwindEnd::from_number(number).ok_or(Malformed::Number { what: "end reason", number })?;

        let depth = usize::from(u16::from_le_bytes(self.take::<2>(WHAT)?));
        if depth > DEPTH_MAX {
            return Err(Malformed::TooMany { what: "locations in a stack", count: depth as u64, max: DEPTH_MAX });
        }
        let locations = self.list(WHAT, depth, 4, |reader, _| reader.u32(WHAT))?;
        Ok(Stack { process, count, end, locations })
    }
}

/// Interns strings. Index 0 is the empty string.
#[derive(Debug)]
pub struct StringTable {
    list: Vec<String>,
    numbers: HashMap<String, u32>,
}

impl Default for StringTable {
    fn default() -> StringTable {
        StringTable { list: vec![String::new()], numbers: HashMap::from([(String::new(), 0)]) }
    }
}

impl StringTable {
    /// Returns the index of `text`, or 0 if it is new and the table is full ([`STRINGS_MAX`]).
    pub fn number(&mut self, text: &str) -> u32 {
        if let Some(&index) = self.numbers.get(text) {
            return index;
        }
        if self.list.len() >= STRINGS_MAX {
            return 0;
        }

        let index = self.list.len() as u32;
        self.list.push(text.to_owned());
        self.numbers.insert(text.to_owned(), index);
        index
    }

    /// Returns the list for [`Table::strings`].
    pub fn into_list(self) -> Vec<String> {
        self.list
    }
}
