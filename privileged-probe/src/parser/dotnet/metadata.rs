//! Reads the names of methods and types from the metadata of an assembly (ECMA-335, II.22 and II.24).
//!
//! The tables follow each other without offsets, so finding one needs the sizes of the rows of all tables before it.

use super::super::names::readable;
use super::super::number;
use Column::{Blob, Fixed, Guid, Row, Text};

const TYPES: usize = 0x02;
const METHODS: usize = 0x06;
const NESTED_TYPES: usize = 0x29;
const NESTING_MAX: usize = 16;

#[derive(Clone, Copy)]
enum Column {
    /// A number of this many bytes.
    Fixed(usize),
    /// Offsets into the three heaps.
    Text,
    Guid,
    Blob,
    /// A row of one of these tables. The lowest bits select the table, if there are several.
    Row(&'static [usize]),
}

/// A place in a list of tables that no table has.
const UNUSED: usize = 0x3f;
const TYPE: Column = Row(&[0x02, 0x01, 0x1b]);
const METHOD: Column = Row(&[0x06, 0x0a]);
const IMPLEMENTATION: Column = Row(&[0x26, 0x23, 0x27]);
const HAS_ATTRIBUTE: Column = Row(&[
    0x06, 0x04, 0x01, 0x02, 0x08, 0x09, 0x0a, 0x00, 0x0e, 0x17, 0x14, 0x11, 0x1a, 0x1b, 0x20, 0x23, 0x26, 0x27, 0x28,
    0x2a, 0x2c, 0x2b,
]);

/// The columns of the tables up to [`NESTED_TYPES`]. Neighbouring numbers are combined.
const TABLES: [&[Column]; NESTED_TYPES + 1] = [
    &[Fixed(2), Text, Guid, Guid, Guid],                                // Module
    &[Row(&[0x00, 0x1a, 0x23, 0x01]), Text, Text],                      // TypeRef
    &[Fixed(4), Text, Text, TYPE, Row(&[0x04]), Row(&[0x06])],          // TypeDef
    &[Row(&[0x04])],                                                    // FieldPtr
    &[Fixed(2), Text, Blob],                                            // Field
    &[Row(&[0x06])],                                                    // MethodPtr
    &[Fixed(8), Text, Blob, Row(&[0x08])],                              // MethodDef
    &[Row(&[0x08])],                                                    // ParamPtr
    &[Fixed(4), Text],                                                  // Param
    &[Row(&[0x02]), TYPE],                                              // InterfaceImpl
    &[Row(&[0x02, 0x01, 0x1a, 0x06, 0x1b]), Text, Blob],                // MemberRef
    &[Fixed(2), Row(&[0x04, 0x08, 0x17]), Blob],                        // Constant
    &[HAS_ATTRIBUTE, Row(&[UNUSED, UNUSED, 0x06, 0x0a, UNUSED]), Blob], // CustomAttribute
    &[Row(&[0x04, 0x08]), Blob],                                        // FieldMarshal
    &[Fixed(2), Row(&[0x02, 0x06, 0x20]), Blob],                        // DeclSecurity
    &[Fixed(6), Row(&[0x02])],                                          // ClassLayout
    &[Fixed(4), Row(&[0x04])],                                          // FieldLayout
    &[Blob],                                                            // StandAloneSig
    &[Row(&[0x02]), Row(&[0x14])],                                      // EventMap
    &[Row(&[0x14])],                                                    // EventPtr
    &[Fixed(2), Text, TYPE],                                            // Event
    &[Row(&[0x02]), Row(&[0x17])],                                      // PropertyMap
    &[Row(&[0x17])],                                                    // PropertyPtr
    &[Fixed(2), Text, Blob],                                            // Property
    &[Fixed(2), Row(&[0x06]), Row(&[0x14, 0x17])],                      // MethodSemantics
    &[Row(&[0x02]), METHOD, METHOD],                                    // MethodImpl
    &[Text],                                                            // ModuleRef
    &[Blob],                                                            // TypeSpec
    &[Fixed(2), Row(&[0x04, 0x06]), Text, Row(&[0x1a])],                // ImplMap
    &[Fixed(4), Row(&[0x04])],                                          // FieldRVA
    &[Fixed(8)],                                                        // EncLog
    &[Fixed(4)],                                                        // EncMap
    &[Fixed(16), Blob, Text, Text],                                     // Assembly
    &[Fixed(4)],                                                        // AssemblyProcessor
    &[Fixed(12)],                                                       // AssemblyOS
    &[Fixed(12), Blob, Text, Text, Blob],                               // AssemblyRef
    &[Fixed(4), Row(&[0x23])],                                          // AssemblyRefProcessor
    &[Fixed(12), Row(&[0x23])],                                         // AssemblyRefOS
    &[Fixed(4), Text, Blob],                                            // File
    &[Fixed(8), Text, Text, IMPLEMENTATION],                            // ExportedType
    &[Fixed(8), Text, IMPLEMENTATION],                                  // ManifestResource
    &[Row(&[0x02]), Row(&[0x02])],                                      // NestedClass
];

pub(super) struct Metadata<'d> {
    texts: &'d [u8],
    /// One bit for each heap whose offsets have four bytes instead of two.
    wide_heaps: u8,
    row_counts: [usize; 64],
    /// The contents of each table, and the size of its rows.
    tables: Vec<(&'d [u8], usize)>,
}

impl<'d> Metadata<'d> {
    pub(super) fn parse(root: &'d [u8]) -> Option<Metadata<'d>> {
        let header = stream(root, b"#~")?;
        let present = number::<8>(header, 8)?;
        let mut rest = header.get(24..)?;
        let mut row_counts = [0; 64];
        for (_, count) in row_counts.iter_mut().enumerate().filter(|(table, _)| present >> table & 1 == 1) {
            *count = number::<4>(rest.split_off(..4)?, 0)?;
        }

        let texts = stream(root, b"#Strings")?;
        let mut metadata = Metadata { texts, wide_heaps: header[6], row_counts, tables: Vec::new() };
        for (columns, count) in TABLES.iter().zip(row_counts) {
            let row_bytes = metadata.bytes_of(columns);
            metadata.tables.push((rest.split_off(..count * row_bytes)?, row_bytes));
        }
        Some(metadata)
    }

    /// Returns a name such as `Shop.Cart+Line.Total`, without parameters and type arguments.
    pub(super) fn method_name(&self, method: usize) -> Option<String> {
        let mut parts = vec![self.text(METHODS, method, 1)?, b"."];

        // A type has the methods from its first one up to that of the next type.
        let mut class = self.last_row_up_to(TYPES, 5, method)?;
        for _ in 0..NESTING_MAX {
            parts.push(self.text(TYPES, class, 1)?);
            let Some(outer) = self.enclosing(class) else { break };
            parts.push(b"+");
            class = outer;
        }

        let namespace = self.text(TYPES, class, 2)?;
        if !namespace.is_empty() {
            parts.extend([b".", namespace]);
        }
        parts.reverse();
        Some(readable(&parts.concat()))
    }

    fn enclosing(&self, class: usize) -> Option<usize> {
        let row = self.last_row_up_to(NESTED_TYPES, 0, class)?;
        self.cell(NESTED_TYPES, row, 1).filter(|_| self.cell(NESTED_TYPES, row, 0) == Some(class))
    }

    /// Returns the last row whose value in a sorted column is at most `value`.
    fn last_row_up_to(&self, table: usize, column: usize, value: usize) -> Option<usize> {
        let (mut found, mut beyond) = (0, self.row_counts[table] + 1);
        while beyond - found > 1 {
            let middle = found.midpoint(beyond);
            if self.cell(table, middle, column)? <= value {
                found = middle;
            } else {
                beyond = middle;
            }
        }
        (found > 0).then_some(found)
    }

    fn text(&self, table: usize, row: usize, column: usize) -> Option<&'d [u8]> {
        self.texts.get(self.cell(table, row, column)?..)?.split(|byte| *byte == 0).next()
    }

