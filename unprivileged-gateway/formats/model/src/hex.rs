//! Hexadecimal text. It is written in lowercase, and read in either case.

pub use const_hex::{Buffer, decode, decode_to_array, encode};

#[inline]
pub fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    const_hex::encode_to_slice(bytes, &mut out[start..]).expect("each byte should have room for two digits");
}
