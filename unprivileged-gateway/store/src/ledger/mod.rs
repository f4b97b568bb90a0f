//! The counters and health of one destination and signal.
//!
//! Invariant: accepted = sent + waiting + quarantined + dropped + damaged in every snapshot, since the cursor and the counts move under one lock
//! (`telemetry::Destination`) that a snapshot takes too. Counts are not kept across restarts: `accepted` begins with the recovered backlog.

mod announce;
mod log_schedule;

use crate::SignalLog;
use crate::reader::cursor_tracker::CursorStep;
use announce::Announced;
use model::signal::Signal;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use telemetry::{
    BacklogTotals, DestinationState, FinishedRecords, LastError, LedgerSnapshot, RecordsAndBytes, Request, now_ns,
    unix_ms,
};
use telemetry::{Refusal, Rejection, Suspects};
use wal::{DestinationId, Log};

/// Rule under which the oldest records of a destination are dropped when more waits than its `at_most`.
pub const AT_MOST: &str = "at_most";
/// Rule under which records are dropped that have waited longer than their destination's `max_age`.
pub const MAX_AGE: &str = "max_age";
/// Rule under which a destination with `on_quarantine_full: drop` drops rejected records that do not fit.
pub const QUARANTINE_FULL: &str = "quarantine_full";

/// Longest text of a backend or a sender that is remembered. Unit: bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// Limited streams that are named.
const LIMITED_MAX: usize = 100;

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// A setting of a destination that drops the oldest part of its backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropRule {
    AtMost,
    MaxAge,
}

impl DropRule {
    const ALL: [DropRule; 2] = [DropRule::AtMost, DropRule::MaxAge];

    /// The label `rule` under which its drops are counted.
    pub const fn name(self) -> &'static str {
        match self {
            DropRule::AtMost => AT_MOST,
            DropRule::MaxAge => MAX_AGE,
        }
    }
}

/// The destination's current state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub state: DestinationState,
    pub last_error: Option<LastError>,
    /// Unix milliseconds.
    pub next_try_ms: Option<u64>,
    /// The newest rejection of each reason since the start, with the number of rejected records.
    pub rejections: BTreeMap<String, Rejection>,
    /// Records that the destination fails on, while nothing shows yet whether they are the cause.
    pub suspects: Option<Suspects>,
    /// Streams (label sets) that the destination limits at the moment.
    pub limited: Vec<String>,
    /// Unix milliseconds of the first failure since something was accepted.
    pub failing_since_ms: Option<u64>,
    /// Unix milliseconds of the last accepted request.
    pub accepted_at_ms: Option<u64>,
    /// Set while the destination refuses everything.
    pub refusal: Option<Refusal>,
    /// The destination has stopped because rejected records do not fit into the quarantine.
    pub is_quarantine_full: bool,
}

/// The ledger of one destination for one signal and shard. The shards share the counters in `account`.
pub struct Ledger {
    pub id: DestinationId,
    pub signal: Signal,
    pub shard: usize,
    log: Log,
    /// Cumulative records of the log when counting began, less what was waiting then.
    base: u64,
    /// What `process` had dropped then, by stage.
    processed: BTreeMap<String, u64>,
    account: Arc<telemetry::Destination>,
    health: Mutex<Health>,
    announced: Mutex<Announced>,
    set_aside: AtomicBool,
    /// For each [`DropRule`], records below this number are dropped instead of sent.
    floors: [AtomicU64; DropRule::ALL.len()],
    /// Records beyond the cursor that are already counted.
    ahead: AtomicU64,
}

impl Ledger {
    /// Begins with what waits for `id` in `log` now.
    pub fn new(
        id: DestinationId,
        signal: Signal,
        log: &Log,
        account: Arc<telemetry::Destination>,
        processed: BTreeMap<String, u64>,
    ) -> Ledger {
        let stats = log.stats();
        let waiting = stats.destinations.iter().find(|d| d.id == id).map_or(0, |d| d.waiting.items);
        let base = stats.items.saturating_sub(waiting);
        Ledger {
            id,
            signal,
            shard: wal::split_shard_name(log.name()).1,
            log: log.clone(),
            base,
            processed,
            account,
            health: Mutex::default(),
            announced: Mutex::default(),
            set_aside: AtomicBool::default(),
            floors: Default::default(),
            ahead: AtomicU64::default(),
        }
    }

