//! Decompresses bodies in steps that are charged to the memory budget beforehand, up to the size limit.
//!
//! If a decoder panics, the request is refused. The compressed bytes and zstd's window are charged too.

use super::body::RequestMemory;
use super::errors::RequestError;
use bytes::{Buf, Bytes};
use std::cell::RefCell;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use zstd::zstd_safe::{DCtx, get_frame_content_size};

/// The size of the first decompression step, in bytes. Each further step doubles, up to [`STEP_MAX`].
const STEP_FIRST: usize = 64 << 10;
/// The maximum size of a step, in bytes. The task yields after each step.
const STEP_MAX: usize = 512 << 10;
/// The base-2 logarithm of the maximum zstd window. This allows 16 MiB, the size of the largest request.
const ZSTD_WINDOW_LOG_MAX: u32 = 24;
/// The first bytes of a gzip member whose header has no optional fields, such as a file name (RFC 1952).
const PLAIN_GZIP: &[u8] = b"\x1f\x8b\x08\x00";
const PLAIN_GZIP_HEADER_BYTES: usize = 10;
/// The first bytes of a snappy stream, which distinguish it from a bare block.
const SNAPPY_STREAM: &[u8] = b"\xff\x06\x00\x00sNaPpY";
/// The block sizes of lz4 frames for the codes 4 to 7, in bytes. The decoder holds about three blocks.
const LZ4_BLOCKS: [u64; 4] = [64 << 10, 256 << 10, 1 << 20, 4 << 20];
const LZ4_BLOCKS_HELD: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContentCoding {
    Gzip,
    Zstd,
    /// The format of RFC 1950, which HTTP also calls `deflate`.
    Zlib,
    /// The format of RFC 1951, which Loki calls `deflate`.
    RawDeflate,
    /// A bare block or a stream, distinguished by the first ten bytes.
    Snappy,
    /// The LZ4 frame format.
    Lz4,
}

/// The supported values of `Content-Encoding`.
pub(crate) const HTTP_ENCODINGS: &str = "gzip, zstd, zlib, deflate, snappy, lz4";
/// The supported values of `grpc-encoding`.
pub(crate) const GRPC_ENCODINGS: &str = "identity,gzip,zstd,snappy";

impl ContentCoding {
    /// Parses `Content-Encoding`. Returns `None` for `identity`.
    pub(crate) fn of_http(name: &str) -> Result<Option<ContentCoding>, RequestError> {
        Ok(Some(match name.trim() {
            "" | "identity" => return Ok(None),
            "gzip" => ContentCoding::Gzip,
            "zstd" => ContentCoding::Zstd,
            "zlib" | "deflate" => ContentCoding::Zlib,
            "snappy" => ContentCoding::Snappy,
            "lz4" => ContentCoding::Lz4,
            _ => return Err(unknown("Content-Encoding", HTTP_ENCODINGS)),
        }))
    }

    /// Parses `grpc-encoding`. Returns `None` for `identity`.
    pub(crate) fn of_grpc(name: &str) -> Result<Option<ContentCoding>, RequestError> {
        Ok(Some(match name.trim() {
            "" | "identity" => return Ok(None),
            "gzip" => ContentCoding::Gzip,
            "zstd" => ContentCoding::Zstd,
            "snappy" => ContentCoding::Snappy,
            _ => return Err(unknown("grpc-encoding", GRPC_ENCODINGS)),
        }))
    }

    fn decoder(self, compressed: Bytes) -> std::io::Result<Box<dyn Read + Send>> {
        let input = compressed.reader();
        Ok(match self {
            ContentCoding::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            ContentCoding::Zlib => Box::new(flate2::bufread::ZlibDecoder::new(input)),
            ContentCoding::RawDeflate => Box::new(flate2::bufread::DeflateDecoder::new(input)),
            ContentCoding::Snappy => Box::new(snap::read::FrameDecoder::new(input)),
            ContentCoding::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(input)),
            ContentCoding::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
        })
    }

    /// Returns the decoder's own memory use in bytes, as a fixed amount and an amount per byte of output.
    fn scratch(self, compressed: &[u8]) -> (u64, u64) {
        match self {
            ContentCoding::Zstd => (0, 1),
            ContentCoding::Lz4 => {
                // Bits 4 to 6 of the sixth byte of a frame give its block size.
                let code = compressed.get(5).map_or(0, |byte| usize::from(byte >> 4 & 7));
                (LZ4_BLOCKS[code.clamp(4, 7) - 4] * LZ4_BLOCKS_HELD, 0)
            }
            _ => (0, 0),
        }
    }
}

