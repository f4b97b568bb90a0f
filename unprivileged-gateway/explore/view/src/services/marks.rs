//! Finds the times in which a track has had more failures than usual, or has been slower.
//!
//! The live figures are marked for what goes on now. Those of the last minutes also have the runs that the track noted
//! when it settled them. A time range is marked by passing its periods through the baselines, as they passed when they
//! were live.

use super::baseline::{FAILURES_MIN, FailureBaseline, LatencyBaseline};
use super::periods::{Clock, MINUTE_MS, Periods};
use crate::counts::Counts;
use api::Symptom;
use serde::{Deserialize, Serialize};

/// A period within a mark is calm if it has few failures, and less than this share of those that the share of the worst
/// period predicts.
const CALM_SHARE_MAX: f64 = 0.1;

/// Successive settled periods that had a symptom.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) symptom: Symptom,
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) symptom: Symptom,
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The failures, or the milliseconds, beyond the usual.
    pub(super) extra: f64,
    /// The share of the failures that would have happened anyway.
    pub(super) usual_share: f64,
    pub(super) slow_above_ms: Option<f64>,
    pub(super) slow_share: Option<f64>,
    /// The share of the records that have failed, or their mean milliseconds, and what is usual for that.
    pub(super) mean: f64,
    pub(super) usual_mean: Option<f64>,
}

impl Mark {
    /// Returns the end, unless the symptom may go on.
    pub(super) fn ended_ms(&self, clock: Clock) -> Option<u64> {
        (self.until_ms + MINUTE_MS <= clock.now_ms).then_some(self.until_ms)
    }

    /// Divides a mark of errors at its calm periods. Marked periods never enter the baseline, so everyday failures can
    /// keep a mark from one incident to the next.
    pub(super) fn without_calm_periods(self, covered: &Covered<'_>, periods: Periods) -> Vec<Mark> {
        let numbers = periods.number(self.since_ms)..=periods.number(self.until_ms.saturating_sub(1));
        let own: Vec<_> = covered.iter().copied().filter(|(number, _)| numbers.contains(number)).collect();
        let worst = own.iter().max_by_key(|(_, counts)| counts.failures).filter(|it| it.1.failures >= FAILURES_MIN);
        let (Symptom::Errors, Some((_, worst))) = (self.symptom, worst) else { return vec![self] };

        let is_calm = |(_, counts): &(u64, &Counts)| {
            let limit = CALM_SHARE_MAX * worst.failed_share() * counts.records as f64;
            limit >= 1.0 && counts.failures < FAILURES_MIN && (counts.failures as f64) < limit
        };
        let failures = |part: &Covered<'_>| part.iter().map(|(_, counts)| counts.failures).sum::<u64>();
        let mark = |part: &Covered<'_>| {
            let (from, to) = (part[0].0, part[part.len() - 1].0);
            // The first and the last period of the mark may be calm because the incident covers little of them.
            Mark {
                since_ms: if from <= own[0].0 + 1 { self.since_ms } else { periods.start_ms(from) },
                until_ms: if to + 1 >= own[own.len() - 1].0 { self.until_ms } else { periods.start_ms(to + 1) },
                extra: self.extra * failures(part) as f64 / failures(&own) as f64,
                mean: sum(part.iter()).failed_share(),
                ..self
            }
        };
        own.split(is_calm).filter(|part| failures(part) >= FAILURES_MIN).map(mark).collect()
    }
}

/// The numbers and the counts of the periods that the figures cover.
type Covered<'a> = [(u64, &'a Counts)];

#[derive(Clone, Copy)]
pub(super) struct Baselines<'a> {
    pub(super) failures: &'a FailureBaseline,
    pub(super) latency: &'a LatencyBaseline,
}

fn sum<'a>(periods: impl Iterator<Item = &'a (u64, &'a Counts)>) -> Counts {
    periods.fold(Counts::default(), |sum, (_, counts)| sum.merge(counts))
}

