//! The file that holds the index of one sealed segment: a header with its table, then the pages of its filters.
//!
//! The header and each page have a checksum, and that of a page also covers the header. So a file needs no sync: one
//! that is torn, damaged or stale is recognised and built again. The layout may change with any release.

use super::table::Table;
use bloom::{Blocks, Detail, FilterWriter, Layout, PAGE_ROWS, Selected, Wanted, unpack};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const HEADER_BYTES_MAX: usize = 2 << 20;
/// The length of the header and its checksum.
const PREFIX_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 8;

#[derive(Serialize, Deserialize)]
struct Header {
    layout: Layout,
    table: Table,
}

/// The filters of a segment, which stay in their file.
#[derive(Clone, Debug)]
pub(super) struct Filters {
    pub(super) path: PathBuf,
    layout: Layout,
    /// The number of bits in a row, which is that of the blocks.
    width: usize,
    pages_at: u64,
    header_checksum: u64,
}

impl Filters {
    fn new(path: &Path, header: &Header, encoded: &[u8], stamp: u64) -> Filters {
        Filters {
            path: path.to_owned(),
            layout: header.layout,
            width: header.table.blocks.len().clamp(1, Blocks::BITS as usize),
            pages_at: (PREFIX_BYTES + encoded.len()) as u64,
            header_checksum: xxh3_64_with_seed(encoded, stamp),
        }
    }

    pub(super) fn detail(&self) -> Detail {
        self.layout.detail()
    }

    fn page_checksum(&self, number: usize, rows: &[u8]) -> [u8; CHECKSUM_BYTES] {
        xxh3_64_with_seed(rows, self.header_checksum ^ number as u64).to_le_bytes()
    }

    /// Returns the sections that may have a match, or `None` if the file is missing or damaged.
    pub(super) fn select(&self, wanted: &Wanted) -> Option<Selected> {
        let file = File::open(&self.path).ok()?;
        let mut pages = HashMap::new();
        let mut row = |row: usize| {
            let page = pages.entry(row / PAGE_ROWS).or_insert_with_key(|number| self.page(&file, *number)).as_ref()?;
            Some(unpack(page, row % PAGE_ROWS, self.width))
        };
        let mut selected = Selected::default();
        for (section, blocks) in selected.iter_mut().enumerate() {
            *blocks = wanted.among(Blocks::MAX, section, self.layout, &mut row)?;
        }
        Some(selected)
    }

    fn page(&self, file: &File, number: usize) -> Option<Vec<u8>> {
        let mut page = vec![0; PAGE_ROWS / 8 * self.width + CHECKSUM_BYTES];
        let at = self.pages_at + (number * page.len()) as u64;
        file.read_exact_at(&mut page, at).ok()?;
        let (rows, checksum) = page.split_last_chunk()?;
        (self.page_checksum(number, rows) == *checksum).then_some(page)
    }
}

/// Writes an index. `stamp` is a hash of everything that the index depends on.
pub(super) fn write(path: &Path, stamp: u64, table: &Table, writer: &FilterWriter) -> io::Result<Filters> {
    let header = Header { layout: writer.layout, table: table.clone() };
    let encoded = rmp_serde::to_vec(&header).map_err(io::Error::other)?;
    let filters = Filters::new(path, &header, &encoded, stamp);

    // An earlier index of the segment stays in use if this one cannot be written.
    let unfinished = path.with_added_extension("new");
    let written =
        write_parts(&unfinished, &encoded, &filters, writer).and_then(|()| std::fs::rename(&unfinished, path));
    if written.is_err() {
        let _ = std::fs::remove_file(&unfinished);
    }
    written.map(|()| filters)
}

fn write_parts(path: &Path, encoded: &[u8], filters: &Filters, writer: &FilterWriter) -> io::Result<()> {
    let mut file = BufWriter::with_capacity(64 << 10, File::create(path)?);
    file.write_all(&[(encoded.len() as u64).to_le_bytes(), filters.header_checksum.to_le_bytes()].concat())?;
    file.write_all(encoded)?;
    let mut page = Vec::new();
    for (number, rows) in writer.rows.chunks(PAGE_ROWS).enumerate() {
        bloom::pack(rows, filters.width, &mut page);
        file.write_all(&page)?;
        file.write_all(&filters.page_checksum(number, &page))?;
    }
    file.flush()
}

/// Reads the header of an index. Returns `None` if it is missing or damaged, or was written with another `stamp`.
pub(super) fn read(path: &Path, stamp: u64) -> Option<(Table, Filters)> {
    let file = File::open(path).ok()?;
    let mut prefix = [[0; 8]; 2];
    file.read_exact_at(prefix.as_flattened_mut(), 0).ok()?;
    let [length, checksum] = prefix.map(u64::from_le_bytes);
    let mut encoded = vec![0; usize::try_from(length).ok().filter(|length| *length <= HEADER_BYTES_MAX)?];
    file.read_exact_at(&mut encoded, PREFIX_BYTES as u64).ok()?;
    (xxh3_64_with_seed(&encoded, stamp) == checksum).then_some(())?;
    let header: Header = rmp_serde::from_slice(&encoded).ok()?;
    let filters = Filters::new(path, &header, &encoded, stamp);
    Some((header.table, filters))
}
