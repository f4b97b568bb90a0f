//! Finds the held-back records of one release in the WALs of logs and traces, and appends their copies.
//!
//! A record is copied if the destination's rules of that time rejected it, if it meets today's conditions that
//! `release_ignores` does not name, and if no earlier copy has it. A release keeps one batch of frames and the keys of
//! the earlier copies in memory.
//!
//! [`run`] starts a [`ShardSearch`] for each WAL. Its [`RecordFinder`] finds the records that the request selects, each
//! [`Target`] says whether its destination still lacks them, and the [`CopyWriter`] appends the copies.
//!
//! A *chunk* holds raw bytes of a log file, so its last line may end in a later frame. A record's *key* is a hash by
//! which its copy is recognised.

use super::target::Target;
use super::{FrameRange, FrameSearch, ReleaseRequest};
use crate::append::PUSH_REFUSED_FROM;
use crate::frame_codec::{self, DecodedFrame};
use crate::reader::BATCH_BYTES;
use crate::reader::file_lines::{self, Chunk, OTLP_LINE_BYTES};
use crate::reader::router::{labels_of, metadata_of_lines};
use crate::recipient::{addressee, is_released};
use crate::{Receipt, Releases, SignalLog};
use api::{DestinationRelease, ReleaseResponse};
use config::{Config, DestinationRef};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::file::{LogFileInfo, Pairs};
use logs::record::{Line, stored};
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::release::{Candidate, Matcher};
use process::{FrameFields, StageSignal};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use telemetry::now_ns;
use tokio::runtime::Handle;
use tokio::sync::watch;
use wal::{Appended, DestinationId, Frame, Log, NewFrame, Refused, SkipReason};

/// The maximum number of log lines, and of spans, that one release copies on one node.
const RECORDS_MAX: u64 = 100_000;
/// The maximum number of keys of earlier copies in one WAL, which take about 36 MiB.
const KEYS_MAX: usize = 1_000_000;
/// A release that is still reading after this time fails, so that it does not block the following ones.
const TIME_MAX: Duration = Duration::from_secs(600);
/// A release waits for the sync of its copies whenever they have this size.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// What [`read_frames`] finds in a WAL.
#[derive(Clone, Copy)]
pub(crate) enum Found<'a> {
    Frame(&'a Frame),
    Damage { lost_records: u64 },
}

