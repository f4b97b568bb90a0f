//! What the delivery loop knows about one tenant: its requests, how far it has been given the WAL, and its health.
//!
//! A tenant usually gets its records as they are read. If it cannot take them, it falls *behind*: they stay in the WAL,
//! and are read again later. The same happens to a Loki stream that exceeds its rate limit.
//!
//! Invariant: each unfinished record of a tenant is in one of its [`Portion`]s, or lies at or after a position from
//! which the WAL will be read again for it.
//!
//! With `fresh_first`, new records may *overtake* the backlog. The frames that they have skipped form [`Gap`]s.

use super::concurrency_limit::ConcurrencyLimit;
use super::overtaking::{Gap, Overtaking, RecentPositions};
use super::slice::Position;
use crate::push::{Push, source_of};
use crate::tenant_encoders::EncoderHandle;
use crate::transform::EncodePosition;
use retry::Engine;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use wal::Frame;

/// A tenant that has waited this long for a response is treated like one that fails.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(1);
/// The memory that a portion and its requests need besides their records.
const PORTION_OVERHEAD_BYTES: usize = 512;

pub(super) type TenantName = Rc<str>;
/// The label sets of some Loki streams.
pub(super) type Streams = Rc<BTreeSet<String>>;

/// A tenant's part of one read, until all of its items have an outcome.
pub(super) struct Portion {
    pub(super) start: Position,
    /// The last frame of the read, which identifies its batch.
    pub(super) last_frame: u64,
    /// Whether it has only the entries of limited streams, which an earlier portion has omitted.
    pub(super) is_of_streams: bool,
    pub(super) size: Amount,
    /// By how many its items exceed its records, and how many of them are finished.
    pub(super) surplus: i64,
    pub(super) finished: u64,
    /// The number of its pushes and of its items for the quarantine, plus one while it is being encoded.
    pub(super) parts: u32,
    /// The number of those parts that are being sent or quarantined.
    pub(super) busy_parts: u32,
    pub(super) attempts: Attempts,
    pub(super) given_at: Instant,
}

/// How far the requests of a portion have got.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Attempts {
    None,
    Sent,
    Answered,
}

/// Some records, with their size in the WAL.
#[derive(Clone, Copy, Default)]
pub(super) struct Amount {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

impl Amount {
    pub(super) fn add(&mut self, other: Amount) {
        self.records += other.records;
        self.bytes += other.bytes;
    }

    pub(super) fn remove(&mut self, other: Amount) {
        self.records = self.records.saturating_sub(other.records);
        self.bytes = self.bytes.saturating_sub(other.bytes);
    }
}

/// The frames of the portion that is being encoded.
pub(super) struct OpenPortion {
    pub(super) id: u64,
    pub(super) frames: Vec<Frame>,
    pub(super) position: EncodePosition,
    /// The streams of a portion that has only these.
    pub(super) only: Option<Streams>,
    /// The streams that are omitted now and read again later.
    pub(super) omitted: BTreeSet<String>,
    pub(super) waiting_since: Instant,
}

/// Loki streams that were limited together. The retry engine paces the entries that were refused. Later entries are
/// omitted, and are read again whenever the engine has sent the previous ones.
pub(super) struct LimitedStreams {
    pub(super) streams: Streams,
    /// The position of the first omitted entry.
    pub(super) behind: Option<Position>,
}

impl LimitedStreams {
    fn is_sending(&self, engine: &Engine<Push>) -> bool {
        self.streams.iter().any(|stream| engine.isolated_requests(source_of(stream)) > 0)
    }
}

/// The conditions under which a backlog may be overtaken.
#[derive(Clone, Copy)]
pub(super) struct MayWait<'a> {
    /// Whether a frame is within the destination's `fresh_first`, and the WAL has space for it to wait.
    pub(super) is_recent: &'a dyn Fn(u64) -> bool,
    /// No frame from this one on has changed the state of an encoder.
    pub(super) stateless_from: u64,
    pub(super) recent: &'a RecentPositions,
}

