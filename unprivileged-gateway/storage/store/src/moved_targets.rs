//! Keeps the samples of a target in order when it moves from one member of a cluster to another (ADR 57).
//!
//! When the members change, each puts a *barrier* at the end of its metrics WAL. A destination reads beyond it only
//! when it has delivered the earlier frames, and no reachable member has an older frame for a destination of that name.
//! A member waits only for frames that are older than its own, so no two wait for each other.
//!
//! Invariant: nothing waits for longer than [`WAIT_MAX`], or while the WAL is filling.
//!
//! Limitation: the older samples of a member that is away, or that hands its backlog over, still arrive late.

use crate::saved_state::read_at_start;
use crate::{Role, SignalLog};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::now_ns;
use wal::{DestinationId, Disk, Durability, Log, ReadError};

const FILE: &str = "moved-targets.json";
/// Prometheus rejects older samples in any order.
const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// How long a member waits for one that fails, if its own last request was accepted, and if it has sent none yet.
const PATIENCE: Duration = Duration::from_secs(90);
const FIRST_PATIENCE: Duration = Duration::from_secs(600);
const BARRIERS_MAX: usize = 64;
/// A cursor is saved within this time and `node.max_delay`.
const SAVED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Barrier {
    seq: u64,
    at_ns: u64,
    /// The IDs of the destinations that may not pass it yet.
    closed_to: BTreeSet<String>,
}

/// The content of [`FILE`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    barriers: Vec<Barrier>,
    /// It stays set in a crash.
    is_running: bool,
}

#[derive(Default)]
struct State {
    current: Saved,
    written: Saved,
    /// The time at which each destination was first found at its next barrier.
    reached_at: BTreeMap<String, Instant>,
    /// For each destination that had no backlog at a crash, the end of the frames that it may have sent.
    maybe_sent_upto: BTreeMap<DestinationId, u64>,
}

impl State {
    fn next_barrier(&self, destination: &str) -> Option<&Barrier> {
        self.current.barriers.iter().find(|barrier| barrier.closed_to.contains(destination))
    }
}

/// Asks another member whether it has frames for a destination that are older than a barrier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OlderSamples {
    destination: String,
    before_ns: u64,
    /// Whether frames that the other member fails to deliver no longer count.
    ignores_failing: bool,
}

/// The barriers of one gateway. One that is no member of a cluster has none.
#[derive(Default)]
pub struct MovedTargets {
    disk: Option<Arc<dyn Disk>>,
    state: Mutex<State>,
}

/// Returns the time at which the first frame from `seq` on was received, if there is one.
fn time_of_frame(log: &Log, seq: u64) -> Result<Option<u64>, ReadError> {
    Ok(log.search_reader(seq).read(1)?.frames.first().map(|frame| frame.appended_at))
}

impl MovedTargets {
    pub(crate) fn of_member(disk: Arc<dyn Disk>) -> MovedTargets {
        let file = read_at_start(FILE, || disk.read_file(FILE)).unwrap_or_default();
        let written: Saved = serde_json::from_slice(&file).unwrap_or_default();
        let state = State { current: Saved { is_running: true, ..written.clone() }, written, ..State::default() };
        MovedTargets { disk: Some(disk), state: state.into() }
    }

    /// Finds the frames that the last process may have sent without saving its cursor. Call it before any append.
    pub(crate) fn note_start(&self, log: &Log, max_delay: Duration) {
        let state = &mut *self.state.lock();
        let end = log.end().0;
        state.current.barriers.retain(|barrier| barrier.seq <= end);
        if !state.written.is_running {
            return;
        }

        // After a failed read, the rejected samples are quarantined like any others.
        let Ok(Some(last_ns)) = time_of_frame(log, end.saturating_sub(1)) else { return };
        let unsaved_from = last_ns.saturating_sub((SAVED_WITHIN + max_delay).as_nanos() as u64);
        for destination in log.stats().destinations {
            if matches!(time_of_frame(log, destination.cursor.seq), Ok(Some(at)) if at >= unsaved_from) {
                state.maybe_sent_upto.insert(destination.id, end);
            }
        }
    }

    /// Whether the last process may have sent the frames before `end` just before it crashed.
    pub fn may_be_repeats(&self, destination: &DestinationId, end: u64) -> bool {
        self.state.lock().maybe_sent_upto.get(destination).is_some_and(|upto| end <= *upto)
    }

    /// Puts a barrier at the end of the metrics WAL. Call it before the scrapes of new targets can begin.
    pub fn add_barrier(&self, metrics: &SignalLog) {
        let ledgers = metrics.ledgers();
        let backends = ledgers.keys().filter(|id| Role::of(id) == Role::Destination && metrics.is_configured(id));
        let closed_to = backends.map(DestinationId::to_string).collect();
        let barriers = &mut self.state.lock().current.barriers;
        if barriers.len() < BARRIERS_MAX {
            barriers.push(Barrier { seq: metrics.log.end().0, at_ns: now_ns(), closed_to });
        }
    }

