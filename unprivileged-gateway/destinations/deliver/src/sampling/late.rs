//! Copies the records that a stream has passed before their trace was kept.
//!
//! [`sampling::Passed`] names the periods that may have such records, and the search index narrows them to blocks. One
//! job runs at a time, for all traces that are due. A record that a release has sent is skipped.
//!
//! A *stream* walks over one WAL, and *passes* a frame by copying the records of the traces that are kept by then. A
//! *period* is a range of passed frames. A *release* sends records that were held back, also by copying them.

use super::kept::Kept;
use super::stream::{StreamError, outcome};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use sampling::{TraceId, key};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use store::reader::BATCH_BYTES;
use store::sampling::{Copier, FrameRole, Samplers};
use wal::Outcome;

/// The number of periods that are looked up in the index for one job. Beyond it, reading them is cheaper.
const LOOKUPS_MAX: usize = 4_096;
/// The maximum number of traces that wait for a job, which take about 16 MiB.
const DUE_MAX: usize = 100_000;

/// The frames in which each trace may have records that were not chosen.
type Traces = BTreeMap<TraceId, Vec<Range<u64>>>;

enum Frames {
    Searching(BoxFuture<'static, Option<Vec<Range<u64>>>>),
    /// The ranges that are left to read, with the first one last.
    Found(Vec<Range<u64>>),
}

struct Job {
    traces: Traces,
    frames: Frames,
    /// The keys of the records that releases have copied, once a frame has to be read.
    released: Option<HashMap<u64, u32>>,
    /// The sequence numbers of the appended copies. The job ends when they are synced, and is repeated if one is
    /// refused.
    copies: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Late {
    due: Traces,
    job: Option<Job>,
    /// Whether a job has ended since the journal has last noted the unfinished traces.
    pub(super) has_progressed: bool,
}

/// Sorts and joins ranges, and returns them with the first one last.
fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|range| range.start);
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match joined.last_mut().filter(|last| last.end >= range.start) {
            Some(last) => last.end = last.end.max(range.end),
            None => joined.push(range),
        }
    }
    joined.reverse();
    joined
}

impl Late {
    /// Notes a trace that has just been kept. Returns false if it has passed records, and there is no room for it.
    pub(super) fn add(&mut self, id: TraceId, ranges: Vec<Range<u64>>) -> bool {
        if ranges.is_empty() {
            return true;
        }
        if self.due.len() >= DUE_MAX {
            return false;
        }
        self.due.insert(id, ranges);
        true
    }

    pub(super) fn is_idle(&self) -> bool {
        self.due.is_empty() && self.job.is_none()
    }

    /// Yields the traces whose earlier records may not have been copied.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = TraceId> {
        self.due.keys().chain(self.job.iter().flat_map(|job| job.traces.keys())).copied()
    }

    /// Whether the next call of [`Late::copy`] has frames to read.
    pub(super) fn is_reading(&self) -> bool {
        let Some(Job { frames: Frames::Found(left), released: Some(_), .. }) = &self.job else { return false };
        !left.is_empty()
    }

    /// Begins a job if traces are due and none is running.
    pub(super) fn search(&mut self, copier: &Copier, samplers: &Samplers) {
        if self.job.is_some() || self.due.is_empty() {
            return;
        }
        let mut traces = std::mem::take(&mut self.due);
        let oldest_seq = copier.shard().log.stats().oldest_seq;
        traces.retain(|_, ranges| ranges.iter().any(|range| range.end > oldest_seq));
        if traces.is_empty() {
            return;
        }

        let wanted = traces.iter().flat_map(|(id, ranges)| ranges.iter().map(|range| (*id, range.clone())));
        let wanted: Vec<_> = wanted.collect();
        let shard = copier.shard();
        let frames = match samplers.index() {
            Some(index) if wanted.len() <= LOOKUPS_MAX => index(shard.signal, shard.log.clone(), wanted),
            // Without a result from the index, all frames of the periods are read.
            _ => std::future::ready(None).boxed(),
        };
        self.job = Some(Job { traces, frames: Frames::Searching(frames), released: None, copies: Vec::new() });
    }

    /// Continues the job with one batch, and returns the number of copied records.
    pub(super) fn copy(&mut self, copier: &Copier, kept: &Kept) -> Result<u64, StreamError> {
        let Some(job) = &mut self.job else { return Ok(0) };
        if let Frames::Searching(search) = &mut job.frames {
            let Some(found) = search.now_or_never() else { return Ok(0) };
            job.frames =
                Frames::Found(joined(found.unwrap_or_else(|| job.traces.values().flatten().cloned().collect())));
        }

        let records = job.copy_batch(copier, kept)?;
        if matches!(&job.frames, Frames::Found(left) if left.is_empty()) {
            match outcome(&copier.shard().log, &job.copies) {
                Outcome::Pending => return Ok(records),
                Outcome::Refused => self.due.append(&mut job.traces),
                Outcome::Synced => {}
            }
            self.job = None;
            self.has_progressed = true;
        }
        Ok(records)
    }
}

