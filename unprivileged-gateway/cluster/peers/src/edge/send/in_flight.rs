//! The frames of one stream that are queued, or sent and not yet acknowledged.
//!
//! Frames go into packs ([`Packer`]), which compress several of them together. A path is *narrow* once the congestion
//! window has shown it to be slow ([`InFlight::update_path`]). Every frame is then packed, and only enough is queued to
//! keep the connection busy. A *gap* tells the core that a range of sequence numbers has no frames for it.
//!
//! A frame first waits in `in_pack`, unless it is sent alone. Its bytes then go to `queue` until the connection takes
//! them, and an entry stays in `unacked` until the core acknowledges it.

use super::packer::Packer;
use crate::wire::{Begin, Cause, Frame as FrameMessage, Gap, Message};
use bytes::Bytes;
use model::signal::Signal;
use quinn::PathStats;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use store::{Coverage, CursorStep, Outcome};
use telemetry::{Request, now_ns};
use wal::{Epoch, Frame};

/// Reading from the WAL pauses when this many bytes are queued.
const QUEUE_MAX: u64 = 512 << 10;
/// The maximum number of frames in flight, whatever their size.
const UNACKED_FRAMES_MAX: usize = 16 << 10;
/// Below this many bytes per second (100 Mbit/s), packing saves more time than it costs in CPU.
const NARROW_BYTES_PER_S: f64 = 12.5e6;
/// After this many round trips with queued data, the congestion window has grown if it can.
const ROUNDS: u32 = 8;
/// The `appended_at` of a gap, which has no age.
const NEVER_APPENDED: u64 = 0;

/// The records of a frame or a gap, with the outcome that they have once the core acknowledges it.
#[derive(Clone, Copy)]
pub(super) struct Records {
    pub(super) outcome: Outcome,
    pub(super) items: u64,
    /// Their size on the wire or in the quarantine.
    pub(super) bytes: u64,
    /// The number of further records that were removed from the frame.
    pub(super) unwanted: u64,
}

impl Records {
    pub(super) fn new(outcome: Outcome, items: u64) -> Records {
        Records { outcome, items, bytes: 0, unwanted: 0 }
    }

    fn total(self) -> u64 {
        self.items + self.unwanted
    }

    /// Extends a step over these records, which end before the frame `end`.
    pub(super) fn add_to(self, step: &mut CursorStep, end: u64) {
        step.extend(end, self.total());
        step.counts.add(self.outcome, self.items, self.bytes);
        step.counts.add(Outcome::Unwanted, self.unwanted, 0);
        if self.outcome == Outcome::Sent {
            step.confirm(end - 1..end, Coverage::Selected);
        }
    }
}

/// A frame or gap that is queued or sent, but not acknowledged.
struct Unacked {
    /// The exclusive end of its sequence numbers.
    end: u64,
    /// The stream offset at which its bytes end.
    end_offset: u64,
    records: Records,
    appended_at: u64,
    since: Instant,
}

/// A frame or gap that becomes an [`Unacked`] when its pack is finished.
struct PackEntry {
    end: u64,
    appended_at: u64,
    records: Records,
}

pub(super) struct InFlight {
    pub(super) epoch: Epoch,
    /// The number after the last one that was queued or added to the open pack.
    pub(super) next: u64,
    pub(super) queue: VecDeque<Bytes>,
    /// The total bytes that were queued, written to the connection and acknowledged.
    queued: u64,
    written: u64,
    acked: u64,
    unacked: VecDeque<Unacked>,
    /// The number of entries of `unacked` that are completely written, and the exclusive end of their sequence numbers.
    written_frames: usize,
    pub(super) written_end: u64,
    /// The stream accepts no more frames, usually because the next ones belong to another epoch.
    pub(super) ends: bool,
    capacity: PathCapacity,
    packer: Option<Packer>,
    /// Whether every frame is packed, whatever the path.
    is_metered: bool,
    /// The frames and gaps whose last message is in the open pack.
    in_pack: Vec<PackEntry>,
    /// The size of the finished packs that is not yet counted with a frame.
    uncounted_bytes: u64,
    /// Reading pauses when this many bytes are unacknowledged.
    unacked_bytes_max: u64,
    /// The number of records sent in packs since the last report.
    pub(super) packed: u64,
}

