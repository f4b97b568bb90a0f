//! One open log file, plain or compressed, and its read position.
//!
//! The descriptor keeps the file readable after a rename or deletion. Offsets exclude leading NUL bytes. Every read
//! starts [`TAIL_BYTES`] early and checks that those bytes are unchanged, so new content is never read at an old
//! position. Chunks end at a newline, except for lines longer than [`PIECE_BYTES`] and a last line that the caller
//! flushes. A run of at least [`HOLE_BYTES_MIN`] NUL bytes that fills the end of a chunk is skipped as a whole.
//!
//! Such a run is a *hole*. The *tail* at an offset is the [`TAIL_BYTES`] before it, and an *archive* is a `.gz` file.
//!
//! Leading NUL bytes appear when a file is truncated while its writer keeps its offset. With 100 of them, offset 5 of
//! the content is byte 105 on disk, and `size()` is `len` minus 100.

use super::compressed::Compressed;
use super::found::FoundFile;
use super::identity::{FileLocation, Head, Id, modified_ns};
use super::shares::GuardedFile;
use super::watch::Writer;
use crate::fingerprint::{HEAD_BYTES, TAIL_BYTES, leading_nuls, tail_hash};
use crate::gzip::Survey;
use nix::errno::Errno;
use nix::sys::statfs::fstatfs;
use nix::unistd::{Whence, lseek};
use std::cell::OnceCell;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};

/// The normal size of a chunk. Larger chunks delay other files. At this size the frame overhead is below 0.1 %.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
/// A line that is longer than this is split.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The maximum number of NUL bytes that one call reads if they are not a sparse hole.
const NULS_AT_ONCE: usize = 16 << 20;
const HOLE_BYTES_MIN: usize = 4096;
/// The usual sizes of output buffers are multiples of this.
const BLOCK_BYTES: u64 = 1024;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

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
    /// The number of NUL bytes that were skipped since the last chunk.
    pub(super) skipped: u64,
    /// The container as it was announced.
    pub(super) container: Option<ipc::Container>,
}

pub(super) struct TailedFile {
    /// The index of the root below which the file was found.
    pub(super) place: usize,
    /// The path relative to the root, as last seen.
    pub(super) path: Vec<u8>,
    /// Files of one group are read one after the other, by `rank` and then by `order`.
    pub(super) group: Vec<u8>,
    pub(super) rank: Vec<u8>,
    /// The file's number in the order in which all files were opened.
    pub(super) order: u64,
    /// The number of a scan. A container's file is read only after a later one.
    pub(super) scan: u64,
    file: GuardedFile,
    pub(super) location: FileLocation,
    pub(super) compressed: Option<Compressed>,
    pub(super) stream: Option<Stream>,
    /// The size on disk, and the modification time in Unix nanoseconds.
    pub(super) len: u64,
    pub(super) modified: i128,
    links: u64,
    /// The disk space that the file takes.
    pub(super) allocated_bytes: u64,
    /// The cached result of [`TailedFile::stated_size`].
    stated_size: OnceCell<u32>,
    /// The offset on disk at which the content begins, after any leading NUL bytes.
    content_start: u64,
    hole: HoleSearch,
    pub(super) writer: Writer,
    /// Whether the size or the last growth is a whole number of blocks.
    pub(super) ends_at_block: bool,
    /// Whether the file has changed since it was opened.
    pub(super) has_changed: bool,
    /// Whether the unread bytes contain no complete line.
    pub(super) awaits_line_end: bool,
    /// Whether the gateway was last told that more text waits. It is `None` if the previous file of the group may have
    /// left the gateway expecting more, so that it must be told in either case.
    pub(super) announced_more: Option<bool>,
    /// When the file lost its name, and when its successor appeared, in monotonic milliseconds.
    pub(super) gone_since: Option<u64>,
    pub(super) next_since: Option<u64>,
    /// When the content was first seen, and when it last changed, in monotonic milliseconds.
    pub(super) new_since: Option<u64>,
    pub(super) changed_at: u64,
}

/// The progress of the search for the end of a hole, which may take several calls.
#[derive(Default)]
struct HoleSearch {
    /// The offset in the stream at which the hole begins.
    begins_at: u64,
    /// The offset on disk that the search has reached.
    searched_to: u64,
}