    pub fn has_barriers(&self) -> bool {
        !self.state.lock().current.barriers.is_empty()
    }

    /// Returns the first frame that a destination must not read yet, if any.
    pub(crate) fn first_held(&self, destination: &DestinationId) -> Option<u64> {
        self.state.lock().next_barrier(destination.as_str()).map(|barrier| barrier.seq)
    }

    /// Returns what to ask the other members for each destination that has reached a barrier.
    pub fn questions(&self, metrics: &SignalLog) -> Vec<OlderSamples> {
        let state = &mut *self.state.lock();
        let mut questions = Vec::new();
        for (id, ledger) in metrics.ledgers().iter() {
            let Some(&Barrier { seq, at_ns, .. }) = state.next_barrier(id.as_str()) else { continue };
            // A tenant that fails holds the cursor, and must not delay the others.
            if metrics.log.cursor(id).is_some_and(|cursor| cursor.seq < seq) && !ledger.fails_partly() {
                continue;
            }

            let reached_at = *state.reached_at.entry(id.to_string()).or_insert_with(telemetry::now);
            let patience = if ledger.health().accepted_at_ms.is_some() { PATIENCE } else { FIRST_PATIENCE };
            let ignores_failing = telemetry::now() >= reached_at + patience;
            questions.push(OlderSamples { destination: id.to_string(), before_ns: at_ns, ignores_failing });
        }
        questions
    }

    /// Lets a destination pass a barrier, because no member has the samples that `question` asks for.
    pub fn open(&self, question: &OlderSamples) {
        let state = &mut *self.state.lock();
        state.reached_at.remove(&question.destination);
        for barrier in state.current.barriers.iter_mut().filter(|barrier| barrier.at_ns == question.before_ns) {
            barrier.closed_to.remove(&question.destination);
        }
        state.current.barriers.retain(|barrier| !barrier.closed_to.is_empty());
    }

    /// Answers the question of another member. It reads from the disk.
    pub fn has_older(&self, metrics: &SignalLog, question: &OlderSamples) -> Result<bool, ReadError> {
        let ledgers = metrics.ledgers();
        let is_asked_for = |id: &DestinationId| id.as_str() == question.destination && metrics.is_configured(id);
        let Some(ledger) = ledgers.values().find(|ledger| is_asked_for(&ledger.id)) else { return Ok(false) };
        let Some(cursor) = metrics.log.cursor(&ledger.id) else { return Ok(false) };
        if ledger.fails_partly() || (question.ignores_failing && ledger.failing_for().is_some()) {
            return Ok(false);
        }

        // A scrape has the time of its tick, which may be slightly before the barrier that it follows.
        let own = self.state.lock().next_barrier(&question.destination).map(|barrier| (barrier.seq, barrier.at_ns));
        if let Some((_, at_ns)) = own.filter(|(seq, _)| cursor.seq >= *seq) {
            return Ok(at_ns < question.before_ns);
        }
        Ok(time_of_frame(&metrics.log, cursor.seq)?.is_some_and(|at| at < question.before_ns))
    }

    /// Removes the barriers that may no longer delay anything, and saves the others. It blocks on the disk.
    pub(crate) fn check(&self, metrics: &SignalLog, is_filling: bool, clock: &telemetry::SteadyClock) {
        let ledgers = metrics.ledgers();
        let is_configured = |name: &String| ledgers.keys().any(|id| id.as_str() == name && metrics.is_configured(id));
        let mut state = self.state.lock();
        state.current.barriers.retain_mut(|barrier| {
            barrier.closed_to.retain(is_configured);
            !is_filling && !barrier.closed_to.is_empty() && clock.age_of(barrier.at_ns) < WAIT_MAX
        });
        if state.current.barriers.is_empty() {
            state.reached_at.clear();
        }
        drop(state);
        self.save();
    }

    pub(crate) fn close(&self) {
        self.state.lock().current.is_running = false;
        self.save();
    }

    fn save(&self) {
        let Some(disk) = &self.disk else { return };
        let state = self.state.lock();
        if state.current == state.written {
            return;
        }
        let saved = state.current.clone();
        drop(state);

        // Without the file, late samples are quarantined at worst, so it is not synced.
        let bytes = serde_json::to_vec(&saved).expect("a barrier has only text keys");
        match disk.replace_file(FILE, &bytes, Durability::Cached) {
            Ok(()) => self.state.lock().written = saved,
            Err(error) => tracing::debug!(%error, "cannot write {FILE}, will retry"),
        }
    }
}
