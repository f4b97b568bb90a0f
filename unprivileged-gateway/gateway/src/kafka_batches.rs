//! Lets librdkafka decompress batches with [`kafka::batch::expand`], which bounds their memory.
//!
//! Why unsafe: librdkafka has neither a limit nor a callback for that. `build.rs` therefore tells the linker to send
//! its calls of four internal functions here. Their signatures are those of librdkafka 2.16, to which `Cargo.toml` pins
//! `rdkafka-sys`. Before you raise that version, compare them with `rdkafka_msgset_reader.c`.
//!
//! librdkafka passes each expanded batch to `rd_kafka_buf_new_shadow` at once, and only reads it. Until it releases the
//! batch, [`IN_USE`] owns the bytes.

#![allow(unsafe_code)]

use kafka::batch::{Codec, Expanded, expand};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};

/// These are `RD_KAFKA_RESP_ERR_NO_ERROR` and `RD_KAFKA_RESP_ERR__BAD_COMPRESSION`. After the second, librdkafka
/// fetches the batch again.
const NO_ERROR: c_int = 0;
const BAD_COMPRESSION: c_int = -198;

/// The expanded batches, by their addresses.
static IN_USE: Mutex<BTreeMap<usize, Expanded>> = Mutex::new(BTreeMap::new());

type Release = Option<unsafe extern "C" fn(*mut c_void)>;

unsafe extern "C" {
    fn __real_rd_kafka_buf_new_shadow(bytes: *const c_void, length: usize, release: Release) -> *mut c_void;
}

/// Expands a batch, and writes its address and length to `out` and `out_length` unless it is postponed.
///
/// # Safety
///
/// `compressed` must point to `length` readable bytes.
unsafe fn expand_to(
    codec: Codec,
    compressed: *const u8,
    length: usize,
    out: &mut *const u8,
    out_length: &mut usize,
) -> c_int {
    // SAFETY: The caller guarantees the bytes, and the pointer of an empty batch is not used.
    let compressed = if length == 0 { &[] } else { unsafe { std::slice::from_raw_parts(compressed, length) } };
    let Some(expanded) = expand(codec, compressed) else { return BAD_COMPRESSION };

    (*out, *out_length) = (expanded.bytes().as_ptr(), expanded.bytes().len());
    IN_USE.lock().insert(out.addr(), expanded);
    NO_ERROR
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_gz_decompress(compressed: *const u8, length: c_int, out_length: &mut u64) -> *const u8 {
    let (mut out, mut expanded_length) = (std::ptr::null(), 0);
    // SAFETY: librdkafka passes a batch and its length.
    unsafe { expand_to(Codec::Gzip, compressed, usize::try_from(length).unwrap_or(0), &mut out, &mut expanded_length) };
    *out_length = expanded_length as u64;
    out
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_kafka_lz4_decompress(
    _broker: *mut c_void,
    _has_proper_checksum: c_int,
    _offset: i64,
    compressed: *const u8,
    length: usize,
    out: &mut *const u8,
    out_length: &mut usize,
) -> c_int {
    // SAFETY: librdkafka passes a batch and its length.
    unsafe { expand_to(Codec::Lz4, compressed, length, out, out_length) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_kafka_zstd_decompress(
    _broker: *mut c_void,
    compressed: *const u8,
    length: usize,
    out: &mut *const u8,
    out_length: &mut usize,
) -> c_int {
    // SAFETY: librdkafka passes a batch and its length.
    unsafe { expand_to(Codec::Zstd, compressed, length, out, out_length) }
}

/// Replaces the function with which librdkafka would free an expanded batch.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_rd_kafka_buf_new_shadow(
    bytes: *const c_void,
    length: usize,
    release: Release,
) -> *mut c_void {
    // A buffer without such a function only borrows its bytes.
    let is_ours = release.is_some() && IN_USE.lock().contains_key(&bytes.addr());
    let release = if is_ours { Some(release_batch as _) } else { release };
    // SAFETY: These are librdkafka's own arguments, and our bytes stay valid until it calls `release_batch`.
    unsafe { __real_rd_kafka_buf_new_shadow(bytes, length, release) }
}

extern "C" fn release_batch(bytes: *mut c_void) {
    IN_USE.lock().remove(&bytes.addr());
}
