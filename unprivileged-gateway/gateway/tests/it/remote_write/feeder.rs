//! A gateway without listeners. Tests append records to its store, and its destination sends them.

use component::{Component, Task};
use config::{FakeEnvironment, Request, load};
use deliver::{DeliveryServices, DeliverySettings};
use metrics::series::SeriesWriter;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use prost::Message;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;
use store::intake::IncomingFrame;
use store::{Ledger, Storage, quarantine};
use telemetry::source::Source;
use telemetry::{LedgerSnapshot, Telemetry};
use tokio_util::sync::{CancellationToken, DropGuard};
use wal::DestinationId;

/// The time of round 0.
pub(crate) const BEGIN_MS: i64 = 1_700_000_000_000;
const INTERVAL_MS: i64 = 30_000;

/// The simulated targets. Their series are `m_0`, `m_1` and so on, and each value is derived from target, series and
/// round.
pub(crate) struct SeriesPlan {
    pub(crate) targets: u32,
    pub(crate) series: u32,
}

impl SeriesPlan {
    /// Returns the sorted labels, time and value of each sample of a round.
    pub(crate) fn samples(&self, target: u32, round: u32) -> impl Iterator<Item = (Vec<(String, String)>, i64, f64)> {
        (0..self.series).map(move |series| {
            let labels =
                [("__name__", format!("m_{series}")), ("instance", format!("t{target}")), ("job", "plan".into())];
            let labels = labels.map(|(name, value)| (name.to_owned(), value)).into();
            let at_ms = BEGIN_MS + i64::from(round) * INTERVAL_MS;
            (labels, at_ms, f64::from(round) * 1e3 + f64::from(series) + f64::from(target) / 1e3)
        })
    }
}

pub(crate) struct SeriesSource {
    storage: Storage,
    stop: DropGuard,
    threads: Vec<JoinHandle<()>>,
    /// The file that lists the synced records, one `TARGET ROUND` per line.
    synced: PathBuf,
    next: AtomicU32,
}

/// Returns the target and round of every record that any process has synced.
pub(crate) fn synced(dir: &Path) -> Vec<(u32, u32)> {
    let text = std::fs::read_to_string(dir.join("synced")).unwrap_or_default();
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let pair = |line: &str| line.split_once(' ').and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    whole.lines().filter_map(pair).collect()
}

impl SeriesSource {
    pub(crate) fn start(dir: &Path, url: &str, protocol: u32) -> SeriesSource {
        SeriesSource::start_with(dir, url, &format!("protocol: {protocol}"))
    }

    /// `more` holds additional keys of the destination.
    pub(crate) fn start_with(dir: &Path, url: &str, more: &str) -> SeriesSource {
        let file = dir.join("gateway.yaml");
        let storage = dir.join("storage");
        let text = format!(
            "storage: {{ path: '{}', max: 1GiB }}\nscrape: {{ self: {{}} }}\n\
             send: {{ remote_write: {{ sink: {{ url: '{url}', {more}, from: oldest }} }} }}\n",
            storage.display()
        );
        std::fs::write(&file, text).expect("the configuration is written");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        let storage = Storage::open(&loaded.config, Telemetry::new()).expect("the store opens");
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let services = DeliveryServices::new(
            storage.store.clone(),
            storage.offers.clone(),
            store::budget::Budget::new(loaded.config.memory.budget),
        );
        let prepare = |settings: DeliverySettings| settings.prepare(&services, &stopped).unwrap().tasks;
        let threads = DeliverySettings::all(&loaded.config).flat_map(prepare).map(Task::spawn_thread).collect();
        // Skip any round that an earlier process may have started.
        let next = synced(dir).iter().map(|(_, round)| round + 2).max().unwrap_or(0);
        SeriesSource { storage, stop, threads, synced: dir.join("synced"), next: AtomicU32::new(next) }
    }

