//! The frames of one stream that are queued, or sent and not yet acknowledged.
//!
//! On a slow path ([`InFlight::update_path`]) frames are bundled, and only as much is queued as keeps the connection busy. The congestion window
//! reveals a slow path after some round trips; until then up to [`QUEUE_MAX`] leave unbundled.

use super::super::bundle::BundleBuilder;
use super::super::wire::{Begin, Cause, Frame as FrameMessage, Gap, Message};
use bytes::Bytes;
use quinn::PathStats;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use store::frame_codec;
use store::reader::cursor_tracker::{Counts, CursorStep, CursorTracker};
use telemetry::{Request, now_ns};
use wal::{Epoch, Frame};

/// Queued data at which reading from the log pauses. Unit: bytes.
const QUEUE_MAX: u64 = 512 << 10;
/// Frames in flight, whatever their size.
const SENT_MAX: usize = 16 << 10;
/// Below this many bytes per second (100 Mbit/s), bundling saves more time than it costs in CPU.
const NARROW: f64 = 12.5e6;
/// Round trips with data waiting after which the congestion window has grown, if it can.
const ROUNDS: u32 = 8;

/// Handed to the stream and not acknowledged.
struct Sent {
    batch: u64,
    /// End of its sequence numbers.
    end: u64,
    /// End of its bytes in the stream.
    at: u64,
    counts: Counts,
    items: u64,
    appended_at: u64,
    since: Instant,
}

/// One stream.
pub(super) struct InFlight {
    pub(super) epoch: Epoch,
    /// Behind the last number that was reported, or waits in `packer`.
    pub(super) next: u64,
    pub(super) queue: VecDeque<Bytes>,
    /// Bytes put on the queue, bytes that the connection has taken off it, and bytes that were acknowledged.
    queued: u64,
    written: u64,
    acked: u64,
    sent: VecDeque<Sent>,
    /// How many of `sent` are wholly written, and up to which number.
    written_frames: usize,
    pub(super) flown_end: u64,
    tracker: CursorTracker,
    /// Frames of another start follow: this stream takes no more.
    pub(super) ends: bool,
    width: PathCapacity,
    /// Set while data waits for a slow path to a core that accepts bundles.
    packer: Option<BundleBuilder>,
    packed: Vec<Frame>,
    /// Unacknowledged data at which reading pauses. Unit: bytes.
    unacked_max: u64,
    /// Records that left in bundles, since the last report.
    pub(super) bundled: u64,
}

/// Estimate of the path's capacity.
#[derive(Debug, Default)]
struct PathCapacity {
    /// Since when bytes have waited for a small window.
    since: Option<Instant>,
    /// The window stayed small for long enough. Stays set until it is large.
    is_narrow: bool,
}

impl PathCapacity {
    /// Whether the window is small. `waits`: there are more bytes than it lets through.
    fn update_path(&mut self, path: &PathStats, waits: bool, now: Instant) -> bool {
        let is_small = (path.cwnd as f64) < NARROW * path.rtt.as_secs_f64();
        if !is_small {
            *self = PathCapacity::default();
        } else if waits {
            self.is_narrow |= now - *self.since.get_or_insert(now) >= path.rtt * ROUNDS;
        } else {
            self.since = None;
        }
        is_small
    }
}

impl InFlight {
    pub(super) fn new(begin: &Begin) -> InFlight {
        let mut in_flight = InFlight {
            epoch: begin.epoch,
            next: begin.next,
            queue: VecDeque::new(),
            queued: 0,
            written: 0,
            acked: 0,
            sent: VecDeque::new(),
            written_frames: 0,
            flown_end: begin.next,
            tracker: CursorTracker::default(),
            ends: false,
            width: PathCapacity::default(),
            packer: None,
            packed: Vec::new(),
            unacked_max: u64::MAX,
            bundled: 0,
        };
        in_flight.put(Message::Begin(*begin).bytes(0).into());
        in_flight
    }

    fn put(&mut self, bytes: Bytes) {
        self.queued += bytes.len() as u64;
        self.queue.push_back(bytes);
    }

    pub(super) fn has_capacity(&self) -> bool {
        !self.ends
            && self.queued - self.written < QUEUE_MAX
            && self.queued - self.acked < self.unacked_max
            && self.sent.len() < SENT_MAX
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_empty() && self.queue.is_empty()
    }

    /// Updates the path estimate before `more` bytes are queued. `bundles`: the most that one may hold; 0: the core accepts none.
    pub(super) fn update_path(&mut self, path: &PathStats, more: u64, bundles: usize, now: Instant) {
        let waits = self.queued - self.acked + more > 2 * path.cwnd;
        let is_small = self.width.update_path(path, waits, now);
        self.packer = (bundles > 0 && waits && self.width.is_narrow).then(|| BundleBuilder::new(bundles));
        // Enough for a core with a slow disk; frames held back can be bundled with later ones.
        self.unacked_max = if is_small { QUEUE_MAX + 8 * path.cwnd } else { u64::MAX };
    }

    pub(super) fn frame(&mut self, frame: Frame) {
        self.next = frame.seq + 1;
        if let Some(packer) = &mut self.packer
            && let Ok(raw) = frame_codec::payload(frame.codec, frame.raw_len, &frame.payload)
            && packer.takes(raw.len())
        {
            if packer.is_full_for(raw.len()) {
                self.flush();
            }
            if let Some(packer) = &mut self.packer {
                packer.add(frame_header(&frame), &raw);
            }
            return self.packed.push(frame);
        }
        self.flush();
        self.send_single(frame);
    }

