//! Decompresses an OTLP request, and keeps its compressed form if a destination could send that unchanged.
//!
//! Only one complete gzip member or zstd frame qualifies, because every receiver can read those.

use crate::listener::body::RequestMemory;
use crate::listener::decompress::{ContentCoding, inflate};
use crate::listener::errors::RequestError;
use bytes::Bytes;
use std::io::Read;
use std::ops::RangeInclusive;

/// The uncompressed sizes that qualify. Smaller requests are joined for the backend, and larger ones may be too large.
const FORWARDED_BYTES: RangeInclusive<usize> = 128 << 10..=3 << 20;
/// The header byte for a zstd window of 8 MiB, which is the largest that every decoder should support.
const ZSTD_WINDOW_MAX: u8 = (23 - 10) << 3;

/// An encoded request.
pub(super) struct Message {
    pub(super) bytes: Bytes,
    pub(super) original: Option<Bytes>,
}

impl From<Bytes> for Message {
    fn from(bytes: Bytes) -> Message {
        Message { bytes, original: None }
    }
}

/// Afterwards, `memory` holds the size of both forms.
pub(super) async fn decompress(
    coding: ContentCoding,
    compressed: Bytes,
    max: usize,
    memory: &mut RequestMemory,
) -> Result<Message, RequestError> {
    let bytes = inflate(coding, compressed.clone(), max, memory).await?;
    let is_kept = is_forwardable(coding, &compressed, bytes.len()) && memory.try_grow(compressed.len() as u64);
    Ok(Message { bytes, original: is_kept.then_some(compressed) })
}

/// `compressed` must be valid, and have `length` bytes after decompression.
fn is_forwardable(coding: ContentCoding, compressed: &[u8], length: usize) -> bool {
    const SINGLE_SEGMENT: u8 = 1 << 5;
    // A sender that hardly compresses must not increase the traffic to the backend.
    if !FORWARDED_BYTES.contains(&length) || compressed.len() > length / 2 {
        return false;
    }
    match (coding, compressed) {
        // A member ends with its own uncompressed length, so any earlier member is empty. The first must have data.
        (ContentCoding::Gzip, _) => {
            compressed.ends_with(&(length as u32).to_le_bytes())
                && flate2::bufread::GzDecoder::new(compressed).read_exact(&mut [0]).is_ok()
        }
        (ContentCoding::Zstd, [_, _, _, _, flags, window, ..]) => {
            (flags & SINGLE_SEGMENT != 0 || *window <= ZSTD_WINDOW_MAX)
                && zstd::zstd_safe::find_frame_compressed_size(compressed) == Ok(compressed.len())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(plain).and_then(|()| encoder.finish()).expect("writing to a vector cannot fail")
    }

    fn zstd(plain: &[u8], window_log: u32) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).expect("the level is valid");
        encoder.window_log(window_log).expect("the window is valid");
        encoder.write_all(plain).and_then(|()| encoder.finish()).expect("writing to a vector cannot fail")
    }

    #[test]
    fn only_one_ordinary_frame_of_a_useful_size_is_forwarded() {
        let plain = vec![b'x'; 200_000];
        let mut incompressible = plain.clone();
        fastrand::Rng::with_seed(1).fill(&mut incompressible);
        for (coding, compressed, length, expected) in [
            (ContentCoding::Gzip, gzip(&plain), 200_000, true),
            (ContentCoding::Gzip, gzip(&incompressible), 200_000, false),
            (ContentCoding::Gzip, gzip(&plain).repeat(2), 400_000, false),
            (ContentCoding::Gzip, [gzip(&[]), gzip(&plain)].concat(), 200_000, false),
            (ContentCoding::Gzip, gzip(&plain[..1_000]), 1_000, false),
            (ContentCoding::Zstd, zstd(&plain, 23), 200_000, true),
            (ContentCoding::Zstd, zstd(&plain, 24), 200_000, false),
            (ContentCoding::Zstd, zstd(&plain, 20).repeat(2), 400_000, false),
        ] {
            assert_eq!(is_forwardable(coding, &compressed, length), expected, "{coding:?} of {length} bytes");
        }
    }
}
