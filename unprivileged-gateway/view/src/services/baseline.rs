//! Decides whether records are slower or fail more often than usual.
//!
//! Minutes are added in order. Only normal ones become part of the baseline, so an incident never hides itself or the
//! next one, however long it lasts. Limitation: a lasting change stays marked until the gateway restarts.

use super::RECORDS_MIN;
use super::counts::{Counts, is_negligible};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The number of normal periods that make the baseline. A period is a minute, or several with few requests.
const PERIODS: usize = 10;
/// A value above this multiple of the usual one begins an incident.
pub(super) const BEGINS_ABOVE: f64 = 2.0;
/// A lower multiple ends it, so that the mark does not flicker.
const ENDS_BELOW: f64 = 1.5;
/// A smaller increase of the p95 is no slowdown, because short durations double with any load on the machine.
const INCREASE_MS_MIN: f64 = 5.0;
/// Fewer slow requests are no slowdown, because the p95 of a few requests is their maximum.
const SLOW_REQUESTS_MIN: u64 = 3;
/// Fewer failures after a normal minute are part of the baseline, since a service may always have a few.
pub(super) const FAILURES_MIN: u64 = 5;
/// A higher share of failed requests is never usual, even if they have failed from the start.
const USUAL_SHARE_MAX: f64 = 0.2;
/// Failures must exceed the expected number by this many standard deviations.
const DEVIATIONS_MIN: f64 = 3.0;
/// If most records usually fail, their share cannot double. This multiple of the highest usual number counts instead.
const BURST_ABOVE: u64 = 10;
/// Fewer minutes say little about the usual failures, since the first may be only seconds long.
const PROVEN_MINUTES: usize = 3;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct LatencyBaseline {
    p95s_ms: VecDeque<f64>,
    means_ms: VecDeque<f64>,
    /// The first minute and the counts of a period that has too few requests so far.
    period: Option<(u64, Counts)>,
    /// The first minute of the current slowdown.
    pub(super) slower_since: Option<u64>,
}

impl LatencyBaseline {
    /// `is_incident` keeps the minute out of the usual mean even if its p95 is normal, since a few very slow records
    /// change only the mean.
    pub(super) fn add(&mut self, minute: u64, counts: &Counts, is_incident: bool) {
        let (first, period) = self.period.take().unwrap_or((minute, Counts::default()));
        let period = period.merge(counts);
        match self.is_slow(&period) {
            None => self.period = Some((first, period)),
            Some(true) => self.slower_since = self.slower_since.or(Some(first)),
            Some(false) => {
                self.slower_since = None;
                if let Some(ms) = period.p95_ms() {
                    push(&mut self.p95s_ms, ms);
                }
                if !is_incident || self.means_ms.is_empty() {
                    push(&mut self.means_ms, period.mean_ms());
                }
            }
        }
    }

    /// Adds another node's baseline, given the recent records of both.
    ///
    /// The p95 of all records is at most the higher of the two, so that one is usual. A node that has noticed a
    /// slowdown takes precedence, because one that has started during it holds it to be usual.
    pub(super) fn merge(&mut self, records: u64, mut other: LatencyBaseline, other_records: u64) {
        other.p95s_ms.truncate(PERIODS);
        other.means_ms.truncate(PERIODS);
        let rank = |it: &LatencyBaseline, records, others| {
            (!it.p95s_ms.is_empty(), !is_negligible(records, others), it.slower_since.is_some())
        };
        match rank(self, records, other_records).cmp(&rank(&other, other_records, records)) {
            Ordering::Greater => {}
            Ordering::Less => *self = other,
            Ordering::Equal => {
                if let Some((own, theirs)) = self.usual_mean_ms().zip(other.usual_mean_ms()) {
                    let share = other_records as f64 / (records as f64 + other_records as f64).max(1.0);
                    self.means_ms = [own + share * (theirs - own)].into();
                }
                self.slower_since = self.slower_since.min(other.slower_since);
                if other.usual_p95_ms() > self.usual_p95_ms() {
                    self.p95s_ms = other.p95s_ms;
                }
            }
        }
    }

