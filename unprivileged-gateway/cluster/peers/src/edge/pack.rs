//! Compresses the messages of one stream in packs, each of which may refer to the text of the earlier ones.
//!
//! A pack is one zstd frame whose prefix is the [`History`]. Unlike a zstd stream, it needs no decompressor between two
//! packs, so the history is all that a core keeps for an idle edge.

use crate::wire::{HEAD_BYTES, Message, MessageHeader, Pack};
use bytes::{Buf, Bytes};
use model::Malformed;
use zstd::zstd_safe::{self, CCtx, CParameter, DCtx};

/// The last bytes of the content of a stream's packs. Both sides keep the same.
pub(super) struct History {
    bytes: Vec<u8>,
    max: usize,
}

impl History {
    pub(super) fn new(max: usize) -> History {
        History { bytes: Vec::new(), max }
    }

    /// Returns `None` if zstd has no memory. The history is then unchanged.
    pub(super) fn compress(&mut self, content: &[u8], level: i32) -> Option<Vec<u8>> {
        let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(content.len()));
        let mut context = CCtx::try_create()?;
        context.set_parameter(CParameter::CompressionLevel(level)).ok()?;
        context.set_parameter(CParameter::ContentSizeFlag(false)).ok()?;
        context.ref_prefix(&self.bytes).ok()?;
        context.compress2(&mut compressed, content).ok()?;
        drop(context);

        self.extend(content);
        Some(compressed)
    }

    /// Allocates no more memory for the content than the pack declares.
    pub(super) fn decompress(&mut self, pack: Pack, compressed: &[u8]) -> Result<Bytes, Malformed> {
        let mut content = Vec::with_capacity(pack.content as usize);
        let size = DCtx::try_create().and_then(|mut context| {
            context.ref_prefix(&self.bytes).ok()?;
            context.decompress(&mut content, compressed).ok()
        });
        if size != Some(pack.content as usize) {
            return Err(malformed("cannot decompress to the declared length"));
        }

        self.extend(&content);
        Ok(content.into())
    }

    fn extend(&mut self, content: &[u8]) {
        let new = &content[content.len().saturating_sub(self.max)..];
        self.bytes.drain(..(self.bytes.len() + new.len()).saturating_sub(self.max));
        self.bytes.reserve_exact(new.len());
        self.bytes.extend_from_slice(new);
    }
}

/// The unread messages of a decompressed pack.
pub(super) struct PackReader(pub(super) Bytes);

impl PackReader {
    /// Returns the next frame, piece or gap with its uncompressed payload, or `None` after the last. Fails if the
    /// content is anything else.
    pub(super) fn next(&mut self) -> Result<Option<(Message, Bytes)>, Malformed> {
        let Some(head) = self.0.first_chunk::<HEAD_BYTES>() else {
            return if self.0.is_empty() { Ok(None) } else { Err(malformed("truncated frame")) };
        };
        let head = MessageHeader::read(head)?;
        if self.0.len() - HEAD_BYTES < head.body + head.bulk {
            return Err(malformed("truncated frame"));
        }
        self.0.advance(HEAD_BYTES);
        let message = head.message(&self.0.split_to(head.body))?;
        match &message {
            Message::Frame(frame) if frame.raw_len as usize == head.bulk => {}
            Message::Piece(_) | Message::Gap(_) => {}
            _ => return Err(malformed("expected a complete frame")),
        }
        Ok(Some((message, self.0.split_to(head.bulk))))
    }
}

pub(super) fn malformed(what: &'static str) -> Malformed {
    Malformed { part: "pack of the edge protocol", what, at: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(seed: u64) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(seed);
        (0..1_000).map(|_| random.u8(..)).collect()
    }

    #[test]
    fn a_pack_refers_to_as_much_history_as_was_granted() {
        let (mut edge, mut core) = (History::new(2_500), History::new(2_500));
        let is_small = [1, 2, 1, 3, 4, 5, 1, 5].map(|seed| {
            let compressed = edge.compress(&noise(seed), 3).unwrap();
            assert_eq!(core.decompress(Pack { content: 1_000 }, &compressed), Ok(noise(seed).into()));
            assert!(core.bytes.capacity() <= 2_500);
            compressed.len() < 50
        });

        assert_eq!(is_small, [false, false, true, false, false, false, false, true]);
    }

    #[test]
    fn a_pack_with_another_length_or_another_history_is_refused() {
        let mut edge = History::new(2_500);
        let [first, second] = [1, 1].map(|seed| edge.compress(&noise(seed), 3).unwrap());
        let open = |content, compressed: &[u8]| History::new(2_500).decompress(Pack { content }, compressed).is_ok();

        assert!(open(1_000, &first) && !open(999, &first) && !open(1_001, &first));
        assert!(!open(1_000, &second) && !open(1_000, b"not zstd"));
    }
}