    fn frame(plan: &SeriesPlan, target: u32, round: u32, late: &[u32]) -> IncomingFrame {
        let mut writer = SeriesWriter::new(&[]);
        let mut at = 0;
        for (series, (labels, at_ms, value)) in plan.samples(target, round).enumerate() {
            let labels: Vec<(&str, &str)> =
                labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            let old = late.contains(&(series as u32));
            writer.series(&labels, value, if old { BEGIN_MS } else { at_ms });
            at = at_ms;
        }
        let peer = format!("http://t{target}/metrics");
        IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            items: writer.samples(),
            intake_meta: IntakeMetadata { received_at: at as u64 * 1_000_000, peer, ..IntakeMetadata::default() },
            body: vec![writer.finish().into()],
            source: Source::SelfMetrics,
            origin: None,
        }
    }

    /// Works like [`SeriesSource::feed`], without the delay with which scrapes wait for a larger commit.
    pub(crate) async fn feed_at_once(&self, plan: &SeriesPlan, round: u32) {
        let commit = async { self.storage.store.shards(Signal::Metrics)[0].committer.wake(usize::MAX, true) };
        tokio::join!(self.feed(plan, round), commit);
    }

    /// Appends one scrape of every target, and waits until all are synced.
    pub(crate) async fn feed(&self, plan: &SeriesPlan, round: u32) {
        let appends = (0..plan.targets)
            .map(|target| self.storage.intake.append_and_sync(SeriesSource::frame(plan, target, round, &[])));
        for result in futures_util::future::join_all(appends).await {
            result.expect("space in the WAL");
        }
    }

    /// Appends one scrape of one target, in which the `late` series have the time of round 0.
    pub(crate) async fn feed_late(&self, plan: &SeriesPlan, target: u32, round: u32, late: &[u32]) {
        self.storage
            .intake
            .append_and_sync(SeriesSource::frame(plan, target, round, late))
            .await
            .expect("space in the WAL");
    }

    /// Appends an OTLP metrics request with the given receive time.
    pub(crate) async fn feed_otlp(&self, request: &ExportMetricsServiceRequest, received_ms: i64) {
        let points = model::otlp::check(model::otlp::RequestKind::Metrics, &request.encode_to_vec());
        let frame = IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::OtlpMetrics,
            items: points.expect("a valid request").items,
            intake_meta: IntakeMetadata { received_at: received_ms as u64 * 1_000_000, ..IntakeMetadata::default() },
            body: vec![request.encode_to_vec().into()],
            source: Source::OtlpHttp,
            origin: None,
        };
        self.storage.intake.append_and_sync(frame).await.expect("space in the WAL");
    }

    /// Appends an encoded series record from the given target.
    pub(crate) async fn feed_series(&self, record: Vec<u8>, items: u32, target: &str) {
        let intake_meta = IntakeMetadata {
            received_at: BEGIN_MS as u64 * 1_000_000,
            peer: target.into(),
            ..IntakeMetadata::default()
        };
        let body = vec![record.into()];
        let source = Source::SelfMetrics;
        let frame = IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            items,
            intake_meta,
            body,
            source,
            origin: None,
        };
        self.storage.intake.append_and_sync(frame).await.expect("space in the WAL");
    }

    pub(crate) fn destination(&self) -> Arc<Ledger> {
        let served = self.storage.store.log(Signal::Metrics).expect("metrics are served");
        served.ledgers()[&DestinationId::new("remote_write", "sink")].clone()
    }

    pub(crate) fn next_seq(&self) -> u64 {
        self.storage.store.log(Signal::Metrics).expect("metrics are served").log.stats().next_seq
    }

    /// Returns the reason, labels and record count of each quarantined item.
    pub(crate) fn quarantined(&self) -> Vec<(String, String, u64)> {
        let batch = self.storage.store.quarantine().log().reader(0).read(64 << 20).expect("quarantine can be read");
        let opened = batch.frames.iter().filter_map(|frame| quarantine::open(&frame.payload));
        opened.map(|(header, _)| (header.reason, header.labels, header.items)).collect()
    }

    /// Appends the next round and records it in the `synced` file.
    pub(crate) async fn feed_on(&self, plan: &SeriesPlan) {
        let round = self.next.fetch_add(1, Relaxed);
        self.feed(plan, round).await;
        let lines: String = (0..plan.targets).map(|target| format!("{target} {round}\n")).collect();
        let mut file: File = OpenOptions::new().create(true).append(true).open(&self.synced).expect("a file");
        file.write_all(lines.as_bytes()).expect("a file");
    }

    pub(crate) fn ledger(&self) -> LedgerSnapshot {
        let served = self.storage.store.log(Signal::Metrics).expect("metrics are served");
        served.ledgers()[&DestinationId::new("remote_write", "sink")]
            .snapshot(self.storage.store.shards(Signal::Metrics), &Default::default())
    }

    /// Waits up to a minute for the backlog to drain, and returns the ledger.
    pub(crate) async fn drained(&self) -> LedgerSnapshot {
        testkit::eventually_async("the backlog is empty", Duration::from_secs(60), || match self.ledger() {
            ledger if ledger.waiting.records == 0 => Ok(ledger),
            ledger => Err(ledger.waiting),
        })
        .await
    }

    pub(crate) async fn stop(self) {
        self.stop.token().cancel();
        let SeriesSource { threads, storage, .. } = self;
        let end = move || {
            for thread in threads {
                thread.join().expect("no panic");
            }
            storage.close();
        };
        tokio::task::spawn_blocking(end).await.expect("no panic");
    }
}
