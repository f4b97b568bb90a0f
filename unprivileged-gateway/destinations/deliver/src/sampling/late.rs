//! Copies the records that a stream has passed before their trace was kept.
//!
//! [`sampling::Passed`] names the periods that may have such records, and the search index narrows them to blocks. One
//! job runs at a time, for all traces that are due. A record that a release has sent is skipped.
//!
//! A *stream* walks over one WAL, and *passes* a frame by copying the records of the traces that are kept by then. A
//! *period* is a range of passed frames. A *release* sends records that were held back, also by copying them.
//!
//! A job first waits for the index, then copies from one batch of frames at a time, and ends when its copies are
//! synced. No call waits: one that cannot continue yet copies nothing, and the sampler calls again.

use super::kept::Kept;
use super::stream::{ALWAYS_KEPT, StreamError, outcome};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use sampling::{TraceId, key};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use store::reader::BATCH_BYTES;
use store::sampling::{Copier, FrameRole, Samplers};
use wal::{Frame, Outcome};

/// The number of periods that are looked up in the index for one job. Beyond it, reading them is cheaper.
const LOOKUPS_MAX: usize = 4_096;
/// The maximum number of traces that wait for a job, which take about 16 MiB.
const DUE_MAX: usize = 100_000;

/// The frames in which each trace may have records that were not chosen.
type Traces = BTreeMap<TraceId, Vec<Range<u64>>>;

/// The frames that a job has to read.
enum Frames {
    /// The search yields `None` if the index is not used or has no result.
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
        self.make_due(id, ranges);
        true
    }

    /// The trace may be due already, if its decision was forgotten and made again.
    fn make_due(&mut self, id: TraceId, mut ranges: Vec<Range<u64>>) {
        if let Some(earlier) = self.due.remove(&id) {
            ranges = joined([earlier, ranges].concat());
            ranges.reverse();
        }
        self.due.insert(id, ranges);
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
            _ => std::future::ready(None).boxed(),
        };
        self.job = Some(Job { traces, frames: Frames::Searching(frames), released: None, copies: Vec::new() });
    }

    /// Continues the job with one batch, and returns the number of copied records.
    pub(super) fn copy(&mut self, copier: &Copier, kept: &Kept) -> Result<u64, StreamError> {
        let Some(job) = &mut self.job else { return Ok(0) };
        job.poll_search();
        let records = job.copy_batch(copier, kept)?;
        if job.has_read_all() {
            self.end_job_unless_pending(copier);
        }
        Ok(records)
    }

    /// Ends the job once the WAL has synced its copies. If it has refused one, the job's traces become due again.
    fn end_job_unless_pending(&mut self, copier: &Copier) {
        let Some(job) = &mut self.job else { return };
        match outcome(&copier.shard().log, &job.copies) {
            Outcome::Pending => return,
            Outcome::Refused => {
                for (id, ranges) in std::mem::take(&mut job.traces) {
                    self.make_due(id, ranges);
                }
            }
            Outcome::Synced => {}
        }
        self.job = None;
        self.has_progressed = true;
    }
}

impl Job {
    /// Takes the result of the search, if it has just ended.
    fn poll_search(&mut self) {
        let Frames::Searching(search) = &mut self.frames else { return };
        let Some(found) = search.now_or_never() else { return };
        // Without a result from the index, all frames of the periods are read.
        let ranges = found.unwrap_or_else(|| self.traces.values().flatten().cloned().collect());
        self.frames = Frames::Found(joined(ranges));
    }

    fn has_read_all(&self) -> bool {
        matches!(&self.frames, Frames::Found(left) if left.is_empty())
    }

    /// Copies the traces' records from the next batch of frames, if one can be read now, and returns their number.
    fn copy_batch(&mut self, copier: &Copier, kept: &Kept) -> Result<u64, StreamError> {
        let Job { traces, frames: Frames::Found(left), released, copies } = self else { return Ok(0) };
        let Some(unread) = left.last_mut() else { return Ok(0) };
        if released.is_none() {
            *released = copier.released(unread.start, &|id| traces.contains_key(&id));
        }
        // The keys are unavailable while a release runs or the WAL cannot be read. The next call retries.
        let Some(released) = released else { return Ok(0) };

        let records = RecordCopier { copier, kept, traces, released, copies }.copy_from(unread)?;
        left.pop_if(|range| range.is_empty());

        if records > 0 {
            let shard = copier.shard();
            let is_urgent = true;
            shard.committer.wake(shard.log.pending().bytes, is_urgent);
        }
        Ok(records)
    }
}

/// Chooses and copies the records for a [`Job`], whose fields of the same names it borrows.
struct RecordCopier<'a> {
    copier: &'a Copier,
    kept: &'a Kept,
    traces: &'a Traces,
    released: &'a mut HashMap<u64, u32>,
    copies: &'a mut Vec<u64>,
}

impl RecordCopier<'_> {
    /// Copies from the first batch of `unread`, and removes that batch from the range. Returns the number of records.
    fn copy_from(&mut self, unread: &mut Range<u64>) -> Result<u64, StreamError> {
        let mut reader = self.copier.shard().log.search_reader(unread.start);
        let frames = reader.read(BATCH_BYTES)?.frames;
        // An empty batch finishes the range.
        let batch_end = if frames.is_empty() { unread.end } else { reader.position() };
        let frames: Vec<Frame> = frames.into_iter().take_while(|frame| frame.seq < unread.end).collect();

        let mut records = 0;
        for mut frame in frames {
            records += self.copy_frame(&mut frame)?;
            // If a later frame fails, the next call must not copy from this one again.
            unread.start = frame.seq + 1;
        }
        // The reader may have got further than the last of these frames.
        unread.start = unread.start.max(batch_end);
        Ok(records)
    }

    /// Copies the traces' records that have not been sent from a frame, and returns their number.
    fn copy_frame(&mut self, frame: &mut Frame) -> Result<u64, StreamError> {
        // Records were omitted only from frames that were sampled, either here or by a member that has left.
        let role = self.copier.role(frame);
        if !matches!(role, FrameRole::Undecided | FrameRole::Inherited) {
            return Ok(0);
        }

        let seq = frame.seq;
        let sent = self.copier.sent_from(frame).unwrap_or_default();
        // The closure returns `None` to skip a record, and otherwise the sampling threshold of its copy.
        let copied = self.copier.copy(frame, &mut |id, record| {
            if was_sent_before_hand_over(&sent, id) || !was_passed_in(self.traces, id, seq) {
                return None;
            }
            if take_released(self.released, record.key()) {
                return None;
            }
            Some(self.kept.traces.get(key(id)).unwrap_or(ALWAYS_KEPT))
        })?;

        let copied = copied.unwrap_or_default();
        self.copies.extend(copied.seqs);
        Ok(copied.records)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_that_is_due_twice_keeps_all_its_ranges() {
        let mut late = Late::default();
        assert!(late.add(7, vec![0..2, 8..9]));
        assert!(late.add(7, vec![0..3, 4..5]));
        assert_eq!(late.due[&7], [0..3, 4..5, 8..9]);
    }
}