type FrameVisitor<'a> = &'a mut dyn FnMut(Found<'_>) -> Result<ControlFlow<()>, String>;

pub(crate) fn read_frames(log: &Log, seqs: Range<u64>, visit: FrameVisitor<'_>) -> Result<(), String> {
    let mut reader = log.reader(seqs.start);
    while reader.position() < seqs.end {
        let batch = reader.read(BATCH_BYTES).map_err(unreadable)?;
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            break;
        }
        let damaged = batch.skipped.iter().filter(|gap| gap.why == SkipReason::Damaged);
        let damaged = damaged.map(|gap| Found::Damage { lost_records: gap.items });
        let frames = batch.frames.iter().filter(|frame| frame.seq < seqs.end).map(Found::Frame);
        for found in damaged.chain(frames) {
            if visit(found)?.is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("cannot read the WAL: {error}; run `gateway wal verify`")
}

/// Runs one release, and keeps `progress` current. The error is phrased for the operator.
pub(super) fn run(
    releases: &Releases,
    runtime: &Handle,
    config: &Config,
    request: &ReleaseRequest,
    find_ranges: &FrameSearch,
    progress: &watch::Sender<ReleaseResponse>,
) -> Result<(), String> {
    let destinations = requested_destinations(config, request);
    if request.rule.is_empty() {
        list_destinations(progress, &destinations);
    }

    let matcher = Matcher::new(&request.selection);
    let files = file_lines::labels(config).for_conditions();
    let finder = RecordFinder { matcher: &matcher, files: &files };
    let deadline = Instant::now() + TIME_MAX;
    for signal in [Signal::Traces, Signal::Logs] {
        // The WALs of a signal share one limit, so each search gets what the previous one has left.
        let mut allowance = RECORDS_MAX;
        for shard in releases.store.shards(signal) {
            let targets = destinations
                .iter()
                .filter_map(|(id, to)| Target::new(releases, shard, id, *to, &request.rule, config.cluster.is_some()));
            let targets: Vec<Target> = targets.collect();
            if targets.is_empty() {
                continue;
            }

            report_oldest_frame(progress, &shard.log)?;
            let is_dry_run = request.is_dry_run;
            let writer =
                CopyWriter { releases, runtime, shard, progress, is_dry_run, unsynced: Vec::new(), unsynced_bytes: 0 };
            let mut search = ShardSearch { finder, targets, writer, allowance, deadline };
            let assembler = file_lines::assembler(file_lines::open_line_bytes(config), OTLP_LINE_BYTES);
            let ranges = find_ranges(signal, &shard.log)?;
            search.run(&ranges, &assembler)?;
            for target in search.targets.iter().filter(|target| target.has_rules()) {
                ensure_row(progress, &target.id);
            }
            allowance = search.allowance;
        }
    }
    Ok(())
}

/// Returns the destination that the request names, or all of them if it names none.
fn requested_destinations<'a>(
    config: &'a Config,
    request: &ReleaseRequest,
) -> Vec<(DestinationId, DestinationRef<'a>)> {
    let all = config.send.all().map(|(name, to)| (DestinationId::new(to.kind().name(), name), to));
    all.filter(|(id, _)| request.destination.is_empty() || request.destination == id.as_str()).collect()
}

/// Lists each destination that allows releases in the result, even if it will get nothing.
fn list_destinations(progress: &watch::Sender<ReleaseResponse>, destinations: &[(DestinationId, DestinationRef<'_>)]) {
    for (id, to) in destinations {
        if to.routing().release_route().is_some() || to.facts().tail_sampling.is_some() {
            ensure_row(progress, id);
        }
    }
}

/// Notes in the result how far back the WALs reach. So far its only node is this one.
fn report_oldest_frame(progress: &watch::Sender<ReleaseResponse>, log: &Log) -> Result<(), String> {
    let oldest = log.reader(0).read(1).map_err(unreadable)?;
    let held_since_ms = oldest.frames.first().map(|frame| frame.appended_at / 1_000_000);
    progress.send_modify(|response| {
        let node = &mut response.nodes[0];
        node.held_since_ms = node.held_since_ms.into_iter().chain(held_since_ms).min();
    });
    Ok(())
}

/// Changes the result without waking the clients that watch it.
fn update_quietly(progress: &watch::Sender<ReleaseResponse>, update: impl FnOnce(&mut ReleaseResponse)) {
    progress.send_if_modified(|response| {
        update(response);
        false
    });
}

/// Adds a destination to the result unless it is there, and returns its row.
fn ensure_row(progress: &watch::Sender<ReleaseResponse>, id: &DestinationId) -> usize {
    let mut row = 0;
    update_quietly(progress, |ReleaseResponse { destinations, .. }| {
        row = destinations.iter().position(|known| known.destination == id.as_str()).unwrap_or(destinations.len());
        if row == destinations.len() {
            destinations.push(DestinationRelease { destination: id.to_string(), ..DestinationRelease::default() });
        }
    });
    row
}

/// Records of one frame that go to one target.
pub(crate) struct Extract {
    pub(crate) target: usize,
    pub(crate) kind: FrameKind,
    pub(crate) intake_meta: IntakeMetadata,
    pub(crate) body: Vec<u8>,
    pub(crate) items: u32,
}

pub(crate) fn append_copy(
    to: &DestinationId,
    original: &Frame,
    extract: Extract,
    append: impl FnOnce(NewFrame<'_>) -> Result<Appended, Refused>,
) -> Result<Appended, Refused> {
    let Extract { kind, intake_meta, body, items, .. } = extract;
    let header =
        envelope::header(kind, &IntakeMetadata { released: Some(to.to_string()), sent: Vec::new(), ..intake_meta });
    let raw_len = (header.len() + body.len()) as u32;
    let parts = &[&header[..], &body];
    append(NewFrame { parts, items, raw_len, hops: original.hops, appended_at: now_ns(), ..NewFrame::default() })
}

/// Decides whether the target with an index gets a record. The flag says whether it is a line of a chunk.
type Keep<'a> = &'a mut dyn FnMut(usize, &Candidate<'_>, bool) -> bool;

/// Finds the selected records in frames.
#[derive(Clone, Copy)]
pub(crate) struct RecordFinder<'a> {
    pub(crate) matcher: &'a Matcher,
    pub(crate) files: &'a FileLabels,
}

impl RecordFinder<'_> {
    /// Returns the selected records that `keep` accepts for each of `targets`, or `None` if the frame is malformed.
    pub(crate) fn extract(
        self,
        frame: &Frame,
        assembler: &mut LineAssembler,
        targets: Range<usize>,
        keep: Keep<'_>,
    ) -> Option<Vec<Extract>> {
        let payload = frame_codec::payload(frame.codec, frame.raw_len, &frame.payload).ok()?;
        let chunk = Chunk::read_payload(frame, &payload).ok()?.before_lines_of(assembler);
        let kind = chunk.decoded.kind;
        let intake_meta = &chunk.decoded.intake_meta;
        let may_match = self.may_match(&payload, &chunk.decoded);

        let mut collector =
            RecordCollector { finder: self, frame_meta: intake_meta, targets, keep, file: None, extracts: Vec::new() };
        // Even a frame that cannot match ends the unfinished lines of earlier chunks that have waited too long.
        chunk.close_overdue(assembler, &mut |line| collector.add_line(&line, true));
        if !may_match {
            return Some(collector.extracts);
        }

        match kind {
            FrameKind::OtlpLogs => collector.add_otlp(StageSignal::Logs, &chunk.decoded)?,
            FrameKind::OtlpTraces => collector.add_otlp(StageSignal::Traces, &chunk.decoded)?,
            _ => {
                chunk.walk(assembler, &mut None, &mut |line| collector.add_line(&line, kind == FrameKind::LogChunk));
            }
        }
        Some(collector.extracts)
    }

    /// Rules out most frames by a search of their raw bytes. There are two exceptions: the configuration may give a
    /// plain file any label, and a trace ID may be split between two chunks.
    fn may_match(self, payload: &[u8], DecodedFrame { kind, intake_meta, raw }: &DecodedFrame) -> bool {
        let has_pod = self.matcher.has_pod(payload)
            || intake_meta.file.as_ref().is_some_and(|file| self.files.files.contains_key(&file.root));
        has_pod && (*kind == FrameKind::LogChunk || self.matcher.has_trace(raw))
    }
}

/// Collects the selected records of one frame, and the unfinished lines of earlier frames that it ends.
struct RecordCollector<'a, 'k> {
    finder: RecordFinder<'a>,
    /// The metadata of the frame that is being read.
    frame_meta: &'a IntakeMetadata,
    targets: Range<usize>,
    keep: Keep<'k>,
    file: Option<CurrentFile>,
    extracts: Vec<Extract>,
}

/// The file of the most recent line, and what all of its lines share.
struct CurrentFile {
    source: Arc<LogFileInfo>,
    labels: Pairs,
    intake_meta: IntakeMetadata,
    /// The extracts from this index on hold lines of this file.
    first_extract: usize,
}

impl CurrentFile {
    /// Returns the extract with this file's lines for a target, and adds an empty one if there is none.
    fn ensure_extract<'e>(&self, extracts: &'e mut Vec<Extract>, target: usize) -> &'e mut Extract {
        let end = extracts.len();
        if let Some(index) = (self.first_extract..end).find(|index| extracts[*index].target == target) {
            return &mut extracts[index];
        }
        let intake_meta = self.intake_meta.clone();
        extracts.push(Extract { target, kind: FrameKind::LogRecords, intake_meta, body: Vec::new(), items: 0 });
        &mut extracts[end]
    }
}

impl RecordCollector<'_, '_> {
    /// Adds the selected records of an OTLP request. Returns `None` if it is malformed.
    fn add_otlp(&mut self, signal: StageSignal, DecodedFrame { kind, intake_meta, raw }: &DecodedFrame) -> Option<()> {
        let matcher = self.finder.matcher;
        let source = intake_meta.source_name(*kind);
        let fields = FrameFields::of(&source, intake_meta);
        let is_of_chunk = false;
        for target in self.targets.clone() {
            let part =
                matcher.otlp(signal, fields, raw, intake_meta, &mut |record| (self.keep)(target, record, is_of_chunk));
            let part = part.ok()?;
            if part.items > 0 {
                let intake_meta = IntakeMetadata { resources: part.resources, ..intake_meta.clone() };
                self.extracts.push(Extract { target, kind: *kind, intake_meta, body: part.body, items: part.items });
            }
        }
        Some(())
    }

    /// Always returns `true`, so that a walk continues.
    fn add_line(&mut self, line: &Line<'_>, is_of_chunk: bool) -> bool {
        if self.file.as_ref().is_some_and(|file| !Arc::ptr_eq(&file.source, &line.source)) {
            self.file = None;
        }
        let file = self.file.get_or_insert_with(|| CurrentFile {
            source: line.source.clone(),
            labels: labels_of(self.finder.files, &line.source),
            intake_meta: metadata_of_lines(self.frame_meta, &line.source),
            first_extract: self.extracts.len(),
        });

        let CurrentFile { intake_meta, labels, .. } = &*file;
        let fields = FrameFields::of(&intake_meta.source, intake_meta);
        if !self.finder.matcher.matches_line(fields, line, labels) {
            return true;
        }
        let record = Candidate::line(fields, intake_meta.received_at, line, labels);
        for target in self.targets.clone() {
            if !(self.keep)(target, &record, is_of_chunk) {
                continue;
            }
            let extract = file.ensure_extract(&mut self.extracts, target);
            stored::write(&mut extract.body, line);
            extract.items += 1;
        }
        true
    }
}

/// The part of a release in one WAL.
struct ShardSearch<'a> {
    finder: RecordFinder<'a>,
    targets: Vec<Target>,
    writer: CopyWriter<'a>,
    /// The number of records that may still be copied.
    allowance: u64,
    deadline: Instant,
}