fn unknown(header: &str, known: &str) -> RequestError {
    // The client controls the name, so it is neither echoed nor used as a label value.
    RequestError::Compression(format!("unsupported {header}; supported: {known}"))
}

fn too_large(max: usize) -> RequestError {
    RequestError::TooLarge(format!("the request is larger than {max} bytes after decompression; send smaller batches"))
}

fn broken(why: impl std::fmt::Display) -> RequestError {
    RequestError::Malformed(format!("cannot decompress the request body: {why}"))
}

/// Decompresses to at most `max` bytes. Afterwards, `memory` holds exactly the size of the result.
pub(crate) async fn inflate(
    coding: ContentCoding,
    compressed: Bytes,
    max: usize,
    memory: &mut RequestMemory,
) -> Result<Bytes, RequestError> {
    if coding == ContentCoding::Snappy && !compressed.starts_with(SNAPPY_STREAM) {
        return snappy_block(compressed, max, memory).await;
    }
    if coding == ContentCoding::Gzip
        && let Some(out) = small_gzip(&compressed, max, memory).await?
    {
        return Ok(out);
    }
    if coding == ContentCoding::Zstd
        && let Some(out) = small_zstd(&compressed, max, memory).await?
    {
        return Ok(out);
    }
    let (scratch, scratch_per_byte) = coding.scratch(&compressed);
    memory.grow(scratch).await?;
    let mut decoder = coding.decoder(compressed).map_err(broken)?;
    let mut out = Vec::new();
    let mut step = STEP_FIRST;
    loop {
        // One byte more than allowed is read, to distinguish "exactly full" from "too large".
        let chunk_len = step.min(max + 1 - out.len());
        memory.grow(chunk_len as u64 * (1 + scratch_per_byte)).await?;
        out.reserve_exact(chunk_len);
        let read = catch_unwind(AssertUnwindSafe(|| decoder.by_ref().take(chunk_len as u64).read_to_end(&mut out)));
        match read {
            Err(_) => return Err(broken("the decoder panicked")),
            Ok(Err(error)) => return Err(broken(error)),
            Ok(Ok(_)) if out.len() > max => return Err(too_large(max)),
            Ok(Ok(read)) if read < chunk_len => break,
            Ok(Ok(_)) => {}
        }
        step = (step * 2).min(STEP_MAX);
        tokio::task::yield_now().await;
    }
    drop(decoder);
    memory.shrink_to(out.len() as u64);
    Ok(Bytes::from(out))
}

/// Decompresses a single gzip member whose declared size fits in one step. In one call, the output is neither moved nor
/// copied to the decoder's window. Returns `None` for any other input.
async fn small_gzip(compressed: &[u8], max: usize, memory: &mut RequestMemory) -> Result<Option<Bytes>, RequestError> {
    // The last four bytes of a member are its uncompressed size.
    let Some(trailer) = compressed.last_chunk() else { return Ok(None) };
    let length = u32::from_le_bytes(*trailer) as usize;
    if length > max.min(STEP_MAX) {
        return Ok(None);
    }

    let before = memory.held();
    memory.grow(length as u64).await?;
    let out = catch_unwind(|| gzip_member(compressed, length)).unwrap_or(None);
    memory.shrink_to(if out.is_some() { length as u64 } else { before });
    Ok(out)
}

