//! Feeds the local view and the search index, with one reader per signal that never fails, blocks or holds back
//! deletion.
//!
//! At startup a reader finds the beginning of its window by binary search, and reads all shards in order of receipt.

use crate::View;
use crate::disk::{Pass, Searcher, Storage};
use crate::figures_reader::FiguresReader;
use crate::profiles::is_time_profile;
use crate::seek::first_since;
use arc_swap::ArcSwap;
use component::Task;
use config::Config;
use futures_util::future::select_all;
use model::envelope::FrameKind;
use model::signal::Signal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use store::frame_codec::{self, DecodedFrame};
use store::history::is_recent_original;
use store::reader::BATCH_BYTES;
use store::reader::file_lines::IdleLineTimer;
use store::saved_state::READ_RETRY_DELAY;
use store::{CursorStep, Outcome};
use store::{Derived, Ledger, SignalLog, Store, view_id};
use telemetry::now_ns;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{Frame, Log, MergedItem, MergedReader, SkipReason};

/// The interval at which old records expire while nothing arrives.
const EXPIRE_EVERY: Duration = Duration::from_secs(5);
/// A reader that has caught up waits at least this long, so that it wakes once for many small commits.
const BATCH_DELAY_MIN: Duration = Duration::from_millis(10);
/// A reader that has caught up waits this long if few bytes arrive, and nobody queries the view.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(250);

/// Makes the readers, at startup and again after a failure.
pub struct Readers {
    config: Arc<ArcSwap<Config>>,
    store: Store,
    derived: Arc<Derived>,
    view: Option<View>,
    searcher: Searcher,
    has_started: AtomicBool,
}

impl Readers {
    /// Without a view, only the WALs of logs and traces that retain records are read.
    pub fn new(
        config: Arc<ArcSwap<Config>>,
        store: Store,
        derived: Arc<Derived>,
        view: Option<View>,
        searcher: Searcher,
    ) -> Readers {
        if let Some(view) = &view {
            // The view shows the same series that the first remote-write destination gets.
            let config = config.load();
            let mut options = config.first_translate_options();
            let is_member = config.cluster.as_ref().is_some_and(|cluster| cluster.enabled);
            options.member = is_member.then(|| store.directory().node().to_string());
            view.translate_with(options);

            let storage = Storage::of(&store, &config);
            let directory = storage.directory.clone();
            view.read_from(storage);
            view.restore_baselines(&directory);
            let view = view.clone();
            store.on_forget(Box::new(move |signal| view.forget(signal)));
        }
        Readers { config, store, derived, view, searcher, has_started: AtomicBool::new(false) }
    }

    /// Whether [`Readers::tasks`] has any task.
    pub fn has_work(&self) -> bool {
        Signal::ALL.into_iter().any(|signal| self.reads(signal))
    }

    fn reads(&self, signal: Signal) -> bool {
        let shards = self.store.shards(signal);
        let is_indexed = has_pass(signal) && shards.iter().any(|shard| shard.log.retains());
        is_indexed || self.view.is_some() && !shards.is_empty()
    }

    /// Returns a reader for each signal, and one for the figures of services.
    pub fn tasks(&self, stop: &CancellationToken) -> Vec<Task> {
        let Readers { store, view, .. } = self;
        let config = self.config.load_full();

        // After a failure the view still has its window, so the readers only continue.
        let is_restart = self.has_started.swap(true, Ordering::Relaxed);
        let window = config.local_view.as_ref().filter(|_| view.is_some() && !is_restart).map(|it| it.window);
        let since = window.map(|window| now_ns().saturating_sub(u64::try_from(window.as_nanos()).unwrap_or(u64::MAX)));

        let mut tasks = Vec::new();
        if let Some(view) = view {
            let figures = FiguresReader {
                directory: Storage::of(store, &config).directory,
                outlet: store.outlet().clone(),
                logs: store.shards(Signal::Traces).iter().map(|shard| shard.log.clone()).collect(),
                subscription: self.derived.subscribe_to_spans(),
                view: view.clone(),
                stop: stop.clone(),
            };
            tasks.push(Task::thread("view/figures".into(), move || figures.run(since)));
        }
        for signal in Signal::ALL.into_iter().filter(|signal| self.reads(*signal)) {
            let reader = self.reader(signal, config.clone(), stop);
            tasks.push(Task::thread(format!("view/{signal}"), move || reader.run(since)));
        }
        tasks
    }

