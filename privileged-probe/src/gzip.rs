//! Decompresses rotated log files. [`serve`] runs in a sandboxed process that has only the file and one pipe open
//! ([`crate::parser_sandbox`]).
//!
//! Offsets count decompressed bytes after any leading NUL bytes, as they do for a plain file, so both forms of a file
//! have the same positions. A truncated or corrupt file yields the bytes before the damage. At most
//! [`CONTENT_BYTES_MAX`] bytes are decompressed.

use crate::fingerprint::{HEAD_BYTES, TAIL_BYTES, Tail, leading_nuls};
use flate2::read::MultiGzDecoder;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;

/// Content beyond this size counts as damaged.
const CONTENT_BYTES_MAX: u64 = 16 << 30;
/// The maximum number of offsets in one [`Request::Survey`].
pub(crate) const OFFSETS_MAX: usize = 128;
/// The maximum size of a reply to [`Request::Head`] or [`Request::Survey`].
pub(crate) const REPLY_BYTES_MAX: usize = 8 << 10;
const BLOCK_BYTES: usize = 64 << 10;
/// The last byte of a reply to [`Request::Head`] or [`Request::Survey`]. It is missing if the process was killed.
pub(crate) const COMPLETE: u8 = 0xff;

/// A request about a compressed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Returns the first [`HEAD_BYTES`] of the content.
    Head,
    /// Returns a [`Survey`] with the tail hashes at these offsets.
    Survey(Vec<u64>),
    /// Returns the content from this offset on.
    Read(u64),
}

/// The size and hashes that identify a file's content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) size: u64,
    pub(crate) is_damaged: bool,
    /// The hash of the [`Tail`] at `size` and at each requested offset below it.
    pub(crate) tails: BTreeMap<u64, u64>,
}

fn to_bytes(numbers: impl IntoIterator<Item = u64>) -> Vec<u8> {
    numbers.into_iter().flat_map(u64::to_le_bytes).collect()
}

fn to_numbers(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks::<8>().0.iter().map(|number| u64::from_le_bytes(*number)).collect()
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Request::Head => to_bytes([0]),
            Request::Survey(offsets) => to_bytes([1].iter().chain(offsets).copied()),
            Request::Read(from) => to_bytes([2, *from]),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Request> {
        match &to_numbers(bytes)[..] {
            [0] => Some(Request::Head),
            [1, offsets @ ..] if offsets.len() <= OFFSETS_MAX => Some(Request::Survey(offsets.to_vec())),
            [2, from] => Some(Request::Read(*from)),
            _ => None,
        }
    }
}

impl Survey {
    fn encode(&self) -> Vec<u8> {
        let tails = self.tails.iter().flat_map(|(offset, hash)| [*offset, *hash]);
        to_bytes([self.size, self.is_damaged.into()].into_iter().chain(tails))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Survey> {
        let numbers = to_numbers(bytes);
        let ([size, is_damaged], tails) = numbers.split_first_chunk()?;
        let tails = tails.as_chunks::<2>().0.iter().map(|[offset, hash]| (*offset, *hash)).collect();
        (*size <= CONTENT_BYTES_MAX).then_some(Survey { size: *size, is_damaged: *is_damaged != 0, tails })
    }
}

/// Handles one request. Fails if reading the file or writing to `out` fails, and the reply then stays incomplete.
pub fn serve(file: &File, request: &Request, out: &mut impl Write) -> io::Result<()> {
    let mut blocks = Blocks::new(file);
    let mut reply = match request {
        Request::Head => {
            let mut head = Vec::new();
            while head.len() < HEAD_BYTES
                && let Some(block) = blocks.next()
            {
                head.extend(block.iter().take(HEAD_BYTES - head.len()));
            }
            head
        }
        Request::Survey(offsets) => survey(&mut blocks, offsets).encode(),
        Request::Read(from) => {
            let mut skip = *from;
            while let Some(block) = blocks.next() {
                let skipped = skip.min(block.len() as u64);
                skip -= skipped;
                out.write_all(&block[skipped as usize..])?;
            }
            return blocks.read_error.map_or(Ok(()), Err);
        }
    };
    if let Some(error) = blocks.read_error {
        return Err(error);
    }
    reply.push(COMPLETE);
    out.write_all(&reply)
}

fn survey(blocks: &mut Blocks<'_>, offsets: &[u64]) -> Survey {
    let mut size = 0;
    let mut tail = Tail::default();
    let mut tails = BTreeMap::new();
    while let Some(block) = blocks.next() {
        let range = size..size + block.len() as u64;
        for offset in offsets.iter().filter(|offset| range.contains(offset)) {
            let mut tail_at_offset = tail.clone();
            tail_at_offset.extend(&block[..(offset - size) as usize]);
            tails.insert(*offset, tail_at_offset.hash());
        }
        tail.extend(block);
        size = range.end;
    }
    tails.insert(size, tail.hash());
    Survey { size, is_damaged: blocks.is_damaged, tails }
}

/// Yields the content of a file in blocks. The block boundaries are the same every time the file is read.
struct Blocks<'a> {
    decoder: MultiGzDecoder<Positioned<'a>>,
    block: Vec<u8>,
    decompressed: u64,
    has_text: bool,
    is_damaged: bool,
    /// The error of the disk that has ended the content. The file may still be intact.
    read_error: Option<io::Error>,
}

impl Blocks<'_> {
    fn new(file: &File) -> Blocks<'_> {
        let decoder = MultiGzDecoder::new(Positioned { file, offset: 0 });
        Blocks {
            decoder,
            block: vec![0; BLOCK_BYTES],
            decompressed: 0,
            has_text: false,
            is_damaged: false,
            read_error: None,
        }
    }

    fn next(&mut self) -> Option<&[u8]> {
        loop {
            let len = Some(self.fill()).filter(|len| *len > 0)?;
            let start = if self.has_text { Some(0) } else { leading_nuls(&self.block[..len]) };
            if let Some(start) = start {
                self.has_text = true;
                return Some(&self.block[start..len]);
            }
        }
    }

    fn fill(&mut self) -> usize {
        self.is_damaged |= self.decompressed >= CONTENT_BYTES_MAX;
        let mut len = 0;
        while len < BLOCK_BYTES && !self.is_damaged && self.read_error.is_none() {
            // Read in small steps, because the output of the step that hits corrupt data is lost.
            match self.decoder.read(&mut self.block[len..BLOCK_BYTES.min(len + 4 * TAIL_BYTES)]) {
                Ok(0) => break,
                Ok(read) => len += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.raw_os_error().is_some() => self.read_error = Some(e),
                Err(_) => self.is_damaged = true,
            }
        }
        self.decompressed += len as u64;
        // A block that an error has cut short would change the boundaries.
        if self.read_error.is_some() { 0 } else { len }
    }
}

/// Reads with `pread`, because the sandbox does not allow `read`.
struct Positioned<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Positioned<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}
