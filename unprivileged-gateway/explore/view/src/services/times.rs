//! Finds the second in which an incident has begun, and the one in which it has ended.
//!
//! The figures know both only to their period, whose length depends on the time range. So the asking node counts the
//! bad requests around them in short columns, and the incident is where those are nearer to its rate than to the usual
//! one.

use super::periods::MINUTE_MS;
use super::suspects::Suspect;
use crate::grid::Grid;
use api::Symptom;
use std::ops::Range;

/// An incident that touches a border of the time range is followed this far beyond it.
const BEYOND_MS: u64 = 20 * MINUTE_MS;
/// The requests of this much time after the start are counted.
const COUNTED_MS: u64 = 15 * MINUTE_MS;
/// A slowdown has ended when its requests have fallen to about this share, since a busy machine always has some.
const SLOW_REST_SHARE: f64 = 0.05;
/// A time of this length without more bad requests than usual ends an incident.
const QUIET_MS: u64 = 45_000;
const RECOVERED_REQUESTS_MIN: u64 = 5;
/// A pause divides an incident only between runs of this many failures.
const PART_REQUESTS_MIN: u64 = 10;
/// The usual rate is taken to be at least this share of that in the incident.
const USUAL_SHARE_MIN: f64 = 0.001;
/// The logarithm of the odds from which a run of bad requests is not taken for chance.
const EVIDENCE_MIN: f64 = 8.0;

/// The counts that tell the times of one incident.
#[derive(Clone, Debug)]
pub struct TimeSearch {
    pub suspect: Suspect,
    /// The services whose figures have the incident.
    pub(super) services: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times {
    pub(super) since_ms: u64,
    /// This is `None` while the incident goes on.
    pub(super) ended_ms: Option<u64>,
    /// The bad requests from the start to the end, unless the incident is too long to count them.
    pub(super) requests: Option<u64>,
    /// The times in which the requests had stopped failing, each with the failures since the previous one.
    pub(super) pauses: Vec<(Range<u64>, u64)>,
}

impl Times {
    /// Returns the times between the pauses with their bad requests. One that goes on ends at `u64::MAX`. `estimate` is
    /// used for the sum of the requests if they were not all counted.
    pub(super) fn parts(&self, estimate: u64) -> Vec<(Range<u64>, u64)> {
        let (mut since_ms, mut rest) = (self.since_ms, self.requests.unwrap_or(estimate));
        let mut parts = Vec::new();
        for (pause, requests) in &self.pauses {
            parts.push((since_ms..pause.start, *requests));
            (since_ms, rest) = (pause.end, rest.saturating_sub(*requests));
        }
        let least = if parts.is_empty() { 0 } else { PART_REQUESTS_MIN };
        parts.push((since_ms..self.ended_ms.unwrap_or(u64::MAX), rest.max(least)));
        parts
    }
}

/// The requests in each column of a time range.
pub struct Columns {
    pub grid: Grid,
    pub counts: Vec<u64>,
}

impl Columns {
    fn end_ms(&self) -> u64 {
        self.grid.t0_ms + self.grid.step_ms * self.counts.len() as u64
    }

    fn sum(&self, range: Range<u64>) -> u64 {
        let columns = (0..).map(|column| self.grid.t0_ms + column * self.grid.step_ms).zip(&self.counts);
        columns.filter(|(from_ms, _)| range.contains(from_ms)).map(|(_, count)| count).sum()
    }
}

impl TimeSearch {
    /// Returns what identifies the search from one query to the next.
    pub fn key(&self) -> String {
        format!("{} {:?}", self.suspect.key(), self.suspect.ended_ms)
    }