pub(super) enum Chunk {
    Lines(Vec<u8>),
    /// The end of the file, without a newline.
    Rest(Vec<u8>),
    /// A run of NUL bytes was skipped.
    Hole(u64),
    /// The file ends within a line.
    Nothing,
    /// The file's content was replaced.
    Rewritten,
}

/// What may be done with the end of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The last line may still be continued.
    Open,
    /// Text without a newline counts as a line.
    Quiet,
    /// As `Quiet`, and NUL bytes at the end will not be overwritten.
    Final,
}

/// What some unread bytes begin with. The numbers are lengths.
enum Beginning {
    Lines(usize),
    Hole,
    /// Text without a line end, after which there are only NUL bytes.
    TextBeforeHole(usize),
    UnfinishedLine,
}

impl Beginning {
    /// Examines the bytes at a stream's position. `has_more` means that the file continues after them.
    fn of(stream: &Stream, bytes: &[u8], has_more: bool) -> Beginning {
        if let Some(len) = stream.head.whole_lines(stream.at, bytes, has_more) {
            return Beginning::Lines(len);
        }
        match text_before_hole(&stream.head, bytes) {
            Some(0) => Beginning::Hole,
            Some(len) => Beginning::TextBeforeHole(len),
            None => Beginning::UnfinishedLine,
        }
    }
}

/// The result of one read: the tail before the position, followed by unread bytes.
struct Window {
    bytes: Vec<u8>,
    tail_len: usize,
}

impl Window {
    /// Returns whether all `len` requested bytes were there, and what the stream has read before is unchanged.
    fn continues(&self, stream: &Stream, len: usize) -> bool {
        if self.bytes.len() < self.tail_len + len || tail_hash(&self.bytes[..self.tail_len]) != stream.tail {
            return false;
        }
        // A read from the start of the file also shows whether the first line is unchanged.
        let is_at_start = stream.at == self.tail_len as u64;
        !is_at_start || self.bytes.iter().zip(&stream.head.line).all(|(now, then)| now == then)
    }

    fn unread(&self) -> &[u8] {
        &self.bytes[self.tail_len..]
    }
}

impl TailedFile {
    pub(super) fn new(found: &FoundFile, file: GuardedFile, meta: &Metadata, now: u64) -> TailedFile {
        TailedFile {
            place: found.place,
            group: Vec::new(),
            rank: found.rank().to_vec(),
            path: found.path.clone(),
            order: 0,
            scan: 0,
            location: FileLocation::of(meta),
            file,
            compressed: None,
            stream: None,
            len: meta.len(),
            modified: modified_ns(meta),
            links: meta.nlink(),
            allocated_bytes: meta.blocks() * STAT_BLOCK_BYTES,
            stated_size: OnceCell::new(),
            content_start: 0,
            hole: HoleSearch::default(),
            writer: Writer::Unknown,
            ends_at_block: meta.len().is_multiple_of(BLOCK_BYTES),
            has_changed: false,
            awaits_line_end: false,
            announced_more: Some(false),
            gone_since: None,
            next_since: None,
            new_since: None,
            changed_at: now,
        }
    }

    /// Refreshes the file's metadata. Returns whether it has changed.
    pub(super) fn poll(&mut self, now: u64) -> io::Result<bool> {
        if self.is_hung() {
            // The process may hang too, and must not keep its slot from other files.
            if let Some(compressed) = &mut self.compressed {
                compressed.pause();
            }
        }

        let meta = self.file.call(File::metadata)?;
        let modified = modified_ns(&meta);
        self.links = meta.nlink();
        if (meta.len(), modified) == (self.len, self.modified) {
            return Ok(false);
        }

        if meta.len() != self.len {
            // If the size or the growth is whole blocks, a buffered writer has probably stopped within a line.
            let sizes = [meta.len(), meta.len().saturating_sub(self.len)];
            self.ends_at_block = sizes.iter().any(|size| *size > 0 && size.is_multiple_of(BLOCK_BYTES));
        }
        self.len = meta.len();
        self.allocated_bytes = meta.blocks() * STAT_BLOCK_BYTES;
        self.stated_size.take();
        self.modified = modified;
        self.changed_at = now;
        self.awaits_line_end = false;
        self.has_changed = true;
        if self.stream.is_none()
            && let Some(compressed) = &mut self.compressed
        {
            compressed.reset();
        }
        Ok(true)
    }

