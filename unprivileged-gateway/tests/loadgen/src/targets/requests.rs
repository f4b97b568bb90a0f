//! Records which scraper requested which target, and when.
//!
//! A scraper requests a target at the same offset in every interval, so lateness is measured from the earliest offset
//! that was seen. A scraper that is always late by the same time therefore appears punctual.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The maximum number of times that are kept per scraper and target. Further requests are only counted.
const TIMES_MAX: usize = 256;

/// The statistics of one scraper in the response to `GET /report`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Scraper {
    pub requests: u64,
    /// The number of targets that were scraped at least once.
    pub targets: u64,
    /// The minimum and maximum number of requests per target, among the targets that were scraped.
    pub fewest: u64,
    pub most: u64,
    /// The lateness of scrapes, relative to their target's earliest offset in the interval.
    pub late_p50_ms: f64,
    pub late_p99_ms: f64,
    pub late_max_ms: f64,
    /// The number of requests by script.
    pub scripts: BTreeMap<String, u64>,
}

/// The statistics by user agent, without its version.
pub type Report = BTreeMap<String, Scraper>;

#[derive(Default)]
struct ScraperRequests {
    requests: u64,
    times: Vec<Duration>,
}

#[derive(Default)]
pub(super) struct RequestLog(Mutex<HashMap<String, HashMap<Ipv4Addr, ScraperRequests>>>);

impl RequestLog {
    /// Records a request, and returns the number of earlier requests from this scraper to this target.
    pub(super) fn note(&self, scraper: &str, target: Ipv4Addr, at: Duration) -> usize {
        let mut by_scraper = self.0.lock();
        if !by_scraper.contains_key(scraper) {
            by_scraper.insert(scraper.to_owned(), HashMap::new());
        }
        let Some(by_target) = by_scraper.get_mut(scraper) else { return 0 };
        let seen = by_target.entry(target).or_default();
        if seen.times.len() < TIMES_MAX {
            seen.times.push(at);
        }
        seen.requests += 1;
        seen.requests as usize - 1
    }

    pub(super) fn forget(&self) {
        self.0.lock().clear();
    }

    pub(super) fn report(&self, interval: Duration, scripts: &HashMap<Ipv4Addr, String>) -> Report {
        let by_scraper = self.0.lock();
        let scrapers = by_scraper.iter().map(|(name, by_target)| {
            let mut late: Vec<f64> = by_target.values().flat_map(|seen| lateness(&seen.times, interval)).collect();
            late.sort_by(f64::total_cmp);
            let quantile = |q: f64| late.get((late.len() as f64 * q) as usize).or(late.last()).copied().unwrap_or(0.0);
            let scraper = Scraper {
                requests: by_target.values().map(|seen| seen.requests).sum(),
                targets: by_target.len() as u64,
                fewest: by_target.values().map(|seen| seen.requests).min().unwrap_or(0),
                most: by_target.values().map(|seen| seen.requests).max().unwrap_or(0),
                late_p50_ms: quantile(0.5),
                late_p99_ms: quantile(0.99),
                late_max_ms: quantile(1.0),
                scripts: by_target.iter().filter_map(|(at, v)| Some((scripts.get(at)?.clone(), v.requests))).collect(),
            };
            (name.clone(), scraper)
        });
        scrapers.collect()
    }
}

/// Returns the milliseconds by which each offset in the interval exceeds the earliest one, which itself is omitted.
fn lateness(times: &[Duration], interval: Duration) -> Vec<f64> {
    let (Some(first), false) = (times.first(), interval.is_zero()) else { return Vec::new() };
    let interval_ms = interval.as_secs_f64() * 1e3;
    // Offsets are within half an interval of the first time, since concurrent requests may be recorded out of order.
    let since = |t: &Duration| (t.as_secs_f64() - first.as_secs_f64()) * 1e3;
    let offset = |t: &Duration| (since(t) + interval_ms / 2.0).rem_euclid(interval_ms) - interval_ms / 2.0;
    let mut offsets: Vec<f64> = times.iter().map(offset).collect();
    offsets.sort_by(f64::total_cmp);
    offsets.iter().skip(1).map(|t| t - offsets[0]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lateness_counts_from_the_earliest_offset_and_ignores_skipped_intervals() {
        let times: Vec<Duration> = [1_030, 2_000, 3_005, 6_010].map(Duration::from_millis).into();
        let late: Vec<i64> = lateness(&times, Duration::from_secs(1)).iter().map(|l| l.round() as i64).collect();
        assert_eq!(late, [5, 10, 30]);
        assert!(lateness(&times, Duration::ZERO).is_empty());
        let swapped = lateness(&[times[1], times[0]], Duration::from_secs(1));
        assert_eq!(swapped.iter().map(|l| l.round() as i64).collect::<Vec<_>>(), [30]);
    }

    #[test]
    fn each_scraper_has_a_count_of_its_own() {
        let request_log = RequestLog::default();
        let at = Ipv4Addr::new(127, 2, 0, 1);
        let seen: Vec<usize> = ["a", "b", "a"].map(|scraper| request_log.note(scraper, at, Duration::ZERO)).into();
        assert_eq!(seen, [0, 0, 1]);
        let report = request_log.report(Duration::ZERO, &HashMap::from([(at, "nasty".to_owned())]));
        assert_eq!((report["a"].requests, report["b"].scripts["nasty"]), (2, 1));
        assert_eq!((report["a"].fewest, report["a"].most), (2, 2));
    }
}