    /// Returns the columns around the start and those around the end. `now_ms` is the time of the clock.
    pub fn grids(&self, now_ms: u64) -> [Grid; 2] {
        let Suspect { since_ms, until_ms, ref range, period_ms, .. } = self.suspect;
        let before_ms = if since_ms <= range.start + period_ms { BEYOND_MS.max(period_ms) } else { period_ms };
        let after_ms = if until_ms >= range.end { BEYOND_MS.max(period_ms) } else { period_ms };
        // The periods of a range that begins during an incident may have taken its start for usual.
        let start = since_ms.saturating_sub(before_ms)
            ..(since_ms + COUNTED_MS.max(2 * period_ms)).min(until_ms + after_ms).min(now_ms);
        let end = until_ms.saturating_sub(3 * period_ms).max(start.start)..(until_ms + after_ms).min(now_ms);

        [start, end].map(|Range { start, end }| {
            let seconds = (end.saturating_sub(start) / 1000).div_ceil(Grid::COLUMNS_MAX - 2).max(1);
            Grid::with_step(start, end, seconds * 1000).unwrap_or_default()
        })
    }

    /// Returns the times that the counts of [`TimeSearch::grids`] show. The others are those of the figures.
    pub fn times(&self, bad: &[Columns; 2], good: &[Columns; 2]) -> Times {
        let [around_start, around_end] = bad;
        let suspect = &self.suspect;
        let is_part = |run: &Range<u64>| run.end > suspect.since_ms && run.start < suspect.until_ms;
        let runs = |columns, bad_per_s, usual_per_s| {
            TimeSearch::runs(columns, bad_per_s, usual_per_s).into_iter().filter(is_part).collect::<Vec<_>>()
        };
        let first_runs = runs(around_start, suspect.bad_per_s, suspect.usual_per_s);
        let first = first_runs.first();

        // The figures may stay marked long after a slowdown, which lowers their rate. The first minute has the true
        // one.
        let first_minute = first.map_or(0, |run| around_start.sum(run.start..run.start + MINUTE_MS));
        let (bad_per_s, usual_per_s) = match suspect.symptom {
            Symptom::Errors => (suspect.bad_per_s, suspect.usual_per_s),
            Symptom::Delay => {
                let bad_per_s = suspect.bad_per_s.max(first_minute as f64 / 60.0);
                (bad_per_s, suspect.usual_per_s.max(SLOW_REST_SHARE * bad_per_s))
            }
        };
        let earlier =
            || runs(around_start, bad_per_s, usual_per_s).pop().filter(|it| it.end + QUIET_MS <= around_start.end_ms());
        let last = runs(around_end, bad_per_s, usual_per_s).pop().or_else(earlier);

        let ended_ms = last.map_or(suspect.ended_ms, |run| {
            // If no requests arrive at all, nothing shows a recovery.
            let is_quiet = run.end + QUIET_MS <= around_end.end_ms();
            let has_recovered = is_quiet && good[1].sum(run.end..u64::MAX) >= RECOVERED_REQUESTS_MIN;
            (has_recovered || suspect.ended_ms.is_some()).then_some(run.end)
        });
        let until_ms = ended_ms.unwrap_or(around_end.end_ms());
        let counted = first.filter(|_| until_ms <= around_start.end_ms() + around_end.grid.step_ms);
        Times {
            since_ms: first.map_or(suspect.since_ms, |run| run.start),
            ended_ms,
            requests: counted.map(|run| around_start.sum(run.start..until_ms)),
            pauses: self.pauses(&first_runs, around_start, &good[0]),
        }
    }

    /// Returns the recoveries between some runs of failures, and the gaps of the marks where those were not counted.
    /// Slow requests come too unevenly to tell a recovery.
    fn pauses(&self, runs: &[Range<u64>], bad: &Columns, good: &Columns) -> Vec<(Range<u64>, u64)> {
        let (Symptom::Errors, Some(first)) = (self.suspect.symptom, runs.first()) else {
            return self.suspect.gaps.clone();
        };
        let large: Vec<_> = runs.iter().filter(|run| bad.sum(run.start..run.end) >= PART_REQUESTS_MIN).collect();
        let is_recovery = |gap: &Range<u64>| {
            gap.start + QUIET_MS <= gap.end && good.sum(gap.clone()) >= RECOVERED_REQUESTS_MIN.max(bad.sum(gap.clone()))
        };

        let mut since_ms = first.start;
        let gaps = large.windows(2).map(|pair| pair[0].end..pair[1].start).filter(is_recovery);
        let mut pauses: Vec<_> =
            gaps.map(|gap| (gap.clone(), bad.sum(std::mem::replace(&mut since_ms, gap.end)..gap.start))).collect();

        let mut before_gap = 0;
        for (gap, requests) in &self.suspect.gaps {
            before_gap += requests;
            if gap.end > bad.end_ms() && gap.start > since_ms {
                let in_earlier_parts: u64 = pauses.iter().map(|(_, requests)| requests).sum();
                pauses.push((gap.clone(), before_gap.saturating_sub(in_earlier_parts).max(1)));
            }
        }
        pauses
    }