/// The outcome of searching one frame.
struct SelectedRecords {
    /// The records to copy, or `None` if the frame is malformed.
    extracts: Option<Vec<Extract>>,
    /// The number of records that an earlier copy already has.
    released_earlier: u64,
    /// Whether a record was omitted because the allowance is used up.
    is_cut: bool,
}

impl ShardSearch<'_> {
    fn run(&mut self, ranges: &[FrameRange], assembler: &LineAssembler) -> Result<(), String> {
        let log = &self.writer.shard.log;
        let notes = &self.writer.releases.notes;
        self.note_earlier_copies(ranges, assembler)?;

        // The copies made so far are synced and listed even if the search fails.
        let searched = ranges.iter().try_for_each(|range| self.copy_range(range, assembler.new_empty()));
        let synced = self.writer.sync();
        // Listing the new copies now saves the next release from reading everything that arrives until then.
        let listed = notes.copies(log).map(drop).map_err(unreadable);
        searched.and(synced).and(listed)
    }

    /// Tells each target which of the selected records it has already got as copies.
    fn note_earlier_copies(&mut self, ranges: &[FrameRange], assembler: &LineAssembler) -> Result<(), String> {
        let log = &self.writer.shard.log;
        let mut copies = self.writer.releases.notes.copies(log).map_err(unreadable)?;
        // The copies of a sampler are not listed. Like all others, they lie after their originals.
        if let Some(first) = ranges.first()
            && self.targets.iter().any(Target::is_sampled)
        {
            copies = std::iter::once(first.seqs.start..log.stats().synced_seq).collect();
        }
        for range in copies {
            read_frames(log, range, &mut |found| self.note_copy(found, assembler))?;
        }
        Ok(())
    }

    fn copy_range(&mut self, range: &FrameRange, mut assembler: LineAssembler) -> Result<(), String> {
        if self.allowance == 0 && self.writer.progress.borrow().is_cut {
            return Ok(());
        }
        let first_seq = range.read_from.unwrap_or(range.seqs.start);
        read_frames(&self.writer.shard.log, first_seq..range.seqs.end, &mut |found| {
            match found {
                Found::Damage { lost_records } => {
                    update_quietly(self.writer.progress, |response| response.unreadable += lost_records);
                }
                // This is a copy, or an edge has released its records, which are then routed as released ones already.
                Found::Frame(frame) if is_released(frame) => {}
                // A frame before the range is read only for the beginnings of lines that end within it.
                Found::Frame(frame) if frame.seq < range.seqs.start => {
                    if let Some(chunk) = Chunk::open(frame) {
                        chunk.read_open_lines(&mut assembler);
                    }
                }
                Found::Frame(frame) => return self.copy_from(frame, &mut assembler),
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    fn check_limits(&self) -> Result<(), String> {
        if self.writer.releases.is_closed.load(Ordering::Relaxed) {
            return Err("the gateway is stopping; repeat the release when it runs again".into());
        }
        if Instant::now() >= self.deadline {
            return Err(format!("the search took more than {} s; select a shorter time range", TIME_MAX.as_secs()));
        }
        Ok(())
    }

    /// Counts the selected records of an earlier copy.
    fn note_copy(&mut self, found: Found<'_>, assembler: &LineAssembler) -> Result<ControlFlow<()>, String> {
        self.check_limits()?;
        if let Found::Frame(frame) = found
            && let Some(name) = addressee(frame.codec, &frame.payload)
            && let Some(at) = self.targets.iter().position(|to| to.is_named(name))
        {
            // The records are only noted, so none is kept for an extract.
            self.finder.extract(frame, &mut assembler.new_empty(), at..at + 1, &mut |at, record, _| {
                self.targets[at].note_released(record);
                false
            });
        }
        if self.targets.iter().map(Target::released_keys).sum::<usize>() > KEYS_MAX {
            return Err(format!(
                "more than {KEYS_MAX} of the records are released already; select a shorter time range"
            ));
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Finds the records of a frame that the targets still lack, and subtracts them from the allowance.
    fn select_records(&mut self, frame: &Frame, assembler: &mut LineAssembler) -> SelectedRecords {
        let mut released_earlier = 0;
        let mut is_cut = false;
        for target in &mut self.targets {
            target.begin(&self.writer.shard.log, frame);
        }
        let extracts = self.finder.extract(frame, assembler, 0..self.targets.len(), &mut |at, record, is_of_chunk| {
            let target = &mut self.targets[at];
            if !target.has_held_back(record, is_of_chunk) {
                return false;
            }
            if target.take_released(record) {
                released_earlier += 1;
                return false;
            }
            if self.allowance == 0 {
                is_cut = true;
                return false;
            }
            self.allowance -= 1;
            true
        });
        SelectedRecords { extracts, released_earlier, is_cut }
    }

    /// Appends the copies of one frame's records. Breaks at the first record beyond the allowance.
    fn copy_from(&mut self, frame: &Frame, assembler: &mut LineAssembler) -> Result<ControlFlow<()>, String> {
        self.check_limits()?;
        let SelectedRecords { extracts, released_earlier, is_cut } = self.select_records(frame, assembler);

        update_quietly(self.writer.progress, |response| {
            response.released_earlier += released_earlier;
            response.unreadable += if extracts.is_none() { frame.items.into() } else { 0 };
            response.is_cut |= is_cut;
        });
        for extract in extracts.into_iter().flatten() {
            self.writer.append(&self.targets[extract.target], frame, extract)?;
        }
        Ok(if is_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }
}

/// Appends copies, and counts them once they are synced.
struct CopyWriter<'a> {
    releases: &'a Releases,
    runtime: &'a Handle,
    shard: &'a SignalLog,
    progress: &'a watch::Sender<ReleaseResponse>,
    /// A dry run counts the records at once, and appends nothing.
    is_dry_run: bool,
    /// The copies that are not counted yet.
    unsynced: Vec<UnsyncedCopy>,
    unsynced_bytes: usize,
}

struct UnsyncedCopy {
    receipt: Receipt,
    /// The index of its destination in the response.
    row: usize,
    records: u64,
}

impl CopyWriter<'_> {
    fn append(&mut self, target: &Target, original: &Frame, extract: Extract) -> Result<(), String> {
        let items = extract.items;
        let bytes = extract.body.len();
        let row = ensure_row(self.progress, &target.id);
        if self.is_dry_run {
            self.count(row, items.into());
            return Ok(());
        }

        let releases = self.releases;
        let SignalLog { log, committer, .. } = self.shard;
        releases.store.check_capacity_below(self.shard, PUSH_REFUSED_FROM).map_err(|refusal| refusal.message)?;
        // The original may be within the limit for one frame only because it is compressed.
        let append = || append_copy(&target.id, original, extract, |copy| log.append_beyond_cap(copy));
        let appended = releases.notes.note_before_append(log, append).map_err(|error| error.to_string())?;
        let Appended::New { seq } = appended.map_err(|refused| refused.to_string())? else {
            unreachable!("a frame without an origin is always new")
        };

        self.unsynced.push(UnsyncedCopy { receipt: Receipt::new(self.shard, seq), row, records: items.into() });
        committer.wake(log.pending().bytes, true);
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), String> {
        self.unsynced_bytes = 0;
        for UnsyncedCopy { receipt, row, records } in std::mem::take(&mut self.unsynced) {
            self.runtime.block_on(self.releases.store.wait_synced(receipt)).map_err(|refusal| refusal.message)?;
            self.count(row, records);
        }
        Ok(())
    }

    fn count(&self, row: usize, records: u64) {
        let (logs, spans) = if self.shard.signal == Signal::Logs { (records, 0) } else { (0, records) };
        self.progress.send_modify(|response| {
            let own = &mut response.destinations[row];
            own.logs += logs;
            own.spans += spans;
            response.logs += logs;
            response.spans += spans;
            let ledger = self.shard.ledgers().values().find(|ledger| ledger.id.as_str() == own.destination).cloned();
            if !self.is_dry_run
                && let Some(ledger) = ledger
            {
                ledger.account().released(self.shard.signal, records);
            }
        });
    }
}
