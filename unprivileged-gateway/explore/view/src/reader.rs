//! Feeds the local view, with one reader per signal that never fails, blocks or holds back deletion.
//!
//! At startup a reader finds the beginning of its window by binary search, and reads all shards in order of receipt.

use crate::View;
use crate::disk::Storage;
use crate::disk::recent::Pass;
use crate::figures_reader::FiguresReader;
use crate::profiles::is_time_profile;
use crate::seek::first_since;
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
use store::reader::backlog::READ_RETRY_DELAY;
use store::reader::file_lines::IdleLineTimer;
use store::{CursorStep, Outcome};
use store::{Ledger, SignalLog, Store, VIEW};
use telemetry::now_ns;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Frame, Log, MergedItem, MergedReader, SkipReason};

/// The interval at which old records expire while nothing arrives.
const EXPIRE_EVERY: Duration = Duration::from_secs(5);

/// Makes the readers of a view, at startup and again after a failure.
pub struct Readers {
    config: Arc<Config>,
    store: Store,
    view: View,
    has_started: AtomicBool,
}

impl Readers {
    pub fn new(config: Arc<Config>, store: Store, view: View) -> Readers {
        // The view shows the same series that the first remote-write destination gets.
        view.translate_with(config.translate_options(config.send.remote_write.values().next()));

        let storage = Storage::of(&store, &config);
        view.restore_baselines(&storage.directory);
        view.read_from(storage);
        Readers { config, store, view, has_started: AtomicBool::new(false) }
    }

    /// Returns a reader for each signal, and one for the figures of services.
    pub fn tasks(&self, stop: &CancellationToken) -> Vec<Task> {
        let Readers { config, store, view, .. } = self;
        let Some(settings) = &config.local_view else { return Vec::new() };

        // After a failure the view still has its window, so the readers only continue.
        let window_ns = u64::try_from(settings.window.as_nanos()).unwrap_or(u64::MAX);
        let is_restart = self.has_started.swap(true, Ordering::Relaxed);
        let since = if is_restart { None } else { Some(now_ns().saturating_sub(window_ns)) };

        let figures = FiguresReader {
            directory: Storage::of(store, config).directory,
            logs: store.shards(Signal::Traces).iter().map(|shard| shard.log.clone()).collect(),
            subscription: store.subscribe_to_spans(),
            view: view.clone(),
            stop: stop.clone(),
        };
        let mut tasks = vec![Task::thread("view/figures".into(), move || figures.run(since))];
        for signal in Signal::ALL {
            if let Some(reader) = self.reader(signal, stop) {
                tasks.push(Task::thread(format!("view/{signal}"), move || reader.run(since)));
            }
        }
        tasks
    }

    fn reader(&self, signal: Signal, stop: &CancellationToken) -> Option<ViewReader> {
        let id = DestinationId::new(VIEW.0, VIEW.1);
        let shards: Vec<Shard> = self.store.shards(signal).iter().filter_map(|shard| Shard::new(shard, &id)).collect();
        if shards.is_empty() {
            return None;
        }

        Some(ViewReader {
            shards,
            number: 0,
            view: self.view.clone(),
            stop: stop.clone(),
            pass: matches!(signal, Signal::Logs | Signal::Traces).then(|| Pass::new(&self.view, signal)),
            idle_lines: IdleLineTimer::default(),
        })
    }
}

/// The view's cursor in one shard.
struct Shard {
    log: Log,
    rounds: watch::Receiver<u64>,
    ledger: Arc<Ledger>,
    /// Frames below this sequence number were counted before the restart.
    counted_from: u64,
    step: CursorStep,
}

impl Shard {
    fn new(shard: &SignalLog, id: &DestinationId) -> Option<Shard> {
        Some(Shard {
            log: shard.log.clone(),
            rounds: shard.committer.rounds(),
            ledger: shard.ledger(id)?,
            counted_from: shard.log.cursor(id).map_or(0, |cursor| cursor.seq),
            step: CursorStep::default(),
        })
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
        if self.step.seq > 0 {
            self.ledger.pass(&std::mem::take(&mut self.step));
        }
        self.ledger.succeeded();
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
    view: View,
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

    fn show_batch(&mut self, items: &[(usize, MergedItem)]) {
        for (shard, item) in items {
            self.shards[*shard].count(item);
            if let Some(frame) = item.frame()
                && is_recent_original(&self.shards[*shard].log, frame)
            {
                self.show(*shard, frame);
            }
        }

        for shard in &mut self.shards {
            shard.advance();
        }
    }

    fn show(&mut self, shard: usize, frame: &Frame) {
        if let Some(pass) = &mut self.pass {
            if !pass.add(shard, frame) {
                tracing::warn!(seq = frame.seq, "skipped a frame in the local view, because it cannot be decoded");
            }
            return;
        }

        // The view needs increasing numbers. Sequence numbers of shards overlap, so the time is used instead.
        self.number = if self.shards.len() == 1 { frame.seq } else { frame.appended_at.max(self.number + 1) };
        let DecodedFrame { kind, intake_meta, raw } = match frame_codec::open(frame) {
            Ok(decoded) => decoded,
            Err(e) => return tracing::warn!(seq = frame.seq, error = %e, "skipped a frame in the local view"),
        };

        self.view.note_sender(kind, &intake_meta, &raw);
        let shown = match kind {
            FrameKind::OtlpMetrics => self.view.otlp_metrics(self.number, &intake_meta, &raw),
            FrameKind::Series if self.view.skip_series(&intake_meta, frame.items) => return,
            FrameKind::Series => self.view.series(self.number, &intake_meta, &raw),
            FrameKind::Pprof if !is_time_profile(&intake_meta) => return,
            FrameKind::Pprof => self.view.profiles(self.number, &intake_meta, &raw),
            FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::LogChunk | FrameKind::LogRecords => return,
            // Profiles pushed to `/ingest` have many formats, and most lack the data that the view needs.
            FrameKind::Quarantined | FrameKind::PyroscopeIngest => return,
        };
        if let Err(e) = shown {
            tracing::warn!(error = %e, "skipped a frame in the local view");
        }
    }

    async fn wait(&mut self) {
        for shard in &self.shards {
            shard.ledger.idle();
        }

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
            () = self.stop.cancelled() => {}
            _ = commits => {}
            () = silence => self.idle_lines.append(&log_of_files, now_ns()),
            () = tokio::time::sleep(EXPIRE_EVERY) => self.view.expire(now_ns()),
        }
    }
}