    /// Returns the size of the content. For a compressed file it is 0 until the file has been surveyed.
    pub(super) fn size(&self) -> u64 {
        match &self.compressed {
            Some(compressed) => compressed.surveyed().map_or(0, |survey| survey.size),
            None => self.len.saturating_sub(self.content_start),
        }
    }

    pub(super) fn unread(&self) -> u64 {
        self.size().saturating_sub(self.stream.as_ref().map_or(0, |stream| stream.at))
    }

    /// Returns whether a read may return data.
    pub(super) fn is_ready(&self) -> bool {
        self.stream.is_some() && self.unread() > 0 && !self.awaits_line_end
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.links == 0
    }

    pub(super) fn is_hung(&self) -> bool {
        self.file.is_hung()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.compressed.as_ref().and_then(Compressed::surveyed).is_some_and(|survey| survey.is_damaged)
    }

    /// Returns whether the gzip trailer records `size` as the uncompressed size.
    pub(super) fn states_size(&self, size: u64) -> bool {
        self.stated_size() == Some(size as u32)
    }

    /// Returns the uncompressed size in the trailer of an archive, which is modulo 4 GiB.
    pub(super) fn stated_size(&self) -> Option<u32> {
        if self.compressed.is_some() && self.stated_size.get().is_none() {
            let _ = self.stated_size.set(self.read_gzip_trailer()?);
        }
        self.stated_size.get().copied()
    }

    fn read_gzip_trailer(&self) -> Option<u32> {
        let bytes = pread(&self.file, self.len.saturating_sub(4), 4).ok()?;
        Some(u32::from_le_bytes(bytes.try_into().ok()?))
    }

    /// Like [`TailedFile::unread`], but also for an archive that has not been surveyed.
    pub(super) fn unread_text(&self) -> u64 {
        match &self.compressed {
            Some(compressed) if compressed.surveyed().is_none() => self.stated_size().map_or(self.len, u64::from),
            _ => self.unread(),
        }
    }

    /// Returns the free space and the size of the file system.
    pub(super) fn disk_space(&self) -> io::Result<(u64, u64)> {
        self.file.call(|file| {
            let disk = fstatfs(file)?;
            let block_bytes = disk.block_size() as u64;
            Ok((disk.blocks_available().saturating_mul(block_bytes), disk.blocks().saturating_mul(block_bytes)))
        })
    }

    /// Finds and records where the content begins, and returns its head. `counts_nuls` returns whether the position
    /// with a given key includes leading NUL bytes, as in storage format 1.
    pub(super) fn head(&mut self, counts_nuls: impl Fn(&Id) -> bool) -> io::Result<Head> {
        if let Some(compressed) = &mut self.compressed {
            return compressed.head(self.file.descriptor()?);
        }
        let head = Head::new(&pread(&self.file, 0, HEAD_BYTES)?);
        if !head.line.starts_with(&[0, 0]) || counts_nuls(&self.location.id(&head.line)) {
            self.content_start = 0;
            return Ok(head);
        }
        let has_data = pass_nuls(&self.file, &mut self.content_start)?;
        if !has_data {
            self.content_start = 0;
            return Ok(Head::default());
        }
        Ok(Head::new(&pread(&self.file, self.content_start, HEAD_BYTES)?))
    }

    /// Returns the first chunk of the content. A compressed file must have been surveyed.
    pub(super) fn sample(&mut self) -> io::Result<Vec<u8>> {
        self.content(0, self.size().min(CHUNK_BYTES as u64) as usize)
    }

    fn content(&mut self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        match &mut self.compressed {
            Some(compressed) => compressed.read(self.file.descriptor()?, offset, len),
            None => pread(&self.file, self.content_start + offset, len),
        }
    }

    /// Returns the offset at which the line around `offset` of a plain file begins, or `offset` if that line is longer
    /// than a chunk.
    pub(super) fn line_start(&self, head: &Head, offset: u64) -> io::Result<u64> {
        let from = offset.saturating_sub(CHUNK_BYTES as u64);
        let bytes = pread(&self.file, self.content_start + from, (offset - from) as usize)?;
        let lines = ipc::whole_lines(head.utf16, from, &bytes);
        Ok(match lines.or_else(|| ipc::whole_cr_lines(head.utf16, from, &bytes)) {
            Some(len) => from + len as u64,
            None if from == 0 => 0,
            None => offset,
        })
    }

