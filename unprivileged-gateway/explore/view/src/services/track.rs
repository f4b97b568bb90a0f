//! The last periods of one stream of records, such as the requests of a route, together with their baselines.
//!
//! A record counts in the period of its own time. A period before the last two, or before a time range, is settled,
//! which adds it to the baselines. A record that arrives for a settled period changes only the curves.

use super::baseline::{FailureBaseline, LatencyBaseline};
use super::marks::{Baselines, Mark, Run};
use super::periods::{BASELINE_PERIODS, Clock, MINUTE_MS, POINTS, Periods};
use crate::counts::Counts;
use api::{Curves, Figures, ServiceChange, Symptom};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::Range;

/// A shorter part of a period does not make a point of a curve, because SDKs send in batches.
const POINT_MS_MIN: u64 = 30_000;
/// A record that takes longer to arrive is part of a backlog, and says nothing about the usual delay.
pub(super) const USUAL_DELAY_MS_MAX: u64 = 30_000;
/// The weight of one record in the mean of the delays.
const DELAY_WEIGHT: f64 = 0.02;
/// Traffic is lost if it falls below this share of its usual rate, of which at least [`LOST_RATE_MIN`] a second are
/// needed to tell.
const LOST_BELOW: f64 = 0.25;
const LOST_RATE_MIN: f64 = 0.5;
const USUAL_PERIODS_MIN: usize = 3;
/// The maximum number of runs of all nodes.
const RUNS_MAX: usize = 64;
/// A change that has lasted this long becomes usual.
const INCIDENT_MINUTES_MAX: u64 = 24 * 60;