/// An estimate of the path's capacity.
#[derive(Debug, Default)]
struct PathCapacity {
    /// The time since which data has been waiting for a small window.
    since: Option<Instant>,
    /// The window stayed small for long enough. This stays set until the window is large.
    is_narrow: bool,
}

impl PathCapacity {
    /// Returns whether the congestion window is small. `waits` is true if more data is pending than the window allows.
    fn update_path(&mut self, path: &PathStats, waits: bool, now: Instant) -> bool {
        // A connection sends at most one window per round trip. At 50 ms, a window below 625 kB is small.
        let is_small = (path.cwnd as f64) < NARROW_BYTES_PER_S * path.rtt.as_secs_f64();
        if !is_small {
            *self = PathCapacity::default();
        } else if waits {
            let since = *self.since.get_or_insert(now);
            self.is_narrow |= now - since >= path.rtt * ROUNDS;
        } else {
            self.since = None;
        }
        is_small
    }
}

impl InFlight {
    pub(super) fn new(begin: &Begin) -> InFlight {
        InFlight {
            epoch: begin.epoch,
            next: begin.next,
            queue: VecDeque::new(),
            queued: 0,
            written: 0,
            acked: 0,
            unacked: VecDeque::new(),
            written_frames: 0,
            written_end: begin.next,
            ends: false,
            capacity: PathCapacity::default(),
            packer: None,
            is_metered: false,
            in_pack: Vec::new(),
            uncounted_bytes: 0,
            unacked_bytes_max: u64::MAX,
            packed: 0,
        }
    }

    pub(super) fn pack_with(&mut self, packer: Packer, is_metered: bool) {
        self.packer = Some(packer);
        self.is_metered = is_metered;
    }

    pub(super) fn put(&mut self, bytes: Bytes) {
        self.queued += bytes.len() as u64;
        self.queue.push_back(bytes);
    }

    pub(super) fn has_capacity(&self) -> bool {
        !self.ends
            && self.queued - self.written < QUEUE_MAX
            && self.queued - self.acked < self.unacked_bytes_max
            && self.unacked.len() < UNACKED_FRAMES_MAX
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unacked.is_empty() && self.queue.is_empty()
    }

    /// Updates the path estimate before `more` bytes are queued.
    pub(super) fn update_path(&mut self, path: &PathStats, more: u64, now: Instant) {
        let waits = self.queued - self.acked + more > 2 * path.cwnd;
        let is_small = self.capacity.update_path(path, waits, now);
        // This limit is enough for a core with a slow disk. Frames that are held back can be packed with later ones.
        self.unacked_bytes_max = if is_small { QUEUE_MAX + 8 * path.cwnd } else { u64::MAX };
    }

    /// Queues a frame. `unwanted` is the number of records that have been removed from it.
    ///
    /// It yields after each full pack, so that the connection's task can run. If it is cancelled, a part of the frame
    /// may be queued, and the stream must be dropped.
    pub(super) async fn frame(&mut self, frame: Frame, unwanted: u64) {
        self.next = frame.seq + 1;
        if let Some(messages) = self.messages_to_pack(&frame) {
            self.pack_frame(&frame, messages, unwanted).await;
        } else {
            self.flush();
            self.send_single(frame, unwanted);
        }
    }

    /// Returns the messages that carry a frame in packs, or `None` if it is not to be packed. Unless every frame is
    /// packed, the frame uses up some of the packer's allowance in both cases.
    fn messages_to_pack(&mut self, frame: &Frame) -> Option<Vec<(Message, Bytes)>> {
        let packer = self.packer.as_mut()?;
        let packs_everything = self.is_metered || self.capacity.is_narrow;
        if !packs_everything && !packer.can_afford(frame) {
            return None;
        }
        packer.messages(frame, frame_header(frame))
    }