/// Returns `None` unless the input is exactly one valid member with a plain header. `length` is its stated size.
fn gzip_member(compressed: &[u8], length: usize) -> Option<Bytes> {
    // A new decoder is costly for a small request. flate2 cannot reset one for gzip, so this one reads bare deflate.
    const HAS_ZLIB_HEADER: bool = false;
    thread_local!(static DECODER: RefCell<flate2::Decompress> = RefCell::new(flate2::Decompress::new(HAS_ZLIB_HEADER)));

    if !compressed.starts_with(PLAIN_GZIP) {
        return None;
    }
    let (content, _length) = compressed.get(PLAIN_GZIP_HEADER_BYTES..)?.split_last_chunk::<4>()?;
    let (deflated, checksum) = content.split_last_chunk::<4>()?;

    let mut out = Vec::with_capacity(length);
    let is_whole = DECODER.with_borrow_mut(|decoder| {
        decoder.reset(HAS_ZLIB_HEADER);
        let status = decoder.decompress_vec(deflated, &mut out, flate2::FlushDecompress::Finish);
        matches!(status, Ok(flate2::Status::StreamEnd)) && decoder.total_in() == deflated.len() as u64
    });
    if !is_whole || out.len() != length {
        return None;
    }

    let mut crc = flate2::Crc::new();
    crc.update(&out);
    if crc.sum() == u32::from_le_bytes(*checksum) { Some(out.into()) } else { None }
}

/// Decompresses a zstd frame whose declared size fits in one step, which needs neither a window nor its own decoder.
/// Returns `None` for any other input.
async fn small_zstd(compressed: &[u8], max: usize, memory: &mut RequestMemory) -> Result<Option<Bytes>, RequestError> {
    thread_local!(static DECODER: RefCell<DCtx<'static>> = RefCell::default());
    let stated = get_frame_content_size(compressed).ok().flatten();
    let Some(length) = stated.filter(|length| *length <= max.min(STEP_MAX) as u64) else { return Ok(None) };
    let before = memory.held();
    memory.grow(length).await?;
    let mut out = Vec::with_capacity(length as usize);
    let is_whole = DECODER.with_borrow_mut(|decoder| decoder.decompress(&mut out, compressed)).is_ok();
    memory.shrink_to(if is_whole { length } else { before });
    Ok(is_whole.then(|| out.into()))
}

/// Decompresses a bare snappy block, which begins with its uncompressed size.
async fn snappy_block(compressed: Bytes, max: usize, memory: &mut RequestMemory) -> Result<Bytes, RequestError> {
    let length = snap::raw::decompress_len(&compressed).map_err(broken)?;
    if length > max {
        return Err(too_large(max));
    }
    memory.grow(length as u64).await?;
    let out = catch_unwind(AssertUnwindSafe(|| snap::raw::Decoder::new().decompress_vec(&compressed)));
    let out = out.map_err(|_| broken("the decoder panicked"))?.map_err(broken)?;
    drop(compressed);
    memory.shrink_to(out.len() as u64);
    Ok(Bytes::from(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reused_gzip_decoder_agrees_with_a_new_one_on_every_flipped_bit() {
        let plain = b"GET /cart 200, GET /cart 500, PUT /order 201; ".repeat(20);
        let mut valid = Vec::new();
        flate2::read::GzEncoder::new(&plain[..], flate2::Compression::default()).read_to_end(&mut valid).unwrap();

        // The last two bytes stay, because they would state a size that the caller does not pass on.
        for bit in 0..8 * (valid.len() - 2) {
            let mut changed = valid.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let length = u32::from_le_bytes(*changed.last_chunk().unwrap()) as usize;
            if let Some(out) = gzip_member(&changed, length) {
                let mut expected = Vec::new();
                flate2::read::MultiGzDecoder::new(&changed[..]).read_to_end(&mut expected).unwrap();
                assert_eq!(out, expected, "bit {bit}");
            }
            assert_eq!(gzip_member(&valid, plain.len()).unwrap(), plain, "after bit {bit}");
        }
        assert_eq!(gzip_member(&valid.repeat(2), plain.len()), None);
    }
}