/// One request, call or log line.
#[derive(Clone, Copy, Default)]
pub(super) struct Observation {
    pub(super) at_ms: u64,
    /// How much later it has become known.
    pub(super) delay_ms: u64,
    /// A log line has none.
    pub(super) duration_ns: Option<u64>,
    pub(super) has_failed: bool,
    pub(super) is_client_error: bool,
    /// The number of further log lines that it stands for. None of them is an error.
    pub(super) repeats: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Period {
    number: u64,
    counts: Counts,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Track {
    periods: VecDeque<Period>,
    /// The periods before this one are settled.
    open_from: u64,
    latency: LatencyBaseline,
    failures: FailureBaseline,
    /// The times of the first and last failure in the current run of failures.
    failures_ms: Option<(u64, u64)>,
    /// The mean time that a record takes to become known. That much of the latest records is still missing.
    delay_ms: Option<f64>,
    /// When a backlog last arrived. The newer records that come with it say nothing about the usual delay either.
    #[serde(skip)]
    backlog_at_ms: u64,
    /// The symptoms of the settled periods. Version 0.4.0 cannot read them, and never asks for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    runs: Vec<Run>,
}

/// The state of a track in the periods that the figures cover.
pub(super) struct Reading {
    pub(super) counts: Counts,
    pub(super) figures: Figures,
    /// The failures per second beyond the usual share.
    pub(super) extra_errors: f64,
    /// The milliseconds per second that the records take beyond their usual mean.
    pub(super) extra_ms: f64,
    /// Every time with a symptom. The figures have the one that goes on, or else the largest.
    pub(super) marks: Vec<Mark>,
}

impl Track {
    pub(super) fn add(&mut self, number: u64, observation: Observation) {
        let Observation { at_ms, delay_ms, duration_ns, has_failed, is_client_error, repeats } = observation;
        let counts = self.counts_mut(number);
        counts.records += u64::from(repeats);
        if is_client_error {
            counts.client_errors += 1;
        }
        match duration_ns {
            Some(ns) => counts.add_timed(at_ms, ns, has_failed),
            None => counts.add(at_ms, has_failed),
        }

        if delay_ms > USUAL_DELAY_MS_MAX {
            self.backlog_at_ms = at_ms + delay_ms;
        } else if at_ms >= self.backlog_at_ms {
            let mean = self.delay_ms.get_or_insert(delay_ms as f64);
            let weight = if repeats == 0 { DELAY_WEIGHT } else { 1.0 - (1.0 - DELAY_WEIGHT).powi(repeats as i32 + 1) };
            *mean += weight * (delay_ms as f64 - *mean);
        }

        if has_failed {
            self.failures_ms = Some(match self.failures_ms {
                Some((first, last)) if at_ms + MINUTE_MS < first => (first, last),
                Some((first, last)) if at_ms <= last + MINUTE_MS => (first.min(at_ms), last.max(at_ms)),
                _ => (at_ms, at_ms),
            });
        }
    }

    fn counts_mut(&mut self, number: u64) -> &mut Counts {
        let at = self.periods.binary_search_by_key(&number, |period| period.number).unwrap_or_else(|at| {
            self.periods.insert(at, Period { number, counts: Counts::default() });
            at
        });
        &mut self.periods[at].counts
    }

    /// Adds another node's track. A period that either node has settled is settled.
    pub(super) fn merge(&mut self, other: Track) {
        let open_records = |track: &Track| {
            let open = track.periods.iter().filter(|period| period.number >= track.open_from);
            open.fold(0, |sum: u64, period| sum.saturating_add(period.counts.records))
        };
        let records = open_records(self);
        let other_records = open_records(&other);
        for period in other.periods.iter().rev().take((POINTS + BASELINE_PERIODS) as usize) {
            let counts = self.counts_mut(period.number);
            *counts = std::mem::take(counts).merge(&period.counts);
        }
        let share = other_records as f64 / (records as f64 + other_records as f64).max(1.0);
        let mean = self.delay_ms.zip(other.delay_ms).map(|(own, theirs)| own + share * (theirs - own));
        self.delay_ms = mean.or(self.delay_ms).or(other.delay_ms);
        self.open_from = self.open_from.max(other.open_from);
        self.latency.merge(records, other.latency, other_records);
        self.failures.merge(&other.failures);
        self.runs.extend(other.runs.iter().rev().take(RUNS_MAX.saturating_sub(self.runs.len())));
        self.failures_ms = match (self.failures_ms, other.failures_ms) {
            (Some(a), Some(b)) if a.0.max(b.0) <= a.1.min(b.1).saturating_add(MINUTE_MS) => {
                Some((a.0.min(b.0), a.1.max(b.1)))
            }
            (a, b) => a.max(b),
        };
    }

    pub(super) fn forget_runs(&mut self) {
        self.runs = Vec::new();
    }

    /// Removes all counts, which are counted again after a restart, and keeps the baselines.
    pub(super) fn keep_baselines(&mut self) {
        self.periods.clear();
        // A track without periods would expire.
        self.periods.extend(self.open_from.checked_sub(1).map(|number| Period { number, counts: Counts::default() }));
    }

    /// Returns the first period that has records and is not settled.
    pub(super) fn first_open(&self) -> Option<u64> {
        self.periods.iter().map(|period| period.number).find(|number| *number >= self.open_from)
    }

    /// Settles a period if it is the first open one. [`LatencyBaseline::add`] explains `is_incident`.
    pub(super) fn settle(&mut self, periods: Periods, number: u64, is_incident: bool) {
        let open = self.periods.iter().find(|period| period.number >= self.open_from);
        let Some(Period { counts, .. }) = open.filter(|period| period.number == number) else { return };
        if self.latency.slower_since.is_some_and(|first| first + INCIDENT_MINUTES_MAX <= number) {
            self.latency = LatencyBaseline::default();
        }
        if self.failures.more_since_ms.is_some_and(|ms| ms / MINUTE_MS + INCIDENT_MINUTES_MAX <= number) {
            self.failures = FailureBaseline::default();
        }
        let are_requests = counts.p95_ms().is_some();
        if are_requests {
            self.latency.add(number, counts, is_incident);
        }
        self.failures.add(counts, are_requests);
        self.open_from = number + 1;

        for (symptom, since_ms) in self.baselines().since_ms(periods) {
            if let Some(since_ms) = since_ms.filter(|_| periods.is_live()) {
                self.runs.retain(|run| (run.symptom, run.since_ms) != (symptom, since_ms));
                self.runs.push(Run { symptom, since_ms, until_ms: periods.start_ms(number + 1) });
            }
        }
    }

    fn baselines(&self) -> Baselines<'_> {
        Baselines { failures: &self.failures, latency: &self.latency }
    }

    /// Whether the last settled period was part of a slowdown.
    pub(super) fn was_slower(&self) -> bool {
        self.latency.slower_since.is_some()
    }

    /// Removes the periods before `first`, and returns whether any remain.
    pub(super) fn keep_from(&mut self, first: u64) -> bool {
        self.periods.retain(|period| period.number >= first);
        self.runs.retain(|run| run.until_ms > first * MINUTE_MS);
        !self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.periods.is_empty()
    }

    /// Returns the time of the first failure since the last whole minute without one.
    pub(super) fn failures_since_ms(&self) -> Option<u64> {
        self.failures_ms.map(|(first, _)| first)
    }

    fn known(&self, clock: Clock) -> Clock {
        clock.known_after(self.delay_ms.unwrap_or(0.0))
    }

    /// The periods before the open ones must have been settled.
    pub(super) fn read(&self, clock: Clock) -> Reading {
        let covered = self.periods.iter().filter(|period| period.number >= clock.first_covered());
        let counts = covered.clone().fold(Counts::default(), |sum, period| sum.merge(&period.counts));
        let periods: Vec<_> = covered.map(|period| (period.number, &period.counts)).collect();
        let (marks, usual_p95_ms) = match clock.periods.minutes {
            _ if !clock.periods.is_live() => self.baselines().of_range(&periods, clock),
            Some(_) => (self.baselines().recent(&self.runs, &periods, clock), self.latency.usual_p95_ms()),
            None => (self.baselines().current(&periods, clock), self.latency.usual_p95_ms()),
        };
        let marks: Vec<Mark> = marks.iter().flat_map(|it| it.without_calm_periods(&periods, clock.periods)).collect();

        let [failing, slowdown] = [Symptom::Errors, Symptom::Delay].map(|symptom| {
            let rank = |mark: &&Mark| (mark.ended_ms(clock).is_none(), mark.extra as u64, mark.since_ms);
            marks.iter().filter(|mark| mark.symptom == symptom).max_by_key(rank).copied()
        });
        let errors_since_ms = failing.map(|mark| mark.since_ms);
        let slower_since_ms = slowdown.map(|mark| mark.since_ms);
        // A live rate begins with its service, and that of a range covers all of it.
        let first_ms = if clock.periods.is_live() { clock.first_ms } else { 0 };
        let rate = |amount: f64| self.known(Clock { first_ms, ..clock }).rate(amount);
        let figures = Figures {
            change: match (errors_since_ms, slower_since_ms) {
                (Some(_), _) => ServiceChange::MoreErrors,
                (None, Some(_)) => ServiceChange::Slower,
                (None, None) => ServiceChange::None,
            },
            requests: counts.records,
            errors: counts.failures,
            requests_per_s: rate(counts.records as f64),
            errors_per_s: rate(counts.failures as f64),
            client_errors_per_s: rate(counts.client_errors as f64),
            p50_ms: counts.percentile_ms(50),
            p95_ms: counts.p95_ms(),
            p99_ms: counts.percentile_ms(99),
            usual_p95_ms,
            errors_since_ms,
            slower_since_ms,
            errors_until_ms: failing.and_then(|mark| mark.ended_ms(clock)),
            slower_until_ms: slowdown.and_then(|mark| mark.ended_ms(clock)),
            slow_above_ms: slowdown.and_then(|mark| mark.slow_above_ms),
            slow_share: slowdown.and_then(|mark| mark.slow_share),
        };
        let [extra_errors, extra_ms] = [failing, slowdown].map(|mark| mark.map_or(0.0, |mark| rate(mark.extra)));
        Reading { counts, figures, extra_errors, extra_ms, marks }
    }

    /// Returns the start of the period since which the rate has been far below that of the earlier periods of the
    /// curve, and the median of those.
    pub(super) fn lost_traffic(&self, clock: Clock) -> Option<(u64, f64)> {
        let points = clock.curve(|number| Some((number, self.rate(clock, number, |counts| counts.records)?)));
        let points: Vec<(u64, f64)> = points.into_iter().flatten().collect();
        (USUAL_PERIODS_MIN..points.len()).find_map(|first| {
            let mut earlier: Vec<f64> = points[..first].iter().map(|(_, rate)| *rate).collect();
            earlier.sort_by(f64::total_cmp);
            let usual = earlier[(first - 1) / 2];
            let is_lost = usual >= LOST_RATE_MIN && points[first..].iter().all(|(_, rate)| *rate < LOST_BELOW * usual);
            is_lost.then(|| (clock.periods.start_ms(points[first].0), usual))
        })
    }

    /// Returns the records per second in the periods shortly before a time, and in those of that time. The periods
    /// before `known_from` do not count.
    pub(super) fn rates_around(&self, clock: Clock, known_from: u64, time_ms: Range<u64>) -> Option<(f64, f64)> {
        let first = clock.periods.number(time_ms.start);
        let earliest = first.saturating_sub(USUAL_PERIODS_MIN as u64).max(clock.periods.first_of_curves(clock.now_ms));
        let before = self.mean_rate(clock, earliest.max(known_from)..first)?;
        Some((before, self.mean_rate(clock, first..clock.periods.number(time_ms.end.saturating_sub(1)) + 1)?))
    }

    fn mean_rate(&self, clock: Clock, periods: Range<u64>) -> Option<f64> {
        let rates: Vec<f64> = periods.filter_map(|number| self.rate(clock, number, |counts| counts.records)).collect();
        (!rates.is_empty()).then(|| rates.iter().sum::<f64>() / rates.len() as f64)
    }

    /// Whether the last settled period had a symptom.
    pub(super) fn was_marked(&self) -> bool {
        self.was_slower() || self.failures.more_since_ms.is_some()
    }

    pub(super) fn first_period(&self) -> Option<u64> {
        self.periods.iter().find(|period| period.counts.records > 0).map(|period| period.number)
    }

    pub(super) fn counts(&self, number: u64) -> Option<&Counts> {
        self.periods.iter().find(|period| period.number == number).map(|period| &period.counts)
    }

    /// Returns `None` if too little of the period has been counted.
    fn rate(&self, clock: Clock, number: u64, count: fn(&Counts) -> u64) -> Option<f64> {
        let length_ms = Some(self.known(clock).counted_ms(number)).filter(|ms| *ms >= POINT_MS_MIN)?;
        Some(self.counts(number).map_or(0, count) as f64 * 1e3 / length_ms as f64)
    }

    pub(super) fn record_trend(&self, clock: Clock) -> Vec<u64> {
        clock.curve(|number| self.counts(number).map_or(0, |counts| counts.records))
    }

    pub(super) fn failure_trend(&self, clock: Clock) -> Vec<u64> {
        clock.curve(|number| self.counts(number).map_or(0, |counts| counts.failures))
    }

    pub(super) fn percentile_trend(&self, clock: Clock, percent: u64) -> Vec<Option<f64>> {
        clock.curve(|number| self.counts(number)?.percentile_ms(percent))
    }

    /// Until the current minute is long enough, its rates are those of `figures`.
    pub(super) fn curves(&self, clock: Clock, figures: &Figures) -> Curves {
        let is_current = |number| clock.periods.is_live() && number == clock.periods.number(clock.now_ms);
        let rates = |count: fn(&Counts) -> u64, rate_now: f64| {
            clock.curve(|number| self.rate(clock, number, count).or(is_current(number).then_some(rate_now)))
        };
        Curves {
            requests: self.record_trend(clock),
            requests_per_s: rates(|counts| counts.records, figures.requests_per_s),
            errors_per_s: rates(|counts| counts.failures, figures.errors_per_s),
            p50_ms: self.percentile_trend(clock, 50),
            p95_ms: self.percentile_trend(clock, 95),
            p99_ms: self.percentile_trend(clock, 99),
        }
    }
}
