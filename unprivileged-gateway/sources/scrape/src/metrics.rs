//! Scrapes one target's metrics and appends them.
//!
//! `metrics::scrape` parses the body. If the WAL refuses the record, the series cache is rolled back
//! ([`TargetCache::roll_back`]), so that staleness markers stay correct. Bodies above [`INLINE_BYTES`] are parsed on a
//! blocking thread.

use crate::client::{Client, FetchError, ScrapeResponse, TargetConnection, negotiate};
use crate::scrape_loop::{ScheduledScrape, ScrapeFailure, TargetTask};
use crate::skipped;
use crate::unsynced::{self, Unsynced};
use bytes::Bytes;
use discovery::{Settings, Target};
use metrics::scrape::{
    FailureReason, Format, Limits, ScrapeCounts, ScrapeOptions, ScrapeTime, TargetCache, finish_truncated_response,
    frames,
};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use store::intake::{FrameSink, IncomingFrame, Refusal};
use telemetry::Telemetry;
use telemetry::source::Source;
use tokio::time::Instant;

/// Bodies up to this size are parsed on the async task, which takes about a millisecond.
const INLINE_BYTES: usize = 128 << 10;

/// Scrapes metrics into the WAL.
pub struct MetricsScraper<I> {
    pub client: Client,
    pub intake: I,
    pub telemetry: Telemetry,
    /// See [`crate::Targets`].
    pub keep_created_timestamps: Arc<AtomicBool>,
    pub has_sums: Arc<AtomicBool>,
    pub denied: crate::DeniedJobs,
}

/// A target's state from one scrape to the next.
pub struct ScrapeState {
    connection: TargetConnection,
    series: TargetCache,
    unsynced: Unsynced,
}

impl Default for ScrapeState {
    fn default() -> ScrapeState {
        ScrapeState { connection: TargetConnection::default(), series: empty_cache(), unsynced: Unsynced::default() }
    }
}

/// Creates an empty cache. The seed keeps targets from crafting hash collisions.
fn empty_cache() -> TargetCache {
    static SEED: LazyLock<u64> = LazyLock::new(|| fastrand::u64(..));
    TargetCache::new(*SEED)
}

/// The series of one scrape.
struct ScrapeRecord {
    body: Vec<u8>,
    sums: ScrapeCounts,
}

impl<I: FrameSink> TargetTask for MetricsScraper<I> {
    type Memory = ScrapeState;

    async fn fetch(&self, scrape: &ScheduledScrape, state: &mut ScrapeState) -> Result<(), ScrapeFailure> {
        let target = &scrape.watched.target;
        let settings = &scrape.watched.settings;
        let counters = self.telemetry.scrapes();
        if let Some(since) = scrape.since {
            counters.interval(target.interval, since);
        }
        let has_sums = self.has_sums.load(Ordering::Relaxed);
        let mut how = options_for(settings, target, has_sums || self.keep_created_timestamps.load(Ordering::Relaxed));
        how.marks_new_series = has_sums;
        let begun = Instant::now();
        let response = match &scrape.watched.forbidden {
            Some(why) => Err(FetchError::new(FailureReason::TargetLimit, &**why)),
            None => {
                let accept = negotiate::accept(&settings.protocols, how.native_histograms, how.names);
                let with_shorter_timeout = (scrape.timeout < target.timeout)
                    .then(|| Box::new(Target { timeout: scrape.timeout, ..Target::clone(target) }));
                self.client
                    .get(with_shorter_timeout.as_deref().unwrap_or(target), settings, &accept, &mut state.connection)
                    .await
            }
        };
        let stamp = ScrapeTime { at_ms: scrape.at_ms, duration: *scrape.took.get_or_init(|| begun.elapsed()) };
        let authorization = response.as_ref().ok().and_then(|response| response.authorization.clone());
        // Error messages quote the response, which may repeat a credential.
        let secrets = || crate::client::secrets_of(target, settings, authorization.as_ref());
        let is_cut = response.as_ref().is_ok_and(|response| response.is_cut);
        let read = match response {
            Ok(response) => {
                let page = read(&how, target, response, settings, stamp, &mut state.series).await;
                page.map_err(|failure| failure.masked(&secrets()))
            }
            Err(failure) => {
                if let Some(warning) = self.denied.first(&scrape.watched.job, target, settings, &failure) {
                    tracing::warn!("{warning}");
                }
                Err(failure)
            }
        };
        let (page, error) = match read {
            Ok(page) => (page, None),
            Err(failure) => {
                let mut body = Vec::new();
                let sums = state.series.failed(&how, &target.labels, stamp, &mut body);
                (ScrapeRecord { body, sums }, Some(failure))
            }
        };
        counters.scraped(&page.sums, begun.elapsed(), error.as_ref().map(|failure| failure.reason.name()));
        let sums = page.sums;
        let written = self.write(scrape, page, &state.unsynced, begun).await;
        if written.is_err() {
            state.series.roll_back();
        }
        if let Some(failure) = error {
            return Err(failure.into());
        }
        let _ = scrape.samples.set((sums.scraped, sums.kept));
        written.map_err(|text| ScrapeFailure::Ours("refused", text))?;
        match skipped::describe(&sums, is_cut, state.series.name_of_too_large()) {
            Some(text) => self.report_skipped(scrape, &sums, is_cut, secrets().apply(&text)),
            None => Ok(()),
        }
    }

