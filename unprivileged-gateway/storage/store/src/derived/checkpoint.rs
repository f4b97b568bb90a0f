//! Saves all derived metrics with their positions in the WALs, and continues from there at the start.
//!
//! A *position* is the first frame of a WAL that the saved state does not include. The WAL is *pinned* there, so that a
//! start can apply the later entries of the [`super::journal`] again.
//!
//! The state has three parts: span metrics, the sums of the stages `sum`, and the *instruments* of the stages `metric`.
//! Requests add *values* to the instruments. An *export* turns those into points, which changes the instruments too.
//!
//! Invariant: the WALs keep every frame after the saved positions, and all frames before them are synced or refused.
//!
//! The file is a sequence of blocks, each after its length as a little-endian u32, and ends with the XXH3-64 of those.

use super::journal::{Entries, Positions, pack, unpack};
use super::{Derived, Measured, Sums};
use crate::saved_state::read_at_start;
use bytes::Bytes;
use metrics::sum::{Change, SeriesAggregator};
use model::signal::Signal;
use prost::Message;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::{now, now_ns};
use wal::{Durability, ReadError};
use xxhash_rust::xxh3::xxh3_64;

const FILE: &str = "derived.bin";
/// The file in which versions up to 0.4 have left their sums at an orderly stop.
const EARLIER_FILE: &str = "summed.bin";
/// The state is saved again when the WALs have grown by a segment, and by this many times the size of the file.
const GROWTH_FACTOR: u64 = 8;
/// From this fill level on, a WAL must not wait that long to delete its segments.
const URGENT_FROM: f64 = 0.5;
/// From this level on, it waits only for one segment, because it may have no room for the size of the file.
const NEARLY_FULL_FROM: f64 = 0.7;
/// The state is also saved when it keeps a segment that is due for deletion, at no more than this many bytes a second.
const UNPIN_RATE: u64 = 100 << 10;
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// One block of the file. The tags must not change.
#[derive(Clone, PartialEq, Message)]
struct Block {
    #[prost(btree_map = "string, uint64", tag = "1")]
    positions: Positions,
    #[prost(message, optional, tag = "2")]
    sums: Option<Change>,
    #[prost(bytes = "vec", optional, tag = "3")]
    instruments: Option<Vec<u8>>,
    /// The labels that each stage `sum` removes, separated by commas.
    #[prost(btree_map = "string, string", tag = "4")]
    stages: BTreeMap<String, String>,
    /// A part of the state of span metrics and of the service graph.
    #[prost(bytes = "vec", optional, tag = "5")]
    spans: Option<Vec<u8>>,
    #[prost(btree_map = "string, uint64", tag = "6")]
    span_positions: Positions,
}

impl Block {
    fn of_sums(change: Change) -> Block {
        Block { sums: Some(change), ..Block::default() }
    }
}

/// The blocks of a new file, and how much of the WALs they include. The other fields are those of [`Saved`].
struct EncodedState {
    file: Vec<u8>,
    positions: Positions,
    span_positions: Positions,
    passed_bytes: BTreeMap<String, u64>,
}

/// What the file has now.
#[derive(Default)]
pub(super) struct Saved {
    /// It is `None` if there is no file.
    positions: Option<Positions>,
    /// Spans are counted after their sync, so their positions may be lower. It is empty without span metrics.
    span_positions: Positions,
    file_bytes: u64,
    /// The payload bytes of each WAL before its position.
    passed_bytes: BTreeMap<String, u64>,
    written_at: Option<Instant>,
    failed_at: Option<Instant>,
    /// It is listed from a failed attempt until the next successful one.
    problem: Option<Raised>,
}

impl Saved {
    /// Returns `u64::MAX`, which pins nothing, for a WAL without a position.
    fn pinned_seq(&self, log: &str) -> u64 {
        let position = self.span_positions.get(log).or_else(|| self.positions.as_ref()?.get(log));
        position.copied().unwrap_or(u64::MAX)
    }

    /// Whether the state in memory includes frames of a failed commit, which neither the file nor the WAL has.
    fn lacks_refused_frames(&self, log: &wal::Log) -> bool {
        let position = self.positions.as_ref().and_then(|positions| positions.get(log.name()));
        position.is_some_and(|position| *position < log.stats().refused_end)
    }

