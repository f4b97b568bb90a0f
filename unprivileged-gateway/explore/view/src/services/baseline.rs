//! Learns what is usual for a track, and finds the times in which it has had more failures or has been slower.
//!
//! Periods are added in order. One with more bad records than [`chance`] allows begins a run, which goes on until the
//! later periods give as much evidence against it. A run with enough evidence is a mark. It becomes part of the usual
//! counts only if a burst explains it, so an incident never hides itself or the next one.
//!
//! [`chance`]: super::chance

use super::chance::{EVIDENCE_MIN, Excess};
use super::periods::{Clock, MINUTE_MS};
use crate::counts::Counts;
use api::Symptom;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The first normal periods are the usual ones, until this many further ones replace them.
const USUAL_PERIODS: u64 = 20;
const NEXT_PERIODS: u64 = 40;
/// A change that has lasted for this many periods, which is a day, becomes usual.
const RUN_PERIODS_MAX: u64 = 24 * 60;
/// The durations of this many periods are usual in any case. Fewer do not show how much they vary.
const FIRST_PERIODS: u64 = 3;
/// A program may log nothing but errors, whose share cannot grow. With these further lines, their number counts.
const ADDED_LINES: u64 = 10;

/// A time with a symptom.
#[derive(Clone, Copy, Default)]
pub(super) struct Mark {
    pub(super) symptom: Symptom,
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The evidence that no burst explains it.
    pub(super) evidence: f64,
    pub(super) slow_above_ms: Option<f64>,
    /// The share of the records that are bad, and the mean duration of all, at other times.
    pub(super) usual_share: f64,
    pub(super) usual_mean_ms: f64,
    /// The number of its records in the time of the figures, that of the bad ones, and the mean duration of all.
    pub(super) records: u64,
    pub(super) bad: u64,
    pub(super) mean_ms: f64,
}

impl Mark {
    /// Returns the end, unless the symptom may go on.
    pub(super) fn ended_ms(&self, clock: Clock) -> Option<u64> {
        (self.until_ms + MINUTE_MS <= clock.now_ms).then_some(self.until_ms)
    }

    pub(super) fn share(&self) -> f64 {
        self.bad as f64 / self.records.max(1) as f64
    }

    /// Returns the failures, or the milliseconds, beyond the usual.
    pub(super) fn extra(&self) -> f64 {
        let of_each = match self.symptom {
            Symptom::Errors => self.share() - self.usual_share,
            Symptom::Delay => self.mean_ms - self.usual_mean_ms,
        };
        of_each.max(0.0) * self.records as f64
    }
}

/// Periods that have had more bad records than usual.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Run {
    time: Range<u64>,
    periods: u64,
    counts: Counts,
    /// The sum of what its periods give beyond a burst.
    evidence: f64,
    /// The periods after it, their evidence of a recovery, and their end. They join it if it goes on, because chance
    /// would prove a run that keeps only its bad periods.
    later: Counts,
    recovery: f64,
    seen_until_ms: u64,
}

