//! Decides whether records are slower or fail more often than usual.
//!
//! Records are slower if their p95 has doubled, or if a small share of them takes many times as long as usual.
//!
//! Minutes are added in order. Only normal ones become part of the baseline, so an incident never hides itself or the
//! next one.

use super::RECORDS_MIN;
use crate::counts::{Counts, is_negligible};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The number of normal periods that make the baseline. A period is a minute, or several with few requests.
const PERIODS: usize = 10;
/// The p95 is also compared with that of this many periods ago, so that a slow ramp does not become usual.
const RAMP_PERIODS: usize = 60;
/// A record is very slow above this multiple of the usual p95, and this far above it.
const VERY_SLOW_ABOVE: f64 = 4.0;
const VERY_SLOW_INCREASE_MS_MIN: f64 = 100.0;
/// A smaller share of very slow records is no slowdown.
const VERY_SLOW_SHARE_MIN: f64 = 0.01;
/// Such a slowdown has ended only when this many very slow records were to be expected, and few have come.
const MISSED_MIN: f64 = 8.0;
/// A value above this multiple of the usual one begins an incident.
pub(super) const BEGINS_ABOVE: f64 = 2.0;
/// A lower multiple ends it, so that the mark does not flicker.
const ENDS_BELOW: f64 = 1.5;
/// A smaller increase of the p95 is no slowdown, because short durations double with any load on the machine.
pub(super) const INCREASE_MS_MIN: f64 = 5.0;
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
const NO_MINUTE: u64 = u64::MAX;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct LatencyBaseline {
    p95s_ms: VecDeque<f64>,
    means_ms: VecDeque<f64>,
    /// The very slow records and all records of each normal period.
    very_slow: VecDeque<(u64, u64)>,
    /// The same for the current slowdown.
    incident: (u64, u64),
    /// The first minute with a slow record, or [`NO_MINUTE`], and the counts of a period that has too few requests so
    /// far.
    period: Option<(u64, Counts)>,
    /// The first minute of the current slowdown.
    pub(super) slower_since: Option<u64>,
}

impl LatencyBaseline {
    /// `is_incident` keeps the minute out of the usual mean even if its p95 is normal, since a few very slow records
    /// change only the mean.
    pub(super) fn add(&mut self, minute: u64, counts: &Counts, is_incident: bool) {
        let (first, period) = self.period.take().unwrap_or((NO_MINUTE, Counts::default()));
        let first = if self.has_slow_record(counts) { first.min(minute) } else { first };
        let period = period.merge(counts);
        match self.is_slow(&period) {
            None => self.period = Some((first, period)),
            Some(true) => {
                self.slower_since = self.slower_since.or(Some(first.min(minute)));
                self.incident = (self.incident.0 + self.count_very_slow(&period), self.incident.1 + period.records);
            }
            Some(false) => {
                self.slower_since = None;
                self.incident = (0, 0);
                self.p95s_ms.extend(period.p95_ms());
                self.p95s_ms.drain(..self.p95s_ms.len().saturating_sub(RAMP_PERIODS));
                let very_slow = self.count_very_slow(&period);
                push(&mut self.very_slow, (very_slow, period.records));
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
        other.p95s_ms.truncate(RAMP_PERIODS);
        other.very_slow.truncate(PERIODS);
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
                self.incident = sum([self.incident, other.incident].iter());
                self.very_slow = [sum(self.very_slow.iter().chain(&other.very_slow))].into();
                self.period = match (self.period.take(), &other.period) {
                    (Some((first, own)), Some((theirs_first, theirs))) => {
                        Some((first.min(*theirs_first), own.merge(theirs)))
                    }
                    (own, theirs) => own.or(theirs.clone()),
                };
                if other.usual_p95_ms() > self.usual_p95_ms() {
                    self.p95s_ms = other.p95s_ms;
                }
            }
        }
    }

    pub(super) fn usual_p95_ms(&self) -> Option<f64> {
        let oldest = median(self.p95s_ms.iter().take(PERIODS))?;
        median(self.p95s_ms.iter().rev().take(PERIODS)).map(|latest| latest.min(oldest))
    }

    pub(super) fn usual_mean_ms(&self) -> Option<f64> {
        median(self.means_ms.iter())
    }

    fn very_slow_ms(&self) -> Option<f64> {
        self.usual_p95_ms().map(|usual| (VERY_SLOW_ABOVE * usual).max(usual + VERY_SLOW_INCREASE_MS_MIN))
    }

