//! Scrapes a target within the process at an interval.
//!
//! It adds `up`, the other report series and staleness markers as Prometheus does. A scrape that the WAL refuses is
//! dropped and counted. If a scrape overruns the interval, the next one is skipped.

use crate::unsynced::{self, Unsynced};
use bytes::Bytes;
use metrics::series::{self, Part, SeriesWriter, Type, parts};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::intake::{FrameSink, IncomingFrame};
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::Xxh3;

/// The bits of the NaN that Prometheus uses as a staleness marker.
pub const STALE: u64 = 0x7ff0_0000_0000_0002;

const LAST_SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// A source of metrics within the process.
pub trait LocalTarget: Send + Sync + 'static {
    /// Returns the value of the `job` label.
    fn job(&self) -> &str;
    /// Returns the labels that its series get beside `job` and `instance`.
    fn labels(&self) -> Vec<(&str, &str)> {
        Vec::new()
    }
    fn source(&self) -> Source;
    /// Writes all samples with the timestamp `at_ms` (Unix milliseconds). It may block. If it fails, `up` is 0.
    fn read(&self, writer: &mut SeriesWriter, at_ms: i64) -> Result<(), LocalReadError>;
}

/// A local target and the intake that receives its scrapes.
pub(super) struct LocalScrape<I> {
    pub target: Arc<dyn LocalTarget>,
    /// The value of the `instance` label.
    pub instance: String,
    /// Whether all series get staleness markers at the stop.
    pub ends_series: bool,
    pub intake: I,
    pub telemetry: Telemetry,
}

/// The series of the last scrape, which show which series are new and which have disappeared.
#[derive(Default)]
struct PreviousScrape {
    raw: Vec<u8>,
    hashes: HashSet<u64>,
}

impl<I: FrameSink> LocalScrape<I> {
    /// Scrapes now and then at each interval, until `stop` is cancelled.
    pub(super) async fn run(self, interval: Duration, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut last = Arc::<PreviousScrape>::default();
        let mut failure = None;
        let unsynced = Unsynced::default();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                _ = ticks.tick() => {}
            }
            // A sync that never returns must not keep the process from exiting.
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.once(&mut last, &mut failure, &unsynced, interval) => {}
            }
        }

        if self.ends_series {
            let _ = tokio::time::timeout(LAST_SYNC_TIMEOUT, self.end_series(&last)).await;
        }
    }

    async fn end_series(&self, last: &PreviousScrape) {
        // The markers must be later than the last samples, whose times are in milliseconds.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let at_ns = now_ns();
        let mut writer = SeriesWriter::new(&[]);
        for part in parts(&last.raw).flatten() {
            if let Part::Series(series) = part {
                writer.series(&series.labels, f64::from_bits(STALE), (at_ns / 1_000_000) as i64);
            }
        }

        let items = writer.samples();
        let frame = self.frame(writer.finish(), items, at_ns);
        let length = frame.body[0].len() as u64;
        if items > 0 && self.intake.accept(frame).await.is_ok() {
            self.telemetry.accepted(self.target.source(), Signal::Metrics, items.into(), length);
        }
    }

    fn frame(&self, body: Vec<u8>, items: u32, at_ns: u64) -> IncomingFrame {
        IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            items,
            intake_meta: IntakeMetadata { received_at: at_ns, ..IntakeMetadata::default() },
            body: vec![Bytes::from(body)],
            source: self.target.source(),
            origin: None,
        }
    }

    /// Scrapes the target. If this is cancelled, `last` has the series of the last frame that was appended.
    async fn once(
        &self,
        last: &mut Arc<PreviousScrape>,
        failure: &mut Option<Raised>,
        unsynced: &Unsynced,
        interval: Duration,
    ) {
        let deadline = unsynced::deadline(tokio::time::Instant::now(), interval);
        let target = self.target.clone();
        let instance = self.instance.clone();
        let before = last.clone();
        let read = tokio::task::spawn_blocking(move || scrape(&*target, &instance, &before, now_ns())).await;
        let Ok(scraped) = read else {
            tracing::error!(job = self.target.job(), "a scrape panicked; resetting the target's state");
            *last = Arc::default();
            return;
        };

        *failure = scraped.error.as_ref().map(|why| {
            let subject = format!("the job {}", self.target.job());
            let remedy = "Check the paths in its section of `scrape`, and that they are mounted.";
            self.telemetry.problems().raise(Finding::new(Kind::TargetDown, subject, why, remedy))
        });

        let source = self.target.source();
        let items = scraped.items;
        let length = scraped.last.raw.len() as u64;
        if scraped.cut > 0 {
            self.telemetry.dropped(Signal::Metrics, "scrape_limits", u64::from(scraped.cut));
        }
        let frame = self.frame(scraped.last.raw.clone(), items, scraped.at_ns);
        let intake = self.intake.clone();
        let telemetry = self.telemetry.clone();
        let job = self.target.job().to_owned();
        let append = async move {
            intake.accept(frame).await.inspect_err(|refusal| {
                telemetry.dropped(Signal::Metrics, &format!("scrape_{}", refusal.reason.name()), u64::from(items));
                tracing::warn!(job, "dropping a scrape of {items} samples: {refusal}");
            })?;
            telemetry.accepted(source, Signal::Metrics, u64::from(items), length);
            Ok(())
        };

        let before = std::mem::replace(last, Arc::new(scraped.last));
        if unsynced.wait(deadline, append).await.is_err() {
            // The record was not appended, so no series began or ended.
            *last = before;
        }
    }
}