    async fn pack_frame(&mut self, frame: &Frame, messages: Vec<(Message, Bytes)>, unwanted: u64) {
        for (message, payload) in messages {
            let queued_before = self.queued;
            self.pack(&message, &payload);
            let has_finished_pack = self.queued > queued_before;
            if has_finished_pack {
                tokio::task::yield_now().await;
            }
        }
        self.packed += u64::from(frame.items);
        let records = Records { unwanted, ..Records::new(Outcome::Sent, frame.items.into()) };
        self.in_pack.push(PackEntry { end: self.next, appended_at: frame.appended_at, records });
    }

    fn pack(&mut self, message: &Message, payload: &[u8]) {
        if self.packer.as_ref().is_some_and(|packer| packer.is_full_for(payload)) {
            self.flush();
        }
        if let Some(packer) = &mut self.packer {
            packer.add(message, payload);
        }
    }

    /// Queues the open pack.
    pub(super) fn flush(&mut self) {
        let Some(pack) = self.packer.as_mut().and_then(Packer::finish) else { return };
        self.uncounted_bytes += pack.len() as u64;
        self.put(pack);

        for PackEntry { end, appended_at, mut records } in std::mem::take(&mut self.in_pack) {
            // The size of a pack cannot be split by frame, so the first entry with sent records gets all of it.
            if records.outcome == Outcome::Sent {
                records.bytes = std::mem::take(&mut self.uncounted_bytes);
            }
            self.track_until_ack(end, appended_at, records);
        }
    }

    fn send_single(&mut self, frame: Frame, unwanted: u64) {
        let bytes = frame.payload.len();
        self.put(Message::Frame(frame_header(&frame)).bytes(bytes).into());
        let end = frame.seq + 1;
        let records = Records { outcome: Outcome::Sent, items: frame.items.into(), bytes: bytes as u64, unwanted };
        let appended_at = frame.appended_at;
        if bytes > 0 {
            self.put(frame.payload);
        }
        self.track_until_ack(end, appended_at, records);
    }

    /// Queues a gap from `self.next` up to the exclusive end `to`, unless that range is empty.
    pub(super) fn gap(&mut self, to: u64, cause: Cause, records: Records) {
        // A reader may report a hole that begins before the cursor.
        if to <= self.next {
            return;
        }

        // Delivered and unwanted records count in our ledger, but are not missing at the core.
        let missed = if matches!(records.outcome, Outcome::Unwanted | Outcome::Sent) { 0 } else { records.items };
        let gap = Message::Gap(Gap { from: self.next, to, records: missed, cause });
        self.next = to;
        if self.packer.is_some() && (self.is_metered || !self.in_pack.is_empty()) {
            self.pack(&gap, &[]);
            self.in_pack.push(PackEntry { end: to, appended_at: NEVER_APPENDED, records });
        } else {
            self.flush();
            self.put(gap.bytes(0).into());
            self.track_until_ack(to, NEVER_APPENDED, records);
        }
    }

    fn track_until_ack(&mut self, end: u64, appended_at: u64, records: Records) {
        let end_offset = self.queued;
        let since = telemetry::now();
        self.unacked.push_back(Unacked { end, end_offset, records, appended_at, since });
    }

    /// Records that the connection has consumed `chunks` whole chunks and `bytes` bytes. A partly written chunk is
    /// already shortened.
    pub(super) fn wrote(&mut self, bytes: usize, chunks: usize) {
        self.queue.drain(..chunks);
        self.written += bytes as u64;
        while let Some(entry) = self.unacked.get(self.written_frames).filter(|entry| entry.end_offset <= self.written) {
            self.written_end = entry.end;
            self.written_frames += 1;
        }
    }