    /// Returns the times in which the bad requests have the rate of the incident, by their cumulative excess over a
    /// rate between the two.
    fn runs(Columns { grid, counts }: &Columns, bad_per_s: f64, usual_per_s: f64) -> Vec<Range<u64>> {
        let usual_per_s = usual_per_s.clamp(USUAL_SHARE_MIN * bad_per_s, bad_per_s / 2.0);
        let log_ratio = (bad_per_s / usual_per_s).ln();
        let per_ms = (bad_per_s - usual_per_s) / log_ratio / 1e3;
        let excess_min = (EVIDENCE_MIN / log_ratio).max(1.0);

        let mut runs: Vec<Range<u64>> = Vec::new();
        let (mut start_ms, mut sum, mut peak) = (0, 0.0, 0.0);
        for (column, count) in (0..).zip(counts) {
            let from_ms = grid.t0_ms + column * grid.step_ms;
            if sum <= 0.0 {
                (start_ms, sum, peak) = (from_ms, 0.0, excess_min);
            }

            sum += *count as f64 - per_ms * grid.step_ms as f64;
            if sum > peak {
                peak = sum;
                runs.pop_if(|run| run.start == start_ms);
                runs.push(start_ms..from_ms + grid.step_ms);
            } else if peak - sum >= (per_ms * QUIET_MS as f64).max(excess_min) {
                sum = 0.0;
            }
        }
        runs
    }

    /// Whether a mark of a service is the one whose times are searched for.
    pub(super) fn concerns(&self, service: &str, since_ms: u64) -> bool {
        since_ms.abs_diff(self.suspect.since_ms) <= self.suspect.period_ms
            && self.services.iter().any(|name| name == service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An incident with a bad request in each of the seconds from 1,000 to 1,200, as periods of two minutes show it.
    /// The usual bad requests come once a minute, and the good ones each second until `good_until_s`.
    fn times(now_s: u64, good_until_s: u64) -> (u64, Option<u64>) {
        let suspect = Suspect {
            since_ms: 960_000,
            until_ms: now_s.min(1_320) * 1000,
            bad_per_s: 0.7,
            usual_per_s: 1.0 / 60.0,
            range: 0..now_s * 1000,
            period_ms: 120_000,
            ..Suspect::default()
        };
        let search = TimeSearch { suspect, services: Vec::new() };
        let columns = |grid: Grid, has_request: &dyn Fn(u64) -> bool| {
            let seconds = (grid.t0_ms / 1000..).take(grid.columns);
            Columns { grid, counts: seconds.map(|second| has_request(second).into()).collect() }
        };

        let grids = search.grids(now_s * 1000);
        let bad = grids.map(|grid| columns(grid, &|second| (1_000..1_200).contains(&second) || second % 60 == 20));
        let good = grids.map(|grid| columns(grid, &|second| second < good_until_s));
        let Times { since_ms, ended_ms, .. } = search.times(&bad, &good);
        (since_ms / 1000, ended_ms.map(|ms| ms / 1000))
    }

    #[test]
    fn everyday_bad_requests_do_not_move_the_times() {
        assert_eq!(times(1_300, u64::MAX), (1_000, Some(1_200)));
    }

    #[test]
    fn an_incident_ends_only_after_a_quiet_time_with_good_requests() {
        assert_eq!(times(1_230, u64::MAX), (1_000, None));
        assert_eq!(times(1_300, 1_200), (1_000, None));
    }
}