    /// Rows are numbered from 1, and columns from 0.
    fn cell(&self, table: usize, row: usize, column: usize) -> Option<usize> {
        let (rows, row_bytes) = self.tables[table];
        let row = rows.chunks(row_bytes).nth(row.checked_sub(1)?)?;
        let at = self.bytes_of(&TABLES[table][..column]);
        if self.bytes_of(&TABLES[table][column..=column]) == 2 { number::<2>(row, at) } else { number::<4>(row, at) }
    }

    fn bytes_of(&self, columns: &[Column]) -> usize {
        let width = |is_wide: bool| if is_wide { 4 } else { 2 };
        let bytes = |column: &Column| match column {
            Fixed(bytes) => *bytes,
            Text => width(self.wide_heaps & 1 != 0),
            Guid => width(self.wide_heaps & 2 != 0),
            Blob => width(self.wide_heaps & 4 != 0),
            Row(tables) => {
                let narrow_rows = (1 << 16) / tables.len().next_power_of_two();
                width(tables.iter().any(|table| self.row_counts[*table] >= narrow_rows))
            }
        };
        columns.iter().map(bytes).sum()
    }
}

/// Returns the stream with a name. The root has a version of variable length, and then the headers of the streams.
fn stream<'d>(root: &'d [u8], wanted: &[u8]) -> Option<&'d [u8]> {
    let version_bytes = number::<4>(root, 12).filter(|_| root.starts_with(b"BSJB"))?;
    let mut at = 20 + version_bytes;
    for _ in 0..number::<2>(root, at - 2)? {
        let name = root.get(at + 8..)?.split(|byte| *byte == 0).next()?;
        if name == wanted {
            return root.get(number::<4>(root, at)?..)?.get(..number::<4>(root, at + 4)?);
        }
        at += 8 + (name.len() + 1).next_multiple_of(4);
    }
    None
}