    fn reader(&self, signal: Signal, applied: Arc<Config>, stop: &CancellationToken) -> ViewReader {
        let storage = Storage::of(&self.store, &applied);

        ViewReader {
            shards: self.store.shards(signal).iter().map(|shard| Shard::new(shard, self.view.is_some())).collect(),
            number: 0,
            view: self.view.clone(),
            store: self.store.clone(),
            config: self.config.clone(),
            applied,
            stop: stop.clone(),
            pass: has_pass(signal).then(|| Pass::new(&storage, signal, self.view.clone(), &self.searcher)),
            idle_lines: IdleLineTimer::default(),
        }
    }
}

/// Samples and profiles are copied into the view instead.
fn has_pass(signal: Signal) -> bool {
    matches!(signal, Signal::Logs | Signal::Traces)
}

/// The position of a reader in one shard.
struct Shard {
    log: Log,
    rounds: watch::Receiver<u64>,
    batches: watch::Receiver<u64>,
    /// The index alone has no cursor, and so no ledger.
    ledger: Option<Arc<Ledger>>,
    /// Frames below this sequence number were counted before the restart, or are not wanted.
    counted_from: u64,
    step: CursorStep,
}

impl Shard {
    fn new(shard: &SignalLog, has_view: bool) -> Shard {
        let id = view_id();
        let log = shard.log.clone();

        let (ledger, counted_from) = if has_view {
            (shard.ledger(&id), log.cursor(&id).map_or(0, |cursor| cursor.seq))
        } else {
            let growing = log.segments().pop().filter(|newest| newest.sealed_at.is_none());
            (None, growing.map_or_else(|| log.stats().synced_seq, |segment| segment.seqs.start))
        };
        Shard {
            log,
            rounds: shard.committer.rounds(),
            batches: shard.committer.batches(),
            ledger,
            counted_from,
            step: CursorStep::default(),
        }
    }

    fn reader(&self, since: Option<u64>) -> wal::Reader {
        let first = since.map_or(u64::MAX, |since| first_since(&self.log, since));
        self.log.reader(first.min(self.counted_from))
    }

    fn count(&mut self, item: &MergedItem) {
        let (seqs, items, outcome) = match item {
            MergedItem::Frame(frame) => (frame.seq..frame.seq + 1, frame.items.into(), Outcome::Sent),
            // Deleted segments do not count as damage, because the view never holds back deletion.
            MergedItem::Skipped(gap) if gap.why == SkipReason::Deleted => {
                (gap.from..gap.to, gap.items, Outcome::Unwanted)
            }
            MergedItem::Skipped(gap) => (gap.from..gap.to, gap.items, Outcome::Damaged),
        };
        if seqs.start >= self.counted_from {
            self.step.extend(seqs.end, items);
            self.step.counts.add(outcome, items, 0);
        }
    }

    fn advance(&mut self) {
        let step = std::mem::take(&mut self.step);
        if step.seq > 0 && self.log.retains() {
            self.log.follow_from(step.seq);
        }

        let Some(ledger) = &self.ledger else { return };
        if step.seq > 0 {
            ledger.pass(&step);
        }
        ledger.succeeded();
    }
}

/// After a panic, the next reader continues behind the frame that has caused it, and shows no frame twice.
impl Drop for Shard {
    fn drop(&mut self) {
        self.advance();
    }
}

struct ViewReader {
    shards: Vec<Shard>,
    /// The number that identifies the current frame in the view.
    number: u64,
    view: Option<View>,
    store: Store,
    config: Arc<ArcSwap<Config>>,
    /// The configuration whose labels the pass has.
    applied: Arc<Config>,
    stop: CancellationToken,
    /// The readers of logs and traces have one. The others copy their records into the view.
    pass: Option<Pass>,
    idle_lines: IdleLineTimer,
}