    /// Advances the cursor and the counts together.
    pub fn pass(&self, log: &Log, step: &CursorStep) {
        let quarantined: Vec<(&str, RecordsAndBytes)> =
            step.counts.quarantined.iter().map(|(reason, loss)| (*reason, *loss)).collect();
        let dropped: Vec<(&str, u64)> = step.counts.dropped.iter().map(|(rule, records)| (*rule, *records)).collect();
        let settled = FinishedRecords {
            sent: step.counts.sent,
            sent_bytes: step.counts.bytes,
            quarantined: &quarantined,
            dropped: &dropped,
            damaged: step.counts.damaged,
            cut: step.counts.cut,
        };
        self.account.record_finished(self.signal, &settled, || {
            self.ahead.store(step.ahead, Ordering::Relaxed);
            log.advance(&self.id, step.seq, step.items, step.sent_upto);
        });
    }

    /// A consistent snapshot of the destination over all `shards` of this signal. `processed`: what `process` has dropped of this signal, by
    /// stage. It counts as accepted for this destination too.
    pub fn look(&self, shards: &[SignalLog], processed: &BTreeMap<String, u64>) -> LedgerSnapshot {
        let mut look = self.account.read(self.signal, || {
            let mut totals = BacklogTotals::default();
            for shard in shards {
                if let Some(ledger) = shard.ledger(&self.id) {
                    ledger.add_backlog(&shard.log, &mut totals);
                }
            }
            totals
        });
        let since = |(rule, records): (&String, &u64)| {
            (rule.clone(), records.saturating_sub(self.processed.get(rule).copied().unwrap_or_default()))
        };
        look.processed = processed.iter().map(since).collect();
        look.accepted += look.processed.values().sum::<u64>();
        look
    }

    fn add_backlog(&self, log: &Log, totals: &mut BacklogTotals) {
        let stats = log.stats();
        let Some(d) = stats.destinations.into_iter().find(|d| d.id == self.id) else { return };
        let age = d.waiting.oldest_appended_at.map_or(0, |at| now_ns().saturating_sub(at));
        totals.accepted += stats.items.saturating_sub(self.base);
        totals.waiting.records += d.waiting.items.saturating_sub(self.ahead.load(Ordering::Relaxed));
        totals.waiting.bytes += d.waiting.bytes;
        totals.waiting.oldest_age_s = totals.waiting.oldest_age_s.max(Duration::from_nanos(age).as_secs_f64());
    }

    /// The backlog of this shard.
    fn backlog(&self) -> RecordsAndBytes {
        let waiting = self.log.waiting(&self.id);
        let records = waiting.items.saturating_sub(self.ahead.load(Ordering::Relaxed));
        RecordsAndBytes { records, bytes: waiting.bytes }
    }

    pub fn account(&self) -> &Arc<telemetry::Destination> {
        &self.account
    }

    /// One request has ended, whatever the outcome.
    pub fn requested(&self, request: Request) {
        self.account.request(request);
    }

    /// A try failed; the next one comes after `pause`.
    pub fn failed(&self, text: String, pause: Duration) {
        self.record_failure(DestinationState::Retrying, text, pause);
    }

    /// Like [`Ledger::failed`], but the destination responds and refuses everything, which usually needs an operator.
    /// If there was an HTTP response, `text` has the form `HTTP 400 from URL: the backend's text`.
    pub fn refused(&self, text: String, pause: Duration) {
        self.record_failure(DestinationState::Refused, text, pause);
    }

