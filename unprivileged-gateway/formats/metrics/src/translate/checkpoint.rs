//! The on-disk format of a translator's state: a header, the state as MessagePack, and a checksum.
//!
//! Structs are written as lists, so a new field goes at the end and needs a default.

use model::Malformed;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

/// Identifies the kind of state and its layout.
pub(super) type Header = [u8; 8];

/// The size of a checkpoint without a state.
pub const EMPTY_CHECKPOINT_BYTES: usize = size_of::<Header>() + size_of::<u64>();

pub(super) fn write(header: &Header, state: Option<&impl Serialize>) -> Vec<u8> {
    let mut out = header.to_vec();
    if let Some(state) = state {
        let written = state.serialize(&mut rmp_serde::Serializer::new(&mut out));
        debug_assert!(written.is_ok(), "writing into a Vec does not fail");
    }
    let sum = xxh3_64(&out);
    out.extend(sum.to_le_bytes());
    out
}

/// Returns `None` for a checkpoint without a state. Fails if it is damaged or was written by another version.
pub(super) fn read<T: DeserializeOwned>(header: &Header, checkpoint: &[u8]) -> Result<Option<T>, Malformed> {
    let malformed = |what| Malformed { part: "checkpoint", what, at: 0 };
    let (content, sum) = checkpoint.split_last_chunk().ok_or(malformed("the file is truncated"))?;
    if xxh3_64(content) != u64::from_le_bytes(*sum) {
        return Err(malformed("the checksum does not match"));
    }
    let state = content.strip_prefix(header).ok_or(malformed("the file was written by another version"))?;
    (!state.is_empty())
        .then(|| rmp_serde::from_slice(state).map_err(|_| malformed("the state cannot be decoded")))
        .transpose()
}
