//! The counters and health of one destination and signal.
//!
//! Invariant: accepted = sent + waiting + quarantined + dropped + damaged + unwanted in every snapshot, since the
//! cursor and the counts move under one lock (`telemetry::Destination`) that a snapshot takes too. Counts are not kept
//! across restarts: `accepted` begins with the records of the recovered backlog that were not counted yet.

mod announce;
mod credit;
mod given_up;
mod log_schedule;
mod reading;
mod step;

pub use reading::{Counted, Reading};
pub use step::{Counts, Coverage, CursorStep, Outcome};

use crate::SignalLog;
use announce::Announced;
use model::drop_rule::DropRule;
use model::signal::Signal;
use parking_lot::Mutex;
use reading::CurrentReader;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use telemetry::{
    BacklogTotals, DestinationState, LastError, LedgerSnapshot, RecordsAndBytes, Request, SteadyClock, unix_ms,
};
use telemetry::{FailingTenant, Refusal, Rejection, Suspects};
use wal::{DestinationId, Log};

/// The maximum stored length of a backend's error text or a sender's name.
const TEXT_BYTES_MAX: usize = 2_048;
/// The maximum number of rate-limited streams, and of failing tenants, that are listed.
const LIMITED_MAX: usize = 100;

fn truncated(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Why the oldest part of a backlog is passed without being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floor {
    AtMost,
    MaxAge,
    /// What the destination needs of the frames has been copied to the end of the WAL, so nothing is lost.
    Moved,
    /// Another backend has confirmed the records, or they have been copied to the end of the WAL.
    WalFull,
}

impl Floor {
    const ALL: [Floor; 4] = [Floor::AtMost, Floor::MaxAge, Floor::Moved, Floor::WalFull];

    /// Returns the outcome of the records below it.
    pub fn outcome(self) -> Outcome {
        match self {
            Floor::AtMost => Outcome::Dropped(DropRule::AtMost.name()),
            Floor::MaxAge => Outcome::Dropped(DropRule::MaxAge.name()),
            Floor::Moved => Outcome::Unwanted,
            Floor::WalFull => Outcome::Dropped(DropRule::WalFull.name()),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub state: DestinationState,
    pub last_error: Option<LastError>,
    /// The time of the next retry, in Unix milliseconds.
    pub next_try_ms: Option<u64>,
    /// The newest rejection of each reason since the start, with the number of rejected records.
    pub rejections: BTreeMap<String, Rejection>,
    /// Records that the destination fails on, but that are not yet proven to be the cause.
    pub suspects: Option<Suspects>,
    /// The streams (label sets) that the destination currently rate-limits.
    pub limited: Vec<String>,
    /// The tenants that the destination fails on while it accepts others.
    pub failing_tenants: Vec<FailingTenant>,
    /// The time of the first failure since the last success, in Unix milliseconds.
    pub failing_since_ms: Option<u64>,
    /// The time of the last accepted request, in Unix milliseconds.
    pub accepted_at_ms: Option<u64>,
    /// This is set while the destination refuses every request.
    pub refusal: Option<Refusal>,
    /// The destination has stopped because rejected records do not fit into the quarantine.
    pub is_quarantine_full: bool,
    /// Whether the last failure was one of the gateway's own disk.
    pub is_disk_unreadable: bool,
}

/// The ledger of one destination for one signal and shard. The shards share the counters in `account`.
pub struct Ledger {
    pub id: DestinationId,
    pub signal: Signal,
    pub shard: usize,
    log: Log,
    clock: SteadyClock,
    /// The WAL's cumulative record count when counting began, minus the backlog at that time.
    base: u64,
    /// The records that were counted under a second outcome after a reload, and so are accepted twice.
    recounted: AtomicU64,
    /// The records that each stage of `process` had dropped when counting began.
    processed: BTreeMap<String, u64>,
    account: Arc<telemetry::Destination>,
    health: Mutex<Health>,
    announced: Mutex<Announced>,
    /// Whether a request of [`Ledger::set_aside`] is pending.
    set_aside: AtomicBool,
    /// For each [`Floor`], records below this number are dropped instead of sent.
    floors: [AtomicU64; Floor::ALL.len()],
    /// The records below the floor of [`Floor::WalFull`].
    given_up: Mutex<given_up::GivenUp>,
    /// The time of [`Health::failing_since_ms`] on a clock that does not step.
    failing_since: Mutex<Option<Instant>>,
    /// Records beyond the cursor that are already counted.
    ahead: AtomicU64,
    /// The first frame with a record that has no outcome, or 0 if the reader has not reported one.
    unfinished_seq: AtomicU64,
    /// The checkpoints of the destination's encoders need no frame before this one.
    state_saved_upto: AtomicU64,
    save_requested: tokio::sync::Notify,
    hurried: tokio::sync::Notify,
    reader: Mutex<CurrentReader>,
    /// The last time at which the delivery loop did something, or the later one for which it has planned an attempt.
    active_until: Mutex<Instant>,
}

impl Ledger {
    /// Creates a ledger that starts with the current backlog of `id` in `log`, without the records that are `counted`.
    pub fn new(
        id: DestinationId,
        signal: Signal,
        log: &Log,
        account: Arc<telemetry::Destination>,
        processed: BTreeMap<String, u64>,
        counted: Counted,
        clock: &SteadyClock,
    ) -> Ledger {
        let stats = log.stats();
        let waiting = stats.destinations.iter().find(|d| d.id == id).map_or(0, |d| d.waiting.items);
        let passed = stats.items.saturating_sub(waiting);
        // `counted.records` includes those that the cursor has passed. The rest of them lie in the backlog.
        let ahead = counted.records.saturating_sub(passed).min(waiting);
        Ledger {
            id,
            signal,
            shard: wal::split_shard_name(log.name()).1,
            log: log.clone(),
            clock: clock.clone(),
            base: passed + ahead,
            recounted: AtomicU64::default(),
            processed,
            account,
            health: Mutex::default(),
            announced: Mutex::default(),
            set_aside: AtomicBool::default(),
            floors: Default::default(),
            given_up: Mutex::default(),
            failing_since: Mutex::default(),
            ahead: ahead.into(),
            unfinished_seq: AtomicU64::default(),
            state_saved_upto: u64::MAX.into(),
            save_requested: tokio::sync::Notify::new(),
            hurried: tokio::sync::Notify::new(),
            reader: Mutex::new(CurrentReader::after(counted.upto)),
            active_until: Mutex::new(telemetry::now()),
        }
    }

    /// Returns a consistent snapshot over all `shards` of this signal. `processed` has the records that each stage of
    /// `process` dropped; they also count as accepted for this destination.
    pub fn snapshot(&self, shards: &[SignalLog], processed: &BTreeMap<String, u64>) -> LedgerSnapshot {
        let mut snapshot = self.account.read(self.signal, || {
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
        snapshot.processed = processed.iter().map(since).collect();
        snapshot.accepted += snapshot.processed.values().sum::<u64>();
        snapshot
    }

    fn add_backlog(&self, log: &Log, totals: &mut BacklogTotals) {
        let stats = log.stats();
        let Some(d) = stats.destinations.into_iter().find(|d| d.id == self.id) else { return };
        let waiting = d.waiting.items.saturating_sub(self.ahead.load(Ordering::Relaxed));
        // The cursor also stays behind confirmed records, for an open window of `repeats` or an unfinished line.
        let oldest_seq = self.unfinished_seq.load(Ordering::Relaxed).max(d.cursor.seq);
        let oldest_at = if waiting > 0 { log.time_at(oldest_seq) } else { None };
        let age = oldest_at.map(|at| self.clock.age_of(at)).unwrap_or_default();

        totals.accepted += stats.items.saturating_sub(self.base) + self.recounted.load(Ordering::Relaxed);
        totals.waiting.records += waiting;
        totals.waiting.bytes += d.waiting.bytes;
        totals.waiting.oldest_age_s = totals.waiting.oldest_age_s.max(age.as_secs_f64());
    }

    /// Returns the backlog of this shard.
    pub(crate) fn backlog(&self) -> RecordsAndBytes {
        let waiting = self.log.waiting(&self.id);
        let records = waiting.items.saturating_sub(self.ahead.load(Ordering::Relaxed));
        RecordsAndBytes { records, bytes: waiting.bytes }
    }

    pub fn account(&self) -> &Arc<telemetry::Destination> {
        &self.account
    }

    /// Notes that the delivery loop makes an attempt now, or after a pause that it has chosen.
    pub fn acts_in(&self, pause: Duration) {
        let mut active_until = self.active_until.lock();
        *active_until = (*active_until).max(telemetry::now() + pause);
    }

    pub(crate) fn active_until(&self) -> Instant {
        *self.active_until.lock()
    }

    /// Records a completed request, whatever its outcome.
    pub fn requested(&self, request: Request) {
        self.acts_in(Duration::ZERO);
        self.account.request(request);
    }

    /// Records a failed attempt that will be retried after `pause`.
    pub fn failed(&self, text: String, pause: Duration) {
        self.record_failure(DestinationState::Retrying, text, pause);
    }

    /// Like [`Ledger::failed`], but the cause is this gateway's own disk.
    pub fn failed_to_read(&self, what: &str, error: impl std::fmt::Display, pause: Duration) {
        self.failed(format!("the gateway cannot read {what}: {error}"), pause);
        self.health.lock().is_disk_unreadable = true;
    }

    /// Like [`Ledger::failed`], but the destination responds and refuses everything, which usually needs an operator.
    /// If there was an HTTP response, `text` has the form `HTTP 400 from URL: the backend's text`.
    pub fn refused(&self, text: String, pause: Duration) {
        self.record_failure(DestinationState::Refused, text, pause);
    }

    fn record_failure(&self, state: DestinationState, mut text: String, pause: Duration) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        self.account.retried(self.signal);
        self.acts_in(pause);
        let is_refusal = state == DestinationState::Refused;
        self.announce_failure(&text, is_refusal);

        let now_ms = unix_ms();
        let mut health = self.health.lock();
        if health.failing_since_ms.is_none() {
            *self.failing_since.lock() = Some(telemetry::now());
        }
        health.state = state;
        health.is_disk_unreadable = false;
        health.failing_since_ms.get_or_insert(now_ms);
        let since_ms = health.refusal.as_ref().map_or(now_ms, |refusal| refusal.since_ms);
        health.refusal = is_refusal.then(|| Refusal::new(self.signal, since_ms, text.clone()));
        health.last_error = Some(LastError { at_ms: now_ms, text });
        health.next_try_ms = Some(now_ms + pause.as_millis() as u64);
    }

    pub fn succeeded(&self) {
        {
            let mut health = self.health.lock();
            health.state = DestinationState::Ok;
            health.next_try_ms = None;
            health.failing_since_ms = None;
            health.refusal = None;
            health.accepted_at_ms = Some(unix_ms());
        }
        self.announce_success();
    }

    /// Sets whether the destination has stopped because rejected records do not fit into the quarantine. While it has,
    /// its state is [`DestinationState::Stopped`], whatever the requests that were in flight report.
    pub fn quarantine_full(&self, is_full: bool) {
        self.health.lock().is_quarantine_full = is_full;
    }

    /// Marks the destination as idle. A failure stays reported while its records are in the backlog.
    pub fn idle(&self) {
        let mut health = self.health.lock();
        if health.state == DestinationState::Ok {
            health.state = DestinationState::Idle;
        }
    }

    /// Clears any failure. Call it when the backlog is empty.
    pub fn settled(&self) {
        let mut health = self.health.lock();
        if matches!(health.state, DestinationState::Retrying | DestinationState::Refused) {
            health.state = DestinationState::Idle;
        }
        health.next_try_ms = None;
        health.failing_since_ms = None;
        health.refusal = None;
        health.is_quarantine_full = false;
        health.suspects = None;
        health.limited = Vec::new();
        health.failing_tenants = Vec::new();
        self.set_aside.store(false, Ordering::Relaxed);
    }

    /// Reports records that the destination has rejected. Call it only once per record. `reason` is their quarantine
    /// reason, and `from` names their source.
    ///
    /// A new reason is logged immediately, and then by [`Ledger::announce`] at most once per minute.
    pub fn rejected(&self, reason: &str, records: u64, text: &str, from: &str) {
        {
            let mut health = self.health.lock();
            let known = health.rejections.entry(reason.to_owned()).or_default();
            known.records += records;
            let at_ms = unix_ms();
            known.at_ms = at_ms;
            known.text = truncated(text);
            known.from = truncated(from);
            health.last_error = Some(LastError { at_ms, text: truncated(text) });
        }
        self.announce_rejections(&self.health(), telemetry::now());
    }

    /// Forgets what the status quotes of rejected records. Their numbers and reasons stay.
    pub(crate) fn forget_rejected_texts(&self) {
        let health = &mut *self.health.lock();
        for known in health.rejections.values_mut() {
            health.last_error.take_if(|error| error.text == known.text);
            known.text.clear();
            known.from.clear();
        }
    }

    /// Sets the records that the destination currently fails on.
    pub fn suspects(&self, suspects: Option<Suspects>) {
        if suspects.is_none() {
            // The operator's request applied to these records, not to the next ones.
            self.set_aside.store(false, Ordering::Relaxed);
        }
        self.health.lock().suspects = suspects;
    }

    /// Sets the streams that the destination currently rate-limits.
    pub fn limited(&self, mut streams: Vec<String>) {
        streams.truncate(LIMITED_MAX);
        self.health.lock().limited = streams;
    }

    /// Sets the tenants that the destination currently fails on, and logs those that begin or cease to.
    pub fn failing_tenants(&self, mut tenants: Vec<FailingTenant>) {
        tenants.sort_by_key(|tenant| tenant.since_ms);
        tenants.truncate(LIMITED_MAX);
        for tenant in &mut tenants {
            tenant.text = truncated(&tenant.text);
        }

        let before = std::mem::replace(&mut self.health.lock().failing_tenants, tenants.clone());
        let is_in = |list: &[FailingTenant], tenant: &FailingTenant| list.iter().any(|other| other.name == tenant.name);
        let destination = &self.id;
        let signal = self.signal;
        for FailingTenant { name: tenant, text: error, .. } in tenants.iter().filter(|tenant| !is_in(&before, tenant)) {
            tracing::warn!(%destination, %signal, tenant, error, "a tenant is failing; its records wait in the WAL");
        }
        for FailingTenant { name: tenant, .. } in before.iter().filter(|tenant| !is_in(&tenants, tenant)) {
            tracing::info!(%destination, %signal, tenant, "a tenant is no longer failing");
        }
    }

    /// Notes that the encoders have saved the state that the frames before `seq` have given them.
    pub fn note_state_saved(&self, seq: u64) {
        self.state_saved_upto.store(seq, Ordering::Relaxed);
    }

    /// Returns whether the frames before `seq` can be deleted without a loss of state. If not, it asks for a save.
    pub(crate) fn has_saved_state(&self, seq: u64) -> bool {
        let is_saved = self.state_saved_upto.load(Ordering::Relaxed) >= seq;
        if !is_saved {
            self.save_requested.notify_one();
        }
        is_saved
    }

    /// Resolves when a purge waits for the encoders' state.
    pub async fn save_requested(&self) {
        self.save_requested.notified().await;
    }

    /// Asks a destination that lets records wait on purpose to send them now.
    pub fn hurry(&self) {
        self.hurried.notify_one();
    }

    pub async fn hurried(&self) {
        self.hurried.notified().await;
    }

    /// Asks the delivery loop to quarantine the records that the destination currently fails on.
    pub fn set_aside(&self) {
        self.set_aside.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Ledger::set_aside`] has been called, and clears that request.
    pub fn accepts_set_aside(&self) -> bool {
        self.set_aside.swap(false, Ordering::Relaxed)
    }

    /// Makes the delivery loop drop the records below `seq` under `rule`. A floor never decreases.
    pub fn drop_below(&self, seq: u64, rule: Floor) {
        self.floors[rule as usize].fetch_max(seq, Ordering::Relaxed);
    }

    /// Raises the floor of [`Floor::WalFull`]. Of the records that it passes, `copied` do not count as dropped.
    pub(crate) fn give_up_below(&self, seq: u64, lost: u64, copied: u64) {
        self.given_up.lock().add(seq, lost, copied);
        self.drop_below(seq, Floor::WalFull);
    }

    /// Returns for how long all requests have failed. It is zero if only some fail, and `None` if none does.
    pub(crate) fn failing_for(&self) -> Option<Duration> {
        if self.health.lock().failing_since_ms.is_some() {
            return self.failing_since.lock().map(|since| telemetry::now().saturating_duration_since(since));
        }
        self.fails_partly().then_some(Duration::ZERO)
    }

    /// Whether some records wait although the backend is up.
    pub(crate) fn fails_partly(&self) -> bool {
        let Health { suspects, limited, failing_tenants, is_quarantine_full, .. } = &*self.health.lock();
        let has_suspects = suspects.as_ref().is_some_and(|suspects| suspects.others_accepted);
        has_suspects || !limited.is_empty() || !failing_tenants.is_empty() || *is_quarantine_full
    }

    /// Returns the sequence number below which some rule drops records.
    pub fn floor(&self) -> u64 {
        self.floors.iter().map(|floor| floor.load(Ordering::Relaxed)).max().unwrap_or_default()
    }

    /// Returns a floor that lies above the record `seq`, if any. `at_most` takes precedence over `max_age`.
    pub fn floor_above(&self, seq: u64) -> Option<Floor> {
        let applies = |rule: &Floor| seq < self.floors[*rule as usize].load(Ordering::Relaxed);
        Floor::ALL.into_iter().find(applies)
    }

    pub fn health(&self) -> Health {
        let health = self.health.lock().clone();
        if health.is_quarantine_full {
            return Health { state: DestinationState::Stopped, next_try_ms: None, ..health };
        }
        health
    }
}
