//! Builds refusals, and sends the last message of a stream.

use crate::wire::{Message, Reason, Refused};
use quinn::SendStream;
use std::time::Duration;

/// Returns a refusal that tells the peer to retry after the time `after`.
pub(super) fn refused(reason: Reason, after: Duration, why: String) -> Refused {
    Refused { reason, after_ms: u32::try_from(after.as_millis()).unwrap_or(u32::MAX), at: 0, why }
}

/// Writes a message and waits until it was read.
pub(super) async fn send_final(out: &mut SendStream, message: Message) {
    if out.write_all(&message.bytes(0)).await.is_ok() && out.finish().is_ok() {
        let _ = out.stopped().await;
    }
}
