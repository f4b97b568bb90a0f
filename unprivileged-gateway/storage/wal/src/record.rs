//! Encodes and decodes WAL records. A record has a header and a payload, each with a checksum.
//!
//! Invariant: both CRC32Cs are seeded with the segment's random nonce and the offset, so neither a log line that looks
//! like a record nor a stale disk block is accepted as one. The layout is in `docs/wire.md`. Limitation: a CRC is not a
//! signature, so any process that can write to the directory can forge records.

use crate::origin::{Epoch, FrameOrigin};
use crate::wire::{Put, Take};
use bytes::BytesMut;

pub(crate) const MAGIC: [u8; 4] = *b"BHr1";
pub(crate) const MARKER_MAGIC: [u8; 8] = *b"BHsync1\n";
/// The size of a record header without its extension.
pub(crate) const HEADER_BYTES: usize = 104;
// The offsets of the header's last three fields, which are filled in after the payload has been copied.
const HASH_AT: usize = 80;
const PAYLOAD_CRC_AT: usize = 96;
const HEADER_CRC_AT: usize = 100;
/// The size of a sync marker.
pub(crate) const MARKER_BYTES: usize = 80;
/// The maximum distance between sync markers. Each repeats the nonce, in case the segment's header is lost.
pub(crate) const MARKER_EVERY_BYTES: u64 = 64 * 1024;
/// The maximum payload of one record. A greater length is treated as damage, and no memory is allocated for it.
pub const PAYLOAD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The version that is written into every record.
pub(crate) const VERSION: u8 = 1;

/// Record types. Unknown ones are skipped.
pub(crate) mod kind {
    pub(crate) const FRAME: u8 = 1;
    pub(crate) const SNAPSHOT: u8 = 2;
    pub(crate) const DESTINATION: u8 = 3;
    pub(crate) const CURSOR: u8 = 4;
    pub(crate) const GAP: u8 = 5;
    pub(crate) const PADDING: u8 = 6;
}

/// How a payload is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Codec {
    #[default]
    Raw,
    /// One LZ4 block; `raw_len` is the length after decompression.
    Lz4,
}

impl Codec {
    fn byte(self) -> u8 {
        match self {
            Codec::Raw => 0,
            Codec::Lz4 => 1,
        }
    }
    fn from_byte(b: u8) -> Option<Codec> {
        match b {
            0 => Some(Codec::Raw),
            1 => Some(Codec::Lz4),
            _ => None,
        }
    }
}

/// The fixed part of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: u8,
    pub(crate) version: u8,
    pub(crate) codec: Codec,
    pub(crate) hops: u8,
    pub(crate) payload_len: u32,
    /// The length of the extension, which lies between the header and the payload; see [`write_ext`].
    pub(crate) ext_len: u16,
    /// The synced offset of the segment when the record was written.
    pub(crate) synced: u64,
    pub(crate) seq: u64,
    pub(crate) epoch: Epoch,
    pub(crate) items: u32,
    pub(crate) raw_len: u32,
    pub(crate) appended_at: u64,
    /// The totals of all earlier frames, in records and in payload bytes.
    pub(crate) items_before: u64,
    pub(crate) bytes_before: u64,
    pub(crate) hash: u128,
    pub(crate) payload_crc: u32,
}

impl Header {
    /// The size of the whole record.
    pub(crate) fn record_bytes(&self) -> usize {
        HEADER_BYTES + self.ext_len as usize + self.payload_len as usize
    }
    pub(crate) fn payload_at(&self) -> usize {
        HEADER_BYTES + self.ext_len as usize
    }
}

/// The seed of both checksums.
pub(crate) fn seed(nonce: u64, offset: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&nonce.to_le_bytes()), &offset.to_le_bytes())
}

