//! The last minutes of one stream of records, such as the requests of a route, together with their baselines.
//!
//! "Now" is the current and the previous minute. An earlier minute is settled: it joins the baselines, and only the p95
//! remains of its durations. A record that arrives for a settled minute changes only the curves of the rates.

use super::baseline::{FailureBaseline, LatencyBaseline};
use super::counts::{Counts, is_negligible};
use super::{MINUTE_MS, MINUTES};
use api::{Curves, Figures, ServiceChange};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// SDKs send a batch every 5 s, so rates over shorter times would be inflated.
const MEASURED_MS_MIN: u64 = 5_000;
/// For the same reason, a shorter part of a minute does not make a point of a curve.
const POINT_MS_MIN: u64 = 30_000;

/// The time of a query, and the time since which the service has been counted.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) now_ms: u64,
    pub(super) first_ms: u64,
}

impl Clock {
    /// Returns the first minute of "now".
    pub(super) fn recent_minute(self) -> u64 {
        (self.now_ms / MINUTE_MS).saturating_sub(1)
    }

    /// Converts an amount of "now" to an amount per second.
    pub(super) fn rate(self, amount: f64) -> f64 {
        let from_ms = self.first_ms.max(self.recent_minute() * MINUTE_MS);
        amount * 1e3 / self.now_ms.saturating_sub(from_ms).max(MEASURED_MS_MIN) as f64
    }
}

/// Returns the value of each minute of a curve, oldest first.
fn curve<T: Default>(now_ms: u64, value: impl Fn(u64) -> T) -> Vec<T> {
    (0..MINUTES).rev().map(|ago| (now_ms / MINUTE_MS).checked_sub(ago).map(&value).unwrap_or_default()).collect()
}

#[derive(Clone, Serialize, Deserialize)]
struct Minute {
    number: u64,
    counts: Counts,
    settled_p95_ms: Option<f64>,
}

impl Minute {
    fn p95_ms(&self) -> Option<f64> {
        self.settled_p95_ms.or_else(|| self.counts.p95_ms())
    }