    /// Discards what is not yet written, because the core has stopped reading.
    pub(super) fn give_up(&mut self) {
        self.queue.clear();
        self.ends = true;
        // Keeps the stream open for the core's last acknowledgement.
        self.unacked.truncate(self.written_frames);
    }

    /// Returns the number of records that are sent but not acknowledged.
    pub(super) fn under_way(&self) -> u64 {
        self.unacked.iter().take(self.written_frames).map(|entry| entry.records.total()).sum()
    }

    /// Marks everything below `upto` as delivered, and adds it to `request`. Returns the cursor's next step, if any.
    pub(super) fn settle(&mut self, upto: u64, request: &mut Request) -> Option<CursorStep> {
        let mut step = CursorStep::default();
        while let Some(entry) = self.unacked.pop_front_if(|entry| entry.end <= upto) {
            self.written_frames -= 1;
            self.acked = entry.end_offset;
            request.seconds = request.seconds.max((telemetry::now() - entry.since).as_secs_f64());
            if request.age_s.is_none() && entry.appended_at != NEVER_APPENDED {
                request.age_s = Some(Duration::from_nanos(now_ns().saturating_sub(entry.appended_at)).as_secs_f64());
            }
            entry.records.add_to(&mut step, entry.end);
        }
        request.bytes += step.counts.bytes;
        request.items += step.items;
        let has_advanced = step.seq > 0;
        if has_advanced { Some(step) } else { None }
    }
}

/// Returns the description of a request to which [`InFlight::settle`] adds the acknowledged frames.
pub(super) fn empty_request(signal: Signal) -> Request {
    Request { signal, status: 0, seconds: 0.0, bytes: 0, items: 0, age_s: None, shard: 0, last_seq: 0 }
}

fn frame_header(frame: &Frame) -> FrameMessage {
    let Frame { seq, items, raw_len, codec, hops, .. } = *frame;
    FrameMessage { seq, items, raw_len, codec, hops, done: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{PACK_BYTES_MAX, Partial, Ready};
    use futures_util::FutureExt;

    fn path(cwnd: u64, rtt_ms: u64) -> PathStats {
        let mut path = PathStats::default();
        path.cwnd = cwnd;
        path.rtt = Duration::from_millis(rtt_ms);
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
        assert!(!is_narrow(&long, true, 0) && !is_narrow(&long, true, 399), "the window may still grow");
        assert!(is_narrow(&long, true, 400) && is_narrow(&long, false, 9_000), "a pause does not reset the estimate");
        assert!(!is_narrow(&path(1 << 20, 50), true, 9_001), "a large window is not narrow despite the latency");
        assert!(!is_narrow(&long, true, 10_000) && !is_narrow(&long, false, 10_300) && !is_narrow(&long, true, 10_500));
    }

    #[test]
    fn other_tasks_can_run_after_each_pack_of_a_large_frame() {
        let mut in_flight = InFlight::new(&Begin { signal: 0, epoch: Epoch::default(), first: 1, next: 1, last: 2 });
        let ready = Ready { history: 0, partial: Partial::default(), held: Vec::new() };
        in_flight.pack_with(Packer::new(&ready, usize::MAX), true);
        let payload = Bytes::from(vec![7; 5 * PACK_BYTES_MAX]);
        let frame = Frame {
            seq: 1,
            epoch: Epoch::default(),
            items: 1,
            codec: wal::Codec::Raw,
            raw_len: payload.len() as u32,
            hops: 0,
            appended_at: 0,
            origin: None,
            done: Vec::new(),
            items_before: 0,
            hash: 0,
            payload,
            original: None,
            location: None,
        };

        let mut pauses = 0;
        let mut queueing = Box::pin(in_flight.frame(frame, 0));
        while queueing.as_mut().now_or_never().is_none() {
            pauses += 1;
        }
        drop(queueing);

        assert_eq!((pauses, in_flight.queue.len()), (5, 5));
    }
}
