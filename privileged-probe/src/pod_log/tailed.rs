//! One open log file, plain or compressed, and its read position.
//!
//! The descriptor keeps the file readable after a rename or deletion. Offsets exclude leading NUL bytes. Every read
//! starts [`TAIL_BYTES`] early and checks that those bytes are unchanged, so new content is never read at an old
//! position. Chunks end at a newline, except for lines longer than [`PIECE_BYTES`] and a last line that the caller
//! flushes.

use super::compressed::Compressed;
use super::identity::{FileLocation, HEAD_BYTES, Head, Id, TAIL_BYTES, leading_nuls, tail_hash};
use crate::gzip::Survey;
use nix::unistd::{Whence, lseek};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};

/// The normal size of a chunk. Larger chunks delay other files. At this size the frame overhead is below 0.1 %.
const CHUNK_BYTES: usize = 256 << 10;
/// A line that is longer than this is split.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The maximum number of leading NUL bytes that one call reads if they are not a sparse hole.
const NULS_AT_ONCE: usize = 16 << 20;

/// The read state of an announced file.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    /// The file's number on the socket.
    pub(super) number: u32,
    /// The key of the file's position.
    pub(super) key: Id,
    pub(super) head: Head,
    /// The offset of the next byte to send, and the hash of the tail before it.
    pub(super) at: u64,
    pub(super) tail: u64,
}

pub(super) struct TailedFile {
    pub(super) place: usize,
    /// The path relative to the root, as last seen.
    pub(super) path: Vec<u8>,
    /// Files of one group are read one after the other, by `rank` and then by `order`.
    pub(super) group: Vec<u8>,
    pub(super) rank: Vec<u8>,
    /// The numbers of opened files and of scans at the time the file was found.
    pub(super) order: u64,
    pub(super) scan: u64,
    file: File,
    pub(super) location: FileLocation,
    pub(super) compressed: Option<Compressed>,
    pub(super) stream: Option<Stream>,
    /// The size on disk, and the modification time in Unix nanoseconds.
    pub(super) len: u64,
    pub(super) modified: i128,
    links: u64,
    /// The number of leading NUL bytes.
    start: u64,
    /// Whether the unread bytes contain no complete line.
    pub(super) is_in_line: bool,
    /// When the file lost its name, and when its successor appeared, in monotonic milliseconds.
    pub(super) gone_since: Option<u64>,
    pub(super) next_since: Option<u64>,
    /// When the content was first seen, and when it last changed, in monotonic milliseconds.
    pub(super) new_since: Option<u64>,
    pub(super) changed_at: u64,
}

pub(super) enum Chunk {
    Lines(Vec<u8>),
    /// The end of the file, without a newline.
    Rest(Vec<u8>),
    /// The file ends within a line.
    Nothing,
    /// The file's content was replaced.
    Rewritten,
}

impl TailedFile {
    pub(super) fn new(place: usize, path: Vec<u8>, file: File, now: u64) -> io::Result<TailedFile> {
        let mut tailed = TailedFile {
            place,
            group: Vec::new(),
            rank: path.clone(),
            path,
            order: 0,
            scan: 0,
            location: FileLocation::of(&file)?,
            file,
            compressed: None,
            stream: None,
            len: 0,
            modified: 0,
            links: 1,
            start: 0,
            is_in_line: false,
            gone_since: None,
            next_since: None,
            new_since: None,
            changed_at: now,
        };
        tailed.poll(now)?;
        Ok(tailed)
    }

    /// Refreshes the file's metadata. Returns whether it has changed.
    pub(super) fn poll(&mut self, now: u64) -> io::Result<bool> {
        let meta = self.file.metadata()?;
        let modified = i128::from(meta.mtime()) * 1_000_000_000 + i128::from(meta.mtime_nsec());
        self.links = meta.nlink();
        if (meta.len(), modified) == (self.len, self.modified) {
            return Ok(false);
        }
        (self.len, self.modified, self.changed_at, self.is_in_line) = (meta.len(), modified, now, false);
        if self.stream.is_none() {
            self.compressed.iter_mut().for_each(Compressed::reset);
        }
        Ok(true)
    }

    /// Returns the size of the content. For a compressed file it is 0 until the file has been surveyed.
    pub(super) fn size(&self) -> u64 {
        match &self.compressed {
            Some(compressed) => compressed.surveyed().map_or(0, |survey| survey.size),
            None => self.len.saturating_sub(self.start),
        }
    }

    pub(super) fn unread(&self) -> u64 {
        self.size().saturating_sub(self.stream.as_ref().map_or(0, |stream| stream.at))
    }

    /// Returns whether a read may return data.
    pub(super) fn is_ready(&self) -> bool {
        self.stream.is_some() && self.unread() > 0 && !self.is_in_line
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.links == 0
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.compressed.as_ref().and_then(Compressed::surveyed).is_some_and(|survey| survey.is_damaged)
    }