impl Job {
    /// Copies the traces' records from the next batch of frames, and returns their number.
    fn copy_batch(&mut self, copier: &Copier, kept: &Kept) -> Result<u64, StreamError> {
        let Job { traces, frames: Frames::Found(left), released, copies } = self else { return Ok(0) };
        let Some(range) = left.last_mut() else { return Ok(0) };
        if released.is_none() {
            *released = copier.released(range.start, &|id| traces.contains_key(&id));
        }
        // The keys are unavailable while a release runs or the WAL cannot be read. The next call retries.
        let Some(released) = released else { return Ok(0) };
        let shard = copier.shard();
        let mut reader = shard.log.search_reader(range.start);
        let frames = reader.read(BATCH_BYTES)?.frames;
        let end = if frames.is_empty() { range.end } else { reader.position() };

        let mut records = 0;
        for mut frame in frames.into_iter().take_while(|frame| frame.seq < range.end).collect::<Vec<_>>() {
            if matches!(copier.role(&mut frame), FrameRole::Undecided | FrameRole::Inherited) {
                let sent = copier.sent_from(&frame).unwrap_or_default();
                // The closure returns `None` to skip a record, and otherwise the sampling threshold of its copy.
                let copied = copier.copy(&frame, &mut |id, record| {
                    if was_sent_before_hand_over(&sent, id) || !was_passed_in(traces, id, frame.seq) {
                        return None;
                    }
                    if take_released(released, record.key()) {
                        return None;
                    }
                    Some(kept.traces.get(key(id)).unwrap_or(0))
                })?;
                let copied = copied.unwrap_or_default();
                records += copied.records;
                copies.extend(copied.seqs);
            }
            range.start = frame.seq + 1;
        }

        range.start = range.start.max(end);
        left.pop_if(|range| range.is_empty());
        if records > 0 {
            let is_urgent = true;
            shard.committer.wake(shard.log.pending().bytes, is_urgent);
        }
        Ok(records)
    }
}

/// `sent` has the sorted low halves of the keys of the traces that a leaving member has sent from a frame.
fn was_sent_before_hand_over(sent: &[u32], id: TraceId) -> bool {
    sent.binary_search(&(key(id) as u32)).is_ok()
}

/// Whether `id` is one of `traces`, and frame `seq` may have records of it that were not chosen.
fn was_passed_in(traces: &Traces, id: TraceId, seq: u64) -> bool {
    traces.get(&id).is_some_and(|ranges| ranges.iter().any(|seqs| seqs.contains(&seq)))
}

/// Counts off one released record with this key, and returns false if none is left. Equal records share a key, so only
/// as many are skipped as were released.
fn take_released(released: &mut HashMap<u64, u32>, record_key: u64) -> bool {
    let Some(times_released) = released.get_mut(&record_key) else { return false };
    if *times_released == 0 {
        return false;
    }
    *times_released -= 1;
    true
}
