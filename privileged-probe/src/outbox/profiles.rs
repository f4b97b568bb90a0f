//! The bounded queue of stack tables; the oldest is dropped when space is needed.
//!
//! A table that was sent and then dropped may have reached the gateway, so the count of drops is an upper bound.

use super::{OutgoingFrame, RING_BYTES_MAX};
use ipc::{Message, Stacks, StreamId, encode_head};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Debug)]
struct QueuedProfile {
    seq: u64,
    head: Vec<u8>,
    bulk: Arc<Vec<u8>>,
    samples: u64,
}

impl QueuedProfile {
    fn size(&self) -> usize {
        self.head.len() + self.bulk.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Ring {
    entries: VecDeque<QueuedProfile>,
    bytes: usize,
    last_seq: u64,
    /// The highest sequence number sent on this connection.
    last_sent_seq: u64,
    connected: bool,
    dropped: u64,
}

impl Ring {
    pub(super) fn push(&mut self, stacks: Stacks, bulk: Vec<u8>) {
        let samples = stacks.samples;
        let seq = self.last_seq + 1;
        let head = match encode_head(seq, &Message::Stacks(stacks), bulk.len()) {
            Ok(head) => head,
            Err(e) => {
                tracing::warn!("dropping a profile that does not fit into a frame (samples: {samples}): {e}");
                self.dropped += samples;
                return;
            }
        };
        self.last_seq = seq;
        let entry = QueuedProfile { seq, head, bulk: Arc::new(bulk), samples };
        while self.bytes + entry.size() > RING_BYTES_MAX {
            match self.pop() {
                Some(old) => self.dropped += old.samples,
                None => break,
            }
        }
        self.bytes += entry.size();
        self.entries.push_back(entry);
    }

    fn pop(&mut self) -> Option<QueuedProfile> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.size();
        Some(entry)
    }

    pub(super) fn connected(&mut self) {
        self.connected = true;
        self.last_sent_seq = 0;
    }

    pub(super) fn disconnected(&mut self) {
        self.connected = false;
    }

    pub(super) fn next(&mut self) -> Option<OutgoingFrame> {
        if !self.connected {
            return None;
        }
        let at = self.entries.partition_point(|e| e.seq <= self.last_sent_seq);
        let e = self.entries.get(at)?;
        self.last_sent_seq = e.seq;
        Some(OutgoingFrame { head: e.head.clone(), bulk: e.bulk.clone(), number: Some((StreamId::Profiles, e.seq)) })
    }

    pub(super) fn durable(&mut self, seq: u64) {
        while self.entries.front().is_some_and(|e| e.seq <= seq) {
            self.pop();
        }
    }

    pub(super) fn fill(&self) -> f64 {
        self.bytes as f64 / RING_BYTES_MAX as f64
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }
}