impl Run {
    /// Returns the run that continues an earlier one to the end of a period. `counts` are those of all of it.
    fn up_to(period: Range<u64>, counts: Counts, of_period: &Excess, earlier: &Run) -> Run {
        Run {
            time: earlier.time.start..period.end,
            periods: earlier.periods + 1,
            counts,
            evidence: earlier.evidence + of_period.evidence_beyond_burst(period.end.saturating_sub(period.start)),
            seen_until_ms: period.end,
            ..Run::default()
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub(super) usual: Counts,
    /// The later normal periods. They replace the usual ones only as a whole, so a slow ramp does not become usual.
    next: Counts,
    /// The number of the periods in both, and the start of the first that was ever added.
    periods: u64,
    first_ms: Option<u64>,
    run: Option<Run>,
}

impl Baseline {
    /// Adds a period, and returns the mark that has ended before it. With `may_learn`, it can become usual.
    pub(super) fn add(&mut self, symptom: Symptom, counts: &Counts, time: Range<u64>, may_learn: bool) -> Option<Mark> {
        let mut counts = if symptom == Symptom::Errors { counts.without_histogram() } else { counts.clone() };
        if !counts.has_durations() {
            counts.records = counts.records.saturating_add(ADDED_LINES);
        }
        if self.run.as_ref().is_some_and(|run| run.periods >= RUN_PERIODS_MAX) {
            *self = Baseline::default();
        }
        self.first_ms.get_or_insert(time.start);
        if symptom == Symptom::Delay && self.periods < FIRST_PERIODS {
            // A service is often slow just after its start.
            if may_learn && self.periods == 1 && Excess::of(symptom, &self.usual, &counts).evidence >= EVIDENCE_MIN {
                self.usual = Counts::default();
            }
            self.learn(&counts, may_learn);
            return None;
        }

        let excess = Excess::of(symptom, &counts, &self.usual);
        let mut ended = None;
        if let Some(mut run) = self.run.take() {
            let before = Excess::of(symptom, &run.counts, &self.usual);
            let recovery = before.evidence_of_recovery(&counts);
            let all = run.counts.clone().merge(&run.later).merge(&counts);
            // A few bad records before an incident are not its start.
            let is_outweighed =
                before.evidence < EVIDENCE_MIN && excess.evidence >= Excess::of(symptom, &all, &self.usual).evidence;
            if !is_outweighed && (recovery < 0.0 || excess.evidence >= EVIDENCE_MIN) {
                self.run = Some(Run::up_to(time, all, &excess, &run));
                return None;
            }
            run.recovery += recovery;
            if !is_outweighed && run.recovery < before.evidence.min(EVIDENCE_MIN) {
                self.run = Some(Run { later: run.later.clone().merge(&counts), seen_until_ms: time.end, ..run });
                return None;
            }

            ended = self.mark(symptom, &run, run.time.end);
            let was_chance = run.evidence.min(before.evidence) < EVIDENCE_MIN;
            self.learn(&if was_chance { run.later.merge(&run.counts) } else { run.later }, may_learn);
        }

        if excess.evidence > 0.0 {
            let since_ms = counts.first_failure_ms.filter(|_| symptom == Symptom::Errors).unwrap_or(time.start);
            self.run = Some(Run::up_to(time, counts, &excess, &Run { time: since_ms..since_ms, ..Run::default() }));
        } else {
            self.learn(&counts, may_learn);
        }
        ended
    }

    fn learn(&mut self, counts: &Counts, may_learn: bool) {
        if !may_learn || counts.records == 0 {
            return;
        }
        let sum = if self.periods < USUAL_PERIODS { &mut self.usual } else { &mut self.next };
        *sum = std::mem::take(sum).merge(counts);
        self.periods = self.periods.saturating_add(1);
        if self.periods >= USUAL_PERIODS + NEXT_PERIODS {
            (self.usual, self.periods) = (std::mem::take(&mut self.next), USUAL_PERIODS);
        }
    }

    /// Returns the share of the usual records that are above a duration, or else have failed.
    pub(super) fn usual_share(&self, slow_above_ms: Option<f64>) -> f64 {
        self.usual.bad(slow_above_ms) as f64 / self.usual.records.max(1) as f64
    }

    /// Returns the mark that has not ended.
    pub(super) fn open_mark(&self, symptom: Symptom) -> Option<Mark> {
        let run = self.run.as_ref()?;
        self.mark(symptom, run, run.seen_until_ms)
    }

    fn mark(&self, symptom: Symptom, run: &Run, until_ms: u64) -> Option<Mark> {
        let Excess { evidence, slow_above_ms, .. } = Excess::of(symptom, &run.counts, &self.usual);
        (evidence >= EVIDENCE_MIN).then(|| Mark {
            symptom,
            since_ms: run.time.start,
            until_ms,
            evidence: run.evidence.min(evidence),
            slow_above_ms,
            usual_share: self.usual_share(slow_above_ms),
            usual_mean_ms: self.usual.mean_ms(),
            ..Mark::default()
        })
    }

    /// Adds another node's baseline. A node that has started during an incident holds it to be usual, and is ignored.
    pub(super) fn merge(&mut self, other: Baseline) {
        if other.has_started_in_run_of(self) {
            return;
        }
        if self.has_started_in_run_of(&other) {
            *self = other;
            return;
        }

        self.usual = std::mem::take(&mut self.usual).merge(&other.usual);
        self.next = std::mem::take(&mut self.next).merge(&other.next);
        self.periods = self.periods.max(other.periods);
        self.first_ms = self.first_ms.into_iter().chain(other.first_ms).min();
        self.run = match (self.run.take(), other.run) {
            (Some(own), Some(theirs)) => Some(Run {
                time: own.time.start.min(theirs.time.start)..own.time.end.max(theirs.time.end),
                periods: own.periods.max(theirs.periods),
                counts: own.counts.merge(&theirs.counts),
                evidence: own.evidence.max(theirs.evidence),
                later: own.later.merge(&theirs.later),
                recovery: own.recovery.min(theirs.recovery),
                seen_until_ms: own.seen_until_ms.max(theirs.seen_until_ms),
            }),
            (own, theirs) => own.or(theirs),
        };
    }

    fn has_started_in_run_of(&self, other: &Baseline) -> bool {
        let run = other.run.as_ref().filter(|run| run.evidence >= EVIDENCE_MIN);
        run.is_some_and(|run| other.first_ms < self.first_ms && Some(run.time.start) <= self.first_ms)
    }
}
