//! Collects the pieces of large frames in files, so that a frame needs no memory while it arrives, and a later
//! connection can continue it.
//!
//! Each stream of an edge has at most one file, which holds the hash of the whole payload and then its first bytes. The
//! files are not synced, because the hash is checked at the end. If they exceed their limit together, those that have
//! not grown for the longest time are removed.

use crate::wire::{Partial, Piece};
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::{NodeId, PAYLOAD_BYTES_MAX};

/// The name of the directory in `storage.path`.
const DIRECTORY: &str = "partial";
/// The files may take `storage.max` divided by this, in addition to it, and at least the size of one frame.
const SPACE_SHARE: u64 = 16;
/// A file that has grown within this time is not removed for another one.
const IN_USE_FOR: Duration = Duration::from_secs(60);
const HASH_BYTES: u64 = 8;

/// It is cheap to clone.
#[derive(Clone)]
pub(super) struct PartialFrames(Arc<Directory>);

struct Directory {
    path: PathBuf,
    bytes_max: u64,
    files: Mutex<BTreeMap<PathBuf, Reservation>>,
}

struct Reservation {
    /// The final size of the file.
    bytes: u64,
    grown_at: Instant,
}

/// The file of one stream. Its methods block.
#[derive(Clone)]
pub(super) struct PartialFile {
    directory: Arc<Directory>,
    path: PathBuf,
}

impl PartialFrames {
    pub(super) fn open(storage: &Path, storage_max: u64) -> PartialFrames {
        let path = storage.join(DIRECTORY);
        let entries = fs::read_dir(&path).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let bytes = entry.metadata().ok()?.len();
            Some((entry.path(), Reservation { bytes, grown_at: Instant::now() }))
        });

        let bytes_max = (storage_max / SPACE_SHARE).max(PAYLOAD_BYTES_MAX as u64);
        PartialFrames(Arc::new(Directory { files: Mutex::new(files.collect()), path, bytes_max }))
    }

    /// Returns the file of a stream. `is_ahead` selects the stream that carries new frames ahead of the edge's backlog.
    pub(super) fn of(&self, node: NodeId, signal: Signal, is_ahead: bool) -> PartialFile {
        let name = format!("{node}.{signal}{}", if is_ahead { ".ahead" } else { "" });
        PartialFile { directory: self.0.clone(), path: self.0.path.join(name) }
    }
}

impl PartialFile {
    /// Returns what the file holds, which is nothing if it cannot be read.
    pub(super) fn held(&self) -> Partial {
        let read = || {
            let file = File::open(&self.path).ok()?;
            let mut hash = [0; HASH_BYTES as usize];
            file.read_exact_at(&mut hash, 0).ok()?;
            let bytes = file.metadata().ok()?.len().checked_sub(HASH_BYTES)?;
            Some(Partial { hash: u64::from_le_bytes(hash), bytes: bytes.try_into().ok()? })
        };
        read().unwrap_or_default()
    }

    /// Adds a piece other than the last one. A first piece replaces what the file holds.
    pub(super) fn add(&self, piece: &Piece, bytes: &[u8]) -> io::Result<()> {
        self.check_order(piece)?;
        self.reserve(piece.total.into())?;

        let is_first = piece.after.bytes == 0;
        let file = File::options().write(true).create(is_first).truncate(is_first).open(&self.path)?;
        file.write_all_at(&piece.after.hash.to_le_bytes(), 0)?;
        file.write_all_at(bytes, HASH_BYTES + u64::from(piece.after.bytes))
    }

    /// Returns the whole payload with its last piece, and removes the file.
    pub(super) fn complete(&self, piece: &Piece, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.check_order(piece)?;

        let mut payload = Vec::with_capacity(piece.total as usize);
        payload.resize(piece.after.bytes as usize, 0);
        let read = if payload.is_empty() {
            Ok(())
        } else {
            File::open(&self.path).and_then(|file| file.read_exact_at(&mut payload, HASH_BYTES))
        };
        self.remove();
        read?;

        payload.extend_from_slice(bytes);
        if xxhash_rust::xxh3::xxh3_64(&payload) != piece.after.hash {
            return Err(io::Error::new(ErrorKind::InvalidData, "the pieces do not add up to the frame"));
        }
        Ok(payload)
    }