/// What the responses have shown about a tenant.
#[derive(Default)]
pub(super) struct TenantHealth {
    pub(super) in_flight: usize,
    /// The time since which a request has been in flight without any response.
    pub(super) waiting_since: Option<Instant>,
    /// Whether the last request has failed, and whether its response took long.
    pub(super) has_failed: bool,
    pub(super) was_slow: bool,
    /// The time of the first failure since the tenant last worked and was not behind.
    pub(super) failing_since: Option<Instant>,
    pub(super) accepted_at: Option<Instant>,
    pub(super) last_error: String,
    /// The requests below this position must be quarantined, because the tenant has failed for too long.
    pub(super) given_up_to: u64,
    /// The size of what was quarantined for that reason, and one record of it, since the tenant last worked.
    pub(super) given_up_bytes: u64,
    pub(super) sample: Option<Push>,
    /// Whether an operator asked to set its records aside while none was in memory. That is done at its next failure.
    pub(super) sets_aside: bool,
}

pub(super) struct Tenant {
    pub(super) engine: Engine<Push>,
    /// All tenants share an encoder unless it has state.
    pub(super) encoder: EncoderHandle,
    pub(super) concurrency: Option<ConcurrencyLimit>,
    pub(super) health: TenantHealth,
    /// The first position that it has not been given, unless it gets the records as they are read.
    pub(super) behind: Option<Position>,
    /// It is `None` unless its new records may overtake its backlog.
    pub(super) overtaking: Option<Overtaking>,
    /// What it has in the WAL from `behind` on, and in its gaps.
    pub(super) omitted: Amount,
    /// The frames before this position only restore the state of its encoder.
    pub(super) restores_upto: u64,
    /// The end of the last read that it has been given.
    pub(super) given_upto: u64,
    pub(super) limited: Vec<LimitedStreams>,
    /// The unfinished portions by their ids, which increase.
    pub(super) portions: BTreeMap<u64, Portion>,
    pub(super) last_finished_portion: u64,
    pub(super) open: Option<OpenPortion>,
    /// The size of its items that wait for the quarantine, and the time since which it has had any.
    pub(super) rejected_bytes: usize,
    pub(super) rejected_since: Option<Instant>,
    /// After it has given its memory back, it gets no records before this time.
    pub(super) rests_until: Option<Instant>,
    pub(super) active_at: Instant,
    /// Whether it has records in the batch that is being divided.
    pub(super) is_being_read: bool,
}

impl Tenant {
    pub(super) fn new(
        mut engine: Engine<Push>,
        encoder: EncoderHandle,
        concurrency: Option<ConcurrencyLimit>,
        now: Instant,
    ) -> Tenant {
        if let Some(limit) = &concurrency {
            engine.set_concurrency(limit.limit());
        }
        Tenant {
            engine,
            encoder,
            concurrency,
            health: TenantHealth::default(),
            behind: None,
            overtaking: None,
            omitted: Amount::default(),
            restores_upto: 0,
            given_upto: 0,
            limited: Vec::new(),
            portions: BTreeMap::new(),
            last_finished_portion: 0,
            open: None,
            rejected_bytes: 0,
            rejected_since: None,
            rests_until: None,
            active_at: now,
            is_being_read: false,
        }
    }

