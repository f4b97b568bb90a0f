//! Scans a segment and checks every record.
//!
//! Damaged bytes are skipped up to the next intact record or sync marker, and are reported as a range. A failed read is
//! an error and leaves the position unchanged, so only bytes that were read can be damaged ([`crate::bad_sectors`]).

use crate::bad_sectors::{SECTOR_BYTES, SegmentHandle};
use crate::record::{self, HEADER_BYTES, Header, MARKER_BYTES, MARKER_MAGIC, Marker};
use bytes::Bytes;
use std::io;

/// The number of bytes read from disk at a time.
pub(crate) const WINDOW_BYTES: usize = 256 * 1024;
/// The first bytes of both a record and a sync marker.
const COMMON_MAGIC: [u8; 2] = *b"BH";

#[derive(Debug)]
pub(crate) enum ScanStep {
    Record(Box<ScannedRecord>),
    Marker(Marker),
    /// The bytes `from..to` are damaged.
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
    segment: SegmentHandle,
    nonce: u64,
    pub(crate) at: u64,
    pub(crate) end: u64,
    /// The bytes that were last read from the file, beginning at offset `window_at`.
    window: Bytes,
    window_at: u64,
}

impl Scanner {
    pub(crate) fn new(segment: SegmentHandle, nonce: u64, at: u64, end: u64) -> Scanner {
        Scanner { segment, nonce, at, end, window: Bytes::new(), window_at: 0 }
    }

    /// Lets the scan continue to the new end of a segment that has grown.
    pub(crate) fn extend_to(&mut self, end: u64) {
        // The window never reaches beyond the old end, so it has only synced bytes.
        self.end = self.end.max(end);
    }

    pub(crate) fn next(&mut self) -> io::Result<ScanStep> {
        if self.at >= self.end {
            return Ok(ScanStep::End);
        }
        let at = self.at;
        if let Some(marker) = self.marker_at(at)? {
            self.at += MARKER_BYTES as u64;
            return Ok(ScanStep::Marker(marker));
        }
        let Some(header) = self.header_at(at)? else { return self.skip_damage() };
        let next = at + header.record_bytes() as u64;

        let ext = self.get(at + HEADER_BYTES as u64, header.ext_len as usize)?;
        let payload = self.get(at + header.payload_at() as u64, header.payload_len as usize)?;
        let (Some(ext), Some(payload)) = (ext, payload) else { return self.skip_damage() };
        if !record::check_payload(&header, &payload, self.nonce, at) {
            // The header is intact, so the search can begin after the payload.
            self.at = self.next_intact(next)?;
            return Ok(ScanStep::Bad { from: at, to: self.at });
        }
        self.at = next;
        Ok(ScanStep::Record(Box::new(ScannedRecord { at, header, ext, payload })))
    }

    /// Whether the frame `seq` is at `at`.
    pub(crate) fn is_frame_at(&mut self, at: u64, seq: u64) -> io::Result<bool> {
        Ok(self.header_at(at)?.is_some_and(|h| h.kind == record::kind::FRAME && h.seq == seq))
    }

    fn marker_at(&mut self, at: u64) -> io::Result<Option<Marker>> {
        let Some(bytes) = self.get(at, MARKER_BYTES)? else { return Ok(None) };
        if bytes[..MARKER_MAGIC.len()] != MARKER_MAGIC {
            return Ok(None);
        }
        Ok(Marker::read(&bytes).filter(|m| m.nonce == self.nonce && m.offset == at && m.segment == self.segment.number))
    }

    fn header_at(&mut self, at: u64) -> io::Result<Option<Header>> {
        let Some(shape) = self.get(at, HEADER_BYTES)?.and_then(|bytes| record::peek(&bytes)) else { return Ok(None) };
        let Some(bytes) = self.get(at, shape.payload_at())? else { return Ok(None) };
        Ok(record::check_header(&bytes, self.nonce, at))
    }

    fn skip_damage(&mut self) -> io::Result<ScanStep> {
        let from = self.at;
        self.at = self.next_intact(from + 1)?;
        Ok(ScanStep::Bad { from, to: self.at })
    }

    /// Returns the offset of the first intact header or sync marker at or after `from`, or the end. The checksums are
    /// seeded with the nonce and the offset, so a payload that looks like a record is not taken for one.
    fn next_intact(&mut self, from: u64) -> io::Result<u64> {
        let mut at = from;
        while at < self.end {
            let bytes = self.bytes_from(at, COMMON_MAGIC.len())?;
            if bytes.len() < COMMON_MAGIC.len() {
                break;
            }
            let Some(found) = bytes.windows(COMMON_MAGIC.len()).position(|pair| pair == COMMON_MAGIC) else {
                // The last byte may be the first of the magic number.
                at += bytes.len() as u64 - 1;
                continue;
            };

            at += found as u64;
            if self.marker_at(at)?.is_some() || self.header_at(at)?.is_some() {
                return Ok(at);
            }
            at += 1;
        }
        Ok(self.end)
    }

    /// Returns exactly `len` bytes at `at`, or `None` if the segment ends before that.
    fn get(&mut self, at: u64, len: usize) -> io::Result<Option<Bytes>> {
        if at + len as u64 > self.end {
            return Ok(None);
        }
        let mut bytes = self.bytes_from(at, len)?;
        bytes.truncate(len);
        Ok(if bytes.len() == len { Some(bytes) } else { None })
    }

    /// Returns at least `needed` bytes at `at`, and fewer only if the segment ends or the file is truncated.
    fn bytes_from(&mut self, at: u64, needed: usize) -> io::Result<Bytes> {
        let window_end = self.window_at + self.window.len() as u64;
        if at < self.window_at || at + needed as u64 > window_end {
            // If another large record follows, a full window would hold only its beginning, which would be read twice.
            let wanted = if needed > WINDOW_BYTES / 8 { needed + SECTOR_BYTES as usize } else { WINDOW_BYTES };
            let wanted = wanted.min(usize::try_from(self.end - at).unwrap_or(usize::MAX));
            self.window = self.segment.read(at, needed, wanted)?;
            self.window_at = at;
        }
        Ok(self.window.slice((at - self.window_at) as usize..))
    }
}
