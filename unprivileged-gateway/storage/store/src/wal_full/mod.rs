//! Keeps a failing destination from filling the WAL, and so from stopping the others (ADR 56).
//!
//! Shortly before a WAL would refuse records, such a destination gives up the oldest ones that another backend has
//! confirmed. A cursor cannot skip single records, so the [`unconfirmed`] ones among them are first copied to the end
//! of the WAL. The delivery loop then drops the frames below the destination's *floor*, and counts them.
//!
//! Invariant: the floor passes a record that no backend has confirmed only after its copy is synced.
//!
//! Limitations: copies are sent after newer records. Nothing is given up unless at least half of the oldest frames is
//! confirmed, and no copies are made for another gateway, which would take them for released records.

mod unconfirmed;

use crate::needed::{Backlog, sync_copies};
use crate::release::search::{Extract, append_copy};
use crate::{PUSH_REFUSED_FROM, Role, SignalLog, Store, frame_codec};
use config::{Config, DestinationRef, OnWalFull};
use std::collections::VecDeque;
use std::error::Error;
use std::time::{Duration, Instant};
use unconfirmed::{Examination, records_in};
use wal::{Appended, DestinationId, Frame};

/// The fill level from which records are given up. It is lower in a WAL so small that two segments fill the rest, or
/// that the records of [`FREED_WITHIN`] do.
const GIVES_UP_FROM: f64 = 0.80;
const GIVES_UP_FROM_MIN: f64 = 0.30;
/// The time for a check, the review of the delivery loop, the sync of its cursor, and the deletion of segments.
const FREED_WITHIN: Duration = Duration::from_secs(6);
/// The fill level is brought this far below that.
const FREED: f64 = 0.05;
/// Only sources that cannot repeat their records fill a WAL this far, so a slow destination then counts as failing.
const SLOW_FAILS_FROM: f64 = 0.90;
/// A shorter failure is an ordinary retry, unless the backlog is as old as [`BEHIND_AFTER`].
const FAILING_AFTER: Duration = Duration::from_secs(2);
const BEHIND_AFTER: Duration = Duration::from_secs(30);
/// The maximum size of the frames that one check examines for a destination.
const EXAMINED_BYTES_MAX: u64 = 256 << 20;
/// One check copies about `storage.max` divided by this number at most.
const COPIED_DIVISOR: u64 = 32;
/// Copies are synced in groups of this size.
const SYNC_BYTES: usize = 4 << 20;
/// The pause after a check that has found nothing to give up, and the time that delivery gets to reach a floor.
const PAUSE: Duration = Duration::from_secs(5);

/// What the earlier checks of one WAL have done.
#[derive(Default)]
pub(crate) struct LastChecks {
    failed_at: Option<Instant>,
    raised_floor_at: Option<Instant>,
    /// The bytes ever written at each check, since the last one that is [`FREED_WITHIN`] ago.
    written: VecDeque<(Instant, u64)>,
}

impl LastChecks {
    /// Returns how much is written until space that is given up now is free.
    fn expected_bytes(&mut self, now: Instant, written: u64) -> f64 {
        self.written.push_back((now, written));
        while self.written.get(1).is_some_and(|(at, _)| now >= *at + FREED_WITHIN) {
            self.written.pop_front();
        }
        let (since, before) = self.written[0];
        written.saturating_sub(before) as f64 * FREED_WITHIN.div_duration_f64((now - since).max(FREED_WITHIN))
    }
}

/// A destination that may give up records.
struct Failing<'a> {
    to: DestinationRef<'a>,
    backlog: Backlog<'a>,
}

/// Raises the floors of the failing destinations if the WAL is almost full. It blocks on the disk.
pub(crate) fn make_room(store: &Store, config: &Config, shard: &SignalLog) {
    let (space, log) = (store.space(), shard.log.name());
    let fill = space.pressure(log).fraction;
    let now = telemetry::now();
    let mut last = shard.wal_full.lock();
    let written = store.shards(shard.signal).iter().map(|shard| shard.log.end().1).sum();
    let margin = last.expected_bytes(now, written).max(2.0 * space.segment_bytes(log) as f64);
    let from = (PUSH_REFUSED_FROM - margin / space.capacity(log) as f64).clamp(GIVES_UP_FROM_MIN, GIVES_UP_FROM);
    if fill < from || last.failed_at.is_some_and(|at| now < at + PAUSE) {
        return;
    }

    let mut goal = shard.log.newest_segments((from - FREED) / fill).seq;
    let mut failing = Vec::new();
    let mut limit = u64::MAX;
    for cursor in shard.log.stats().destinations.into_iter().filter(|it| it.configured) {
        match as_failing(store, config, shard, &cursor.id, fill) {
            Some(destination) => failing.push(destination),
            // Giving up records that another reader keeps on the disk would free no space.
            None if Role::of(&cursor.id) != Role::View => limit = limit.min(cursor.cursor.seq),
            None => {}
        }
    }
    // A cursor passes only whole batches, so it may stay far below a floor that is within one.
    if last.raised_floor_at.is_some_and(|at| now >= at + PAUSE)
        && let Some(floor) = failing.iter().map(|it| it.backlog.start()).min()
    {
        let mut ends = shard.log.segments().into_iter().map(|segment| segment.seqs.end);
        goal = goal.max(ends.find(|end| *end > floor).unwrap_or(floor));
    }
    failing.retain(|it| it.backlog.start() < goal.min(limit));
    if failing.is_empty() {
        return;
    }

    match give_up(store, config, &failing, goal, limit) {
        Ok(true) => last.raised_floor_at = Some(now),
        Ok(false) => last.failed_at = Some(now),
        Err(error) => {
            tracing::warn!(log, %error, "cannot free the space of a failing destination's backlog, will retry");
            last.failed_at = Some(now);
        }
    }
}

