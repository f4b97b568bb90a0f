//! Copies of pages that are not resident in a sampled process, and the record that requests one.

pub const PAGE_BYTES: usize = 4096;
/// The maximum length of a name that is read from a process.
pub(crate) const TEXT_BYTES: usize = 256;
/// A copy includes the beginning of the next page.
pub const COPY_BYTES: usize = PAGE_BYTES + TEXT_BYTES;
/// The size of a `struct page_copy` in cells of 64 bits, which are its key, the time of its last use and its bytes.
pub const COPY_CELLS: usize = 2 + COPY_BYTES / 8;
/// A key selects one of `SETS` sets, and its copy is in any of the set's `WAYS` entries.
pub const SETS: usize = 128;
pub const WAYS: usize = 4;

/// A request for a copy (`struct missing_page`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingPage {
    pub tgid: u32,
    /// The address at which it begins.
    pub address: u64,
    pub key: u64,
}

impl MissingPage {
    /// Returns `None` for any other kind of record.
    pub fn parse(record: &[u8]) -> Option<MissingPage> {
        let (&[tgid, address, key], []) = record.as_chunks() else { return None };
        let [tgid, address, key] = [tgid, address, key].map(u64::from_ne_bytes);
        Some(MissingPage { tgid: tgid as u32, address, key })
    }
}
