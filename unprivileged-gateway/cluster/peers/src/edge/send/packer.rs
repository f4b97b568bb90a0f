//! Puts the frames and gaps of one stream into packs, and divides a large frame into pieces.
//!
//! On a link that is neither slow nor metered, a stream is packed only up to a limited rate. Above it, frames are sent
//! as they are stored, because compressing them would cost more than it saves.

use super::super::pack::History;
use crate::wire::{self, Message, PACK_BYTES_MAX, Pack, Partial, Piece, Ready};
use bytes::Bytes;
use std::time::Instant;
use store::frame_codec;
use wal::Frame;

/// The bytes per second up to which a stream is packed on any link, and the bytes that may be packed at once.
const PACKED_RATE: f64 = 1e6;
const PACKED_BURST: f64 = 16e6;
/// Packing runs on the thread that keeps the connection alive, so a pack must be quick even with a fraction of a core.
const ZSTD_LEVEL: i32 = 3;
/// The size of a message in a pack, excluding its payload.
const MESSAGE_BYTES: usize = 64;
const PAYLOAD_BYTES_MAX: usize = PACK_BYTES_MAX - MESSAGE_BYTES;
/// The history that an edge keeps at most. A core cannot make it keep more.
pub(super) const HISTORY_BYTES_MAX: u32 = 1 << 20;

pub(super) struct Packer {
    history: History,
    /// The messages of the open pack.
    content: Vec<u8>,
    /// What the core has of a frame. Only the first large frame of a stream can continue it.
    partial: Partial,
    /// A larger frame stays compressed as it is stored, so that the core needs no more memory for it.
    raw_bytes_max: usize,
    /// The bytes that may still be packed on a fast link. One frame of any size may make this negative.
    allowed_bytes: f64,
    refilled_at: Instant,
}

impl Packer {
    pub(super) fn new(ready: &Ready, raw_bytes_max: usize) -> Packer {
        Packer {
            history: History::new(ready.history as usize),
            content: Vec::new(),
            partial: ready.partial,
            raw_bytes_max,
            allowed_bytes: PACKED_BURST,
            refilled_at: telemetry::now(),
        }
    }

    /// Returns whether a frame is worth packing on a fast link. Frames that are not packed use up the allowance too,
    /// because packing a small share of a busy stream would cost CPU time and save little.
    pub(super) fn can_afford(&mut self, frame: &Frame) -> bool {
        let now = telemetry::now();
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.allowed_bytes = (self.allowed_bytes + elapsed.as_secs_f64() * PACKED_RATE).min(PACKED_BURST);
        self.refilled_at = now;

        let is_allowed = self.allowed_bytes > 0.0;
        self.allowed_bytes -= f64::from(frame.raw_len);
        if !is_allowed {
            self.allowed_bytes = self.allowed_bytes.max(-PACKED_RATE);
        }
        is_allowed
    }

    /// Returns the messages that carry a frame, each with its payload, or `None` if the frame is damaged.
    pub(super) fn messages(&mut self, frame: &Frame, header: wire::Frame) -> Option<Vec<(Message, Bytes)>> {
        let payload = if frame.raw_len as usize > self.raw_bytes_max.max(PAYLOAD_BYTES_MAX) {
            frame.payload.clone()
        } else {
            frame_codec::payload(frame.codec, frame.raw_len, &frame.payload).ok()?
        };
        if payload.len() <= PAYLOAD_BYTES_MAX && payload.len() == frame.raw_len as usize {
            return Some(vec![(Message::Frame(header), payload)]);
        }

        let hash = xxhash_rust::xxh3::xxh3_64(&payload);
        let held = std::mem::take(&mut self.partial);
        let can_continue = held.hash == hash && (held.bytes as usize) < payload.len();
        let start = if can_continue { held.bytes as usize } else { 0 };

        let piece = |at: usize| {
            let piece = Piece { frame: header, total: payload.len() as u32, after: Partial { hash, bytes: at as u32 } };
            (Message::Piece(piece), payload.slice(at..payload.len().min(at + PAYLOAD_BYTES_MAX)))
        };
        Some((start..payload.len()).step_by(PAYLOAD_BYTES_MAX).map(piece).collect())
    }

    /// Whether the open pack must be finished before a message with this payload is added.
    pub(super) fn is_full_for(&self, payload: &[u8]) -> bool {
        self.content.len() + payload.len() > PAYLOAD_BYTES_MAX
    }

    pub(super) fn add(&mut self, message: &Message, payload: &[u8]) {
        self.content.extend(message.bytes(payload.len()));
        self.content.extend(payload);
    }

    /// Returns the open pack with its header, or `None` if it is empty.
    pub(super) fn finish(&mut self) -> Option<Bytes> {
        let content = std::mem::take(&mut self.content);
        if content.is_empty() {
            return None;
        }
        let compressed = self.history.compress(&content, ZSTD_LEVEL).expect("zstd fails only without memory");

        let header = Message::Pack(Pack { content: content.len() as u32 }).bytes(compressed.len());
        Some([header, compressed].concat().into())
    }
}
