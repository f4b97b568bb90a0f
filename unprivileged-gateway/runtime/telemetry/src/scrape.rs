//! The metrics of scraping, under Prometheus' names.
//!
//! Quantiles cover the last [`QUANTILE_WINDOW`] values. The exposition library does not support summaries, so they are
//! exported as gauges with the same names and labels.

use crate::buckets;
use crate::exposition::{Family, Labels};
use crate::histogram::Histogram;
use crate::labels::component;
use metrics::scrape::ScrapeCounts;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The component ID that Alloy's dashboards expect.
const SCRAPE_ID: &str = "prometheus.scrape.default";
/// The number of recent values from which quantiles are computed.
const QUANTILE_WINDOW: usize = 4096;
const QUANTILES: [(&str, f64); 5] = [("0.01", 0.01), ("0.05", 0.05), ("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)];

/// The failure reasons that have their own Prometheus counter.
const LIMITS: [(&str, &str, &str); 4] = [
    (
        "body_limit",
        "prometheus_target_scrapes_exceeded_body_size_limit",
        "Scrapes that failed because the body was too large.",
    ),
    (
        "sample_limit",
        "prometheus_target_scrapes_exceeded_sample_limit",
        "Scrapes that failed because there were too many samples.",
    ),
    (
        "label_limit",
        "prometheus_target_scrape_pool_exceeded_label_limits",
        "Scrapes that failed because a label limit was exceeded.",
    ),
    (
        "target_limit",
        "prometheus_target_scrape_pool_exceeded_target_limit",
        "Scrapes that were skipped because the job has too many targets.",
    ),
];

#[derive(Default)]
pub struct Scrapes {
    samples: AtomicU64,
    duplicates: AtomicU64,
    out_of_order: AtomicU64,
    too_far_ahead: AtomicU64,
    pages_cut: AtomicU64,
    failed: Mutex<BTreeMap<&'static str, u64>>,
    /// The failed pulls of each job of profiles.
    failed_pulls: Mutex<BTreeMap<Arc<str>, u64>>,
    pull_targets: Mutex<Vec<Weak<PullTarget>>>,
    durations: OnceLock<Histogram>,
    fanout: OnceLock<Histogram>,
    /// The actual intervals, by configured interval in milliseconds.
    intervals: Mutex<BTreeMap<u64, Summary>>,
    pools: OnceLock<Box<dyn Fn() -> Pools + Send + Sync>>,
}

/// A target of a job of profiles. It counts for `bulkhead_profile_pull_up` until it is dropped.
pub struct PullTarget {
    job: Arc<str>,
    /// The pod as `NAMESPACE/NAME`, or the address of any other target.
    program: String,
    is_up: AtomicBool,
}

/// Tracks the quantiles of recent values, and the sum and count of all values.
#[derive(Clone, Default)]
pub struct Summary {
    recent_s: VecDeque<f64>,
    sum_s: f64,
    count: u64,
}

impl Summary {
    pub fn note(&mut self, took: Duration) {
        if self.recent_s.len() == QUANTILE_WINDOW {
            self.recent_s.pop_front();
        }
        self.recent_s.push_back(took.as_secs_f64());
        self.sum_s += took.as_secs_f64();
        self.count += 1;
    }

    /// Adds this summary to the families for its quantiles, sum and count.
    fn print(&self, labels: &Labels, [quantiles, sum, count]: &mut [Family; 3]) {
        let mut recent: Vec<f64> = self.recent_s.iter().copied().collect();
        recent.sort_by(f64::total_cmp);
        for (text, share) in QUANTILES {
            let rank = (recent.len() as f64 * share).ceil() as usize;
            if let Some(value) = recent.get(rank.saturating_sub(1)) {
                quantiles.real([labels.clone(), vec![("quantile", text.to_owned())]].concat(), *value);
            }
        }
        sum.real(labels.clone(), self.sum_s);
        count.count(labels.clone(), self.count);
    }
}

impl Scrapes {
    pub fn watch(&self, pools: impl Fn() -> Pools + Send + Sync + 'static) {
        // A gateway has one scrape loop, so this is set once.
        let _ = self.pools.set(Box::new(pools));
    }

    pub fn add_pull_target(&self, job: Arc<str>, program: String) -> Arc<PullTarget> {
        let target = Arc::new(PullTarget { job, program, is_up: AtomicBool::new(true) });
        let mut all = self.pull_targets.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&target));
        target
    }

    pub fn profile_pulled(&self, target: &PullTarget, has_failed: bool) {
        target.is_up.store(!has_failed, Ordering::Relaxed);
        *self.failed_pulls.lock().entry(target.job.clone()).or_default() += u64::from(has_failed);
    }

    fn pulled_programs(&self) -> Family {
        let mut programs: BTreeMap<Labels, bool> = BTreeMap::new();
        for target in self.pull_targets.lock().iter().filter_map(Weak::upgrade) {
            let labels = vec![("scrape_job", target.job.to_string()), ("program", target.program.clone())];
            *programs.entry(labels).or_default() |= target.is_up.load(Ordering::Relaxed);
        }
        let mut up = Family::gauge(
            "bulkhead_profile_pull_up",
            "1 if any target of a pod or an address has supplied its last profile, and 0 otherwise.",
        );
        for (labels, is_up) in programs {
            up.count(labels, is_up.into());
        }
        up
    }

    fn pulls(&self) -> Family {
        let mut failed = Family::counter("bulkhead_profile_pull_failures", "Profiles that a target has not supplied.");
        for (job, count) in self.failed_pulls.lock().iter() {
            failed.count(vec![("scrape_job", job.to_string())], *count);
        }
        failed
    }

    fn current(&self) -> Pools {
        self.pools.get().map(|pools| pools()).unwrap_or_default()
    }

    /// Returns the number of clustered targets, and the number of those that this member scrapes.
    pub(super) fn shared(&self) -> [u64; 2] {
        let tally = self.current().tally;
        [tally.shared, tally.shared_here]
    }

    /// Records one scrape. `failed` is the reason if it failed.
    pub fn scraped(&self, sums: &ScrapeCounts, took: Duration, failed: Option<&'static str>) {
        let add = |counter: &AtomicU64, count: u32| counter.fetch_add(count.into(), Ordering::Relaxed);
        add(&self.samples, sums.items);
        add(&self.duplicates, sums.duplicates);
        add(&self.out_of_order, sums.out_of_order);
        add(&self.too_far_ahead, sums.too_far_ahead);
        self.durations().observe(took.as_secs_f64());
        if let Some(reason) = failed {
            *self.failed.lock().entry(reason).or_default() += 1;
        }
    }

    /// Counts a scrape whose response was truncated.
    pub fn page_cut(&self) {
        self.pages_cut.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the actual time between the starts of two scrapes of one target.
    pub fn interval(&self, configured: Duration, actual: Duration) {
        let mut intervals = self.intervals.lock();
        intervals.entry(u64::try_from(configured.as_millis()).unwrap_or(u64::MAX)).or_default().note(actual);
    }

    /// Records how long it took to append and sync a scrape's record.
    pub fn appended(&self, took: Duration) {
        self.fanout().observe(took.as_secs_f64());
    }

    fn fanout(&self) -> &Histogram {
        self.fanout.get_or_init(|| Histogram::new(buckets::REQUEST_S))
    }

    fn durations(&self) -> &Histogram {
        self.durations.get_or_init(|| Histogram::new(buckets::REQUEST_S))
    }

    pub(super) fn families(&self) -> Vec<Family> {
        let mut families = self.counters();
        families.extend(self.pools());
        families.extend(self.intervals());
        families.extend(self.syncs());
        families.extend([self.pulls(), self.pulled_programs()]);
        families
    }

    fn counters(&self) -> Vec<Family> {
        let one = |name, help, value: u64| {
            let mut family = Family::counter(name, help);
            family.count(component(SCRAPE_ID), value);
            family
        };
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let failed = self.failed.lock().clone();
        let mut families = vec![
            one("prometheus_forwarded_samples", "Scraped samples that were passed to the WAL.", read(&self.samples)),
            one(
                "prometheus_target_scrapes_sample_duplicate_timestamp",
                "Samples skipped because their series had already appeared in the same scrape.",
                read(&self.duplicates),
            ),
            one(
                "prometheus_target_scrapes_sample_out_of_order",
                "Samples skipped because a newer sample of the same series had been accepted.",
                read(&self.out_of_order),
            ),
            one(
                "prometheus_target_scrapes_sample_out_of_bounds",
                "Samples skipped because their timestamp is more than ten minutes in the future.",
                read(&self.too_far_ahead),
            ),
            one(
                "bulkhead_scrape_pages_cut",
                "Scrapes whose response exceeded `memory.budget` and was truncated.",
                read(&self.pages_cut),
            ),
            one(
                "prometheus_target_scrapes_exemplar_out_of_order",
                "Always 0, because exemplars that were already written are skipped.",
                0,
            ),
            one(
                "prometheus_target_scrapes_cache_flush_forced",
                "Always 0, because the scrape cache never needs a forced flush.",
                0,
            ),
            one(
                "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit",
                "Always 0, because histograms over the limit have their resolution reduced.",
                0,
            ),
        ];
        families.extend(LIMITS.map(|(reason, name, help)| one(name, help, failed.get(reason).copied().unwrap_or(0))));
        let mut failures = Family::counter("bulkhead_scrape_failures", "Failed scrapes, by reason.");
        for (reason, count) in failed {
            failures.count(vec![("reason", reason.to_owned())], count);
        }
        let mut durations = Family::histogram("prometheus_target_scrape_duration_seconds", "Duration of scrapes.");
        durations.observe(component(SCRAPE_ID), self.durations().clone());
        let mut fanout =
            Family::histogram("prometheus_fanout_latency", "Time taken to sync the samples of a scrape to the WAL.");
        fanout.observe(component(SCRAPE_ID), self.fanout().clone());
        families.extend([failures, durations, fanout]);
        families
    }

    fn pools(&self) -> Vec<Family> {
        let Pools { tally, missed: counts, by_job, .. } = self.current();
        let targets = by_job.values().map(|(count, _)| count).sum();
        let one = |mut family: Family, value| {
            family.count(component(SCRAPE_ID), value);
            family
        };
        let mut in_pool =
            Family::gauge("prometheus_target_scrape_pool_targets", "Targets of the job that this node scrapes.");
        let mut limit = Family::gauge(
            "prometheus_target_scrape_pool_target_limit",
            "Maximum number of targets of the job, or 0 if there is no limit.",
        );
        let mut missed =
            Family::counter("bulkhead_scrapes_missed", "Scrapes that this gateway skipped or lost, by reason.");
        for reason in ["busy", "late", "refused", "running"] {
            let labels = [component(SCRAPE_ID), vec![("reason", reason.to_owned())]].concat();
            missed.count(labels, counts.get(reason).copied().unwrap_or(0));
        }
        let pools = by_job.len() as u64;
        for (job, (count, target_limit)) in by_job {
            let labels = || -> Labels { [component(SCRAPE_ID), vec![("scrape_job", job.to_string())]].concat() };
            in_pool.count(labels(), count);
            limit.count(labels(), target_limit);
        }
        vec![
            one(Family::gauge("prometheus_scrape_targets_gauge", "Targets that this node scrapes."), targets),
            one(Family::counter("prometheus_scrape_targets_moved", "Targets that moved to another node."), tally.moved),
            one(Family::counter("prometheus_target_scrape_pools", "Jobs with targets that this node scrapes."), pools),
            one(
                Family::counter("prometheus_target_scrape_pool_sync", "Times that the target lists were synchronised."),
                tally.syncs,
            ),
            one(
                Family::counter("prometheus_target_scrape_pool_reloads", "Times that the settings of a job changed."),
                tally.reloads,
            ),
            one(
                Family::counter(
                    "prometheus_target_sync_failed",
                    "Target list updates that had a problem. `/api/v1/targets` shows the problem with its job.",
                ),
                tally.failed,
            ),
            missed,
            in_pool,
            limit,
        ]
    }

    fn intervals(&self) -> [Family; 3] {
        let mut families = [
            Family::gauge(
                "prometheus_target_interval_length_seconds",
                "Actual time between two scrapes of a target, by configured interval.",
            ),
            Family::gauge("prometheus_target_interval_length_seconds_sum", "Sum of the actual scrape intervals."),
            Family::gauge("prometheus_target_interval_length_seconds_count", "Number of measured scrape intervals."),
        ];
        for (interval_ms, summary) in self.intervals.lock().iter() {
            let interval = model::quantity::print_duration(Duration::from_millis(*interval_ms));
            summary.print(&[component(SCRAPE_ID), vec![("interval", interval)]].concat(), &mut families);
        }
        families
    }

    fn syncs(&self) -> [Family; 3] {
        let mut families = [
            Family::gauge("prometheus_target_sync_length_seconds", "Time taken to synchronise the target lists."),
            Family::gauge(
                "prometheus_target_sync_length_seconds_sum",
                "Total time spent synchronising the target lists.",
            ),
            Family::gauge("prometheus_target_sync_length_seconds_count", "Number of target list synchronisations."),
        ];
        self.current().sync_lengths.print(&component(SCRAPE_ID), &mut families);
        families
    }
}

/// Counts the changes of the target lists since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiscoveryCounts {
    /// Reads of the job registry.
    pub syncs: u64,
    /// Jobs whose settings changed.
    pub reloads: u64,
    /// List updates that had a problem.
    pub failed: u64,
    /// Targets that moved to another node.
    pub moved: u64,
    /// The current number of clustered targets. `shared_here` counts those that this member scrapes.
    pub shared: u64,
    pub shared_here: u64,
}

/// A snapshot of the scrape loop.
#[derive(Default)]
pub struct Pools {
    pub tally: DiscoveryCounts,
    pub missed: BTreeMap<&'static str, u64>,
    pub sync_lengths: Summary,
    /// The number of targets of each job, and its limit.
    pub by_job: BTreeMap<Arc<str>, (u64, u64)>,
}