    /// Returns whether the gzip trailer records `size` as the uncompressed size.
    pub(super) fn states_size(&self, size: u64) -> bool {
        pread(&self.file, self.len.saturating_sub(4), 4).is_ok_and(|stated| stated == (size as u32).to_le_bytes())
    }

    /// Returns the beginning of the content. `counts_nuls` returns whether the position with a given key includes
    /// leading NUL bytes, as in storage format 1.
    pub(super) fn head(&mut self, counts_nuls: impl Fn(&Id) -> bool) -> io::Result<Head> {
        if let Some(compressed) = &mut self.compressed {
            return compressed.head(&self.file);
        }
        let head = Head::new(&pread(&self.file, 0, HEAD_BYTES)?);
        if !head.line.starts_with(&[0, 0]) || counts_nuls(&self.location.id(&head.line)) {
            self.start = 0;
            return Ok(head);
        }
        for _ in 0..NULS_AT_ONCE / CHUNK_BYTES {
            // The seek fails after the last data, and on file systems that do not support holes.
            self.start = lseek(&self.file, self.start as i64, Whence::SeekData).map_or(self.start, |at| at as u64);
            let bytes = pread(&self.file, self.start, CHUNK_BYTES)?;
            if let Some(nuls) = leading_nuls(&bytes) {
                self.start += nuls as u64;
                return Ok(Head::new(&pread(&self.file, self.start, HEAD_BYTES)?));
            }
            if bytes.len() < CHUNK_BYTES {
                self.start = 0;
                return Ok(Head::default());
            }
            self.start += bytes.len() as u64;
        }
        Err(ErrorKind::WouldBlock.into())
    }

    /// Returns the file's size, and the tail hashes at its end and at each of `offsets` within it.
    pub(super) fn survey(&mut self, offsets: &[u64]) -> io::Result<Survey> {
        if let Some(compressed) = &mut self.compressed {
            return compressed.survey(&self.file, offsets);
        }
        let size = self.size();
        let offsets = offsets.iter().copied().filter(|at| *at < size).chain([size]);
        let tails = offsets.map(|at| Ok((at, self.tail_at(at)?))).collect::<io::Result<_>>()?;
        Ok(Survey { size, is_damaged: false, tails })
    }

    /// Returns the tail hash at `offset` of a plain file.
    pub(super) fn tail_at(&self, offset: u64) -> io::Result<u64> {
        let len = offset.min(TAIL_BYTES as u64);
        Ok(tail_hash(&pread(&self.file, self.start + offset - len, len as usize)?))
    }

    /// Returns whether the content that was read has been replaced.
    pub(super) fn is_rewritten(&self) -> io::Result<bool> {
        let Some(stream) = self.stream.as_ref().filter(|_| self.compressed.is_none()) else { return Ok(false) };
        let line = &stream.head.line;
        Ok(pread(&self.file, self.start, line.len())? != *line || self.tail_at(stream.at)? != stream.tail)
    }

    /// Removes and returns the stream, so that the content is identified again.
    pub(super) fn take_stream(&mut self) -> Option<Stream> {
        (self.start, self.is_in_line, self.new_since) = (0, false, None);
        self.compressed.iter_mut().for_each(Compressed::reset);
        self.stream.take()
    }

    /// Reads the next chunk. If `flush` is set, a last line without a newline is returned too.
    pub(super) fn read(&mut self, flush: bool) -> io::Result<Chunk> {
        let unread = self.unread();
        let Some(stream) = &mut self.stream else { return Ok(Chunk::Nothing) };
        let before = stream.at.min(TAIL_BYTES as u64) as usize;
        let from = stream.at - before as u64;
        for max_len in [CHUNK_BYTES, PIECE_BYTES] {
            let len = unread.min(max_len as u64) as usize;
            let mut bytes = match &mut self.compressed {
                Some(compressed) => compressed.read(&self.file, from, before + len)?,
                None => pread(&self.file, self.start + from, before + len)?,
            };
            let begins_alike = from > 0 || bytes.iter().zip(&stream.head.line).all(|(now, then)| now == then);
            if bytes.len() < before + len || tail_hash(&bytes[..before]) != stream.tail || !begins_alike {
                return Ok(Chunk::Rewritten);
            }
            let (end, is_rest) = match stream.head.whole_lines(stream.at, &bytes[before..]) {
                Some(end) => (end, false),
                None if len == PIECE_BYTES => (len, false),
                None if (len as u64) < unread => continue,
                None if flush => (len, true),
                None => break,
            };
            bytes.truncate(before + end);
            (stream.at, stream.tail) = (stream.at + end as u64, tail_hash(&bytes));
            // Copy to a buffer of the exact size, because it is kept until the gateway acknowledges it.
            let bytes = bytes[before..].to_vec();
            return Ok(if is_rest { Chunk::Rest(bytes) } else { Chunk::Lines(bytes) });
        }
        self.is_in_line = true;
        Ok(Chunk::Nothing)
    }
}

/// Reads `len` bytes, or fewer at the end of the file.
fn pread(file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let (mut bytes, mut filled) = (vec![0; len], 0);
    while filled < len {
        match file.read_at(&mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}