    async fn target_removed(&self, scrape: &ScheduledScrape, mut state: ScrapeState) {
        let mut body = Vec::new();
        let sums = state.series.end_series(
            &how(&scrape.watched.settings, false),
            &scrape.watched.target.labels,
            scrape.at_ms,
            &mut body,
        );
        // A refusal by the WAL is only counted, because there is no sender to report it to.
        let _ = self.write(scrape, ScrapeRecord { body, sums }, &state.unsynced, Instant::now()).await;
    }
}

impl<I: FrameSink> MetricsScraper<I> {
    /// Counts the samples that a successful scrape has skipped, and sets the target's warning. Fails if all samples
    /// were skipped.
    fn report_skipped(
        &self,
        scrape: &ScheduledScrape,
        sums: &ScrapeCounts,
        is_cut: bool,
        text: String,
    ) -> Result<(), ScrapeFailure> {
        if sums.too_large + sums.too_many > 0 {
            self.telemetry.dropped(Signal::Metrics, "scrape_limits", u64::from(sums.too_large + sums.too_many));
        }
        if is_cut {
            self.telemetry.scrapes().page_cut();
        }
        if sums.skipped() == sums.kept {
            return Err(ScrapeFailure::Target(format!("no samples were stored: {text}")));
        }
        // Exporters often repeat a series or an old timestamp, which loses nothing.
        if is_cut || sums.too_large + sums.too_many + sums.too_far_ahead > 0 {
            crate::problems::note_incomplete(&self.telemetry, &scrape.watched, &text);
        }
        let _ = scrape.warning.set(text);
        Ok(())
    }

    /// Appends to the WAL and waits for the sync. Fails if the WAL refuses the record, which is then lost.
    async fn write(
        &self,
        scrape: &ScheduledScrape,
        page: ScrapeRecord,
        unsynced: &Unsynced,
        begun: Instant,
    ) -> Result<(), String> {
        if page.sums.items == 0 {
            return Ok(());
        }
        let body = Bytes::from(page.body);
        let mut left = page.sums.items;
        let target = &scrape.watched.target;
        for frame in frames(&body, left, &target.labels) {
            let appended = match frame.request {
                Cow::Borrowed(whole) => {
                    let append = self.append(scrape, body.slice_ref(whole), frame.items, left);
                    unsynced.wait(unsynced::deadline(begun, target.interval), append).await
                }
                // The frames of a large scrape must not pile up in memory while they wait for the disk.
                Cow::Owned(part) => self.append(scrape, part.into(), frame.items, left).await,
            };
            appended.map_err(|refusal| format!("{left} of the scrape's samples were dropped: {refusal}"))?;
            left = left.saturating_sub(frame.items);
        }
        Ok(())
    }