/// Appends a record to `buf`. `nonce` is that of the segment, and `offset` is the record's place in it. The payload is
/// copied once and checksummed in place. `header.{payload_len, ext_len, payload_crc}` are computed here, and so is the
/// hash if `rehash` is set.
pub(crate) fn write(
    buf: &mut BytesMut,
    nonce: u64,
    offset: u64,
    header: &Header,
    ext: &[u8],
    parts: &[&[u8]],
    rehash: bool,
) {
    let start = buf.len();
    let payload_len: usize = parts.iter().map(|p| p.len()).sum();
    buf.reserve(HEADER_BYTES + ext.len() + payload_len);
    buf.put(&MAGIC);
    buf.put(&[header.kind, header.version, header.codec.byte(), header.hops]);
    buf.u32(payload_len as u32);
    buf.u16(ext.len() as u16);
    buf.u16(0);
    buf.u64(header.synced);
    buf.u64(header.seq);
    buf.u64(header.epoch.counter);
    buf.u64(header.epoch.random);
    buf.u32(header.items);
    buf.u32(header.raw_len);
    buf.u64(header.appended_at);
    buf.u64(header.items_before);
    buf.u64(header.bytes_before);
    buf.put(&[0; HEADER_BYTES - HASH_AT]);
    buf.put(ext);
    for part in parts {
        buf.put(part);
    }

    let sum = seed(nonce, offset);
    let body = start + HEADER_BYTES + ext.len();
    let payload_crc = crc32c::crc32c_append(sum, &buf[body..]);
    let hash = if rehash { xxhash_rust::xxh3::xxh3_128(&buf[body..]) } else { header.hash };
    buf[start + HASH_AT..start + PAYLOAD_CRC_AT].copy_from_slice(&hash.to_le_bytes());
    buf[start + PAYLOAD_CRC_AT..start + HEADER_CRC_AT].copy_from_slice(&payload_crc.to_le_bytes());
    let crc = header_crc(sum, &buf[start..body]);
    buf[start + HEADER_CRC_AT..start + HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
}

/// Computes the checksum over the fixed part, without the checksum field, and the extension.
fn header_crc(sum: u32, header_and_ext: &[u8]) -> u32 {
    let fixed_crc = crc32c::crc32c_append(sum, &header_and_ext[..HEADER_CRC_AT]);
    crc32c::crc32c_append(fixed_crc, &header_and_ext[HEADER_BYTES..])
}

/// Parses the header at the start of `b` without verifying its checksum. Returns `None` if it cannot be a header.
pub(crate) fn peek(b: &[u8]) -> Option<Header> {
    let mut t = Take(b.get(..HEADER_BYTES)?);
    if t.array::<4>()? != MAGIC {
        return None;
    }
    let kind = t.u8()?;
    let version = t.u8()?;
    let codec = Codec::from_byte(t.u8()?)?;
    let hops = t.u8()?;
    let payload_len = t.u32()?;
    let ext_len = t.u16()?;
    let _ = t.u16()?;
    let synced = t.u64()?;
    let seq = t.u64()?;
    let epoch = Epoch { counter: t.u64()?, random: t.u64()? };
    let items = t.u32()?;
    let raw_len = t.u32()?;
    let appended_at = t.u64()?;
    let items_before = t.u64()?;
    let bytes_before = t.u64()?;
    let hash = u128::from_le_bytes(t.array()?);
    let payload_crc = t.u32()?;
    if payload_len as usize > PAYLOAD_BYTES_MAX {
        return None;
    }
    Some(Header {
        kind,
        version,
        codec,
        hops,
        payload_len,
        ext_len,
        synced,
        seq,
        epoch,
        items,
        raw_len,
        appended_at,
        items_before,
        bytes_before,
        hash,
        payload_crc,
    })
}

/// Returns the header if its checksum is valid for this nonce and offset. `b` must include the extension.
pub(crate) fn check_header(b: &[u8], nonce: u64, offset: u64) -> Option<Header> {
    let header = peek(b)?;
    let whole = b.get(..header.payload_at())?;
    let stored = u32::from_le_bytes(whole[HEADER_CRC_AT..HEADER_BYTES].try_into().ok()?);
    (header_crc(seed(nonce, offset), whole) == stored).then_some(header)
}

/// Whether the payload matches the checksum in a verified header.
pub(crate) fn check_payload(header: &Header, payload: &[u8], nonce: u64, offset: u64) -> bool {
    crc32c::crc32c_append(seed(nonce, offset), payload) == header.payload_crc
}

/// Encodes a frame's extension: the origin, and the IDs of the destinations that no longer need the frame.
pub(crate) fn write_ext(origin: Option<&FrameOrigin>, done: &[impl AsRef<str>]) -> Vec<u8> {
    let mut ext = Vec::new();
    if origin.is_none() && done.is_empty() {
        return ext;
    }
    FrameOrigin::write(origin, &mut ext);
    ext.u16(done.len().min(u16::MAX as usize) as u16);
    for id in done {
        ext.text(id.as_ref().as_bytes());
    }
    ext
}

/// Decodes the result of [`write_ext`]. Returns `None` if a later version or a bug wrote something else.
pub(crate) fn read_ext(ext: &[u8]) -> Option<(Option<FrameOrigin>, Vec<String>)> {
    if ext.is_empty() {
        return Some((None, Vec::new()));
    }
    let mut t = Take(ext);
    let origin = FrameOrigin::read(&mut t)?;
    let n = t.u16()?;
    let mut done = Vec::new();
    for _ in 0..n {
        done.push(t.string()?);
    }
    Some((origin, done))
}

/// A sync marker between records. It identifies its segment and offset even if nothing else is readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) nonce: u64,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) synced: u64,
    /// The next frame's sequence number, and the number of records before that frame.
    pub(crate) next_seq: u64,
    pub(crate) items_before: u64,
    /// The previous segment and its end, repeated from the segment header in case that is lost.
    pub(crate) previous: u64,
    pub(crate) previous_end: u64,
}

