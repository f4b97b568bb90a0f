//! Defines which bytes of a log file identify it: those at its start, and those before a position.
//!
//! Invariant: plain files and the sandbox that decompresses `.gz` files use the same definitions, so a file is still
//! recognised after it was compressed.

use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of bytes of the first line that identify a file.
pub(crate) const HEAD_BYTES: usize = 1024;
/// The number of bytes before a position that must be unchanged for reading to continue there.
pub(crate) const TAIL_BYTES: usize = 4096;

/// The last [`TAIL_BYTES`] before a position.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tail(Vec<u8>);

impl Tail {
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let bytes = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
        self.0.drain(..(self.0.len() + bytes.len()).saturating_sub(TAIL_BYTES));
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn hash(&self) -> u64 {
        tail_hash(&self.0)
    }
}

/// Returns the hash of the [`Tail`] at the end of `bytes`.
pub(crate) fn tail_hash(bytes: &[u8]) -> u64 {
    xxh3_64(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..])
}

/// Returns the number of leading NUL bytes, rounded down to a UTF-16 code unit, or `None` if all bytes are NUL.
///
/// A writer without `O_APPEND` leaves them when its file is truncated.
pub(crate) fn leading_nuls(bytes: &[u8]) -> Option<usize> {
    bytes.iter().position(|b| *b != 0).map(|at| at & !1)
}