    fn count_very_slow(&self, counts: &Counts) -> u64 {
        self.very_slow_ms().map_or(0, |ms| counts.longer_than(ms))
    }

    /// Returns the duration above which a record is part of a slowdown.
    pub(super) fn slow_above_ms(&self, counts: &Counts) -> Option<f64> {
        let doubled = BEGINS_ABOVE * self.usual_p95_ms()?;
        if self.has_high_p95(counts) { Some(doubled) } else { self.very_slow_ms() }
    }

    /// Returns the first period of the slowdown that the open periods are part of. `all` is their sum.
    pub(super) fn since<'a>(&self, mut open: impl Iterator<Item = (u64, &'a Counts)>, all: &Counts) -> Option<u64> {
        // A period that could not be judged alone belongs to the same slowdown, unless one is known already.
        let undecided = self.period.as_ref().filter(|(first, _)| self.slower_since.is_none() && *first != NO_MINUTE);
        let is_slow = self.is_slow(all).or_else(|| self.is_slow(&all.clone().merge(&self.period.as_ref()?.1)));
        match is_slow {
            Some(true) => self.slower_since.or(undecided.map(|(first, _)| *first)).or_else(|| {
                let mut first = None;
                let slow = open.find(|(number, counts)| {
                    first.get_or_insert(*number);
                    self.is_slow(counts).unwrap_or_else(|| self.has_slow_record(counts))
                });
                slow.map(|(number, _)| number).or(first)
            }),
            Some(false) => None,
            None => self.slower_since,
        }
    }

    /// Returns `None` if there are too few requests to tell.
    pub(super) fn is_slow(&self, counts: &Counts) -> Option<bool> {
        (counts.records >= RECORDS_MIN).then_some(())?;
        if self.has_high_p95(counts) { Some(true) } else { self.has_slow_share(counts) }
    }

    fn has_slow_record(&self, counts: &Counts) -> bool {
        let limit = |usual: f64| (BEGINS_ABOVE * usual).max(usual + INCREASE_MS_MIN);
        self.usual_p95_ms().is_some_and(|usual| counts.longer_than(limit(usual)) > 0)
    }

    fn has_high_p95(&self, counts: &Counts) -> bool {
        let is_slower = self.slower_since.is_some();
        self.usual_p95_ms().zip(counts.p95_ms()).is_some_and(|(usual, p95_ms)| {
            let limit = (usual * if is_slower { ENDS_BELOW } else { BEGINS_ABOVE }).max(usual + INCREASE_MS_MIN);
            p95_ms > limit && (is_slower || counts.longer_than(limit) >= SLOW_REQUESTS_MIN)
        })
    }

    /// Returns `None` if the number of very slow records may still be chance.
    fn has_slow_share(&self, counts: &Counts) -> Option<bool> {
        let records = counts.records as f64;
        let found = self.count_very_slow(counts) as f64;
        let (usual, usual_records) = sum(self.very_slow.iter());
        // A short baseline may have too few by chance, so it is taken at the upper end of what it allows.
        let expected = records * (usual as f64 + (usual as f64).sqrt() + 0.5) / usual_records.max(1) as f64;
        let incident_share = self.incident.0 as f64 / self.incident.1.max(1) as f64;
        if incident_share >= VERY_SLOW_SHARE_MIN {
            let goes_on = found > (ENDS_BELOW * expected).max(incident_share * records / 4.0);
            return (goes_on || incident_share * records >= MISSED_MIN).then_some(goes_on);
        }
        if found < VERY_SLOW_SHARE_MIN * records || found <= BEGINS_ABOVE * expected {
            return Some(false);
        }
        (found >= FAILURES_MIN as f64 && found > BEGINS_ABOVE * expected + DEVIATIONS_MIN * expected.sqrt())
            .then_some(true)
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
        sum(self.minutes.iter())
    }
}

/// A slow start of the service does not raise the median for long.
fn median<'a>(periods: impl Iterator<Item = &'a f64>) -> Option<f64> {
    let mut sorted: Vec<f64> = periods.copied().collect();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len().saturating_sub(1) / 2).copied()
}

fn sum<'a>(pairs: impl Iterator<Item = &'a (u64, u64)>) -> (u64, u64) {
    pairs.fold((0, 0), |sum, (part, all)| (sum.0.saturating_add(*part), sum.1.saturating_add(*all)))
}

fn push<T>(periods: &mut VecDeque<T>, value: T) {
    if periods.len() == PERIODS {
        periods.pop_front();
    }
    periods.push_back(value);
}