    /// Appends a frame with `items` samples, and counts them. A refusal costs all `left` samples of the scrape.
    fn append(
        &self,
        scrape: &ScheduledScrape,
        body: Bytes,
        items: u32,
        left: u32,
    ) -> impl Future<Output = Result<(), Refusal>> + Send + use<I> {
        let length = body.len() as u64;
        let frame = IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            items,
            intake_meta: IntakeMetadata {
                received_at: u64::try_from(scrape.at_ms).unwrap_or(0) * 1_000_000,
                peer: scrape.watched.target.masked_url(),
                ..IntakeMetadata::default()
            },
            body: vec![body],
            source: Source::Scrape,
            origin: None,
        };
        let intake = self.intake.clone();
        let telemetry = self.telemetry.clone();
        async move {
            let begun = Instant::now();
            intake.accept(frame).await.inspect_err(|refusal| {
                telemetry.dropped(Signal::Metrics, &format!("scrape_{}", refusal.reason.name()), left.into());
            })?;
            telemetry.scrapes().appended(begun.elapsed());
            telemetry.accepted(Source::Scrape, Signal::Metrics, items.into(), length);
            Ok(())
        }
    }
}

/// Returns the parser's options for the settings of a job.
pub fn how(settings: &Settings, keep_created_timestamps: bool) -> ScrapeOptions {
    let limits = &settings.limits;
    ScrapeOptions {
        rules: settings.metric_relabel.clone(),
        limits: Limits {
            samples: limits.samples,
            labels: limits.labels,
            label_name: limits.label_name,
            label_value: limits.label_value,
            body: limits.body,
            buckets: limits.buckets,
        },
        names: settings.names,
        honor_labels: settings.honor_labels,
        honor_timestamps: settings.honor_timestamps,
        track_timestamps_staleness: settings.track_timestamps_staleness,
        native_histograms: settings.native_histograms,
        classic_histograms: settings.classic_histograms,
        start_timestamps: keep_created_timestamps,
        marks_new_series: false,
        is_clock_doubted: telemetry::kernel_clock::is_doubted(),
    }
}

/// Returns the options of a job with the overrides of one of its targets.
fn options_for(settings: &Settings, target: &Target, keep_created_timestamps: bool) -> ScrapeOptions {
    ScrapeOptions {
        native_histograms: target.options.native_histograms.unwrap_or(settings.native_histograms),
        classic_histograms: target.options.classic_histograms.unwrap_or(settings.classic_histograms),
        ..how(settings, keep_created_timestamps)
    }
}

/// Converts a response to a record. On an error, `series` is unchanged.
async fn read(
    how: &ScrapeOptions,
    target: &Arc<Target>,
    mut response: ScrapeResponse,
    settings: &Settings,
    stamp: ScrapeTime,
    series: &mut TargetCache,
) -> Result<ScrapeRecord, FetchError> {
    let format = negotiate::format(&response.content_type, settings.fallback)?;
    // kube-state-metrics 2.8.0 labels its text as protobuf. A family begins with its length and name, never with "# ".
    let format = if format == Format::Protobuf && response.body.starts_with(b"# ") { Format::Text } else { format };
    if response.is_cut {
        let mut page = Vec::from(std::mem::take(&mut response.body));
        finish_truncated_response(&mut page, format);
        response.body = page.into();
    }
    if response.body.len() <= INLINE_BYTES {
        return parse(how, target, &response, format, stamp, series);
    }
    let how = how.clone();
    let target = target.clone();
    let mut moved = std::mem::replace(series, empty_cache());
    let work = tokio::task::spawn_blocking(move || {
        let page = parse(&how, &target, &response, format, stamp, &mut moved);
        (page, moved)
    });
    let (page, back) = work.await.map_err(|_| {
        FetchError::new(FailureReason::Broken, "parsing the response panicked; resetting the target's state")
    })?;
    *series = back;
    page
}

fn parse(
    how: &ScrapeOptions,
    target: &Target,
    response: &ScrapeResponse,
    format: Format,
    stamp: ScrapeTime,
    series: &mut TargetCache,
) -> Result<ScrapeRecord, FetchError> {
    // Every series gets the target's labels. Spare capacity that avoids a copy is worthwhile only for a small response.
    let growth = if response.body.len() <= INLINE_BYTES { 4 } else { 2 };
    let mut body = Vec::with_capacity(growth * response.body.len());
    let sums = series
        .scraped(how, &target.labels, &response.body, format, stamp, &mut body)
        .map_err(|failure| FetchError::new(failure.reason, failure.text))?;
    Ok(ScrapeRecord { body, sums })
}