    pub(super) fn usual_p95_ms(&self) -> Option<f64> {
        median(&self.p95s_ms)
    }

    pub(super) fn usual_mean_ms(&self) -> Option<f64> {
        median(&self.means_ms)
    }

    /// Returns `None` if there are too few requests to tell.
    pub(super) fn is_slow(&self, counts: &Counts) -> Option<bool> {
        let is_slower = self.slower_since.is_some();
        let p95_ms = counts.p95_ms().filter(|_| counts.records >= RECORDS_MIN)?;
        Some(self.usual_p95_ms().is_some_and(|usual| {
            let limit = (usual * if is_slower { ENDS_BELOW } else { BEGINS_ABOVE }).max(usual + INCREASE_MS_MIN);
            p95_ms > limit && (is_slower || counts.longer_than(limit) >= SLOW_REQUESTS_MIN)
        }))
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct FailureBaseline {
    /// The failures and the records of each normal minute.
    minutes: VecDeque<(u64, u64)>,
    /// The time of the first failure since the last minute with a usual number of them.
    pub(super) more_since_ms: Option<u64>,
}

impl FailureBaseline {
    /// Unlike requests, any share of log lines may usually be errors, because a program may log nothing else.
    pub(super) fn add(&mut self, counts: &Counts, are_requests: bool) {
        let (failures, records) = self.usual();
        // A short baseline may have too few failures by chance, so it is taken at the upper end of what it allows.
        let plausible = (failures as f64 + (failures as f64).sqrt() + 1.0) / (records + 1) as f64;
        let is_learning = self.minutes.len() < PROVEN_MINUTES && counts.failed_share() <= BEGINS_ABOVE * plausible;
        let is_possible = !are_requests || counts.failed_share() <= USUAL_SHARE_MAX;
        let is_more = self.fails_more(counts) && !(is_learning && is_possible);
        let is_isolated = self.more_since_ms.is_none() && counts.failures < FAILURES_MIN;
        if is_possible && (!is_more || is_isolated) {
            push(&mut self.minutes, (counts.failures, counts.records));
        }
        self.more_since_ms = self.more_since_ms.or(counts.first_failure_ms).filter(|_| is_more);
    }

    /// Adds another node's baseline, from the latest minute backwards.
    pub(super) fn merge(&mut self, other: &FailureBaseline) {
        for (ago, (failures, records)) in other.minutes.iter().rev().take(PERIODS).enumerate() {
            if ago == self.minutes.len() {
                self.minutes.push_front((0, 0));
            }
            let at = self.minutes.len() - 1 - ago;
            let sum = &mut self.minutes[at];
            *sum = (sum.0.saturating_add(*failures), sum.1.saturating_add(*records));
        }
        self.more_since_ms = self.more_since_ms.into_iter().chain(other.more_since_ms).min();
    }

    pub(super) fn fails_more(&self, counts: &Counts) -> bool {
        let share = self.usual_share();
        if share * BEGINS_ABOVE >= 1.0 {
            let highest = self.minutes.iter().map(|(failures, _)| *failures).max().unwrap_or(0);
            return self.minutes.len() >= PROVEN_MINUTES && counts.failures > BURST_ABOVE * highest;
        }
        let expected = share * counts.records as f64;
        let limit = match self.more_since_ms {
            Some(_) => ENDS_BELOW * expected,
            None => (BEGINS_ABOVE * expected).max(expected + DEVIATIONS_MIN * expected.sqrt()),
        };
        counts.failures as f64 > limit
    }

    pub(super) fn usual_share(&self) -> f64 {
        let (failures, records) = self.usual();
        failures as f64 / records.max(1) as f64
    }

    fn usual(&self) -> (u64, u64) {
        self.minutes.iter().fold((0, 0), |sum, (failures, records)| (sum.0 + failures, sum.1 + records))
    }
}

/// A slow start of the service does not raise the median for long.
fn median(periods: &VecDeque<f64>) -> Option<f64> {
    let mut sorted = Vec::from(periods.clone());
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}

fn push<T>(periods: &mut VecDeque<T>, value: T) {
    if periods.len() == PERIODS {
        periods.pop_front();
    }
    periods.push_back(value);
}