    /// Reads the first line again if it was incomplete. Returns whether it has grown.
    pub(super) fn complete_head(&mut self) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        if self.compressed.is_some() || stream.head.is_complete() {
            return false;
        }

        let line =
            pread(&self.file, self.content_start, HEAD_BYTES).map(|bytes| Head::new(&bytes).line).unwrap_or_default();
        let has_grown = line.len() > stream.head.line.len() && line.starts_with(&stream.head.line);
        if has_grown {
            stream.head.line = line;
        }
        has_grown
    }

    /// Returns the file's size, and the tail hashes at its end and at each of `offsets` within it.
    pub(super) fn survey(&mut self, offsets: &[u64]) -> io::Result<Survey> {
        if let Some(compressed) = &mut self.compressed {
            return compressed.survey(self.file.descriptor()?, offsets);
        }
        let size = self.size();
        let offsets = offsets.iter().copied().filter(|at| *at < size).chain([size]);
        let tails = offsets.map(|at| Ok((at, self.tail_at(at)?))).collect::<io::Result<_>>()?;
        Ok(Survey { size, is_damaged: false, tails })
    }

    /// Returns the tail hash at `offset` of a plain file.
    pub(super) fn tail_at(&self, offset: u64) -> io::Result<u64> {
        let len = offset.min(TAIL_BYTES as u64);
        Ok(tail_hash(&pread(&self.file, self.content_start + offset - len, len as usize)?))
    }

    /// Returns whether the content that was read has been replaced.
    pub(super) fn is_rewritten(&self) -> io::Result<bool> {
        if self.compressed.is_some() {
            return Ok(false);
        }
        let Some(stream) = &self.stream else { return Ok(false) };
        let line = &stream.head.line;
        Ok(pread(&self.file, self.content_start, line.len())? != *line || self.tail_at(stream.at)? != stream.tail)
    }

    /// Removes and returns the stream, so that the content is identified again.
    pub(super) fn take_stream(&mut self) -> Option<Stream> {
        self.content_start = 0;
        self.hole = HoleSearch::default();
        self.awaits_line_end = false;
        self.new_since = None;
        if let Some(compressed) = &mut self.compressed {
            compressed.reset();
        }
        self.stream.take()
    }

    /// Reads the next chunk.
    pub(super) fn read(&mut self, end: End) -> io::Result<Chunk> {
        let unread = self.unread();
        let Some(at) = self.stream.as_ref().map(|stream| stream.at) else { return Ok(Chunk::Nothing) };

        // The larger size is tried only if a normal chunk has no line end.
        for max_len in [CHUNK_BYTES, PIECE_BYTES] {
            let len = unread.min(max_len as u64) as usize;
            let has_more = (len as u64) < unread;
            let window = self.read_window(at, len)?;
            let Some(stream) = &self.stream else { break };
            if !window.continues(stream, len) {
                return Ok(Chunk::Rewritten);
            }

            match Beginning::of(stream, window.unread(), has_more) {
                Beginning::Lines(lines_len) => return Ok(Chunk::Lines(self.consume(&window, lines_len))),
                Beginning::Hole => return self.skip_hole(at, &window, end),
                Beginning::TextBeforeHole(text_len) => return self.read_before_hole(at, &window, text_len, end),
                Beginning::UnfinishedLine => {}
            }
            if len == PIECE_BYTES {
                // The line is too long, and is split.
                return Ok(Chunk::Lines(self.consume(&window, len)));
            }
            if !has_more {
                return Ok(match end {
                    End::Open => self.await_line_end(),
                    End::Quiet | End::Final => Chunk::Rest(self.consume(&window, len)),
                });
            }
        }
        Ok(self.await_line_end())
    }

    /// Reads `len` bytes at `at`, together with the tail before them.
    fn read_window(&mut self, at: u64, len: usize) -> io::Result<Window> {
        let tail_len = at.min(TAIL_BYTES as u64) as usize;
        let bytes = self.content(at - tail_len as u64, tail_len + len)?;
        Ok(Window { bytes, tail_len })
    }

    /// Advances the position by `len` bytes, and returns them.
    fn consume(&mut self, window: &Window, len: usize) -> Vec<u8> {
        if let Some(stream) = &mut self.stream {
            stream.at += len as u64;
            stream.tail = tail_hash(&window.bytes[..window.tail_len + len]);
        }
        // Copy to a buffer of the exact size, because it is kept until the gateway acknowledges it.
        window.unread()[..len].to_vec()
    }

    fn await_line_end(&mut self) -> Chunk {
        self.awaits_line_end = true;
        Chunk::Nothing
    }

    /// Text before a hole counts as a line, unless the writer may still overwrite the NUL bytes.
    fn read_before_hole(&mut self, at: u64, window: &Window, text_len: usize, end: End) -> io::Result<Chunk> {
        if end == End::Open {
            let next_data = self.find_data_after_hole(at + text_len as u64)?;
            if next_data.is_none() {
                return Ok(self.await_line_end());
            }
        }
        Ok(Chunk::Rest(self.consume(window, text_len)))
    }

    /// Returns the offset of the data after the NUL bytes at `offset`, or `None` if they reach the end of a plain file.
    /// An archive cannot be searched, so its run counts as ending at once.
    fn find_data_after_hole(&mut self, offset: u64) -> io::Result<Option<u64>> {
        if self.compressed.is_some() {
            return Ok(Some(offset));
        }
        if self.hole.begins_at != offset || self.hole.searched_to < self.content_start + offset {
            self.hole = HoleSearch { begins_at: offset, searched_to: self.content_start + offset };
        }
        let has_data = pass_nuls(&self.file, &mut self.hole.searched_to)?;
        if !has_data {
            return Ok(None);
        }
        // A program that has reserved the space may have filled it during the search.
        let is_still_hole =
            pread(&self.file, self.content_start + offset, HOLE_BYTES_MIN)?.iter().all(|byte| *byte == 0);
        if is_still_hole { Ok(Some(self.hole.searched_to - self.content_start)) } else { Ok(None) }
    }

    /// Skips the NUL bytes at `at`, which fill the window.
    fn skip_hole(&mut self, at: u64, window: &Window, end: End) -> io::Result<Chunk> {
        if self.compressed.is_some() {
            // An archive cannot be searched, so its hole is skipped one window at a time.
            return Ok(self.jump(at, at + window.unread().len() as u64, tail_hash(&window.bytes)));
        }

        let next_data = self.find_data_after_hole(at)?;
        if next_data.is_none() && end != End::Final {
            return Ok(self.await_line_end());
        }
        let to = next_data.unwrap_or(self.size());
        let tail = self.tail_at(to)?;
        Ok(self.jump(at, to, tail))
    }

    /// Moves the position from `at` to `to`, where the hash of the tail is `tail`.
    fn jump(&mut self, at: u64, to: u64, tail: u64) -> Chunk {
        if let Some(stream) = &mut self.stream {
            stream.at = to;
            stream.tail = tail;
            stream.skipped = stream.skipped + to - at;
        }
        Chunk::Hole(to - at)
    }
}

