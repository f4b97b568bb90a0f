//! Finds the method that an address of an assembly's precompiled (ReadyToRun) code belongs to.
//!
//! The image lists its functions by address. Two tables lead from methods to their first function: an array for plain
//! methods, and a hash table for the instances of generic ones. The functions up to the next method's first one are the
//! method's exception handlers. See the runtime's `docs/design/coreclr/botr/readytorun-format.md`.

use super::super::number;
use super::{Assembly, NATIVE_HEADER_AT};
use object::ReadRef;
use std::collections::BTreeMap;
use std::ops::Range;

/// The types of sections.
const FUNCTIONS: usize = 102;
const PLAIN_METHODS: usize = 103;
const CALL_THUNKS: usize = 106;
const GENERIC_METHODS: usize = 109;
const SECTION_ENTRY_BYTES: usize = 12;
/// The array of plain methods consists of binary trees for this many rows.
const TREE_ROWS: usize = 16;
const TYPE_DEPTH_MAX: u32 = 64;

pub(super) struct Methods<'d> {
    functions: Vec<&'d [u8]>,
    thunks: Range<usize>,
    /// The row of the method that begins with each function, or `None` for a method of another assembly.
    rows: BTreeMap<usize, Option<usize>>,
}

/// The sections of the precompiled part of an assembly.
pub(super) struct Image<'a, 'd, R> {
    assembly: &'a Assembly<'d, R>,
    /// The header, after its signature.
    header: &'d [u8],
}

impl<'a, 'd, R: ReadRef<'d>> Image<'a, 'd, R> {
    /// Returns `None` if the assembly has no precompiled code.
    pub(super) fn of(assembly: &'a Assembly<'d, R>) -> Option<Self> {
        let header = assembly.directory(assembly.cli_header, NATIVE_HEADER_AT)?.strip_prefix(b"RTR\0")?;
        Some(Image { assembly, header })
    }

    /// Returns the entries of the functions, in the order of their addresses.
    pub(super) fn functions(&self) -> Option<Vec<&'d [u8]>> {
        Some(self.read(FUNCTIONS)?.chunks_exact(self.assembly.architecture?.ready_to_run_function_bytes).collect())
    }

    fn section(&self, kind: usize) -> Option<Range<usize>> {
        let mut entries = self.header.get(12..)?.chunks(SECTION_ENTRY_BYTES).take(number::<4>(self.header, 8)?);
        let entry = entries.find(|entry| number::<4>(entry, 0) == Some(kind))?;
        let start = number::<4>(entry, 4)?;
        Some(start..start + number::<4>(entry, 8)?)
    }

    fn read(&self, kind: usize) -> Option<&'d [u8]> {
        self.section(kind).and_then(|range| self.assembly.bytes(range.start, range.len()))
    }
}

impl<'d> Methods<'d> {
    /// Returns `None` if the assembly has no precompiled code.
    pub(super) fn of<R: ReadRef<'d>>(assembly: &Assembly<'d, R>) -> Option<Methods<'d>> {
        let image = Image::of(assembly)?;
        let thunks = image.section(CALL_THUNKS).unwrap_or_default();
        let mut methods = Methods { functions: image.functions()?, thunks, rows: BTreeMap::new() };

        // If a table is invalid, the functions of the missing methods would be attributed to their neighbours.
        methods.add_plain(image.read(PLAIN_METHODS)?)?;
        if let Some(table) = image.read(GENERIC_METHODS) {
            methods.add_generic(table)?;
        }
        Some(methods)
    }

    /// Returns the function around an address, and the row of its method.
    pub(super) fn at(&self, address: u64) -> Option<(Range<u64>, usize)> {
        let address = address as usize;
        let start_of = |function: &[u8]| number::<4>(function, 0).unwrap_or(0);
        let index = self.functions.partition_point(|function| start_of(function) <= address).checked_sub(1)?;
        let end = match self.functions[index] {
            function if function.len() > 8 => number::<4>(function, 4)?,
            _ if self.thunks.contains(&address) => return None,
            // The last function is only known to contain this address.
            _ => self.functions.get(index + 1).map_or(address + 1, |next| start_of(next)),
        };

        let row = (*self.rows.range(..=index).next_back()?.1)?;
        (address < end).then_some((start_of(self.functions[index]) as u64..end as u64, row))
    }

    fn add_plain(&mut self, table: &[u8]) -> Option<()> {
        let mut trees = Cursor(table);
        let header = trees.unsigned()?;
        let (rows, offset_bytes) = (header >> 2, 1 << (header & 3));
        for row in 0..rows {
            let tree = trees.0.get(offset_at(trees.0, row / TREE_ROWS, offset_bytes)?..)?;
            if let Some(mut entry) = find_in_tree(Cursor(tree), row % TREE_ROWS) {
                self.rows.insert(entry.first_function()?, Some(row + 1));
            }
        }
        Some(())
    }

    /// The table has the offsets of its buckets. A bucket has a byte of the hash and an offset for each entry.
    fn add_generic(&mut self, table: &[u8]) -> Option<()> {
        let (header, buckets) = table.split_first()?;
        let (bucket_count, offset_bytes) = (1_usize.checked_shl((header >> 2).into())?, 1 << (header & 3));
        let all = offset_at(buckets, 0, offset_bytes)?..offset_at(buckets, bucket_count, offset_bytes)?;

        let mut list = Cursor(buckets.get(all.start..)?);
        while buckets.len() - list.0.len() < all.end {
            list.byte()?;
            let position = buckets.len() - list.0.len();
            let mut entry = Cursor(buckets.get(position.checked_add_signed(list.signed()?)?..)?);
            let row = entry.method_signature()?;
            self.rows.insert(entry.first_function()?, row);
        }
        Some(())
    }
}