    /// Returns since when it has been waiting for a response or for the quarantine.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.health.waiting_since.into_iter().chain(self.rejected_since).min()
    }

    /// Whether it fails, or waits long.
    pub(super) fn is_troubled(&self, now: Instant) -> bool {
        self.health.has_failed
            || self.health.was_slow
            || self.waiting_since().is_some_and(|since| now >= since + SLOW_AFTER)
    }

    pub(super) fn held_bytes(&self) -> usize {
        let frames: usize = self.open.iter().flat_map(|open| &open.frames).map(|frame| frame.payload.len()).sum();
        self.engine.held_bytes() + frames + self.rejected_bytes + self.portions.len() * PORTION_OVERHEAD_BYTES
    }

    /// Whether more of its frames may become requests.
    pub(super) fn can_encode(&self) -> bool {
        self.engine.has_capacity() && self.rejected_bytes == 0
    }

    /// Whether it can take another portion, if there is memory for one.
    pub(super) fn has_room(&self) -> bool {
        self.open.is_none() && self.can_encode() && self.rests_until.is_none()
    }

    /// Returns where it is to be given records from now, and the streams if it is to get only those.
    pub(super) fn next_read(&self) -> Option<(&Position, Option<&Streams>)> {
        if !self.has_room() {
            return None;
        }
        for limited in &self.limited {
            if !limited.is_sending(&self.engine)
                && let Some(start) = &limited.behind
            {
                return Some((start, Some(&limited.streams)));
            }
        }

        let start = self.next_gap().map(|gap| &gap.start).or(self.behind.as_ref())?;
        if let Some(overtaking) = &self.overtaking
            && !overtaking.may_read_backlog(self.engine.ordinary_bytes(), self.portions.len())
        {
            return None;
        }
        Some((start, None))
    }

    /// Whether it can be given all its records from [`Tenant::behind`] on now, and not only a gap or some streams.
    pub(super) fn can_share_read(&self) -> bool {
        self.first_gap().is_none() && self.next_read().is_some_and(|(_, streams)| streams.is_none())
    }

    /// Whether its encoder's state must be restored before the frames from `seq` on can be encoded again.
    pub(super) fn needs_other_state_at(&self, seq: u64) -> bool {
        // A state that is still being restored lacks changes.
        seq < self.restores_upto || self.encoder.borrow_mut().checkpoints().is_some_and(|it| it.has_changed_since(seq))
    }

    pub(super) fn next_gap(&self) -> Option<&Gap> {
        self.overtaking.as_ref()?.next_gap()
    }

    pub(super) fn first_gap(&self) -> Option<&Gap> {
        self.overtaking.as_ref()?.gaps.front()
    }

    /// Returns whether it may take a new batch that begins at `seq`, and if so turns the frames from `behind` to `seq`
    /// into gaps. `is_fresh` says that the batch is at the end of the WAL.
    pub(super) fn overtake(&mut self, seq: u64, is_fresh: bool, may_wait: MayWait<'_>, now: Instant) -> bool {
        let has_room = self.has_room() && !self.engine.is_down();
        let may_overtake = self.backlog_may_wait(may_wait);
        let Some(overtaking) = &mut self.overtaking else { return true };
        overtaking.is_in_order = !may_overtake;

        let silent_for = self.health.waiting_since.map_or(Duration::ZERO, |since| now - since);
        let keeps_up = has_room && overtaking.keeps_up(self.engine.ordinary_bytes(), silent_for);
        if !(is_fresh && keeps_up && may_overtake) {
            return false;
        }
        if let Some(start) = self.behind.take() {
            overtaking.add_gaps(start, seq, may_wait.recent);
        }
        true
    }

    /// Whether its backlog, if it has one, may be sent after newer records.
    fn backlog_may_wait(&self, may_wait: MayWait<'_>) -> bool {
        let Some(overtaking) = &self.overtaking else { return false };
        if self.behind.is_none() && overtaking.gaps.is_empty() {
            return true;
        }
        if let Some(oldest) = self.first_unfinished()
            && !(may_wait.is_recent)(oldest)
        {
            return false;
        }

        // The frames from `behind` on would become gaps. Those are sent out of order, which neither changes of an
        // encoder's state nor limited streams allow.
        let Some(behind) = &self.behind else { return true };
        let is_stateless = behind.seq >= may_wait.stateless_from.max(self.restores_upto);
        overtaking.has_room_for_gap() && self.limited.is_empty() && is_stateless
    }

    /// Returns the frames between its first unfinished one and `upto` that are finished.
    pub(super) fn overtaken(&self, upto: u64) -> Vec<Range<u64>> {
        let Some(overtaking) = &self.overtaking else { return Vec::new() };
        let streams = self.limited.iter().filter_map(|limited| limited.behind.as_ref());
        let end = streams.chain(&self.behind).map(|behind| behind.seq).fold(upto, u64::min);

        let portions = self.portions.values().map(|portion| portion.start.seq..portion.last_frame + 1);
        let mut unfinished: Vec<_> = portions.chain(overtaking.gaps.iter().map(|gap| gap.start.seq..gap.end)).collect();
        // Everything from `end` on counts as unfinished. The result is the holes between the unfinished ranges.
        unfinished.push(end..u64::MAX);
        unfinished.sort_unstable_by_key(|seqs| seqs.start);

        let mut finished = Vec::new();
        let mut next = unfinished[0].start;
        for seqs in unfinished {
            if next < seqs.start {
                finished.push(next..seqs.start);
            }
            next = next.max(seqs.end);
        }
        finished
    }

    /// Returns the first position that will be read again for it.
    pub(super) fn first_omitted(&self) -> Option<u64> {
        let streams = self.limited.iter().filter_map(|limited| Some(limited.behind.as_ref()?.seq));
        // The frames before `restores_upto` are read again too, but are not sent.
        let behind = self.behind.as_ref().map(|behind| behind.seq.max(self.restores_upto));
        streams.chain(behind).chain(self.first_gap().map(|gap| gap.start.seq)).min()
    }

    pub(super) fn first_unfinished(&self) -> Option<u64> {
        self.portions.values().map(|portion| portion.start.seq).chain(self.first_omitted()).min()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.portions.is_empty() && self.first_omitted().is_none()
    }

    /// Tells its encoder how far it has had all frames, so that its checkpoints keep up. The main reader is at
    /// `read_upto`.
    pub(super) fn pass(&self, read_upto: u64) {
        if self.open.is_none() {
            let upto = self.behind.as_ref().map_or(read_upto, |behind| behind.seq);
            self.encoder.borrow_mut().pass(upto);
        }
    }

    /// Notes that the destination has read one of its requests.
    pub(super) fn note_success(&mut self, now: Instant) {
        let health = &mut self.health;
        health.has_failed = false;
        health.accepted_at = Some(now);
        if self.behind.is_none() {
            health.failing_since = None;
        }
        health.given_up_bytes = 0;
        health.sample = None;
        health.sets_aside = false;
        self.rests_until = None;
    }

    /// Stops omitting the streams that have no backlog left.
    pub(super) fn end_limits(&mut self) {
        self.limited.retain(|limited| limited.behind.is_some() || limited.is_sending(&self.engine));
    }

    pub(super) fn limited_streams(&self) -> usize {
        self.limited.iter().map(|limited| limited.streams.len()).sum()
    }

    pub(super) fn is_limited(&self, stream: &str) -> bool {
        self.limited.iter().any(|limited| limited.streams.contains(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logs::chunk::join::LineAssembler;

    #[test]
    fn the_omitted_entries_of_a_limited_stream_are_unfinished() {
        let options = retry::Options {
            order: retry::Order::Any,
            is_idempotent: false,
            concurrency: 1,
            request_bytes: 1,
            window_bytes: 1,
            lead_bytes: 1,
            patience: Duration::ZERO,
        };
        let otlp = crate::kinds::otlp::OtlpEncoder { series: None, compression: config::Compression::None };
        let encoder: EncoderHandle = Rc::new(std::cell::RefCell::new(Box::new(otlp)));
        let mut tenant = Tenant::new(Engine::new(options, 1), encoder, None, Instant::now());
        let at = |seq| Some(Position { seq, lines: LineAssembler::new(0, 0).into(), window: Default::default() });
        tenant.behind = at(9);
        tenant.limited.push(LimitedStreams { streams: Streams::default(), behind: at(4) });
        assert_eq!(tenant.first_unfinished(), Some(4));
    }
}
