//! Scans a segment and checks every record.
//!
//! A damaged record is skipped by its length if a valid one follows there, else up to the next sync marker, which loses
//! at most 64 KiB. Every unreadable range is reported; the scan never stops or panics.

use crate::disk::DiskFile;
use crate::record::{self, HEADER_BYTES, Header, MARKER_BYTES, MARKER_MAGIC, Marker};
use crate::segment;
use bytes::Bytes;
use std::sync::Arc;

/// The number of bytes read from disk at a time.
pub(crate) const WINDOW_BYTES: usize = 256 * 1024;
/// A failed read is retried in blocks of this size. Unreadable blocks are zeroed and fail their checksum.
const SECTOR_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) enum ScanStep {
    Record(Box<ScannedRecord>),
    Marker(Marker),
    /// The bytes `from..to` are unreadable.
    Bad {
        from: u64,
        to: u64,
    },
    End,
}

/// An intact record at offset `at`.
#[derive(Debug)]
pub(crate) struct ScannedRecord {
    pub(crate) at: u64,
    pub(crate) header: Header,
    pub(crate) ext: Bytes,
    pub(crate) payload: Bytes,
}

pub(crate) struct Scanner {
    file: Arc<dyn DiskFile>,
    segment: u64,
    nonce: u64,
    pub(crate) at: u64,
    pub(crate) end: u64,
    /// The bytes that were last read from the file, beginning at offset `window_at`.
    window: Bytes,
    window_at: u64,
}

impl Scanner {
    pub(crate) fn new(file: Arc<dyn DiskFile>, segment: u64, nonce: u64, at: u64, end: u64) -> Scanner {
        Scanner { file, segment, nonce, at, end, window: Bytes::new(), window_at: 0 }
    }

    pub(crate) fn next(&mut self) -> ScanStep {
        if self.at >= self.end {
            return ScanStep::End;
        }
        let at = self.at;
        if let Some(marker) = self.marker_at(at) {
            self.at += MARKER_BYTES as u64;
            return ScanStep::Marker(marker);
        }
        let Some(header) = self.header_at(at) else { return self.resync(at) };
        let next = at + header.record_bytes() as u64;
        if next > self.end {
            return self.resync(at);
        }

        let ext = self.get(at + HEADER_BYTES as u64, header.ext_len as usize).unwrap_or_default();
        let payload = self.get(at + header.payload_at() as u64, header.payload_len as usize).unwrap_or_default();
        let whole = payload.len() == header.payload_len as usize;
        if !whole || !record::check_payload(&header, &payload, self.nonce, at) {
            self.at = if self.record_follows(next) { next } else { self.next_marker(at + 1) };
            return ScanStep::Bad { from: at, to: self.at };
        }
        self.at = next;
        ScanStep::Record(Box::new(ScannedRecord { at, header, ext, payload }))
    }

    /// Whether the frame `seq` is at `at`.
    pub(crate) fn is_frame_at(&mut self, at: u64, seq: u64) -> bool {
        self.header_at(at).is_some_and(|h| h.kind == record::kind::FRAME && h.seq == seq)
    }

    fn marker_at(&mut self, at: u64) -> Option<Marker> {
        let b = self.get(at, MARKER_BYTES)?;
        if b[..8] != MARKER_MAGIC {
            return None;
        }
        Marker::read(&b).filter(|m| m.nonce == self.nonce && m.offset == at && m.segment == self.segment)
    }

    fn header_at(&mut self, at: u64) -> Option<Header> {
        let shape = record::peek(&self.get(at, HEADER_BYTES)?)?;
        let b = self.get(at, shape.payload_at())?;
        record::check_header(&b, self.nonce, at)
    }

    /// Whether an intact marker or header starts at `at`, or the readable part ends there.
    fn record_follows(&mut self, at: u64) -> bool {
        at == self.end || (at < self.end && (self.marker_at(at).is_some() || self.header_at(at).is_some()))
    }

    /// Skips an unreadable header at `at`: by its length if that can be trusted, else to the next marker.
    fn resync(&mut self, at: u64) -> ScanStep {
        let stated = self.get(at, HEADER_BYTES).and_then(|b| record::peek(&b)).map(|h| at + h.record_bytes() as u64);
        let to = match stated {
            Some(next) if next < self.end && self.record_follows(next) => next,
            _ => self.next_marker(at + 1),
        };
        self.at = to;
        ScanStep::Bad { from: at, to }
    }

    /// Returns the offset of the first sync marker at or after `from`, or the end.
    fn next_marker(&mut self, from: u64) -> u64 {
        let mut at = from;
        while at < self.end {
            let n = (WINDOW_BYTES as u64).min(self.end - at) as usize;
            let Some(b) = self.get_some(at, n) else { return self.end };
            if let Some(m) = segment::find_marker(&b, at, self.segment, Some(self.nonce)) {
                return m.offset;
            }
            if b.len() < MARKER_BYTES || at + b.len() as u64 >= self.end {
                return self.end;
            }
            // The windows overlap, so that a marker across their boundary is found.
            at += (b.len() - MARKER_BYTES + 1) as u64;
        }
        self.end
    }

    /// Returns exactly `len` bytes at `at`, or `None` if the segment ends before that.
    fn get(&mut self, at: u64, len: usize) -> Option<Bytes> {
        if at + len as u64 > self.end {
            return None;
        }
        self.get_some(at, len).filter(|b| b.len() == len)
    }

    /// Returns up to `len` bytes at `at`, and fewer if the file is truncated.
    fn get_some(&mut self, at: u64, len: usize) -> Option<Bytes> {
        let window_end = self.window_at + self.window.len() as u64;
        if at < self.window_at || at + len as u64 > window_end {
            // If another large record follows, a full window would hold only its beginning, which would be read twice.
            let want = if len > WINDOW_BYTES / 8 { len + SECTOR_BYTES } else { WINDOW_BYTES };
            let want = want.min(usize::try_from(self.end - at).unwrap_or(usize::MAX));
            self.window = read(&*self.file, at, want);
            self.window_at = at;
        }
        let from = (at - self.window_at) as usize;
        let to = (from + len).min(self.window.len());
        if from >= to && len > 0 {
            return None;
        }
        Some(self.window.slice(from.min(to)..to))
    }
}

/// Reads up to `len` bytes. Unreadable sectors are returned as zeros.
pub(crate) fn read(file: &dyn DiskFile, at: u64, len: usize) -> Bytes {
    let mut b = vec![0; len];
    match file.read_at(&mut b, at) {
        Ok(n) => b.truncate(n),
        Err(_) => {
            let length = file.len().unwrap_or(0).saturating_sub(at);
            b.truncate(len.min(usize::try_from(length).unwrap_or(usize::MAX)));
            for (i, piece) in b.chunks_mut(SECTOR_BYTES).enumerate() {
                if file.read_at(piece, at + (i * SECTOR_BYTES) as u64).is_err() {
                    piece.fill(0);
                }
            }
        }
    }
    Bytes::from(b)
}
