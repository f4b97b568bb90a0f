//! Identifies a log file regardless of its name, by its location, its first line and the bytes before a position.
//!
//! An [`Id`] needs no stored state, so the gateway can discard duplicates even if the positions are lost. A container
//! log begins with a nanosecond timestamp, so its first line identifies it even after compression. Other files are
//! identified by their location and first line.
//!
//! A file that is rewritten with the same first line and the same [`crate::fingerprint::Tail`] before its position
//! counts as unchanged, unless the probe saw it shrink in between.

use super::content::is_binary;
use crate::fingerprint::HEAD_BYTES;
use ipc::{ByteOrder, Mark};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;
use xxhash_rust::xxh3::xxh3_128;

pub(super) type Id = [u8; 16];

pub(super) fn id_of(parts: &[&[u8]]) -> Id {
    xxh3_128(&parts.concat()).to_le_bytes()
}

/// The device, inode and creation time of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FileLocation {
    pub(super) device: u64,
    pub(super) inode: u64,
    /// The creation time in Unix nanoseconds, or 0 if the file system does not record it.
    pub(super) born: u64,
}

impl FileLocation {
    pub(super) fn of(meta: &Metadata) -> FileLocation {
        let born = meta.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let born = born.and_then(|at| u64::try_from(at.as_nanos()).ok()).unwrap_or(0);
        FileLocation { device: meta.dev(), inode: meta.ino(), born }
    }

    /// Returns the device and inode, which identify a file only while it exists.
    pub(super) fn inode(&self) -> (u64, u64) {
        (self.device, self.inode)
    }

    /// Returns the ID of the file at this location that begins with `line`.
    pub(super) fn id(&self, line: &[u8]) -> Id {
        id_of(&[&self.device.to_le_bytes(), &self.inode.to_le_bytes(), &self.born.to_le_bytes(), line])
    }
}

/// Returns the modification time in Unix nanoseconds.
pub(super) fn modified_ns(meta: &Metadata) -> i128 {
    i128::from(meta.mtime()) * 1_000_000_000 + i128::from(meta.mtime_nsec())
}

/// The beginning of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    /// The first line with its newline, truncated to [`HEAD_BYTES`].
    pub(super) line: Vec<u8>,
    /// The byte order, if the file appears to be UTF-16. It only determines where chunks are split; the gateway decodes
    /// the text.
    pub(super) utf16: Option<ByteOrder>,
    pub(super) is_binary: bool,
    /// Whether a carriage return ends a line too. It is decided later, from more bytes than the head has.
    pub(super) has_cr_line_ends: bool,
}

impl Head {
    /// Creates the head from the first [`HEAD_BYTES`] of a file.
    pub(super) fn new(bytes: &[u8]) -> Head {
        let line = bytes.split_inclusive(|b| *b == b'\n').next().unwrap_or_default().to_vec();

        // Without a byte order mark, UTF-16 is recognised by a two-byte newline and the absence of NUL characters.
        let units = bytes.as_chunks::<2>().0;
        let ends_lines = |order: &ByteOrder| units.contains(&order.newline()) && !units.contains(&[0, 0]);
        let utf16 = match Mark::of(bytes) {
            Some(Mark::Utf8) => None,
            Some(Mark::Utf16(order)) => Some(order),
            None => [ByteOrder::Little, ByteOrder::Big].into_iter().find(ends_lines),
        };
        Head { line, utf16, is_binary: utf16.is_none() && is_binary(bytes), has_cr_line_ends: false }
    }

    /// Returns whether the head will stay the same when the file grows.
    pub(super) fn is_complete(&self) -> bool {
        self.line.ends_with(b"\n") || self.line.len() >= HEAD_BYTES
    }

    /// Returns whether the file begins with a container runtime's timestamp, such as `2026-01-01T00:00:00.123`.
    pub(super) fn has_timestamp(&self) -> bool {
        [(4, b'-'), (10, b'T'), (19, b'.')].iter().all(|(at, byte)| self.line.get(*at) == Some(byte))
    }

    /// Returns the length of the complete lines in `bytes`, which begin at `offset`. `has_more` means that the file
    /// continues after them.
    pub(super) fn whole_lines(&self, offset: u64, bytes: &[u8], has_more: bool) -> Option<usize> {
        if !self.has_cr_line_ends {
            return ipc::whole_lines(self.utf16, offset, bytes);
        }
        // A carriage return at the very end may be the first half of CR LF.
        let certain = if has_more { &bytes[..bytes.len().saturating_sub(1)] } else { bytes };
        ipc::whole_lines(self.utf16, offset, bytes).max(ipc::whole_cr_lines(self.utf16, offset, certain))
    }
}
