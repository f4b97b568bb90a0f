//! Finds the failures and the slowdown for which a track is marked.
//!
//! The live figures are marked for what goes on now. A time range is marked for its worst incident, which is found by
//! passing its periods through the baselines as they passed when they were live.

use super::baseline::{FAILURES_MIN, FailureBaseline, LatencyBaseline};
use super::periods::Clock;
use crate::counts::Counts;

pub(super) struct Marks {
    pub(super) failing: Option<Failing>,
    pub(super) slowdown: Option<Slowdown>,
    pub(super) usual_p95_ms: Option<f64>,
}

pub(super) struct Failing {
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The number of failures beyond the usual share.
    pub(super) extra: f64,
    /// The share of the failures that would have happened anyway.
    pub(super) usual_share: f64,
}

pub(super) struct Slowdown {
    pub(super) since_ms: u64,
    pub(super) until_ms: u64,
    /// The time that the records have taken beyond their usual mean.
    pub(super) extra_ms: f64,
    pub(super) slow_above_ms: Option<f64>,
    pub(super) slow_share: Option<f64>,
}

/// The numbers and the counts of the periods that the figures cover.
type Covered<'a> = Vec<(u64, &'a Counts)>;

impl Failing {
    fn new(baseline: &FailureBaseline, counts: &Counts, since_ms: u64, until_ms: u64) -> Failing {
        let extra = (counts.failures as f64 - baseline.usual_share() * counts.records as f64).max(0.0);
        Failing { since_ms, until_ms, extra, usual_share: 1.0 - extra / counts.failures.max(1) as f64 }
    }
}

impl Slowdown {
    fn new(baseline: &LatencyBaseline, counts: &Counts, since_ms: u64, until_ms: u64) -> Slowdown {
        let records = counts.records.max(1) as f64;
        let extra_ms = baseline.usual_mean_ms().map_or(0.0, |usual| (counts.mean_ms() - usual).max(0.0) * records);
        let slow_above_ms = baseline.slow_above_ms(counts);
        let slow_share = slow_above_ms.map(|ms| counts.longer_than(ms) as f64 / records);
        Slowdown { since_ms, until_ms, extra_ms, slow_above_ms, slow_share }
    }
}

impl Marks {
    pub(super) fn current(
        failures: &FailureBaseline,
        latency: &LatencyBaseline,
        covered: Covered<'_>,
        clock: Clock,
    ) -> Marks {
        let all = covered.iter().fold(Counts::default(), |sum, (_, counts)| sum.merge(counts));
        let first = covered.iter().map(|(_, counts)| *counts).find(|counts| failures.fails_more(counts));
        let errors_since_ms = failures.more_since_ms.or(first.unwrap_or(&all).first_failure_ms);
        let errors_since_ms = errors_since_ms.filter(|_| failures.fails_more(&all));
        let slower_since_ms = latency.since(covered.into_iter(), &all).map(|number| clock.periods.start_ms(number));
        Marks {
            failing: errors_since_ms.map(|since_ms| Failing::new(failures, &all, since_ms, clock.now_ms)),
            slowdown: slower_since_ms.map(|since_ms| Slowdown::new(latency, &all, since_ms, clock.now_ms)),
            usual_p95_ms: latency.usual_p95_ms(),
        }
    }

    pub(super) fn worst(
        failures: &FailureBaseline,
        latency: &LatencyBaseline,
        covered: Covered<'_>,
        clock: Clock,
    ) -> Marks {
        let mut failures = failures.clone();
        let mut latency = latency.clone();
        let mut marks = Marks { failing: None, slowdown: None, usual_p95_ms: None };
        // The counts of the incidents that go on.
        let mut failed = Counts::default();
        let mut slow = Counts::default();
        for (number, counts) in covered {
            let until_ms = clock.periods.start_ms(number + 1).min(clock.now_ms);
            let are_requests = counts.p95_ms().is_some();
            failures.add(counts, are_requests);
            failed = if failures.more_since_ms.is_some() { failed.merge(counts) } else { Counts::default() };
            if let Some(since_ms) = failures.more_since_ms.filter(|_| failed.failures >= FAILURES_MIN) {
                let failing = Failing::new(&failures, &failed, since_ms, until_ms);
                marks.failing.take_if(|known| known.since_ms == since_ms || known.extra <= failing.extra);
                marks.failing.get_or_insert(failing);
            }
            if are_requests {
                latency.add(number, counts, false);
            }
            slow = if latency.slower_since.is_some() { slow.merge(counts) } else { Counts::default() };
            if let Some(since_ms) = latency.slower_since.map(|first| clock.periods.start_ms(first)) {
                let slowdown = Slowdown::new(&latency, &slow, since_ms, until_ms);
                marks.slowdown.take_if(|known| known.since_ms == since_ms || known.extra_ms <= slowdown.extra_ms);
                marks.slowdown.get_or_insert(slowdown);
            }
        }
        Marks { usual_p95_ms: latency.usual_p95_ms(), ..marks }
    }
}
