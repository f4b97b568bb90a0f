//! Feeds the requests and calls that the store finds in spans to the local view.
//!
//! The store analyses spans before they are sampled. For the time before this process started only the WAL exists, so
//! those frames are analysed again, and their figures are those of the stored spans.

use crate::View;
use crate::seek::first_since;
use metrics::spans::Input;
use model::envelope::FrameKind;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use store::frame_codec;
use store::history::is_recent_original;
use store::reader::BATCH_BYTES;
use store::spans::Subscription;
use telemetry::now_ns;
use tokio_util::sync::CancellationToken;
use wal::{Log, MergedReader};

/// Looking for calls without a second half scans all that wait, so it is done only once in this time.
const EXPIRE_EVERY_NS: u64 = 1_000_000_000;

const SAVE_EVERY: Duration = Duration::from_secs(60);

pub(super) struct FiguresReader {
    /// The directory of the saved baselines.
    pub(super) directory: PathBuf,
    pub(super) outlet: store::Outlet,
    /// The shards of the traces WAL.
    pub(super) logs: Vec<Log>,
    pub(super) subscription: Subscription,
    pub(super) view: View,
    pub(super) stop: CancellationToken,
}

impl FiguresReader {
    /// Runs until it is stopped. First it analyses the stored spans from `since` on, in Unix nanoseconds.
    pub(super) async fn run(mut self, since: Option<u64>) {
        if let Some(since) = since {
            self.reread(since);
        }

        let mut saved_at = None;
        while let Some(facts) = self.stop.run_until_cancelled(self.subscription.next()).await {
            if facts.skipped > 0 {
                let skipped = facts.skipped;
                tracing::warn!(skipped, "the local view is behind; the rates of its services omit requests and calls");
            }
            self.view.facts(&facts, now_ns());
            if saved_at.get_or_insert_with(Instant::now).elapsed() >= SAVE_EVERY {
                saved_at = Some(Instant::now());
                self.save();
            }
        }
        if saved_at.is_some() {
            self.save();
        }
    }

    fn save(&self) {
        if let Err(error) = self.view.save_baselines(&self.directory) {
            tracing::debug!(%error, "failed to save the baselines of services");
        }
    }

    fn reread(&self, since: u64) {
        let mut reader: MergedReader = self.logs.iter().map(|log| log.reader(first_since(log, since))).collect();
        let mut analyzer = self.subscription.analyzer();
        let mut expired_at = 0;
        'frames: while !self.stop.is_cancelled() {
            // The reader of the spans reports a WAL that cannot be read.
            let Some(items) = reader.read(BATCH_BYTES).ok().filter(|items| !items.is_empty()) else { break };
            let frames = items.iter().filter_map(|(shard, item)| Some((&self.logs[*shard], item.frame()?)));
            for (log, frame) in frames.filter(|(log, frame)| is_recent_original(log, frame)) {
                if frame.appended_at >= self.subscription.since() {
                    break 'frames;
                }
                let Ok(prepared) = self.outlet.prepare(log.name(), frame) else { continue };
                let Ok(decoded) = frame_codec::open(&prepared) else { continue };
                if decoded.kind == FrameKind::OtlpTraces {
                    analyzer.read(&Input::new(&decoded.raw, &decoded.intake_meta), frame.appended_at);
                }
                if frame.appended_at >= expired_at + EXPIRE_EVERY_NS {
                    expired_at = frame.appended_at;
                    analyzer.expire(expired_at);
                }
                self.view.facts(&analyzer.take_facts(), now_ns());
            }
        }
        analyzer.expire_all(self.subscription.since());
        self.view.facts(&analyzer.take_facts(), now_ns());
    }
}