impl Baselines<'_> {
    fn mark(self, Run { symptom, since_ms, until_ms }: Run, counts: &Counts) -> Mark {
        let mark = Mark {
            symptom,
            since_ms,
            until_ms,
            extra: 0.0,
            usual_share: 0.0,
            slow_above_ms: None,
            slow_share: None,
            mean: counts.failed_share(),
            usual_mean: Some(self.failures.usual_share()),
        };
        let records = counts.records.max(1) as f64;
        if symptom == Symptom::Errors {
            let extra = (counts.failures as f64 - self.failures.usual_share() * counts.records as f64).max(0.0);
            return Mark { extra, usual_share: 1.0 - extra / counts.failures.max(1) as f64, ..mark };
        }

        let extra = self.latency.usual_mean_ms().map_or(0.0, |usual| (counts.mean_ms() - usual).max(0.0) * records);
        let slow_above_ms = self.latency.slow_above_ms(counts);
        let slow_share = slow_above_ms.map(|ms| counts.longer_than(ms) as f64 / records);
        Mark {
            extra,
            slow_above_ms,
            slow_share,
            mean: counts.mean_ms(),
            usual_mean: self.latency.usual_mean_ms(),
            ..mark
        }
    }

    /// Returns the symptoms of the periods that are not settled.
    fn current_runs(self, open: &Covered<'_>, clock: Clock) -> impl Iterator<Item = Run> {
        let all = sum(open.iter());
        let first = open.iter().map(|(_, counts)| *counts).find(|counts| self.failures.fails_more(counts));
        let errors_since_ms = self.failures.more_since_ms.or(first.unwrap_or(&all).first_failure_ms);
        let errors_since_ms = errors_since_ms.filter(|_| self.failures.fails_more(&all));
        let slower_since_ms =
            self.latency.since(open.iter().copied(), &all).map(|number| clock.periods.start_ms(number));

        let run = move |(symptom, since_ms): (Symptom, Option<u64>)| {
            Some(Run { symptom, since_ms: since_ms?, until_ms: clock.now_ms })
        };
        [(Symptom::Errors, errors_since_ms), (Symptom::Delay, slower_since_ms)].into_iter().filter_map(run)
    }

    pub(super) fn current(self, covered: &Covered<'_>, clock: Clock) -> Vec<Mark> {
        let all = sum(covered.iter());
        self.current_runs(covered, clock).map(|run| self.mark(run, &all)).collect()
    }

    /// `settled` has the runs of all nodes, so it may have one several times.
    pub(super) fn recent(self, settled: &[Run], covered: &Covered<'_>, clock: Clock) -> Vec<Mark> {
        let first_open = clock.periods.first_open(clock.now_ms);
        let open = &covered[covered.partition_point(|(number, _)| *number < first_open)..];
        let mut runs: Vec<Run> = settled.iter().copied().chain(self.current_runs(open, clock)).collect();
        runs.retain(|run| run.until_ms > clock.covered_from_ms());
        runs.sort_by_key(|run| (run.symptom, run.since_ms));
        runs.dedup_by(|later, earlier| {
            let is_same = later.symptom == earlier.symptom && later.since_ms <= earlier.until_ms;
            if is_same {
                earlier.until_ms = earlier.until_ms.max(later.until_ms);
            }
            is_same
        });

        let mark = |run: Run| {
            let numbers = clock.periods.number(run.since_ms)..=clock.periods.number(run.until_ms.saturating_sub(1));
            let counts = sum(covered.iter().filter(|(number, _)| numbers.contains(number)));
            // One node may have had a symptom by chance, which the records of all nodes do not have.
            let is_clear = match run.symptom {
                _ if run.until_ms == clock.now_ms => true,
                Symptom::Errors => counts.failures >= FAILURES_MIN && self.failures.fails_more(&counts),
                Symptom::Delay => self.latency.is_slow(&counts) == Some(true),
            };
            is_clear.then(|| self.mark(run, &counts))
        };
        runs.into_iter().filter_map(mark).collect()
    }

    /// Also returns the usual p95 at the end of the range.
    pub(super) fn of_range(self, covered: &Covered<'_>, clock: Clock) -> (Vec<Mark>, Option<f64>) {
        let mut failures = self.failures.clone();
        let mut latency = self.latency.clone();
        let mut marks: Vec<Mark> = Vec::new();
        // The counts of the runs that go on.
        let mut sums = [Counts::default(), Counts::default()];

        for (number, counts) in covered {
            let are_requests = counts.p95_ms().is_some();
            failures.add(counts, are_requests);
            if are_requests {
                latency.add(*number, counts, false);
            }

            let baselines = Baselines { failures: &failures, latency: &latency };
            let until_ms = clock.periods.start_ms(number + 1).min(clock.now_ms);
            for ((symptom, since_ms), sum) in baselines.since_ms(clock.periods).into_iter().zip(&mut sums) {
                *sum = if since_ms.is_some() { std::mem::take(sum).merge(counts) } else { Counts::default() };
                let is_clear = symptom == Symptom::Delay || sum.failures >= FAILURES_MIN;
                if let Some(since_ms) = since_ms.filter(|_| is_clear) {
                    marks.retain(|known| (known.symptom, known.since_ms) != (symptom, since_ms));
                    marks.push(baselines.mark(Run { symptom, since_ms, until_ms }, sum));
                }
            }
        }
        (marks, latency.usual_p95_ms())
    }

    /// Returns the start of each symptom that the last added period had.
    pub(super) fn since_ms(self, periods: Periods) -> [(Symptom, Option<u64>); 2] {
        let slower_since_ms = self.latency.slower_since.map(|first| periods.start_ms(first));
        [(Symptom::Errors, self.failures.more_since_ms), (Symptom::Delay, slower_since_ms)]
    }
}
