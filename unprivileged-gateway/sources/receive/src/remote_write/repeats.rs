//! Recognises a request that is stored already, by the digest of its decompressed bytes.
//!
//! A sender repeats a request whose response it did not get, for instance because the gateway was killed after the
//! sync. Stored twice, its samples would follow newer ones of their series, and the backend would reject them. Each
//! frame holds its digest, so the next start finds the newest ones in the WAL.
//!
//! Invariant: a digest counts as stored only once its frame is synced. Limitation: a repeat is stored again if it goes
//! to another gateway or comes after the limits below.

use model::envelope::FrameKind;
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::frame_codec;
use wal::{Codec, Frame, Log};

const DIGESTS_MAX: usize = 32_768;
/// Senders retry within a minute. A later repeat is treated as intentional, such as a backfill for a new destination.
const REMEMBER_FOR: Duration = Duration::from_secs(600);
/// At startup, the WAL is read backwards in steps of this many frames, up to the two limits below. They cover all
/// requests that can wait for one sync, which are the ones that a kill leaves without a response.
const RECOVER_STEP: u64 = 64;
const RECOVER_FRAMES: u64 = 4_096;
const RECOVER_BYTES: usize = 32 << 20;
const READ_BYTES: usize = 256 << 10;

type Digest = [u8; 16];

/// Clones share the digests.
#[derive(Clone, Default)]
pub(super) struct Repeats(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    storing: HashSet<Digest>,
    stored: HashSet<Digest>,
    /// The digests of `stored`, oldest first.
    by_age: VecDeque<(Digest, Instant)>,
}

pub(super) enum Claim {
    New(Storing),
    /// An identical request is waiting for its sync.
    Storing,
    Stored,
}

/// A request that is being stored. If it is dropped, the request may be stored by another attempt.
pub(super) struct Storing {
    repeats: Repeats,
    digest: Digest,
}

impl Repeats {
    pub(super) fn claim(&self, digest: Digest, now: Instant) -> Claim {
        let mut known = self.0.lock();
        known.forget_old(now);
        if known.stored.contains(&digest) {
            Claim::Stored
        } else if known.storing.insert(digest) {
            Claim::New(Storing { repeats: self.clone(), digest })
        } else {
            Claim::Storing
        }
    }

    /// Loads the digests of the newest frames. A frame that cannot be read is skipped, so its repeat is stored.
    pub(super) fn recover(&self, log: &Log) {
        let stats = log.stats();
        let oldest = stats.oldest_seq.max(stats.next_seq.saturating_sub(RECOVER_FRAMES));
        let mut end = stats.next_seq;
        let mut bytes = 0;
        let now = Instant::now();
        while end > oldest && bytes < RECOVER_BYTES {
            let start = end.saturating_sub(RECOVER_STEP).max(oldest);
            bytes += self.recover_range(log, start, end, now);
            end = start;
        }
    }

    /// Loads the digests of the frames `start..end`, and returns the size of their payloads.
    fn recover_range(&self, log: &Log, start: u64, end: u64, now: Instant) -> usize {
        let mut bytes = 0;
        let mut reader = log.reader(start);
        while reader.position() < end {
            let Ok(batch) = reader.read(READ_BYTES) else { break };
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                break;
            }
            for frame in batch.frames.iter().filter(|frame| frame.seq < end) {
                bytes += frame.payload.len();
                if let Some(digest) = digest_of(frame) {
                    self.0.lock().add(digest, now);
                }
            }
        }
        bytes
    }
}

fn digest_of(frame: &Frame) -> Option<Digest> {
    // An uncompressed frame begins with its kind, so other kinds are skipped without decoding them.
    let is_other_kind = frame.codec == Codec::Raw && frame.payload.first() != Some(&(FrameKind::Series as u8));
    if is_other_kind || frame.items == 0 {
        return None;
    }
    frame_codec::open(frame).ok()?.intake_meta.digest
}

impl Known {
    fn add(&mut self, digest: Digest, now: Instant) {
        if self.stored.insert(digest) {
            self.by_age.push_back((digest, now));
        }
    }

    fn forget_old(&mut self, now: Instant) {
        while let Some(&(digest, at)) = self.by_age.front()
            && (self.by_age.len() > DIGESTS_MAX || now.saturating_duration_since(at) > REMEMBER_FOR)
        {
            self.by_age.pop_front();
            self.stored.remove(&digest);
        }
    }
}

impl Storing {
    /// Records that the request's frame is synced.
    pub(super) fn stored(self, now: Instant) {
        self.repeats.0.lock().add(self.digest, now);
    }
}

impl Drop for Storing {
    fn drop(&mut self) {
        self.repeats.0.lock().storing.remove(&self.digest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_forgotten_by_age_and_by_number() {
        let repeats = Repeats::default();
        let now = Instant::now();
        let is_new = |number: usize, at| match repeats.claim((number as u128).to_be_bytes(), at) {
            Claim::New(claim) => {
                claim.stored(at);
                true
            }
            Claim::Storing | Claim::Stored => false,
        };
        assert!((0..=DIGESTS_MAX).all(|number| is_new(number, now)));
        assert!(!is_new(1, now + REMEMBER_FOR));
        assert!(is_new(0, now));
        assert!(is_new(DIGESTS_MAX, now + 2 * REMEMBER_FOR));
    }
}
