//! The counters and health of one destination and signal.
//!
//! Invariant: accepted = sent + waiting + quarantined + dropped + damaged in every snapshot, since the cursor and the counts move under one lock
//! (`telemetry::Destination`) that a snapshot takes too. Counts are not kept across restarts: `accepted` begins with the recovered backlog.

use crate::SignalLog;
use crate::reader::cursor_tracker::CursorStep;
use model::signal::Signal;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use telemetry::{
    BacklogTotals, DestinationState, FinishedRecords, LastError, LedgerSnapshot, RecordsAndBytes, Request, now_ns,
};
use telemetry::{Rejection, Suspects};
use wal::{DestinationId, Log};

/// Rule under which the oldest records of a destination are dropped when more waits than its `at_most`.
pub const AT_MOST: &str = "at_most";

/// The same reason is logged again after this time, with the records since.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(60);

/// Longest text of a backend or a sender that is remembered. Unit: bytes.
const TEXT_BYTES_MAX: usize = 2_048;
/// Limited streams that are named.
const LIMITED_MAX: usize = 100;

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// What has been logged.
#[derive(Default)]
struct Announced {
    /// By reason: when, and how many records there were by then.
    records: BTreeMap<String, (Instant, u64)>,
    /// The source of the records that blocked the destination, and when that was logged.
    suspect: Option<(String, Instant)>,
}

impl Announced {
    /// Records since the last line about `reason`, if it is time for another.
    fn due(&mut self, reason: &str, total: u64, now: Instant) -> Option<u64> {
        let known = self.records.get(reason).copied();
        let since = total.saturating_sub(known.map_or(0, |(_, before)| before));
        let is_due = known.is_none_or(|(at, _)| now.saturating_duration_since(at) >= ANNOUNCE_EVERY);
        (since > 0 && is_due).then(|| {
            self.records.insert(reason.to_owned(), (now, total));
            since
        })
    }

    fn suspect(&mut self, now_is: Option<&Suspects>, now: Instant) -> bool {
        let Some(Suspects { from, .. }) = now_is else { return false };
        let is_known =
            |(known, at): &(String, Instant)| known == from && now.saturating_duration_since(*at) < ANNOUNCE_EVERY;
        let is_new = !self.suspect.as_ref().is_some_and(is_known);
        if is_new {
            self.suspect = Some((from.clone(), now));
        }
        is_new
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
}

/// The ledger of one destination for one signal and shard. The shards share the counters in `account`.
pub struct Ledger {
    pub id: DestinationId,
    pub signal: Signal,
    pub shard: usize,
    /// Cumulative records of the log when counting began, less what was waiting then.
    base: u64,
    /// What `process` had dropped then, by stage.
    processed: BTreeMap<String, u64>,
    account: Arc<telemetry::Destination>,
    health: Mutex<Health>,
    announced: Mutex<Announced>,
    set_aside: AtomicBool,
    /// Records below this number are dropped instead of sent.
    floor: AtomicU64,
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
            base,
            processed,
            account,
            health: Mutex::default(),
            announced: Mutex::default(),
            set_aside: AtomicBool::default(),
            floor: AtomicU64::default(),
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

    pub fn account(&self) -> &Arc<telemetry::Destination> {
        &self.account
    }

    /// One request has ended, whatever the outcome.
    pub fn requested(&self, request: Request) {
        self.account.request(request);
    }

    /// A try failed; the next one comes after `pause`.
    pub fn failed(&self, text: String, pause: Duration) {
        self.account.retried(self.signal);
        let now_ms = now_ns() / 1_000_000;
        let mut health = self.lock();
        health.state = DestinationState::Retrying;
        health.failing_since_ms.get_or_insert(now_ms);
        health.last_error = Some(LastError { at_ms: now_ms, text });
        health.next_try_ms = Some(now_ms + pause.as_millis() as u64);
    }

