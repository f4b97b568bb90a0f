//! Returns quarantined entries to the stream that they belonged to.

use model::proto::loki::{push_request, stream_adapter};
use model::wire::{self, WireError};
use wal::PAYLOAD_BYTES_MAX;

/// Moves all entries of a Loki push into the stream `labels`. Returns `None` if the push is invalid.
pub(super) fn in_stream(push: &[u8], labels: &str) -> Option<Vec<u8>> {
    let length = snap::raw::decompress_len(push).ok().filter(|length| *length <= PAYLOAD_BYTES_MAX)?;
    let mut plain = Vec::with_capacity(length + labels.len());
    let raw = snap::raw::Decoder::new().decompress_vec(push).ok()?;
    let mut rest = &raw[..];
    while !rest.is_empty() {
        let (_, mut fields) = bytes_of(&mut rest).ok()?;
        let start = wire::open(&mut plain, push_request::STREAMS);
        wire::put_bytes(&mut plain, stream_adapter::LABELS, labels.as_bytes());
        while !fields.is_empty() {
            let (number, value) = bytes_of(&mut fields).ok()?;
            if number == stream_adapter::ENTRIES {
                wire::put_bytes(&mut plain, stream_adapter::ENTRIES, value);
            }
        }
        wire::close(&mut plain, start);
    }
    snap::raw::Encoder::new().compress_vec(&plain).ok()
}

/// Reads the next field of a message that has only length-delimited fields.
fn bytes_of<'a>(message: &mut &'a [u8]) -> Result<(u32, &'a [u8]), WireError> {
    match wire::key(message)? {
        (number, wire::LEN) => Ok((number, wire::bytes(message)?)),
        _ => Err(WireError::Type),
    }
}