struct Scraped {
    last: PreviousScrape,
    items: u32,
    cut: u32,
    at_ns: u64,
    error: Option<String>,
}

/// Reads a target once and encodes its samples as a request.
fn scrape(target: &dyn LocalTarget, instance: &str, before: &PreviousScrape, at_ns: u64) -> Scraped {
    let at_ms = i64::try_from(at_ns / 1_000_000).unwrap_or(i64::MAX);
    let begun = Instant::now();
    let labels = [vec![("job", target.job()), ("instance", instance)], target.labels()].concat();
    let new = || SeriesWriter::new(&labels);
    let mut writer = new();
    let read = target.read(&mut writer, at_ms);
    if let Err(why) = &read {
        tracing::warn!(job = target.job(), "the scrape failed: {why}");
        // A scrape succeeds or fails as a whole.
        writer = new();
    }
    let samples = writer.samples();
    let cut = writer.cut();
    let hashes = hashes_of(&writer);
    let added = hashes.difference(&before.hashes).count();
    stale(&mut writer, before, &hashes, at_ms);
    let report = [
        ("up", f64::from(u8::from(read.is_ok()))),
        ("scrape_duration_seconds", begun.elapsed().as_secs_f64()),
        ("scrape_samples_scraped", f64::from(samples + cut)),
        ("scrape_samples_post_metric_relabeling", f64::from(samples)),
        ("scrape_series_added", added as f64),
    ];
    for (name, value) in report {
        writer.family(name, Type::Gauge, "");
        writer.sample(name, &[], value, at_ms);
    }
    let items = writer.samples();
    Scraped {
        last: PreviousScrape { raw: writer.finish(), hashes },
        items,
        cut,
        at_ns,
        error: read.err().map(|why| why.to_string()),
    }
}

/// Writes staleness markers for the series of the last scrape that are missing from this one.
fn stale(writer: &mut SeriesWriter, before: &PreviousScrape, now: &HashSet<u64>, at_ms: i64) {
    if before.hashes.is_subset(now) {
        return;
    }
    for part in parts(&before.raw).flatten() {
        if let Part::Series(series) = part
            && before.hashes.contains(&hash_of(&series))
            && !now.contains(&hash_of(&series))
        {
            writer.series(&series.labels, f64::from_bits(STALE), at_ms);
        }
    }
}

fn hashes_of(writer: &SeriesWriter) -> HashSet<u64> {
    let series = parts(writer.written()).flatten().filter_map(|part| match part {
        Part::Series(series) => Some(hash_of(&series)),
        Part::Family(_) => None,
    });
    series.collect()
}

fn hash_of(series: &series::Series<'_>) -> u64 {
    let mut hash = Xxh3::new();
    for text in series.labels.iter().flat_map(|(name, value)| [name, value]) {
        hash.update(text.as_bytes());
        hash.update(&[0xff]);
    }
    hash.digest()
}