    fn record_failure(&self, state: DestinationState, mut text: String, pause: Duration) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        self.account.retried(self.signal);
        let is_refusal = state == DestinationState::Refused;
        self.announce_failure(&text, is_refusal);
        let now_ms = unix_ms();
        let mut health = self.lock();
        health.state = state;
        health.failing_since_ms.get_or_insert(now_ms);
        let since_ms = health.refusal.as_ref().map_or(now_ms, |refusal| refusal.since_ms);
        health.refusal = is_refusal.then(|| Refusal::new(self.signal, since_ms, text.clone()));
        health.last_error = Some(LastError { at_ms: now_ms, text });
        health.next_try_ms = Some(now_ms + pause.as_millis() as u64);
    }

    pub fn succeeded(&self) {
        {
            let mut health = self.lock();
            health.state = DestinationState::Ok;
            (health.next_try_ms, health.failing_since_ms, health.refusal) = (None, None, None);
            health.accepted_at_ms = Some(unix_ms());
        }
        self.announce_success();
    }

    /// Sets whether the destination has stopped because rejected records do not fit into the quarantine. While it has,
    /// its state is [`DestinationState::Stopped`], whatever the requests that were under way report.
    pub fn quarantine_full(&self, is_full: bool) {
        self.lock().is_quarantine_full = is_full;
    }

    /// Nothing to send. A failure stays reported while its records wait.
    pub fn idle(&self) {
        let mut health = self.lock();
        if health.state == DestinationState::Ok {
            health.state = DestinationState::Idle;
        }
    }

    /// Nothing waits any more: clears the failure.
    pub fn settled(&self) {
        let mut health = self.lock();
        if matches!(health.state, DestinationState::Retrying | DestinationState::Refused) {
            health.state = DestinationState::Idle;
        }
        (health.next_try_ms, health.failing_since_ms) = (None, None);
        (health.refusal, health.is_quarantine_full) = (None, false);
        (health.suspects, health.limited) = (None, Vec::new());
        self.set_aside.store(false, Ordering::Relaxed);
    }

    /// Reports records that the destination has rejected. Call it once for them. `reason` is the one under which they
    /// are in quarantine, and `from` names their source.
    ///
    /// Logged immediately for a new reason, then by [`Ledger::announce`] at most once a minute.
    pub fn rejected(&self, reason: &str, records: u64, text: &str, from: &str) {
        {
            let mut health = self.lock();
            let known = health.rejections.entry(reason.to_owned()).or_default();
            known.records += records;
            let at_ms = unix_ms();
            (known.at_ms, known.text, known.from) = (at_ms, cut(text), cut(from));
            health.last_error = Some(LastError { at_ms, text: cut(text) });
        }
        self.announce_rejections(&self.health(), Instant::now());
    }

    /// Sets the records that the destination currently fails on.
    pub fn suspects(&self, suspects: Option<Suspects>) {
        if suspects.is_none() {
            // The operator's request applied to these records, not to the next ones.
            self.set_aside.store(false, Ordering::Relaxed);
        }
        self.lock().suspects = suspects;
    }

    /// The streams that the destination limits now.
    pub fn limited(&self, mut streams: Vec<String>) {
        streams.truncate(LIMITED_MAX);
        self.lock().limited = streams;
    }

    /// An operator wants the records that the destination fails on in quarantine. The destination's loop takes the request once.
    pub fn set_aside(&self) {
        self.set_aside.store(true, Ordering::Relaxed);
    }

    pub fn takes_set_aside(&self) -> bool {
        self.set_aside.swap(false, Ordering::Relaxed)
    }

    /// Tells the destination's loop to drop the records below `seq` under `rule`. A floor never moves back.
    pub fn drop_below(&self, seq: u64, rule: DropRule) {
        self.floors[rule as usize].fetch_max(seq, Ordering::Relaxed);
    }

    /// Records below this number are dropped by some rule.
    pub fn floor(&self) -> u64 {
        self.floors.iter().map(|floor| floor.load(Ordering::Relaxed)).max().unwrap_or_default()
    }

    /// The name of the rule that drops record `seq`, or None if it is to be sent. If both apply, it is `at_most`.
    pub fn drop_rule(&self, seq: u64) -> Option<&'static str> {
        let applies = |rule: &DropRule| seq < self.floors[*rule as usize].load(Ordering::Relaxed);
        DropRule::ALL.into_iter().find(applies).map(DropRule::name)
    }

    pub fn health(&self) -> Health {
        let health = self.lock().clone();
        if health.is_quarantine_full {
            return Health { state: DestinationState::Stopped, next_try_ms: None, ..health };
        }
        health
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
