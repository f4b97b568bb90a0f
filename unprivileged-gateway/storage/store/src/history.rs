//! Hands the retained records of a leaving member to its successor, after the backlog (ADR 19).
//!
//! They travel like a backlog that no destination needs, so the successor only stores them for searches. The newest
//! segment goes first, because time may run out. The frames carry the rules under which they were passed, and the
//! copies of releases go with them, so the successor can release what is still held back.
//!
//! Invariants: history never fills a WAL in which it cannot be deleted. A member that starts on its volume again does
//! not search the segments that it has handed over, so no record counts twice.

use crate::hand_over::Offer;
use crate::handed_frames::HandedFrames;
use crate::handed_rules::HandedRules;
use crate::incoming::{Refusal, RefusalReason, unavailable};
use crate::release::is_copy;
use crate::{Releases, Role, SignalLog, Store, view_id};
use model::signal::Signal;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use telemetry::SteadyClock;
use wal::{DestinationId, Durability, Frame, Log, SegmentInfo};

/// The file in `storage.path` that lists the sequence numbers of each WAL that another member has taken over.
const FILE: &str = "history.json";
/// Older records are of no use for the live figures.
const LIVE: Duration = Duration::from_secs(15 * 60);
/// One hand-over may displace this fraction of a WAL's own history.
const SHARE_DIVISOR: u64 = 4;
/// Records behind a backlog cannot be deleted, so no history is accepted while that is above this fraction of the WAL.
const BACKLOG_DIVISOR: u64 = 10;

type HandedOver = BTreeMap<String, Vec<Range<u64>>>;

/// A stream of history lists only this destination. Its bit in `done` marks a frame that is too old for the local view.
pub fn destination() -> DestinationId {
    view_id()
}

/// Whether the local view should show a frame.
pub fn is_recent_original(log: &Log, frame: &Frame) -> bool {
    let is_old = !frame.done.is_empty() && frame.is_done(&destination());
    !is_old && !is_copy(frame) && !log.is_handed_over(frame.seq)
}

/// The retained records of one WAL.
pub struct History {
    pub signal: Signal,
    pub shard: usize,
    log: Log,
    clock: SteadyClock,
    /// The position of each destination before the backlog was handed over.
    cursors: Vec<(DestinationId, u64)>,
    rules: Arc<HandedRules>,
    frames: Arc<HandedFrames>,
    /// The segments that the successor does not have yet, oldest first.
    remaining: Vec<SegmentInfo>,
    /// The oldest segment that the successor has synced.
    taken: Option<SegmentInfo>,
    end_seq: u64,
}

impl History {
    /// It must be called before the backlog is handed over.
    pub fn of(releases: &Arc<Releases>) -> Vec<History> {
        let retaining = releases.store().logs().filter(|shard| shard.signal != Signal::Metrics && shard.log.retains());
        retaining.map(|shard| History::of_shard(releases, shard)).collect()
    }

    fn of_shard(releases: &Arc<Releases>, shard: &SignalLog) -> History {
        let log = shard.log.clone();
        let stats = log.stats();
        let destinations = stats.destinations.into_iter().filter(|destination| Role::of(&destination.id) != Role::View);
        let cursors = Vec::from_iter(destinations.map(|destination| (destination.id, destination.cursor.seq)));
        let frames = HandedFrames::new(releases.store().outlet(), shard, cursors.iter().map(|(id, _)| id));
        let mut remaining = log.segments();
        remaining.retain(|segment| !log.is_handed_over(segment.seqs.end - 1));
        History {
            signal: shard.signal,
            shard: shard.shard,
            cursors,
            rules: Arc::new(HandedRules::of(releases, shard)),
            frames: Arc::new(frames),
            end_seq: remaining.last().map_or(0, |segment| segment.seqs.end),
            remaining,
            taken: None,
            clock: releases.store().telemetry().clock().clone(),
            log,
        }
    }