fn as_failing<'a>(
    store: &Store,
    config: &'a Config,
    shard: &'a SignalLog,
    id: &DestinationId,
    fill: f64,
) -> Option<Failing<'a>> {
    let to = config.send.find(id.as_str()).filter(|to| to.common().on_wal_full == OnWalFull::DropConfirmed)?;
    let ledger = shard.ledger(id)?;
    let received_at = shard.log.time_at(shard.log.cursor(id)?.seq);
    let is_behind = received_at.is_some_and(|at| store.telemetry().clock().age_of(at) >= BEHIND_AFTER);

    let is_failing = match ledger.failing_for() {
        Some(duration) => duration >= FAILING_AFTER || is_behind,
        None => is_behind && fill >= SLOW_FAILS_FROM,
    };
    is_failing.then_some(Failing { to, backlog: Backlog { shard, ledger } })
}

/// Raises the floors to about `goal`, and not beyond `limit`. Returns false if that would free no space.
fn give_up(
    store: &Store,
    config: &Config,
    failing: &[Failing<'_>],
    goal: u64,
    limit: u64,
) -> Result<bool, Box<dyn Error>> {
    let mut end = limit;
    for destination in failing {
        let Some(own_end) = destination.end_worth_giving_up(store, config, goal, limit)? else { return Ok(false) };
        end = end.min(own_end);
    }
    for destination in failing {
        destination.raise_floor(store, config, end)?;
    }
    Ok(true)
}

impl Failing<'_> {
    /// Returns the end of a beginning of the backlog of which at least half is confirmed, if there is one. It is the
    /// first from `goal` on, or else the last before it.
    fn end_worth_giving_up(
        &self,
        store: &Store,
        config: &Config,
        goal: u64,
        limit: u64,
    ) -> Result<Option<u64>, Box<dyn Error>> {
        let Some(mut frames) = Examination::begin(store, config, self.to, &self.backlog)? else { return Ok(None) };
        let (mut stored_bytes, mut unconfirmed_bytes) = (0, 0);
        let mut end = None;
        while end.is_none_or(|end| end < goal)
            && stored_bytes < EXAMINED_BYTES_MAX
            && let Some(frame) = frames.next_frame()?.filter(|frame| frame.seq < limit)
        {
            if self.to.is_gateway() && !frame.unconfirmed.is_empty() {
                break;
            }
            stored_bytes += frame.stored_bytes;
            unconfirmed_bytes += frame.unconfirmed_bytes();
            if unconfirmed_bytes <= stored_bytes / 2 {
                end = Some(frame.seq + 1);
            }
        }
        Ok(end)
    }

    /// Copies the unconfirmed records before `end`, and raises the floor whenever a group of copies is synced.
    fn raise_floor(&self, store: &Store, config: &Config, end: u64) -> Result<(), Box<dyn Error>> {
        let Some(mut frames) = Examination::begin(store, config, self.to, &self.backlog)? else { return Ok(()) };
        let mut group = CopiedGroup::default();
        let mut copied_bytes = 0;
        while copied_bytes < store.space().max() / COPIED_DIVISOR
            && let Some(frame) = frames.next_frame()?.filter(|frame| frame.seq < end)
        {
            for part in &frame.unconfirmed {
                match self.append_copy(part) {
                    Ok(seq) => group.seqs.push(seq),
                    // The copies so far would otherwise be made again.
                    Err(error) => return self.finish(group).and(Err(error)),
                }
            }
            copied_bytes += frame.unconfirmed_bytes();
            let copied_records = records_in(&frame.unconfirmed);
            group.copied_records += copied_records;
            group.lost_records += frame.needed_records.saturating_sub(copied_records);
            group.end = frame.seq + 1;
            if !group.seqs.is_empty() && self.backlog.shard.log.pending().bytes >= SYNC_BYTES {
                self.finish(std::mem::take(&mut group))?;
            }
        }
        self.finish(group)
    }

    fn append_copy(&self, part: &Frame) -> Result<u64, Box<dyn Error>> {
        let Backlog { shard, ledger } = &self.backlog;
        let decoded = frame_codec::open(part)?;
        let (kind, intake_meta, body) = (decoded.kind, decoded.intake_meta, decoded.raw.into());
        let extract = Extract { target: 0, kind, intake_meta, body, items: part.items };
        match append_copy(&ledger.id, part, extract, |copy| shard.log.append_into_reserve(copy))? {
            Appended::New { seq } => Ok(seq),
            _ => unreachable!("a frame without an origin is always new"),
        }
    }

    fn finish(&self, group: CopiedGroup) -> Result<(), Box<dyn Error>> {
        let Backlog { shard, ledger } = &self.backlog;
        if !sync_copies(shard, &group.seqs)? {
            return Err("the copies of unconfirmed records are not synced".into());
        }
        ledger.give_up_below(group.end, group.lost_records, group.copied_records);
        Ok(())
    }
}

/// The copies of the frames before `end` that are not synced yet.
#[derive(Default)]
struct CopiedGroup {
    seqs: Vec<u64>,
    copied_records: u64,
    lost_records: u64,
    end: u64,
}
