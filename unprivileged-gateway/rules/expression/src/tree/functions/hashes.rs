//! The converters that hash a string, and those that make a UUID.

use super::call::Arguments;
use super::conversions::hex;
use super::{Function, Parameter, TEXT, converter, target};
use crate::{Fault, Field, Type, Value};
use md5::{Digest, Md5};
use ring::digest::{self, Algorithm};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const ONE: &[Parameter] = &[target(TEXT)];
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x100_0000_01b3;

pub(super) const FUNCTIONS: &[Function] = &[
    converter("FNV", ONE, Type::Int, |call| {
        let hash =
            call.text(0)?.iter().fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME));
        Ok(Value::Int(hash as i64))
    }),
    converter("MD5", ONE, Type::Text, |call| hex(&Md5::digest(call.text(0)?), call.arena)),
    converter("Murmur3Hash", ONE, Type::Text, |call| {
        hex(&murmur3::murmur3_32(&mut call.text(0)?, 0).unwrap_or_default().to_le_bytes(), call.arena)
    }),
    converter("Murmur3Hash128", ONE, Type::Text, |call| {
        hex(&murmur3::murmur3_x64_128(&mut call.text(0)?, 0).unwrap_or_default().to_le_bytes(), call.arena)
    }),
    converter("SHA1", ONE, Type::Text, |call| sha(call, &digest::SHA1_FOR_LEGACY_USE_ONLY)),
    converter("SHA256", ONE, Type::Text, |call| sha(call, &digest::SHA256)),
    converter("SHA512", ONE, Type::Text, |call| sha(call, &digest::SHA512)),
    converter("UUID", &[], Type::Text, |call| uuid(call, 4)),
    converter("UUIDv7", &[], Type::Text, |call| uuid(call, 7)),
    converter("XXH128", ONE, Type::Text, |call| hex(&xxh3_128(call.text(0)?).to_be_bytes(), call.arena)),
    converter("XXH3", ONE, Type::Text, |call| hex(&xxh3_64(call.text(0)?).to_be_bytes(), call.arena)),
];

fn sha<'a>(call: &Arguments<'_, 'a>, algorithm: &'static Algorithm) -> Result<Value<'a>, Fault> {
    hex(digest::digest(algorithm, call.text(0)?).as_ref(), call.arena)
}

/// The bits are a hash of the record, the time of its receipt and a counter, because rules have no randomness.
fn uuid<'a>(call: &Arguments<'_, 'a>, version: u8) -> Result<Value<'a>, Fault> {
    let now = call.now()?;
    let identity = if let Value::Int(identity) = call.draft.get(Field::Identity)? { identity } else { 0 };
    let seed = [now, identity, call.arena.next_serial() as i64].map(i64::to_le_bytes);
    let mut bytes = xxh3_128(seed.as_flattened()).to_be_bytes();
    if version == 7 {
        bytes[..6].copy_from_slice(&(now / 1_000_000).to_be_bytes()[2..]);
    }
    bytes[6] = version << 4 | bytes[6] & 0x0f;
    bytes[8] = 0x80 | bytes[8] & 0x3f;
    let digits = format!("{:032x}", u128::from_be_bytes(bytes));
    call.new_text([0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]).join("-"))
}