    /// Without both histograms, the p95 is the higher one, unless that node has too few records to affect it.
    fn merge(&mut self, other: &Minute) {
        if self.settled_p95_ms.or(other.settled_p95_ms).is_some() {
            let p95_ms = |of: &Minute, beside: &Minute| {
                of.p95_ms().filter(|_| !is_negligible(of.counts.records, beside.counts.records))
            };
            self.settled_p95_ms = p95_ms(self, other).into_iter().chain(p95_ms(other, self)).reduce(f64::max);
        }
        self.counts = std::mem::take(&mut self.counts).merge(&other.counts);
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Track {
    minutes: VecDeque<Minute>,
    /// The minutes before this one are settled.
    open_from: u64,
    latency: LatencyBaseline,
    failures: FailureBaseline,
    /// The times of the first and last failure in the current run of failures.
    failures_ms: Option<(u64, u64)>,
}

/// The state of a track now.
pub(super) struct Reading {
    pub(super) counts: Counts,
    pub(super) figures: Figures,
    /// The failures per second beyond the usual share.
    pub(super) extra_errors: f64,
    /// The milliseconds per second that the records take beyond their usual mean.
    pub(super) extra_ms: f64,
}

impl Track {
    /// Adds a request or call with its duration, or a log line without one, to the minute `number`.
    pub(super) fn add(&mut self, number: u64, at_ms: u64, duration_ns: Option<u64>, has_failed: bool) {
        let at = self.position(number);
        match duration_ns.filter(|_| number >= self.open_from) {
            Some(ns) => self.minutes[at].counts.add_timed(at_ms, ns, has_failed),
            None => self.minutes[at].counts.add(at_ms, has_failed),
        }
        if has_failed {
            self.failures_ms = Some(match self.failures_ms {
                Some((first, last)) if at_ms + MINUTE_MS < first => (first, last),
                Some((first, last)) if at_ms <= last + MINUTE_MS => (first.min(at_ms), last.max(at_ms)),
                _ => (at_ms, at_ms),
            });
        }
    }

    /// Returns the index of a minute, which is added if it is missing.
    fn position(&mut self, number: u64) -> usize {
        self.minutes.binary_search_by_key(&number, |minute| minute.number).unwrap_or_else(|at| {
            self.minutes.insert(at, Minute { number, counts: Counts::default(), settled_p95_ms: None });
            at
        })
    }

    /// Adds another node's track. A minute that either node has settled is settled.
    pub(super) fn merge(&mut self, other: Track) {
        let open_records = |track: &Track| {
            let open = track.minutes.iter().filter(|minute| minute.number >= track.open_from);
            open.fold(0, |sum: u64, minute| sum.saturating_add(minute.counts.records))
        };
        let records = open_records(self);
        let other_records = open_records(&other);
        for minute in other.minutes.iter().rev().take(MINUTES as usize + 1) {
            let at = self.position(minute.number);
            self.minutes[at].merge(minute);
        }
        self.open_from = self.open_from.max(other.open_from);
        self.latency.merge(records, other.latency, other_records);
        self.failures.merge(&other.failures);
        self.failures_ms = match (self.failures_ms, other.failures_ms) {
            (Some(a), Some(b)) if a.0.max(b.0) <= a.1.min(b.1).saturating_add(MINUTE_MS) => {
                Some((a.0.min(b.0), a.1.max(b.1)))
            }
            (a, b) => a.max(b),
        };
    }

    /// Removes the settled minutes, except the last one, which keeps the track from expiring.
    pub(super) fn forget_curves(&mut self) {
        let settled = self.minutes.partition_point(|minute| minute.number < self.open_from);
        self.minutes.drain(..settled.saturating_sub(1));
    }

    /// Returns the first minute that has records and is not settled.
    pub(super) fn first_open(&self) -> Option<u64> {
        self.minutes.iter().map(|minute| minute.number).find(|number| *number >= self.open_from)
    }

    /// Settles a minute if it is the first open one. [`LatencyBaseline::add`] explains `is_incident`.
    pub(super) fn settle(&mut self, number: u64, is_incident: bool) {
        let open = self.minutes.iter_mut().find(|minute| minute.number >= self.open_from);
        let Some(minute) = open.filter(|minute| minute.number == number) else { return };
        minute.settled_p95_ms = minute.counts.p95_ms();
        let are_requests = minute.settled_p95_ms.is_some();
        if are_requests {
            self.latency.add(number, &minute.counts, is_incident);
        }
        self.failures.add(&minute.counts, are_requests);
        minute.counts.forget_durations();
        self.open_from = number + 1;
    }

    /// Whether the last settled minute was part of a slowdown.
    pub(super) fn was_slower(&self) -> bool {
        self.latency.slower_since.is_some()
    }

    /// Removes the minutes before `first`, and returns whether any remain.
    pub(super) fn keep_from(&mut self, first: u64) -> bool {
        self.minutes.retain(|minute| minute.number >= first);
        !self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.minutes.is_empty()
    }

    /// Returns the time of the first failure since the last whole minute without one.
    pub(super) fn failures_since_ms(&self) -> Option<u64> {
        self.failures_ms.map(|(first, _)| first)
    }

    /// The minutes before "now" must have been settled.
    pub(super) fn read(&self, clock: Clock) -> Reading {
        let recent = self.minutes.iter().filter(|minute| minute.number >= clock.recent_minute());
        let counts = recent.clone().fold(Counts::default(), |sum, minute| sum.merge(&minute.counts));
        let slower_since = match self.latency.is_slow(&counts) {
            Some(true) => {
                let first = recent.clone().find(|minute| self.latency.is_slow(&minute.counts) != Some(false));
                self.latency.slower_since.or(first.map(|minute| minute.number)).or(Some(clock.recent_minute()))
            }
            Some(false) => None,
            None => self.latency.slower_since,
        };
        let errors_since_ms = self.failures.fails_more(&counts).then(|| {
            let first = recent.map(|minute| &minute.counts).find(|counts| self.failures.fails_more(counts));
            self.failures.more_since_ms.or(first.unwrap_or(&counts).first_failure_ms)
        });
        let figures = Figures {
            change: match (errors_since_ms, slower_since) {
                (Some(_), _) => ServiceChange::MoreErrors,
                (None, Some(_)) => ServiceChange::Slower,
                (None, None) => ServiceChange::None,
            },
            requests_per_s: clock.rate(counts.records as f64),
            errors_per_s: clock.rate(counts.failures as f64),
            p95_ms: counts.p95_ms(),
            usual_p95_ms: self.latency.usual_p95_ms(),
            errors_since_ms: errors_since_ms.flatten(),
            slower_since_ms: slower_since.map(|minute| minute * MINUTE_MS),
        };
        let extra = |each: f64| clock.rate(each.max(0.0) * counts.records as f64);
        let extra_errors = extra(counts.failed_share() - self.failures.usual_share());
        let extra_ms = self.latency.usual_mean_ms().map_or(0.0, |usual| extra(counts.mean_ms() - usual));
        Reading { counts, figures, extra_errors, extra_ms }
    }

    fn minute(&self, number: u64) -> Option<&Minute> {
        self.minutes.iter().find(|minute| minute.number == number)
    }

    pub(super) fn failure_trend(&self, now_ms: u64) -> Vec<u64> {
        curve(now_ms, |number| self.minute(number).map_or(0, |minute| minute.counts.failures))
    }

    pub(super) fn p95_trend(&self, now_ms: u64) -> Vec<Option<f64>> {
        curve(now_ms, |number| self.minute(number).and_then(Minute::p95_ms))
    }

    /// Until the current minute is long enough, its rates are those of `figures`.
    pub(super) fn curves(&self, clock: Clock, figures: &Figures) -> Curves {
        let rates = |count: fn(&Counts) -> u64, rate_now: f64| -> Vec<Option<f64>> {
            let rate = |number: u64| {
                let from_ms = number * MINUTE_MS;
                let to_ms = (number + 1) * MINUTE_MS;
                let length_ms = to_ms.min(clock.now_ms).saturating_sub(from_ms.max(clock.first_ms));
                if length_ms < POINT_MS_MIN {
                    return (from_ms..to_ms).contains(&clock.now_ms).then_some(rate_now);
                }
                Some(self.minute(number).map_or(0, |minute| count(&minute.counts)) as f64 * 1e3 / length_ms as f64)
            };
            curve(clock.now_ms, rate)
        };
        Curves {
            requests_per_s: rates(|counts| counts.records, figures.requests_per_s),
            errors_per_s: rates(|counts| counts.failures, figures.errors_per_s),
            p95_ms: self.p95_trend(clock.now_ms),
        }
    }
}