    /// Whether a WAL needs a new checkpoint. `may_unpin` says that [`UNPIN_RATE`] allows one.
    fn is_outdated(&self, log: &wal::Log, space: &wal::Space, may_unpin: bool) -> bool {
        let name = log.name();
        let (_, total_bytes) = log.end();
        let grown = total_bytes.saturating_sub(self.passed_bytes.get(name).copied().unwrap_or(0));
        let factor = match space.pressure(name).fraction {
            NEARLY_FULL_FROM.. => 0,
            URGENT_FROM.. => 1,
            _ => GROWTH_FACTOR,
        };

        let is_closed = grown > 0 && log.stats().closed.is_some();
        let is_overdue = may_unpin && log.is_held_by_pin();
        let has_grown = grown >= space.segment_bytes(name).max(factor * self.file_bytes);
        is_closed || is_overdue || has_grown || self.lacks_refused_frames(log)
    }
}

/// Adds the values in the journal before the positions `until`, or all that are left.
fn replay_values(measured: &mut Measured, readers: &mut [Entries], until: Option<&Positions>) -> Result<(), ReadError> {
    for entries in readers {
        let end_seq = entries.end_seq(until);
        while let Some(entry) = entries.next_before(end_seq)? {
            for (stage, values) in &entry.measured {
                measured.instruments.add(stage, values, entry.at);
                measured.has_changed = true;
            }
        }
    }
    Ok(())
}

fn not_saved(error: &io::Error, has_checkpoint: bool) -> Finding {
    let effect = if has_checkpoint {
        "the WALs cannot delete their new segments, and the points of the stages `sum` and `metric` may wait"
    } else {
        "requests that the stages `sum` and `metric` count are refused"
    };
    let text = format!("cannot be saved, so {effect}: {error}");
    let remedy = "Check the free space and the health of the disk at `storage.path`.";
    Finding::new(Kind::MetricsIncomplete, FILE, text, remedy)
}

/// Whether each frame before `end` is synced, or has been refused by a failed commit.
fn is_settled(log: &wal::Log, end: u64) -> bool {
    let stats = log.stats();
    stats.synced_seq.max(stats.refused_end) >= end
}

fn push_block(file: &mut Vec<u8>, block: Block) {
    let mut packed = Vec::new();
    pack(&block, &mut packed);
    file.extend((packed.len() as u32).to_le_bytes());
    file.extend(packed);
}

/// Splits the file into its blocks. Returns `None` if the checksum is wrong.
fn blocks(file: &Bytes) -> Option<impl Iterator<Item = Bytes>> {
    let (mut rest, checksum) = file.split_last_chunk()?;
    if xxh3_64(rest) != u64::from_le_bytes(*checksum) {
        return None;
    }
    Some(std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk()?;
        let block;
        (block, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some(file.slice_ref(block))
    }))
}

impl Derived {
    /// Reads the file. It must precede the opening of the WALs, which need [`Derived::pinned_seq`].
    pub(super) fn load(&self, now_ms: u64) {
        let Sums { aggregator, stages, .. } = &mut *self.sums.lock();
        // Saving removes `EARLIER_FILE`. So if it exists, as after a downgrade, it is newer than `FILE`.
        if let Some(earlier) = read_at_start(EARLIER_FILE, || self.disk.read_file(EARLIER_FILE)) {
            if let Some(change) = SeriesAggregator::plan_batch(&earlier, now_ms) {
                aggregator.apply(change);
            }
            return;
        }

        let Some(file) = read_at_start(FILE, || self.disk.read_file(FILE)).map(Bytes::from) else { return };
        let Some(blocks) = blocks(&file) else {
            tracing::error!("{FILE} is damaged; all derived metrics begin at zero");
            return;
        };

        let mut positions = Positions::new();
        let mut span_positions = Positions::new();
        for mut block in blocks.filter_map(|block| unpack::<Block>(&block)) {
            positions.append(&mut block.positions);
            stages.append(&mut block.stages);
            span_positions.append(&mut block.span_positions);
            self.restore_metrics(aggregator, block);
        }
        *self.saved.lock() =
            Saved { positions: Some(positions), span_positions, file_bytes: file.len() as u64, ..Saved::default() };
        self.has_checkpoint.store(true, Relaxed);
    }

    fn restore_metrics(&self, aggregator: &mut SeriesAggregator, block: Block) {
        if let Some(part) = block.spans {
            let is_restored = self.spans.state.lock().analyzer.restore(&part).is_some();
            if !is_restored {
                tracing::error!("a part of {FILE} is unreadable; some span metrics begin at zero");
            }
        }
        if let Some(change) = block.sums {
            self.apply(aggregator, change);
        }
        if let Some(part) = block.instruments {
            let is_restored = self.measured.lock().instruments.restore(&part);
            if !is_restored {
                tracing::error!("a part of {FILE} is unreadable; some series of `process` begin at zero");
            }
        }
    }

