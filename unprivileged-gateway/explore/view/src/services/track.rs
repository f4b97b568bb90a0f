//! The last periods of one stream of records, such as the requests of a route, together with their baselines.
//!
//! A record counts in the period of its own time. A period is settled when no curve shows it any more, which adds it to
//! the baselines. The later ones pass through a copy of the baselines for each reading, so their marks are the same for
//! one node as for the sum of several, and include a backlog.

use super::baseline::{Baseline, Mark};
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
    baselines: Baselines,
    /// The times of the first and last failure in the current run of failures.
    failures_ms: Option<(u64, u64)>,
    /// The mean time that a record takes to become known. That much of the latest records is still missing.
    delay_ms: Option<f64>,
    /// When a backlog last arrived. The newer records that come with it say nothing about the usual delay either.
    #[serde(skip)]
    backlog_at_ms: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Baselines {
    failures: Baseline,
    durations: Baseline,
}

impl Baselines {
    /// Returns the marks that have ended before the period.
    fn add(&mut self, Period { number, counts }: &Period, periods: Periods, now_ms: u64) -> [Option<Mark>; 2] {
        if counts.records == 0 {
            return [None, None];
        }
        let time = periods.start_ms(*number)..periods.start_ms(number.saturating_add(1)).min(now_ms);
        let errors = self.failures.add(Symptom::Errors, counts, time.clone(), true);
        // Failures can be much faster than successes, which would then seem slow.
        let may_learn = self.failures.open_mark(Symptom::Errors).is_none();
        [errors, self.durations.add(Symptom::Delay, counts, time, may_learn)]
    }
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
    pub(super) usual_failure_share: f64,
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
        let share = other.records() / (self.records() + other.records()).max(1.0);
        for period in other.periods.iter().rev().take((POINTS + BASELINE_PERIODS) as usize) {
            let counts = self.counts_mut(period.number);
            *counts = std::mem::take(counts).merge(&period.counts);
        }
        let mean = self.delay_ms.zip(other.delay_ms).map(|(own, theirs)| own + share * (theirs - own));
        self.delay_ms = mean.or(self.delay_ms).or(other.delay_ms);
        self.open_from = self.open_from.max(other.open_from);
        self.baselines.failures.merge(other.baselines.failures);
        self.baselines.durations.merge(other.baselines.durations);
        self.failures_ms = match (self.failures_ms, other.failures_ms) {
            (Some(a), Some(b)) if a.0.max(b.0) <= a.1.min(b.1).saturating_add(MINUTE_MS) => {
                Some((a.0.min(b.0), a.1.max(b.1)))
            }
            (a, b) => a.max(b),
        };
    }

    /// Removes all counts, which are counted again after a restart, and keeps the baselines.
    pub(super) fn keep_baselines(&mut self) {
        // A track without periods would expire.
        let last = self.periods.back().map(|period| Period { number: period.number, counts: Counts::default() });
        self.periods = last.into_iter().collect();
    }

    /// Settles and removes the periods that no curve shows at `now_ms`, and returns whether any remain.
    pub(super) fn settle(&mut self, periods: Periods, now_ms: u64) -> bool {
        while let Some(period) = self.periods.pop_front_if(|period| period.number < periods.first_of_curves(now_ms)) {
            if period.number >= self.open_from {
                self.baselines.add(&period, periods, now_ms);
                self.open_from = period.number + 1;
            }
        }
        !self.is_empty()
    }

    /// Returns the number of the records in all periods that it has.
    pub(super) fn records(&self) -> f64 {
        self.periods.iter().map(|period| period.counts.records as f64).sum()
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

    pub(super) fn sum(&self, numbers: Range<u64>) -> Counts {
        let periods = self.periods.iter().filter(|period| numbers.contains(&period.number));
        periods.fold(Counts::default(), |sum, period| sum.merge(&period.counts))
    }

    /// Returns the marks of the time that the figures cover, and the baselines at its end.
    fn marks(&self, clock: Clock) -> (Vec<Mark>, Baselines) {
        let mut baselines = self.baselines.clone();
        let mut marks: Vec<Mark> = Vec::new();
        for period in self.periods.iter().filter(|period| period.number >= self.open_from) {
            marks.extend(baselines.add(period, clock.periods, clock.now_ms).into_iter().flatten());
        }
        marks.extend(baselines.failures.open_mark(Symptom::Errors));
        marks.extend(baselines.durations.open_mark(Symptom::Delay));

        for mark in &mut marks {
            let counts = self.sum(clock.covered(mark.since_ms..mark.until_ms));
            (mark.records, mark.bad, mark.mean_ms) = (counts.records, counts.bad(mark.slow_above_ms), counts.mean_ms());
        }
        marks.retain(|mark| mark.bad > 0);
        (marks, baselines)
    }

    pub(super) fn read(&self, clock: Clock) -> Reading {
        let counts = self.sum(clock.first_covered()..u64::MAX);
        let (marks, baselines) = self.marks(clock);
        let [failing, slowdown] = [Symptom::Errors, Symptom::Delay].map(|symptom| {
            let rank = |mark: &&Mark| (mark.ended_ms(clock).is_none(), mark.extra() as u64, mark.since_ms);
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
            usual_p95_ms: baselines.durations.usual.p95_ms(),
            errors_since_ms,
            slower_since_ms,
            errors_until_ms: failing.and_then(|mark| mark.ended_ms(clock)),
            slower_until_ms: slowdown.and_then(|mark| mark.ended_ms(clock)),
            slow_above_ms: slowdown.and_then(|mark| mark.slow_above_ms),
            slow_share: slowdown.map(|mark| mark.share()),
        };
        let [extra_errors, extra_ms] = [failing, slowdown].map(|mark| mark.map_or(0.0, |mark| rate(mark.extra())));
        Reading {
            counts,
            figures,
            extra_errors,
            extra_ms,
            marks,
            usual_failure_share: baselines.failures.usual_share(None),
        }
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