/// Returns the length of the text before the NUL bytes in which `bytes` ends, if they are enough for a hole.
fn text_before_hole(head: &Head, bytes: &[u8]) -> Option<usize> {
    let text = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
    let text = if head.utf16.is_some() { text.next_multiple_of(2) } else { text };
    (text + HOLE_BYTES_MIN <= bytes.len()).then_some(text)
}

/// Advances `offset` over NUL bytes, and returns whether data follows them. After [`NULS_AT_ONCE`] it fails with
/// `WouldBlock`, and can be called again.
fn pass_nuls(file: &GuardedFile, offset: &mut u64) -> io::Result<bool> {
    for _ in 0..NULS_AT_ONCE / CHUNK_BYTES {
        let from = *offset;
        match file.call(move |file| Ok(lseek(file, from.cast_signed(), Whence::SeekData)))? {
            Ok(data) => *offset = data.cast_unsigned(),
            Err(Errno::ENXIO) => return Ok(false),
            // The file system does not support holes.
            Err(_) => {}
        }
        let bytes = pread(file, *offset, CHUNK_BYTES)?;
        if let Some(data_at) = leading_nuls(&bytes) {
            *offset += data_at as u64;
            return Ok(true);
        }
        // All of these bytes are NUL.
        *offset += bytes.len() as u64;
        if bytes.len() < CHUNK_BYTES {
            return Ok(false);
        }
    }
    Err(ErrorKind::WouldBlock.into())
}

/// Reads `len` bytes, or fewer at the end of the file.
fn pread(file: &GuardedFile, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    file.call(move |file| read_fully(file, offset, len))
}

fn read_fully(file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let mut filled = 0;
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