    pub fn succeeded(&self) {
        let mut health = self.lock();
        health.state = DestinationState::Ok;
        (health.next_try_ms, health.failing_since_ms) = (None, None);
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
        if health.state == DestinationState::Retrying {
            health.state = DestinationState::Idle;
        }
        (health.next_try_ms, health.failing_since_ms) = (None, None);
        (health.suspects, health.limited) = (None, Vec::new());
        self.set_aside.store(false, Ordering::Relaxed);
    }

    /// Records that the destination will never take, whatever becomes of them. To be called once for them. `reason`: the one under which
    /// they are in quarantine, or the rule under which they count as dropped because the destination itself dropped them.
    ///
    /// Logged immediately for a new reason, then by [`Ledger::announce`] at most once a minute.
    pub fn rejected(&self, reason: &str, records: u64, text: &str, from: &str) {
        {
            let mut health = self.lock();
            let known = health.rejections.entry(reason.to_owned()).or_default();
            known.records += records;
            let at_ms = now_ns() / 1_000_000;
            (known.at_ms, known.text, known.from) = (at_ms, cut(text), cut(from));
            health.last_error = Some(LastError { at_ms, text: cut(text) });
        }
        self.announce(Instant::now());
    }

    /// Logs what has happened since the last call: rejected records, records dropped because more than `at_most` waited, and the records that block
    /// the destination. Call it periodically, so that the last ones are logged too.
    pub fn announce(&self, now: Instant) {
        let health = self.health();
        let given_up = self.account.dropped(self.signal, AT_MOST);
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        let (destination, signal) = (&self.id, self.signal);
        for (reason, Rejection { records: total, text, from, .. }) in &health.rejections {
            if let Some(records) = announced.due(reason, *total, now) {
                tracing::warn!(%destination, %signal, reason, records, total, from, error = text, "destination rejected records");
            }
        }
        if self.shard == 0
            && let Some(records) = announced.due(AT_MOST, given_up, now)
        {
            tracing::warn!(%destination, %signal, records, total = given_up, "more waits than `at_most` allows, the oldest records are dropped");
        }
        let culprit = health.suspects.filter(|suspects| suspects.others_accepted);
        if announced.suspect(culprit.as_ref(), now)
            && let Some(Suspects { records, text, from, .. }) = culprit
        {
            tracing::warn!(
                %destination, %signal, records, from, error = text,
                "destination accepts others and fails on these records; `gateway wal set-aside {destination}` puts them into quarantine"
            );
        }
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

    /// More waits than the destination may hold (`at_most`): records below `seq` are dropped by its loop, under the rule [`AT_MOST`].
    pub fn drop_below(&self, seq: u64) {
        self.floor.fetch_max(seq, Ordering::Relaxed);
    }

    pub fn floor(&self) -> u64 {
        self.floor.load(Ordering::Relaxed)
    }

    pub fn health(&self) -> Health {
        self.lock().clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_reason_is_logged_immediately_and_then_once_a_minute_with_the_records_since() {
        let (mut announced, start) = (Announced::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(announced.due("refused", 3, at(0)), Some(3));
        assert_eq!(announced.due("refused", 9, at(1)), None);
        assert_eq!(announced.due("too_large", 1, at(1)), Some(1), "another reason");
        assert_eq!(announced.due("refused", 12, at(61)), Some(9));
        assert_eq!(announced.due("refused", 12, at(200)), None, "nothing new");
    }

    #[test]
    fn a_suspect_is_logged_once_a_minute_and_another_one_immediately() {
        let (mut announced, start) = (Announced::default(), Instant::now());
        let of = |from: &str| Suspects { from: from.to_owned(), ..Suspects::default() };
        assert!(announced.suspect(Some(&of("a")), start));
        assert!(!announced.suspect(Some(&of("a")), start + Duration::from_secs(59)));
        assert!(!announced.suspect(None, start));
        assert!(announced.suspect(Some(&of("b")), start + Duration::from_secs(1)));
        assert!(announced.suspect(Some(&of("b")), start + Duration::from_secs(61)));
    }
}