/// Why a [`LocalTarget`] has no samples.
#[derive(Debug, thiserror::Error)]
pub enum LocalReadError {
    #[error("cannot read any file in /proc")]
    NoProcFiles,
    #[error("{} is not a mount of cgroup v2, which the metrics of containers need", path.display())]
    NoCgroups { path: std::path::PathBuf },
    #[error("cannot encode the gateway's metrics: {0}")]
    Encode(#[from] std::fmt::Error),
    #[error("cannot parse the gateway's metrics: {why}")]
    Parse { why: String },
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use store::intake::{Refusal, RefusalClass, RefusalReason};
    use tokio::sync::watch;

    /// Returns the next list of samples at each scrape. An empty list is an error.
    struct Script(AtomicUsize, Vec<Vec<(&'static str, f64)>>);

    impl LocalTarget for Script {
        fn job(&self) -> &str {
            "script"
        }
        fn source(&self) -> Source {
            Source::Host
        }
        fn read(&self, writer: &mut SeriesWriter, at_ms: i64) -> Result<(), LocalReadError> {
            let round = self.0.fetch_add(1, Ordering::SeqCst);
            let rows = self.1.get(round.min(self.1.len() - 1)).cloned().unwrap_or_default();
            for (device, value) in &rows {
                writer.sample("m", &[("device", device)], *value, at_ms);
            }
            if rows.is_empty() { Err(LocalReadError::NoProcFiles) } else { Ok(()) }
        }
    }

    type Kept = Arc<Mutex<Vec<(u32, Vec<u8>)>>>;

    #[derive(Clone, Copy, PartialEq)]
    enum Wal {
        Working,
        Full,
        /// It refuses only the second frame.
        FullOnce,
        /// It appends, but no sync returns.
        Stalled,
    }

    #[derive(Clone)]
    struct FakeIntake {
        kept: Kept,
        wal: Wal,
        written: watch::Sender<usize>,
    }

    impl FrameSink for FakeIntake {
        fn serves(&self, _: Signal) -> bool {
            true
        }
        async fn accept(&self, frame: IncomingFrame) -> Result<(), Refusal> {
            self.written.send_modify(|n| *n += 1);
            if self.wal == Wal::Full || (self.wal == Wal::FullOnce && *self.written.borrow() == 2) {
                let message = "full".to_owned();
                return Err(Refusal {
                    class: RefusalClass::Exhausted,
                    reason: RefusalReason::Full,
                    message,
                    retry_after: None,
                });
            }
            assert_eq!((frame.signal, frame.kind), (Signal::Metrics, FrameKind::Series));
            self.kept.lock().unwrap().push((frame.items, frame.body.concat()));
            if self.wal == Wal::Stalled {
                std::future::pending::<()>().await;
            }
            Ok(())
        }
    }

    /// Formats each sample as `name{device} value`, in order.
    fn shown(raw: &[u8]) -> Vec<String> {
        let series = parts(raw).filter_map(|part| match part.unwrap() {
            Part::Series(series) => Some(series),
            Part::Family(_) => None,
        });
        series
            .filter(|series| series.name() != "scrape_duration_seconds")
            .map(|series| {
                let label = |name| series.labels.iter().find(|(n, _)| *n == name).map_or("", |(_, v)| *v);
                assert_eq!((label("job"), label("instance")), ("script", "n1"));
                let value = series.samples[0].1;
                let value = if value.to_bits() == STALE { "stale".to_owned() } else { value.to_string() };
                format!("{}{{{}}} {value}", series.name(), label("device"))
            })
            .collect()
    }

    async fn rounds(script: Vec<Vec<(&'static str, f64)>>, wal: Wal, until: usize) -> (Kept, Telemetry) {
        scrape_and_stop(script, wal, until, false).await
    }

    /// Stops the scrapes after `until` appends.
    async fn scrape_and_stop(
        script: Vec<Vec<(&'static str, f64)>>,
        wal: Wal,
        until: usize,
        ends_series: bool,
    ) -> (Kept, Telemetry) {
        let (written, mut seen) = watch::channel(0);
        let fake_intake = FakeIntake { kept: Kept::default(), wal, written };
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let telemetry = Telemetry::new();
        let target = Arc::new(Script(AtomicUsize::new(0), script));
        let round = LocalScrape {
            ends_series,
            target,
            instance: "n1".to_owned(),
            intake: fake_intake.clone(),
            telemetry: telemetry.clone(),
        };
        let task = tokio::spawn(round.run(Duration::from_millis(5), stopped));
        seen.wait_for(|n| *n >= until).await.unwrap();
        stop.token().cancel();
        task.await.unwrap();
        (fake_intake.kept, telemetry)
    }

    #[tokio::test]
    async fn first_scrape_is_immediate_and_vanished_series_are_marked_stale() {
        let script = vec![vec![("a", 1.0), ("b", 2.0)], vec![("a", 3.0)], vec![("a", 4.0), ("c", 5.0)]];
        let (kept, telemetry) = rounds(script, Wal::Working, 4).await;
        let kept = kept.lock().unwrap();
        let report = |samples: u32, added: u32| {
            [
                "up{} 1".to_owned(),
                format!("scrape_samples_scraped{{}} {samples}"),
                format!("scrape_samples_post_metric_relabeling{{}} {samples}"),
                format!("scrape_series_added{{}} {added}"),
            ]
        };
        let lines = |rows: &[&str]| rows.iter().map(|row| (*row).to_owned()).collect::<Vec<_>>();
        assert_eq!(shown(&kept[0].1), [lines(&["m{a} 1", "m{b} 2"]), report(2, 2).to_vec()].concat());
        assert_eq!(shown(&kept[1].1), [lines(&["m{a} 3", "m{b} stale"]), report(1, 0).to_vec()].concat());
        assert_eq!(shown(&kept[2].1), [lines(&["m{a} 4", "m{c} 5"]), report(2, 1).to_vec()].concat());
        assert_eq!((kept[0].0, kept[1].0), (7, 7));
        let counted = telemetry.accepted_items(Signal::Metrics);
        let sum: u32 = kept.iter().map(|(items, _)| items).sum();
        // The stop may come between an append and its count.
        assert!(counted == u64::from(sum) || counted == u64::from(sum - kept.last().unwrap().0));
    }

    #[tokio::test]
    async fn failing_target_is_down_and_all_its_series_are_marked_stale() {
        let (kept, _) = rounds(vec![vec![("a", 1.0)], vec![]], Wal::Working, 3).await;
        let kept = kept.lock().unwrap();
        assert_eq!(shown(&kept[1].1)[..2], ["m{a} stale", "up{} 0"]);
        assert_eq!(shown(&kept[2].1)[0], "up{} 0", "the staleness marker is written only once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_while_a_scrape_waits_for_its_sync_ends_the_series_of_that_scrape() {
        let (kept, _) = scrape_and_stop(vec![vec![("a", 1.0)], vec![("b", 2.0)]], Wal::Stalled, 2, true).await;

        let kept = kept.lock().unwrap();
        assert_eq!(kept.len(), 3, "two scrapes and the markers");
        let markers = shown(&kept[2].1);
        assert_eq!(markers[..3], ["m{b} stale", "m{a} stale", "up{} stale"]);
        assert!(markers.iter().all(|sample| sample.ends_with(" stale")), "{markers:?}");
    }

    #[tokio::test]
    async fn a_staleness_marker_that_the_wal_refuses_is_written_with_the_next_scrape() {
        let (kept, _) = rounds(vec![vec![("a", 1.0), ("b", 2.0)], vec![("a", 3.0)]], Wal::FullOnce, 3).await;

        assert_eq!(shown(&kept.lock().unwrap()[1].1)[..2], ["m{a} 3", "m{b} stale"]);
    }

    #[tokio::test]
    async fn scrape_that_the_wal_refuses_is_dropped_with_the_reason() {
        let (kept, telemetry) = rounds(vec![vec![("a", 1.0)]], Wal::Full, 3).await;
        assert!(kept.lock().unwrap().is_empty());
        let dropped = telemetry.dropped_by_rule(Signal::Metrics, &telemetry::StatusSnapshot::default());
        assert!(dropped["scrape_full"] >= 12, "{dropped:?}");
        assert_eq!(telemetry.accepted_items(Signal::Metrics), 0);
    }
}