    /// Returns the segments to send, newest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.remaining.iter().rev().cloned().collect()
    }

    /// Returns the frames of a segment that were not part of the backlog, each with its bits of `done`. `offers`
    /// are those of the successor.
    pub fn frames(
        &self,
        segment: &SegmentInfo,
        offers: &[Offer],
    ) -> io::Result<impl Iterator<Item = io::Result<(Frame, u64)>> + use<>> {
        let cursors = self.cursors.clone();
        let view = destination();
        let rules = self.rules.clone();
        let clock = self.clock.clone();
        let handed = self.frames.clone();
        let offer = offers.iter().find(|offer| offer.signal == self.signal);
        let of_successor = offer.map(|offer| offer.hidden.clone()).unwrap_or_default();

        let frames = self.log.read_segment(segment, segment.offsets.clone())?;
        Ok(frames.filter_map(move |read| {
            let frame = match read {
                Ok((_, frame)) => frame,
                Err(error) => return Some(Err(error)),
            };
            let is_backlog = cursors.iter().any(|(id, seq)| frame.seq >= *seq && !frame.is_done(id));
            if is_backlog {
                return None;
            }
            let is_old = frame.is_done(&view) || clock.age_of(frame.appended_at) > LIVE;
            // A copy goes along only if the successor needs it in order to release no record twice.
            if is_copy(&frame) && !rules.has_copy(&frame) {
                return None;
            }
            let done_bits = u64::from(is_old);
            // A release or a replay may still route the frame to any destination.
            let prepared = handed.prepare(&rules.prepare(frame), 0, &of_successor);
            Some(prepared.map(|frame| (frame, done_bits)).map_err(io::Error::other))
        }))
    }

    /// Records that the successor has synced the newest remaining segment.
    pub fn confirm_segment(&mut self) {
        if let Some(segment) = self.remaining.pop() {
            self.taken = Some(segment);
        }
    }

    /// Returns the time in Unix milliseconds up to which records have stayed behind, or 0 if none have.
    pub fn missing_until_ms(&self, now_ms: u64) -> u64 {
        match (self.remaining.is_empty(), &self.taken) {
            (true, _) => 0,
            (false, Some(oldest)) => oldest.begun_at / 1_000_000,
            (false, None) => now_ms,
        }
    }
}

impl Store {
    /// Marks the segments that an earlier process has handed over. If the file is lost, the only harm is that
    /// searches find their records on both members.
    pub fn restore_handed_over(&self) {
        let file = crate::saved_state::read_file_at_start(&self.directory().path().join(FILE)).unwrap_or_default();
        let mut all: HandedOver = serde_json::from_slice(&file).unwrap_or_default();
        for SignalLog { log, .. } in self.logs() {
            let stats = log.stats();
            let mut ranges = all.remove(log.name()).unwrap_or_default();
            ranges.retain(|seqs| stats.oldest_seq < seqs.end && seqs.end <= stats.next_seq);
            log.set_handed_over(ranges);
        }
    }

    pub fn save_handed_over(&self, histories: &[History]) -> io::Result<()> {
        let mut all = HandedOver::new();
        for history in histories {
            let mut ranges = history.log.handed_over();
            if let Some(oldest) = &history.taken {
                ranges.push(oldest.seqs.start..history.end_seq);
            }
            if !ranges.is_empty() {
                all.insert(history.log.name().to_owned(), ranges);
            }
        }
        if all.is_empty() {
            return Ok(());
        }
        self.directory().volume().disk("").replace_file(FILE, &serde_json::to_vec(&all)?, Durability::Cached)
    }

    /// Fails if a WAL that has taken `taken_bytes` of a member's history has no space for more.
    pub fn check_space_for_history(&self, signal: Signal, taken_bytes: u64) -> Result<(), Refusal> {
        let log = &self.log_for(signal)?.log;
        let capacity = self.space().capacity(signal.name());
        let destinations =
            log.stats().destinations.into_iter().filter(|destination| Role::of(&destination.id) != Role::View);
        let why = if !log.retains() {
            "does not retain them (storage.retain)"
        } else if destinations.map(|destination| destination.waiting.bytes).max() > Some(capacity / BACKLOG_DIVISOR) {
            "needs the space for its backlog"
        } else if taken_bytes > capacity / SHARE_DIVISOR {
            "has given a quarter of its WAL to them"
        } else {
            return Ok(());
        };
        Err(unavailable(
            RefusalReason::Full,
            format!("the successor takes no more delivered {signal}, because it {why}"),
        ))
    }
}
