//! Turns one scraped body into one WAL record.
//!
//! [`TargetCache`] holds a target's series in the order of its last body. As long as the next body has the same order,
//! a series costs one hash, a copy of its labels and parsing its value. A new series is parsed, relabelled and cached,
//! and a missing one gets a staleness marker. As in Prometheus, a scrape succeeds or fails as a whole. Only limits that
//! the user has set fail it; a series that exceeds a built-in limit is skipped and counted.
//!
//! Limitation: if a target shuffles its series at every scrape, a lookup table is built each time, which costs about
//! three times as much.

mod cut_page;
mod failure;
mod frames;
mod labels;
mod scrape_pass;
mod series_cache;

use crate::relabel::Rules;
pub use failure::FailureReason;
use model::labels::Labels;
use model::names::Names;
use scrape_pass::{ScrapePass, SeriesTimestamps};
use series_cache::SeriesCache;
use std::sync::Arc;
use std::time::Duration;

pub use cut_page::finish_truncated_response;
pub use frames::{Frame, frames};
pub use scrape_pass::{AHEAD_MAX_MS, REPORT};

/// This is added to a cache key to invalidate it. Repeated additions never restore the key.
const INVALIDATION_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A field of `TimeSeries` that remote write does not have. The stages read it and remove it.
pub const NEW_SERIES: u32 = 1_000;

/// The exposition format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Length-prefixed `io.prometheus.client.MetricFamily` messages.
    Protobuf,
    /// OpenMetrics 0.0.1 and 1.0.0.
    OpenMetrics,
    /// The Prometheus text format 0.0.4 and 1.0.0.
    Text,
}

/// The settings that control how a job's bodies are processed.
#[derive(Clone, Debug)]
pub struct ScrapeOptions {
    /// The metric relabelling rules.
    pub rules: Arc<Rules>,
    pub limits: Limits,
    /// The escaping of names, which is applied before and after the rules.
    pub names: Names,
    /// Whether a series' label overrides a target label with the same name.
    pub honor_labels: bool,
    /// Whether timestamps from the target are kept.
    pub honor_timestamps: bool,
    /// Whether series with explicit timestamps also get staleness markers.
    pub track_timestamps_staleness: bool,
    pub native_histograms: bool,
    /// Whether the classic buckets of a native histogram are kept.
    pub classic_histograms: bool,
    /// Whether the created timestamp is sent with each value. Only remote write 2.0 has this field.
    pub start_timestamps: bool,
    /// Whether a series that the previous scrape did not have gets the field [`NEW_SERIES`].
    pub marks_new_series: bool,
    /// The time of the scrape is probably wrong, so no sample is too far ahead of it.
    pub is_clock_doubted: bool,
}

impl Default for ScrapeOptions {
    fn default() -> ScrapeOptions {
        ScrapeOptions {
            rules: Arc::default(),
            limits: Limits::default(),
            names: Names::default(),
            honor_labels: false,
            honor_timestamps: true,
            track_timestamps_staleness: false,
            native_histograms: true,
            classic_histograms: true,
            start_timestamps: false,
            marks_new_series: false,
            is_clock_doubted: false,
        }
    }
}

/// The limits above which a whole scrape fails. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of samples after relabelling.
    pub samples: u64,
    /// The maximum number of labels of a series, including its name and the target's labels.
    pub labels: u64,
    /// The maximum length of a label name in bytes.
    pub label_name: u64,
    /// The maximum length of a label value in bytes.
    pub label_value: u64,
    /// The maximum uncompressed size of the body in bytes.
    pub body: u64,
    /// The maximum number of buckets of a native histogram. Larger ones first have their resolution reduced.
    pub buckets: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ScrapeTime {
    /// The start time in Unix milliseconds.
    pub at_ms: i64,
    pub duration: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrapeCounts {
    /// The samples and histograms written, including markers and report series. If it is 0, append no record.
    pub items: u32,
    /// The samples in the body.
    pub scraped: u32,
    /// The samples that remain after relabelling.
    pub kept: u32,
    /// The series that are new in this scrape.
    pub added: u32,
    /// The exemplars that were written. Those of the last scrape are not written again.
    pub exemplars: u32,
    /// The samples that were skipped because their series occurs twice in the body.
    pub duplicates: u32,
    /// The samples that were skipped because they are older than the last sample of their series.
    pub out_of_order: u32,
    /// The samples that were skipped because they are more than ten minutes in the future.
    pub too_far_ahead: u32,
    /// The samples that were skipped because their labels or buckets exceed the limits of a WAL record.
    pub too_large: u32,
    /// The samples that were skipped because the scrape reached its memory limit.
    pub too_many: u32,
}

impl ScrapeCounts {
    /// Returns the number of samples that were lost although no rule drops them.
    pub fn skipped(&self) -> u32 {
        self.duplicates + self.out_of_order + self.too_far_ahead + self.too_large + self.too_many
    }
}

/// An error in parsing a response, or a limit that it exceeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ScrapeError {
    pub reason: FailureReason,
    /// The message for users.
    pub text: String,
}