    /// Returns the first frame of a WAL that must be kept.
    pub(crate) fn pinned_seq(&self, log: &str) -> u64 {
        self.saved.lock().pinned_seq(log)
    }

    /// Applies the frames after the saved positions. It must precede every append.
    pub(crate) fn replay(&self) -> Result<(), ReadError> {
        let Some(positions) = self.saved.lock().positions.clone() else { return Ok(()) };
        // A WAL that has stayed closed until the stop uses the numbers of its refused frames again. A later start would
        // skip the new frames with those numbers, so contributions are refused until the next checkpoint is saved.
        if self.positions().iter().any(|(log, end)| positions.get(log).is_some_and(|position| position > end)) {
            self.has_checkpoint.store(false, Relaxed);
        }

        let span_positions = self.saved.lock().span_positions.clone();
        if !span_positions.is_empty() {
            self.replay_spans(&span_positions, &positions)?;
        }
        self.replay_stages(&positions)
    }

    /// Replays the stages `sum` and `metric`.
    ///
    /// Values may be in any WAL, but changes of sums and exports are only in that of metrics. So one reader follows
    /// those two, and each WAL has another reader for its values. Before an export is repeated, the readers of values
    /// catch up to the positions at which it first ran.
    fn replay_stages(&self, from: &Positions) -> Result<(), ReadError> {
        let mut value_readers: Vec<Entries> =
            self.store.logs().filter_map(|shard| Entries::new(&shard.log, from)).collect();

        let Sums { aggregator, .. } = &mut *self.sums.lock();
        let measured = &mut *self.measured.lock();

        if let Some(shard) = self.store.log(Signal::Metrics)
            && let Some(mut sums_and_exports) = Entries::new(&shard.log, from)
        {
            while let Some(entry) = sums_and_exports.next_before(u64::MAX)? {
                if let Some(change) = entry.sums {
                    self.apply(aggregator, change);
                }
                if !entry.exported.is_empty() {
                    replay_values(measured, &mut value_readers, Some(&entry.positions))?;
                }
                for stage in &entry.exported {
                    // The points are already in the WAL. The export is repeated only for its effect on the state.
                    measured.instruments.export(stage, entry.at, &mut Vec::new());
                }
            }
        }
        replay_values(measured, &mut value_readers, None)
    }

    /// Returns the current end of each WAL.
    pub(super) fn positions(&self) -> Positions {
        let mut positions = Positions::new();
        for shard in self.store.logs() {
            let (next_seq, _) = shard.log.end();
            positions.insert(shard.log.name().to_owned(), next_seq);
        }
        positions
    }

    /// Returns the payload bytes that have been appended to each WAL.
    fn appended_bytes(&self) -> BTreeMap<String, u64> {
        let mut appended = BTreeMap::new();
        for shard in self.store.logs() {
            let (_, bytes) = shard.log.end();
            appended.insert(shard.log.name().to_owned(), bytes);
        }
        appended
    }

    /// Saves the state if the WALs would otherwise keep too much or too long, or if the last attempt has failed.
    /// It may block.
    pub fn save_if_due(&self) {
        let saved = self.saved.lock();
        let may_unpin = saved.written_at.is_none_or(|at| (now() - at).as_secs() > saved.file_bytes / UNPIN_RATE);
        let is_due = match saved.failed_at {
            Some(failed_at) => now() - failed_at >= RETRY_AFTER,
            None if saved.positions.is_none() => false,
            None => self.store.logs().any(|shard| saved.is_outdated(&shard.log, self.store.space(), may_unpin)),
        };
        if is_due {
            drop(saved);
            self.save();
        }
    }

    /// Whether points must wait for the next checkpoint, because a crash would take back values that they include.
    pub fn awaits_checkpoint(&self) -> bool {
        match self.saved.try_lock() {
            Some(saved) => self.store.logs().any(|shard| saved.lacks_refused_frames(&shard.log)),
            // A checkpoint is being written, and the caller must not block.
            None => self.store.logs().any(|shard| shard.log.stats().refused_end > 0),
        }
    }

    /// Saves the state after the last export, unless points still wait for a checkpoint. A new checkpoint would mark
    /// those points as written. Without it, the next start computes them again from the journal.
    pub fn save_at_stop(&self) {
        if !self.awaits_checkpoint() {
            self.save();
        }
    }