    pub(super) fn remove(&self) {
        if self.directory.files.lock().remove(&self.path).is_some() {
            let _ = fs::remove_file(&self.path);
        }
    }

    /// Checks that the file holds `piece.after`, which is the part of the payload that precedes the piece.
    fn check_order(&self, piece: &Piece) -> io::Result<()> {
        if piece.after.bytes > 0 && self.held() != piece.after {
            return Err(io::Error::new(ErrorKind::InvalidData, "the earlier pieces of the frame are missing"));
        }
        Ok(())
    }

    /// Replaces this file's reservation, and removes idle files until it fits. If it cannot, this file is removed.
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let Directory { path, bytes_max, files } = &*self.directory;
        let mut files = files.lock();
        if files.remove(&self.path).is_none() {
            fs::create_dir_all(path)?;
        }

        while files.values().map(|file| file.bytes).sum::<u64>() + bytes > *bytes_max {
            let oldest = files.iter().min_by_key(|(_, file)| file.grown_at);
            let unused = oldest.filter(|(_, file)| file.grown_at.elapsed() > IN_USE_FOR);
            let Some(oldest) = unused.map(|(path, _)| path.clone()) else {
                let _ = fs::remove_file(&self.path);
                return Err(io::Error::other("too many large frames are arriving at once; raise its storage.max"));
            };
            files.remove(&oldest);
            let _ = fs::remove_file(oldest);
        }
        files.insert(self.path.clone(), Reservation { bytes, grown_at: Instant::now() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Frame;

    fn piece(whole: &[u8], total: u32, at: u32) -> Piece {
        let frame = Frame { seq: 1, items: 1, raw_len: total, codec: wal::Codec::Raw, hops: 0, done: 0 };
        Piece { frame, total, after: Partial { hash: xxhash_rust::xxh3::xxh3_64(whole), bytes: at } }
    }

    #[test]
    fn a_frame_continues_after_a_restart_and_only_with_the_right_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let open = || PartialFrames::open(dir.path(), 0).of(NodeId([1; 16]), Signal::Logs, false);
        let at = |at| piece(b"abcdef", 6, at);

        open().add(&at(0), b"ab").unwrap();
        assert_eq!(open().held(), at(2).after);
        assert!(open().add(&at(3), b"d").is_err() && open().add(&piece(b"abcxyz", 6, 2), b"c").is_err());
        open().add(&at(2), b"cd").unwrap();
        assert_eq!(open().complete(&at(4), b"ef").unwrap(), b"abcdef");
        assert_eq!(open().held(), Partial::default());

        open().add(&at(0), b"abcX").unwrap();
        assert!(open().complete(&at(4), b"ef").is_err());
        assert_eq!(open().held(), Partial::default(), "the edge must start the frame again");
    }

    #[test]
    fn a_file_that_no_longer_grows_makes_room_for_another() {
        let dir = tempfile::tempdir().unwrap();
        let frames = PartialFrames::open(dir.path(), 0);
        let [first, second] = [1, 2].map(|node| frames.of(NodeId([node; 16]), Signal::Logs, false));
        let large = piece(b"", PAYLOAD_BYTES_MAX as u32, 0);

        first.add(&large, b"a").unwrap();
        assert!(second.add(&large, b"a").is_err());
        frames.0.files.lock().get_mut(&first.path).unwrap().grown_at -= 2 * IN_USE_FOR;
        second.add(&large, b"a").unwrap();
        assert_eq!([first, second].map(|file| file.held().bytes), [0, 1]);
    }
}