/// A target's state between scrapes, which takes about 30 bytes per series. It belongs to one label set. When a
/// target's labels change, call [`TargetCache::end_series`] and create a new cache.
#[derive(Debug, Default)]
pub struct TargetCache {
    /// A secret hash seed, which keeps untrusted targets from crafting collisions.
    seed: u64,
    cache: SeriesCache,
    /// The last sample and exemplar times of the cached series. It is empty until the target sends either.
    timestamps: Vec<SeriesTimestamps>,
    /// The number of trailing entries that were not in the last body. They are kept in case the WAL refuses its record.
    vanished: usize,
    /// The settings with which the cached labels were computed.
    built_with: Option<(Arc<Rules>, Limits, bool, Names)>,
    /// The time of the last record in Unix milliseconds.
    last_ms: Option<i64>,
    /// Whether the report series are live now, and whether they were live before the last record.
    reported: (bool, bool),
    /// The scraped, kept and added counts of a failed scrape, for its report series.
    failed_counts: [u32; 3],
    /// The start of the name of a series that was too large.
    too_large: Box<str>,
    /// Whether the cache has all series of the previous scrape, which has succeeded.
    is_complete: bool,
}

impl TargetCache {
    /// `seed` must be a secret random number. It can be shared by the whole process.
    pub fn new(seed: u64) -> TargetCache {
        TargetCache { seed, ..TargetCache::default() }
    }

    /// Appends a `prometheus.WriteRequest` to `out`, with samples, histograms, exemplars, metadata, staleness markers
    /// and the report series. Read it with [`frames()`], which expands the series of a large scrape. `target` holds the
    /// labels of all series. On error, `out` and the cache are unchanged, and the caller must call
    /// [`TargetCache::failed`].
    pub fn scraped(
        &mut self,
        options: &ScrapeOptions,
        target: &Labels,
        body: &[u8],
        format: Format,
        time: ScrapeTime,
        out: &mut Vec<u8>,
    ) -> Result<ScrapeCounts, ScrapeError> {
        let read = self.read(options, target, body, format, time, out);
        let is_malformed = format != Format::Protobuf
            && read.as_ref().is_err_and(|failure| failure.reason == FailureReason::Malformed);
        match is_malformed.then(|| normalized(body)).flatten() {
            Some(body) => self.read(options, target, &body, format, time, out),
            None => read,
        }
    }

    fn read(
        &mut self,
        options: &ScrapeOptions,
        target: &Labels,
        body: &[u8],
        format: Format,
        time: ScrapeTime,
        out: &mut Vec<u8>,
    ) -> Result<ScrapeCounts, ScrapeError> {
        self.failed_counts = [0; 3];
        self.commit();
        self.follow_clock(time.at_ms);
        self.invalidate_on_change(options);
        let mut pass = ScrapePass::new(self, options, target, time, out);
        let read = pass.body(body, format);
        match read.and_then(|()| pass.finish()) {
            Ok(counts) => {
                self.is_complete = counts.too_many == 0;
                Ok(counts)
            }
            Err(failure) => {
                let counts = pass.abort();
                self.failed_counts = [counts.scraped, counts.kept, counts.added];
                Err(failure)
            }
        }
    }