impl Marker {
    pub(crate) fn bytes(&self) -> [u8; MARKER_BYTES] {
        let mut b = Vec::with_capacity(MARKER_BYTES);
        b.put(&MARKER_MAGIC);
        for v in [self.nonce, self.segment, self.offset, self.synced] {
            b.u64(v);
        }
        for v in [self.next_seq, self.items_before, self.previous, self.previous_end] {
            b.u64(v);
        }
        b.u32(0);
        b.u32(crc32c::crc32c(&b));
        b.try_into().expect("the fields of a marker add up to MARKER_BYTES")
    }

    pub(crate) fn read(b: &[u8]) -> Option<Marker> {
        let b = b.get(..MARKER_BYTES)?;
        if b[..8] != MARKER_MAGIC || crc32c::crc32c(&b[..76]).to_le_bytes() != b[76..] {
            return None;
        }
        let mut t = Take(&b[8..]);
        Some(Marker {
            nonce: t.u64()?,
            segment: t.u64()?,
            offset: t.u64()?,
            synced: t.u64()?,
            next_seq: t.u64()?,
            items_before: t.u64()?,
            previous: t.u64()?,
            previous_end: t.u64()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::{FileKey, FrameOrigin};

    fn header() -> Header {
        Header {
            kind: kind::FRAME,
            version: VERSION,
            codec: Codec::Lz4,
            hops: 3,
            payload_len: 0,
            ext_len: 0,
            synced: 4096,
            seq: 77,
            epoch: Epoch { counter: 5, random: 6 },
            items: 1000,
            raw_len: 9,
            appended_at: 1_700_000_000_000_000_000,
            items_before: 12,
            bytes_before: 13,
            hash: 0,
            payload_crc: 0,
        }
    }

    #[test]
    fn a_record_is_valid_only_at_its_own_position() {
        let origin = FrameOrigin::LogBytes { file: FileKey { id: [7; 16], generation: 2 }, offset: 10, len: 20 };
        let ext = write_ext(Some(&origin), &["loki/a".to_string()]);
        let mut buf = BytesMut::new();
        write(&mut buf, 42, 1000, &header(), &ext, &[b"hello ", b"world"], true);
        let read = check_header(&buf, 42, 1000).unwrap();
        assert_eq!(read.record_bytes(), buf.len());
        assert_eq!((read.seq, read.items, read.hops, read.codec), (77, 1000, 3, Codec::Lz4));
        assert_eq!(read.hash, xxhash_rust::xxh3::xxh3_128(b"hello world"));
        assert!(check_payload(&read, &buf[read.payload_at()..], 42, 1000));
        assert_eq!(
            read_ext(&buf[HEADER_BYTES..read.payload_at()]).unwrap(),
            (Some(origin), vec!["loki/a".to_string()])
        );
        assert!(check_header(&buf, 42, 1001).is_none(), "the record must be invalid at another offset");
        assert!(check_header(&buf, 43, 1000).is_none(), "the record must be invalid in another segment");
        for bit in 0..buf.len() * 8 {
            let mut bad = buf.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let whole = check_header(&bad, 42, 1000)
                .is_some_and(|h| h.record_bytes() == bad.len() && check_payload(&h, &bad[h.payload_at()..], 42, 1000));
            assert!(!whole, "flipping bit {bit} was not detected");
        }
    }

    #[test]
    fn a_marker_records_its_own_position() {
        let m = Marker {
            nonce: 1,
            segment: 2,
            offset: 3,
            synced: 4,
            next_seq: 5,
            items_before: 6,
            previous: 1,
            previous_end: 8,
        };
        let b = m.bytes();
        assert_eq!(Marker::read(&b), Some(m));
        for bit in 0..b.len() * 8 {
            let mut bad = b;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Marker::read(&bad), None);
        }
    }
}
