//! Compresses and decodes the payloads of frames.
//!
//! [`compress`] writes one LZ4 block. Series, which shrink to a tenth, are always compressed; other kinds except
//! profiles are compressed on request. [`open`] checks the declared length against LZ4's maximum ratio before it
//! allocates. Each reader decompresses separately.

use bytes::Bytes;
use model::Malformed;
use model::envelope::{self, FrameKind, IntakeMetadata};
use wal::{Codec, Frame, PAYLOAD_BYTES_MAX};

/// Smaller payloads save less than their decompression costs.
const COMPRESS_BYTES_MIN: usize = 512;
/// The maximum compression ratio of LZ4: each further byte extends a match by 255 bytes.
const RATIO_MAX: usize = 255;

/// A frame's data and intake metadata. `raw` borrows the frame where that is uncompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedFrame {
    pub kind: FrameKind,
    pub intake_meta: IntakeMetadata,
    pub raw: Bytes,
}

impl DecodedFrame {
    /// Returns the uncompressed payload.
    pub fn encode(&self) -> Bytes {
        [&envelope::header(self.kind, &self.intake_meta)[..], &self.raw].concat().into()
    }
}

/// Decodes a frame. Its checksum has been verified, so an error means that a later version wrote it.
pub fn open(frame: &Frame) -> Result<DecodedFrame, Malformed> {
    decode(&payload(frame.codec, frame.raw_len, &frame.payload)?)
}

/// Decodes a decompressed payload.
pub fn decode(payload: &Bytes) -> Result<DecodedFrame, Malformed> {
    let (kind, intake_meta, raw) = envelope::decode(payload)?;
    let raw = payload.slice_ref(raw);
    Ok(DecodedFrame { kind, intake_meta, raw })
}

/// Returns a frame's decompressed payload for display, or the stored bytes if decompression fails.
pub fn raw_payload(frame: &Frame) -> Bytes {
    payload(frame.codec, frame.raw_len, &frame.payload).unwrap_or_else(|_| frame.payload.clone())
}

/// Decompresses a stored payload. `raw_len` is the uncompressed length from its header.
pub fn payload(codec: Codec, raw_len: u32, stored: &Bytes) -> Result<Bytes, Malformed> {
    let malformed = |what| Malformed { part: "LZ4 block", what, at: 0 };
    if codec == Codec::Raw {
        return Ok(stored.clone());
    }
    let raw_len = raw_len as usize;
    if raw_len > PAYLOAD_BYTES_MAX || raw_len > stored.len().saturating_mul(RATIO_MAX) {
        return Err(malformed("the declared length is impossibly large"));
    }
    let raw = lz4_flex::block::decompress(stored, raw_len).map_err(|_| malformed("decompression failed"))?;
    if raw.len() != raw_len {
        return Err(malformed("the data is shorter than the declared length"));
    }
    Ok(raw.into())
}

/// Returns the LZ4 block to store, or `None` if compression is not worthwhile.
pub fn compress(kind: FrameKind, is_requested: bool, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let raw_len: usize = parts.iter().map(|part| part.len()).sum();
    let is_worthwhile = kind == FrameKind::Series || (is_requested && kind != FrameKind::Pprof);
    if !is_worthwhile || raw_len < COMPRESS_BYTES_MIN {
        return None;
    }
    block(parts)
}

/// Returns `None` if the block is not smaller than the input.
fn block(parts: &[&[u8]]) -> Option<Vec<u8>> {
    let block = match parts {
        [whole] => lz4_flex::block::compress(whole),
        parts => lz4_flex::block::compress(&parts.concat()),
    };
    (block.len() < parts.iter().map(|part| part.len()).sum()).then_some(block)
}

/// Compresses a frame from a bundle again if the edge had stored it compressed.
pub fn recompress(codec: Codec, raw: Bytes) -> (Codec, Bytes) {
    if codec == Codec::Lz4
        && let Some(block) = block(&[&raw])
    {
        return (Codec::Lz4, block.into());
    }
    (Codec::Raw, raw)
}

/// Returns a frame with changed intake metadata. `change` returns whether it has changed anything.
pub fn with_metadata(frame: Frame, change: impl FnOnce(&mut IntakeMetadata) -> bool) -> Frame {
    let Ok(mut decoded) = open(&frame) else { return frame };
    if !change(&mut decoded.intake_meta) {
        return frame;
    }
    with_content(&frame, &decoded)
}

/// Returns a frame with another content, which is compressed if the old one was.
pub fn with_content(frame: &Frame, content: &DecodedFrame) -> Frame {
    let raw = content.encode();
    let raw_len = raw.len() as u32;
    let (codec, payload) = recompress(frame.codec, raw);
    Frame { codec, raw_len, payload, original: None, location: None, ..frame.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn compressed(raw: &[u8]) -> Bytes {
        compress(FrameKind::Series, false, &[raw]).expect("the payload should be compressed").into()
    }

    #[test]
    fn only_series_and_relayed_frames_are_compressed_and_they_read_back() {
        let raw = b"the same label again, ".repeat(100);
        let halves = raw.split_at(1_000);
        let block =
            compress(FrameKind::Series, false, &[halves.0, halves.1]).expect("the payload should be compressed");
        assert!(block.len() * 10 < raw.len());
        assert_eq!(payload(Codec::Lz4, raw.len() as u32, &block.into()), Ok(raw.clone().into()));
        assert_eq!(compress(FrameKind::LogChunk, false, &[&raw]), None);
        assert!(compress(FrameKind::LogChunk, true, &[&raw]).is_some_and(|block| block.len() * 10 < raw.len()));
        assert_eq!(compress(FrameKind::Pprof, true, &[&raw]), None);
        assert_eq!(compress(FrameKind::Series, false, &[&raw[..COMPRESS_BYTES_MIN - 1]]), None);
        let noise: Vec<u8> = (0..2_000u32).flat_map(|i| i.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        assert_eq!(compress(FrameKind::Series, false, &[&noise]), None, "incompressible data is stored unchanged");
    }

    #[test]
    fn a_wrong_declared_length_is_an_error() {
        let raw = vec![7; 5_000];
        let block = compressed(&raw);
        for declared_len in [4_999, 5_001, block.len() as u32 * 256, u32::MAX] {
            assert!(payload(Codec::Lz4, declared_len, &block).is_err(), "{declared_len}");
        }
    }

    proptest! {
        #[test]
        fn random_input_does_not_panic(block in prop::collection::vec(any::<u8>(), 0..200), raw_len in 0..60_000u32) {
            let _ = payload(Codec::Lz4, raw_len, &block.into());
        }
    }
}