    /// Records a failed scrape by writing staleness markers for all series and setting `up` to 0.
    pub fn failed(
        &mut self,
        options: &ScrapeOptions,
        target: &Labels,
        time: ScrapeTime,
        out: &mut Vec<u8>,
    ) -> ScrapeCounts {
        self.commit();
        self.follow_clock(time.at_ms);
        self.is_complete = false;
        let [scraped, kept, added] = std::mem::take(&mut self.failed_counts);
        let mut pass = ScrapePass::new(self, options, target, time, out);
        pass.end_series();
        pass.report(false, [scraped, kept, added]);
        pass.counts()
    }

    /// Writes staleness markers for all series and the report series of a target that was removed.
    pub fn end_series(
        &mut self,
        options: &ScrapeOptions,
        target: &Labels,
        at_ms: i64,
        out: &mut Vec<u8>,
    ) -> ScrapeCounts {
        self.commit();
        self.is_complete = false;
        // A staleness marker must be later than the last sample, unless that is too far ahead for any receiver.
        let last_ms = self.last_ms.filter(|last| *last <= at_ms.saturating_add(AHEAD_MAX_MS));
        let at_ms = last_ms.map_or(at_ms, |last| at_ms.max(last.saturating_add(1)));
        self.follow_clock(at_ms);
        let mut pass = ScrapePass::new(self, options, target, ScrapeTime { at_ms, duration: Duration::ZERO }, out);
        pass.end_series();
        pass.end_report();
        pass.counts()
    }

    /// Restores the state before the last record, because the WAL refused that record.
    pub fn roll_back(&mut self) {
        for flags in &mut self.cache.flags {
            *flags = scrape_pass::rolled_back(*flags);
        }
        self.vanished = 0;
        self.reported.0 = self.reported.1;
        // The last sample times are no longer known. Repeating a sample is better than losing one.
        self.timestamps.fill(SeriesTimestamps::default());
    }

    /// Returns the name of a series that [`ScrapeCounts::too_large`] has counted.
    pub fn name_of_too_large(&self) -> &str {
        &self.too_large
    }

    pub fn series(&self) -> usize {
        self.cache.len() - self.vanished
    }

    /// Returns the memory usage in bytes, including the heap.
    pub fn bytes(&self) -> usize {
        size_of::<TargetCache>() + self.cache.bytes() + self.timestamps.capacity() * size_of::<SeriesTimestamps>()
    }

    /// Discards the rollback state, because the last record was accepted.
    fn commit(&mut self) {
        if self.vanished > 0 {
            self.cache.drop_last(self.vanished);
            self.cache.shrink();
            self.timestamps.truncate(self.cache.len());
            self.vanished = 0;
        }
        for flags in &mut self.cache.flags {
            *flags = scrape_pass::committed(*flags);
        }
        self.reported.1 = self.reported.0;
    }

    /// Forgets the times of all series if the clock was set back. The receiver then decides which samples it accepts.
    fn follow_clock(&mut self, now_ms: i64) {
        if self.last_ms.is_some_and(|last| now_ms <= last) {
            self.timestamps.fill(SeriesTimestamps::default());
        }
    }

    /// Invalidates labels that were computed with other settings. They are rebuilt as their series are scraped.
    fn invalidate_on_change(&mut self, options: &ScrapeOptions) {
        let same = self.built_with.as_ref().is_some_and(|(rules, limits, honor, names)| {
            let rules = Arc::ptr_eq(rules, &options.rules) || (rules.is_empty() && options.rules.is_empty());
            rules && *limits == options.limits && *honor == options.honor_labels && *names == options.names
        });
        if !same {
            for key in &mut self.cache.keys {
                *key = key.wrapping_add(INVALIDATION_STEP);
            }
            self.cache.lengths.fill(0);
            self.is_complete = false;
            self.built_with = Some((options.rules.clone(), options.limits, options.honor_labels, options.names));
        }
    }
}

/// Removes a byte order mark, trailing carriage returns and whitespace after a type. Returns `None` if there are none.
fn normalized(body: &[u8]) -> Option<Vec<u8>> {
    let lines = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).split(|byte| *byte == b'\n');
    let lines = lines.map(|line| {
        if line.starts_with(b"# TYPE") { line.trim_ascii_end() } else { line.strip_suffix(b"\r").unwrap_or(line) }
    });
    let len = lines.clone().map(|line| line.len() + 1).sum::<usize>() - 1;
    (len < body.len()).then(|| lines.flat_map(|line| line.iter().chain(b"\n")).copied().take(len).collect())
}

#[cfg(test)]
mod tests;