    /// Saves the state, or removes the file if there is none. It blocks.
    pub fn save(&self) {
        let mut saved = self.saved.lock();
        let result = if self.is_empty() { self.remove_checkpoint(&saved) } else { self.write_checkpoint() };

        match result {
            Ok(new) => {
                for shard in self.store.logs() {
                    shard.log.pin(new.pinned_seq(shard.log.name()));
                }
                self.has_checkpoint.store(new.positions.is_some(), Relaxed);
                *saved = new;
            }
            Err(error) => {
                let finding = not_saved(&error, self.has_checkpoint.load(Relaxed));
                if saved.failed_at.replace(now()).is_none() {
                    tracing::error!("{FILE} {}", finding.problem.text);
                }
                saved.problem = Some(self.store.telemetry().problems().raise(finding));
            }
        }
    }

    fn remove_checkpoint(&self, saved: &Saved) -> io::Result<Saved> {
        // The last attempt may have failed between a removal and its sync.
        if saved.failed_at.is_some() {
            self.disk.sync_dir()?;
        }
        // `FILE` goes first, because it is outdated if the other one exists.
        self.remove_if_present(FILE)?;
        self.remove_if_present(EARLIER_FILE)?;
        Ok(Saved::default())
    }

    fn remove_if_present(&self, name: &str) -> io::Result<()> {
        if self.disk.contains(name)? {
            self.disk.remove(name)?;
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    /// Syncs the frames that a checkpoint includes, so that a crash cannot take them back. It does not wait for refused
    /// frames, because one closed WAL would then keep all others pinned.
    fn sync_before(&self, positions: &Positions) -> io::Result<()> {
        for shard in self.store.logs() {
            // A WAL that a reload has just opened has no position, and no frames to sync.
            let Some(&end) = positions.get(shard.log.name()) else { continue };
            if is_settled(&shard.log, end) {
                continue;
            }
            let committed = shard.log.commit(now_ns());
            // This commit may have included frames of senders, whom only the commit thread notifies.
            shard.committer.wake(0, true);
            if let Err(failed) = committed
                && !is_settled(&shard.log, end)
            {
                return Err(io::Error::other(failed));
            }
        }
        Ok(())
    }

    /// Encodes the three parts of the state. All are locked when the positions are read, and each is unlocked as soon
    /// as possible afterwards, because requests wait for it.
    fn encode_state(&self) -> EncodedState {
        let mut file = Vec::new();

        let mut spans = self.spans.state.lock();
        let mut span_positions = Positions::new();
        if !self.spans.counts().is_empty() {
            span_positions = self.counted_positions(&spans);
            push_block(&mut file, Block { span_positions: span_positions.clone(), ..Block::default() });
            spans
                .analyzer
                .save(now_ns(), |part| push_block(&mut file, Block { spans: Some(part), ..Block::default() }));
        }

        // No frame with derived values or steps is appended while all three are locked.
        let sums = self.sums.lock();
        let measured = self.measured.lock();
        let positions = self.positions();
        drop(spans);
        let passed_bytes = self.appended_bytes();
        push_block(&mut file, Block { positions: positions.clone(), stages: sums.stages.clone(), ..Block::default() });

        for part in measured.instruments.save() {
            push_block(&mut file, Block { instruments: Some(part), ..Block::default() });
        }
        drop(measured);

        let now_ms = self.store.telemetry().clock().now_ms();
        sums.aggregator.save(now_ms, &mut |change| push_block(&mut file, Block::of_sums(change)));
        drop(sums);

        // The registry has what the stages `sum` have admitted. It is saved as the news by which members share that.
        let all_news = self.registry.lock().all();
        for news in all_news {
            push_block(&mut file, Block::of_sums(Change::of_news(news)));
        }
        EncodedState { file, positions, span_positions, passed_bytes }
    }

    fn write_checkpoint(&self) -> io::Result<Saved> {
        let EncodedState { mut file, positions, span_positions, passed_bytes } = self.encode_state();
        self.sync_before(&positions)?;

        file.extend(xxh3_64(&file).to_le_bytes());
        self.disk.replace_file(FILE, &file, Durability::Synced)?;
        self.remove_if_present(EARLIER_FILE)?;
        Ok(Saved {
            positions: Some(positions),
            span_positions,
            file_bytes: file.len() as u64,
            passed_bytes,
            written_at: Some(now()),
            failed_at: None,
            problem: None,
        })
    }
}