    /// Sends what is packed; frame by frame if that takes fewer bytes.
    pub(super) fn flush(&mut self) {
        let frames = std::mem::take(&mut self.packed);
        let Some(packer) = self.packer.as_mut().filter(|_| !frames.is_empty()) else { return };
        let Some((bundle, compressed)) = packer.compress(frames.iter().map(|frame| frame.payload.len()).sum()) else {
            return frames.into_iter().for_each(|frame| self.send_single(frame));
        };
        let mut bytes = compressed.len() as u64;
        self.put(Message::Bundle(bundle).bytes(compressed.len()).into());
        self.put(compressed);
        for frame in frames {
            self.bundled += u64::from(frame.items);
            // All of its bytes count with the first.
            let counts = Counts::sent(std::mem::take(&mut bytes));
            self.sent(frame.seq + 1, frame.items.into(), frame.appended_at, counts);
        }
    }

    /// Queues a frame unbundled.
    fn send_single(&mut self, frame: Frame) {
        let bytes = frame.payload.len();
        self.put(Message::Frame(frame_header(&frame)).bytes(bytes).into());
        let (end, items, appended_at) = (frame.seq + 1, frame.items.into(), frame.appended_at);
        if bytes > 0 {
            self.put(frame.payload);
        }
        self.sent(end, items, appended_at, Counts::sent(bytes as u64));
    }

    pub(super) fn gap(&mut self, to: u64, records: u64, cause: Cause, counts: Counts) {
        // A reader may name a hole that begins before the cursor.
        if to > self.next {
            self.flush();
            // Delivered records count in our ledger, but the core does not miss them.
            let missed = if cause == Cause::Delivered { 0 } else { records };
            self.put(Message::Gap(Gap { from: self.next, to, records: missed, cause }).bytes(0).into());
            self.next = to;
            self.sent(to, records, 0, counts);
        }
    }

    fn sent(&mut self, end: u64, items: u64, appended_at: u64, counts: Counts) {
        let batch = self.tracker.add_batch(end, items);
        let (at, since) = (self.queued, Instant::now());
        self.sent.push_back(Sent { batch, end, at, counts, items, appended_at, since });
    }

    /// The connection has taken so much off the queue; a chunk that it took in part is shorter now.
    pub(super) fn wrote(&mut self, bytes: usize, chunks: usize) {
        self.queue.drain(..chunks);
        self.written += bytes as u64;
        while let Some(sent) = self.sent.get(self.written_frames).filter(|sent| sent.at <= self.written) {
            self.flown_end = sent.end;
            self.written_frames += 1;
        }
    }

    pub(super) fn give_up(&mut self) {
        self.queue.clear();
        self.ends = true;
        // Keeps the stream open for the core's last acknowledgement.
        self.sent.truncate(self.written_frames);
    }

    /// Records that have left and were not acknowledged.
    pub(super) fn under_way(&self) -> u64 {
        self.sent.iter().take(self.written_frames).map(|sent| sent.items).sum()
    }

    /// Marks everything below `upto` as delivered, and adds it to `request`. Returns the cursor's next step, if any.
    pub(super) fn settle(&mut self, upto: u64, request: &mut Request) -> Option<CursorStep> {
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.end <= upto) {
            self.written_frames -= 1;
            self.acked = sent.at;
            request.seconds = request.seconds.max(sent.since.elapsed().as_secs_f64());
            request.bytes += sent.counts.bytes;
            request.items += sent.items;
            if request.age_s.is_none() && sent.appended_at > 0 {
                request.age_s = Some(Duration::from_nanos(now_ns().saturating_sub(sent.appended_at)).as_secs_f64());
            }
            self.tracker.finish(sent.batch, sent.counts);
        }
        self.tracker.step()
    }
}

fn frame_header(frame: &Frame) -> FrameMessage {
    let Frame { seq, items, raw_len, codec, hops, .. } = *frame;
    FrameMessage { seq, items, raw_len, codec, hops, done: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(cwnd: u64, rtt_ms: u64) -> PathStats {
        let mut path = PathStats::default();
        (path.cwnd, path.rtt) = (cwnd, Duration::from_millis(rtt_ms));
        path
    }

    #[test]
    fn a_path_is_narrow_once_bytes_have_waited_for_a_window_that_stays_small() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut width = PathCapacity::default();
        let mut is_narrow = |path: &PathStats, waits, ms| {
            width.update_path(path, waits, at(ms));
            width.is_narrow
        };
        let long = path(20_000, 50);
        assert!(!is_narrow(&long, true, 0) && !is_narrow(&long, true, 399), "it may still grow");
        assert!(is_narrow(&long, true, 400) && is_narrow(&long, false, 9_000), "a pause does not widen it");
        assert!(!is_narrow(&path(1 << 20, 50), true, 9_001), "far away, and wide");
        assert!(!is_narrow(&long, true, 10_000) && !is_narrow(&long, false, 10_300) && !is_narrow(&long, true, 10_500));
    }

    #[test]
    fn bundles_are_for_bytes_that_wait_and_for_cores_that_take_them() {
        let mut in_flight = InFlight::new(&Begin { signal: 0, epoch: Epoch::default(), first: 1, next: 1, last: 9 });
        let begun = Instant::now();
        let mut packs = |ms, more, bundles| {
            in_flight.update_path(&path(20_000, 50), more, bundles, begun + Duration::from_millis(ms));
            in_flight.packer.is_some()
        };
        assert!(!packs(0, 1 << 20, 1 << 20), "nothing is known yet");
        let later = [(1 << 20, 1 << 20), (1 << 20, 0), (30_000, 1 << 20)];
        assert_eq!(later.map(|(more, bundles)| packs(1_000, more, bundles)), [true, false, false]);
    }
}
