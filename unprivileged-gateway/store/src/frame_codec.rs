//! Compresses and opens the payloads of frames.
//!
//! [`compress`] writes one LZ4 block for scraped series, which shrink to a tenth, and on request for everything else but profiles.
//! [`open`] checks the length against LZ4's maximum ratio before it allocates. Each reader decompresses for itself.

use bytes::Bytes;
use model::Malformed;
use model::envelope::{self, IntakeMetadata, Kind};
use wal::{Codec, Frame, PAYLOAD_BYTES_MAX};

/// Below this, compression saves less than decompression costs. Unit: bytes.
const COMPRESS_FROM: usize = 512;
/// The most that one byte of an LZ4 block can become: a match grows by 255 with each further byte.
const RATIO_MAX: usize = 255;

/// A frame's data and intake metadata. `raw` borrows the frame where that is uncompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedFrame {
    pub kind: Kind,
    pub intake_meta: IntakeMetadata,
    pub raw: Bytes,
}

/// Opens a frame. Errors: it is not what this version writes; the frame's checksum was right, so a later version wrote it.
pub fn open(frame: &Frame) -> Result<DecodedFrame, Malformed> {
    let payload = payload(frame.codec, frame.raw_len, &frame.payload)?;
    let (kind, intake_meta, raw) = envelope::decode(&payload)?;
    let raw = payload.slice_ref(raw);
    Ok(DecodedFrame { kind, intake_meta, raw })
}

/// A frame's decompressed payload, for display; the stored bytes if decompression fails.
pub fn raw_payload(frame: &Frame) -> Bytes {
    payload(frame.codec, frame.raw_len, &frame.payload).unwrap_or_else(|_| frame.payload.clone())
}

/// Decompresses a stored payload. `raw_len`: the length in its header, bytes.
pub fn payload(codec: Codec, raw_len: u32, stored: &Bytes) -> Result<Bytes, Malformed> {
    let wrong = |what| Malformed { part: "LZ4 block", what, at: 0 };
    if codec == Codec::Raw {
        return Ok(stored.clone());
    }
    let raw_len = raw_len as usize;
    if raw_len > PAYLOAD_BYTES_MAX || raw_len > stored.len().saturating_mul(RATIO_MAX) {
        return Err(wrong("it claims to be longer than its bytes can become"));
    }
    let raw = lz4_flex::block::decompress(stored, raw_len).map_err(|_| wrong("it cannot be decompressed"))?;
    if raw.len() != raw_len {
        return Err(wrong("it is shorter than it declares"));
    }
    Ok(raw.into())
}

/// The LZ4 block to store. None: store it uncompressed, because compressing is not worth it.
pub(super) fn compress(kind: Kind, is_requested: bool, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let raw_len: usize = parts.iter().map(|part| part.len()).sum();
    let pays = kind == Kind::Series || (is_requested && kind != Kind::Pprof);
    if !pays || raw_len < COMPRESS_FROM {
        return None;
    }
    block(parts)
}

/// One LZ4 block; none if that is no shorter.
fn block(parts: &[&[u8]]) -> Option<Vec<u8>> {
    let block = match parts {
        [whole] => lz4_flex::block::compress(whole),
        parts => lz4_flex::block::compress(&parts.concat()),
    };
    (block.len() < parts.iter().map(|part| part.len()).sum()).then_some(block)
}

/// Compresses a frame from a bundle again if the edge had stored it compressed.
pub fn recompress(codec: Codec, raw: Bytes) -> (Codec, Bytes) {
    match if codec == Codec::Lz4 { block(&[&raw]) } else { None } {
        Some(block) => (Codec::Lz4, block.into()),
        None => (Codec::Raw, raw),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn compressed(raw: &[u8]) -> Bytes {
        compress(Kind::Series, false, &[raw]).expect("it shrinks").into()
    }

    #[test]
    fn only_series_and_relayed_frames_are_compressed_and_they_read_back() {
        let raw = b"the same label again, ".repeat(100);
        let halves = raw.split_at(1_000);
        let block = compress(Kind::Series, false, &[halves.0, halves.1]).expect("it shrinks");
        assert!(block.len() * 10 < raw.len());
        assert_eq!(payload(Codec::Lz4, raw.len() as u32, &block.into()), Ok(raw.clone().into()));
        assert_eq!(compress(Kind::LogChunk, false, &[&raw]), None);
        assert!(compress(Kind::LogChunk, true, &[&raw]).is_some_and(|block| block.len() * 10 < raw.len()));
        assert_eq!(compress(Kind::Pprof, true, &[&raw]), None);
        assert_eq!(compress(Kind::Series, false, &[&raw[..COMPRESS_FROM - 1]]), None);
        let noise: Vec<u8> = (0..2_000u32).flat_map(|i| i.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        assert_eq!(compress(Kind::Series, false, &[&noise]), None, "incompressible data is stored unchanged");
    }

    #[test]
    fn a_false_length_is_an_error_and_takes_no_memory() {
        let raw = vec![7; 5_000];
        let block = compressed(&raw);
        for lie in [4_999, 5_001, block.len() as u32 * 256, u32::MAX] {
            assert!(payload(Codec::Lz4, lie, &block).is_err(), "{lie}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(block in prop::collection::vec(any::<u8>(), 0..200), raw_len in 0..60_000u32) {
            let _ = payload(Codec::Lz4, raw_len, &block.into());
        }
    }
}
