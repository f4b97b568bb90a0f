//! Stores a page of rows with one bit for each block, so that a short segment has a small index.

use crate::Blocks;

/// Replaces `page` with the lowest `width` bits of each row. The other bits must be zero, and the number of rows a
/// multiple of 64.
pub fn pack(rows: &[Blocks], width: usize, page: &mut Vec<u8>) {
    page.clear();
    let mut pending = 0u128;
    let mut bits = 0;
    for row in rows {
        pending |= u128::from(*row) << bits;
        bits += width;
        if bits >= 64 {
            page.extend((pending as u64).to_le_bytes());
            pending >>= 64;
            bits -= 64;
        }
    }
}

/// Returns a row of a page that [`pack`] has made with a `width` from 1 to 64.
pub fn unpack(page: &[u8], row: usize, width: usize) -> Blocks {
    let first_bit = row * width;
    let stored = &page[first_bit / 8..(first_bit + width).div_ceil(8)];
    let mut bytes = [0; 16];
    bytes[..stored.len()].copy_from_slice(stored);
    (u128::from_le_bytes(bytes) >> (first_bit % 8)) as Blocks & Blocks::MAX >> (64 - width)
}