impl ViewReader {
    /// Reads from the cursors, and also the earlier frames from the time `since` on.
    async fn run(mut self, since: Option<u64>) {
        let mut reader: MergedReader = self.shards.iter().map(|shard| shard.reader(since)).collect();
        while !self.stop.is_cancelled() {
            match reader.read(BATCH_BYTES) {
                Ok(items) if items.is_empty() => self.wait().await,
                Ok(items) => self.show_batch(&items),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the WAL for the local view, will retry");
                    self.stop.run_until_cancelled(tokio::time::sleep(READ_RETRY_DELAY)).await;
                }
            }
        }
    }

    /// Gives the lines of files the labels of a reloaded configuration.
    fn apply_reload(&mut self) {
        let config = self.config.load();
        let Some(pass) = &mut self.pass else { return };
        if Arc::ptr_eq(&config, &self.applied) {
            return;
        }

        self.applied = Arc::clone(&config);
        let storage = Storage::of(&self.store, &config);
        pass.configure(&storage);
        if let Some(view) = &self.view {
            view.read_from(storage);
        }
    }

    fn show_batch(&mut self, items: &[(usize, MergedItem)]) {
        self.apply_reload();

        for (shard, item) in items {
            self.shards[*shard].count(item);
            let is_recent = item.frame().is_some_and(|frame| is_recent_original(&self.shards[*shard].log, frame));

            match (item.frame(), &mut self.pass) {
                (Some(frame), Some(pass)) => {
                    if !pass.add(*shard, frame, is_recent) {
                        tracing::warn!(seq = frame.seq, "a frame cannot be decoded, so searches omit its records");
                    }
                }
                (None, Some(pass)) => pass.skip(*shard),
                (Some(frame), None) if is_recent => self.copy_to_view(*shard, frame),
                (_, None) => {}
            }
        }

        for shard in &mut self.shards {
            shard.advance();
        }
    }

    fn copy_to_view(&mut self, shard: usize, frame: &Frame) {
        let Some(view) = &self.view else { return };

        // The view needs increasing numbers. Sequence numbers of shards overlap, so the time is used instead.
        self.number = if self.shards.len() == 1 { frame.seq } else { frame.appended_at.max(self.number + 1) };
        let prepared = match self.store.outlet().prepare(self.shards[shard].log.name(), frame) {
            Ok(prepared) => prepared,
            Err(e) => return tracing::warn!(seq = frame.seq, error = %e, "skipped a frame in the local view"),
        };
        let DecodedFrame { kind, intake_meta, raw } = match frame_codec::open(&prepared) {
            Ok(decoded) => decoded,
            Err(e) => return tracing::warn!(seq = frame.seq, error = %e, "skipped a frame in the local view"),
        };

        view.note_sender(kind, &intake_meta, &raw);
        let shown = match kind {
            FrameKind::OtlpMetrics => view.otlp_metrics(self.number, &intake_meta, &raw),
            FrameKind::Series if view.skip_series(&intake_meta, frame.items) => return,
            FrameKind::Series => view.series(self.number, &intake_meta, &raw),
            FrameKind::Pprof if !is_time_profile(&intake_meta) => return,
            FrameKind::Pprof => view.profiles(self.number, &intake_meta, &raw),
            FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::LogChunk | FrameKind::LogRecords => return,
            // Profiles pushed to `/ingest` have many formats, and most lack the data that the view needs.
            FrameKind::Quarantined | FrameKind::PyroscopeIngest | FrameKind::Derived => return,
        };
        if let Err(e) = shown {
            tracing::warn!(error = %e, "skipped a frame in the local view");
        }
    }

    /// Lets commits accumulate.
    async fn gather(&mut self) {
        let earliest = tokio::time::Instant::now() + BATCH_DELAY_MIN;
        let batches = select_all(self.shards.iter_mut().map(|shard| Box::pin(shard.batches.changed())));
        let query = async {
            match &self.view {
                Some(view) => view.queried().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.stop.cancelled() => return,
            () = tokio::time::sleep(BATCH_DELAY_MAX) => {}
            _ = batches => {}
            () = query => {}
        }
        tokio::time::sleep_until(earliest).await;
    }

    async fn wait(&mut self) {
        for ledger in self.shards.iter().filter_map(|shard| shard.ledger.as_ref()) {
            ledger.idle();
        }
        self.gather().await;

        let log_of_files = self.shards[0].log.clone();
        let commits = select_all(self.shards.iter_mut().map(|shard| Box::pin(shard.rounds.changed())));
        let idle_lines = self.pass.as_ref().and_then(Pass::assembler).and_then(|open| self.idle_lines.due(open));
        let silence = async {
            match idle_lines {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.stop.cancelled() => return,
            _ = commits => return,
            () = silence => return self.idle_lines.append(&log_of_files, now_ns()),
            () = tokio::time::sleep(EXPIRE_EVERY) => {}
        }
        self.tidy_up();
    }

    /// Does the work that the next frame would cause.
    fn tidy_up(&mut self) {
        self.apply_reload();
        if let Some(view) = &self.view {
            view.expire(now_ns());
        }
        if let Some(pass) = &mut self.pass {
            pass.finish_sealed();
        }
    }
}
