//! Records which scraper requested which target, and when.
//!
//! Lateness needs no knowledge of the scraper's plan: it comes at the same moment of every interval, so whatever is later than the earliest
//! moment seen is late. Limitation: a scraper that is always late by the same time looks punctual.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Times kept of one scraper at one target; more are only counted.
const TIMES_MAX: usize = 256;

/// What one scraper did, as `GET /report` prints it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Scraper {
    pub requests: u64,
    /// Targets that were scraped at least once.
    pub targets: u64,
    /// Requests at the target that was scraped least, and at the one that was scraped most; of those that were scraped.
    pub fewest: u64,
    pub most: u64,
    /// How much later than at the target's earliest scrape a scrape began; of all others. Unit: milliseconds.
    pub late_p50_ms: f64,
    pub late_p99_ms: f64,
    pub late_max_ms: f64,
    /// Requests by script.
    pub scripts: BTreeMap<String, u64>,
}

/// By user agent, without its version.
pub type Report = BTreeMap<String, Scraper>;

#[derive(Default)]
struct ScraperRequests {
    requests: u64,
    times: Vec<Duration>,
}

#[derive(Default)]
pub(super) struct RequestLog(Mutex<HashMap<String, HashMap<Ipv4Addr, ScraperRequests>>>);

impl RequestLog {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, HashMap<Ipv4Addr, ScraperRequests>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request. Gives how many there were before by the same scraper.
    pub(super) fn note(&self, scraper: &str, target: Ipv4Addr, at: Duration) -> usize {
        let mut account = self.lock();
        if !account.contains_key(scraper) {
            account.insert(scraper.to_owned(), HashMap::new());
        }
        let Some(page) = account.get_mut(scraper) else { return 0 };
        let seen = page.entry(target).or_default();
        if seen.times.len() < TIMES_MAX {
            seen.times.push(at);
        }
        seen.requests += 1;
        seen.requests as usize - 1
    }

    pub(super) fn forget(&self) {
        self.lock().clear();
    }

    pub(super) fn report(&self, interval: Duration, scripts: &HashMap<Ipv4Addr, String>) -> Report {
        let account = self.lock();
        let scrapers = account.iter().map(|(name, page)| {
            let mut late: Vec<f64> = page.values().flat_map(|seen| lateness(&seen.times, interval)).collect();
            late.sort_by(f64::total_cmp);
            let share = |q: f64| late.get((late.len() as f64 * q) as usize).or(late.last()).copied().unwrap_or(0.0);
            let scraper = Scraper {
                requests: page.values().map(|seen| seen.requests).sum(),
                targets: page.len() as u64,
                fewest: page.values().map(|seen| seen.requests).min().unwrap_or(0),
                most: page.values().map(|seen| seen.requests).max().unwrap_or(0),
                late_p50_ms: share(0.5),
                late_p99_ms: share(0.99),
                late_max_ms: share(1.0),
                scripts: page.iter().filter_map(|(at, v)| Some((scripts.get(at)?.clone(), v.requests))).collect(),
            };
            (name.clone(), scraper)
        });
        scrapers.collect()
    }
}

/// Milliseconds after the earliest moment of the interval, for every time but that earliest one.
fn lateness(times: &[Duration], interval: Duration) -> Vec<f64> {
    let (Some(first), false) = (times.first(), interval.is_zero()) else { return Vec::new() };
    let whole = interval.as_secs_f64() * 1e3;
    // Around the first: -half to half an interval. Two that come together may be recorded in the wrong order.
    let since = |t: &Duration| (t.as_secs_f64() - first.as_secs_f64()) * 1e3;
    let turn = |t: &Duration| (since(t) + whole / 2.0).rem_euclid(whole) - whole / 2.0;
    let mut turns: Vec<f64> = times.iter().map(turn).collect();
    turns.sort_by(f64::total_cmp);
    turns.iter().skip(1).map(|t| t - turns[0]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lateness_counts_from_the_earliest_moment_of_an_interval_and_forgives_skipped_ones() {
        let times: Vec<Duration> = [1_030, 2_000, 3_005, 6_010].map(Duration::from_millis).into();
        let late: Vec<i64> = lateness(&times, Duration::from_secs(1)).iter().map(|l| l.round() as i64).collect();
        assert_eq!(late, [5, 10, 30]);
        assert!(lateness(&times, Duration::ZERO).is_empty());
        let swapped = lateness(&[times[1], times[0]], Duration::from_secs(1));
        assert_eq!(swapped.iter().map(|l| l.round() as i64).collect::<Vec<_>>(), [30]);
    }

    #[test]
    fn each_scraper_has_a_count_of_its_own() {
        let (visits, at) = (RequestLog::default(), Ipv4Addr::new(127, 2, 0, 1));
        let seen: Vec<usize> = ["a", "b", "a"].map(|scraper| visits.note(scraper, at, Duration::ZERO)).into();
        assert_eq!(seen, [0, 0, 1]);
        let report = visits.report(Duration::ZERO, &HashMap::from([(at, "nasty".to_owned())]));
        assert_eq!((report["a"].requests, report["b"].scripts["nasty"]), (2, 1));
        assert_eq!((report["a"].fewest, report["a"].most), (2, 2));
    }
}