/// Returns an element of an array of offsets.
fn offset_at(offsets: &[u8], index: usize, offset_bytes: usize) -> Option<usize> {
    let at = index.checked_mul(offset_bytes)?;
    match offset_bytes {
        1 => number::<1>(offsets, at),
        2 => number::<2>(offsets, at),
        _ => number::<4>(offsets, at),
    }
}

/// Returns the entry for one of [`TREE_ROWS`] rows. The two lowest bits of a node say which children it has, and the
/// others hold the distance to the second one. A node without children holds the index of the only entry below it.
fn find_in_tree(mut next: Cursor<'_>, index: usize) -> Option<Cursor<'_>> {
    for bit in [8, 4, 2, 1] {
        let at = next.0;
        let node = next.unsigned()?;
        if node & 3 == 0 {
            return (node >> 2 == index).then_some(next);
        }

        match (index & bit != 0, node & 3) {
            (false, 1 | 3) => {}
            (true, 2 | 3) => next = Cursor(at.get(node >> 2..)?),
            _ => return None,
        }
    }
    Some(next)
}

struct Cursor<'d>(&'d [u8]);

impl Cursor<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads a number whose trailing ones count its further bytes, and returns it with its number of bits.
    fn variable(&mut self) -> Option<(usize, u32)> {
        let further = self.0.first()?.trailing_ones().min(4);
        let bytes = self.0.split_off(..=further as usize)?;
        let all = bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte));
        Some(if further == 4 { (all >> 8, 32) } else { (all >> (further + 1), 7 * (further + 1)) })
    }

    fn unsigned(&mut self) -> Option<usize> {
        Some(self.variable()?.0)
    }

    fn signed(&mut self) -> Option<isize> {
        let (number, bits) = self.variable()?;
        Some((number << (usize::BITS - bits)).cast_signed() >> (usize::BITS - bits))
    }

    /// Reads an entry point. Its lowest bit says whether fixups follow, in which case the next bit is a flag too.
    fn first_function(&mut self) -> Option<usize> {
        let entry = self.unsigned()?;
        Some(entry >> (1 + (entry & 1)))
    }

    /// Reads a number of a signature (ECMA-335, II.23.2).
    fn compressed(&mut self) -> Option<usize> {
        let first = self.byte()?;
        let (further, mask) = match first.leading_ones() {
            0 => (0, 0x7f),
            1 => (1, 0x3f),
            _ => (3, 0x1f),
        };
        let rest = self.0.split_off(..further)?;
        Some(rest.iter().fold(usize::from(first & mask), |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Consumes the signature of a method, and returns its row if it is defined in this assembly.
    fn method_signature(&mut self) -> Option<Option<usize>> {
        const HAS_TYPE_ARGUMENTS: usize = 0x04;
        const IS_SLOT: usize = 0x08;
        const IS_REFERENCE: usize = 0x10;
        const IS_CONSTRAINED: usize = 0x20;
        const HAS_OWNER: usize = 0x40;
        const HAS_MODULE: usize = 0x80;

        let flags = self.compressed()?;
        if flags & HAS_MODULE != 0 {
            self.compressed()?;
        }
        self.skip_types(usize::from(flags & HAS_OWNER != 0), 0)?;
        let row = self.compressed()?;
        if flags & HAS_TYPE_ARGUMENTS != 0 {
            let arguments = self.compressed()?;
            self.skip_types(arguments, 0)?;
        }
        self.skip_types(usize::from(flags & IS_CONSTRAINED != 0), 0)?;
        Some((flags & (IS_SLOT | IS_REFERENCE | HAS_MODULE) == 0).then_some(row))
    }

    /// Consumes the signatures of types (ECMA-335, II.23.1.16).
    fn skip_types(&mut self, count: usize, depth: u32) -> Option<()> {
        let depth = Some(depth + 1).filter(|depth| *depth <= TYPE_DEPTH_MAX)?;
        for _ in 0..count {
            match self.byte()? {
                // A class, a value type and a type parameter have a number.
                0x11 | 0x12 | 0x13 | 0x1e | 0x3b => drop(self.compressed()?),
                // A pointer, a reference, a vector, a native value type and a pinned type have an inner type.
                0x0f | 0x10 | 0x1d | 0x3d | 0x45 => self.skip_types(1, depth)?,
                // A modifier and a change of the module have both.
                0x1f | 0x20 | 0x3f => self.compressed().and_then(|_| self.skip_types(1, depth))?,
                // An array has a type, a rank, and lists of sizes and of lower bounds.
                0x14 => {
                    self.skip_types(1, depth)?;
                    self.compressed()?;
                    for _ in 0..2 {
                        (0..self.compressed()?).try_for_each(|_| self.compressed().map(drop))?;
                    }
                }
                // An instance of a generic type has that type and its arguments.
                0x15 => {
                    self.skip_types(1, depth)?;
                    self.compressed().and_then(|arguments| self.skip_types(arguments, depth))?;
                }
                // A function pointer has a calling convention, and the types of its result and parameters.
                0x1b => {
                    self.byte()?;
                    self.compressed().and_then(|parameters| self.skip_types(parameters + 1, depth))?;
                }
                _ => {}
            }
        }
        Some(())
    }
}
