//! Measures how much of a backlog its destination still has to get, and frees the space of the rest.
//!
//! A backlog is a range of a WAL, so it includes the records that a sampler or a condition keeps from its destination,
//! and those that were delivered ahead of the cursor. The range is read only when its whole size would be a problem,
//! and each frame only once.
//!
//! [`keep_newest`] uses the measurements to apply `at_most`, and [`free_space`] to move a few needed spans out of old
//! segments. Both act through a *floor*: the sequence number below which the delivery loop skips all frames.
//!
//! Frames are measured in *groups* of about 1 MiB. A *run* ([`Generation`]) is the saved progress of delivery under one
//! version of the rules. It counts frames and not bytes, so if a tenant needs 400 KiB of a group of 10 frames, and 3 of
//! those are unfinished for it, 120 KiB count as undelivered.
//!
//! Invariant: a frame that has not been measured counts as empty, so nothing is dropped because of it.
//!
//! Limitation: only spans are moved. Backends reject logs and samples that arrive long after newer ones.

use crate::backlog::exclusion;
use crate::reader::BATCH_BYTES;
use crate::reader::file_lines::{self, OTLP_LINE_BYTES};
use crate::reader::progress::{Generation, ProgressFiles};
use crate::reader::whole::WholeRecords;
use crate::recipient::{Recipient, is_copy};
use crate::release::sampling::Copier;
use crate::{Floor, Ledger, Releases, Role, SignalLog, Store};
use config::{Config, DestinationRef, Routing};
use model::signal::Signal;
use process::route::Route;
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::sync::Arc;
use telemetry::now_ns;
use wal::{DestinationId, Frame, Outcome, ReadError};

/// The maximum size of the frames that one check reads for a destination and a WAL.
const READ_BYTES_MAX: u64 = 256 << 20;
/// A group ends at this size.
const GROUP_BYTES: u64 = 1 << 20;
/// A group also ends when its needed part is `at_most` divided by this number.
const GROUPS_IN_LIMIT: u64 = 256;
/// A group knows the shares of this many tenants. The rest of it is needed as long as any tenant lacks it.
const TENANTS_MAX: usize = 32;
/// The fill level of a WAL from which needed spans are moved.
const MOVED_FROM: f64 = 0.6;
/// Spans are moved only out of a range of frames that is at least this many times their size.
const MOVED_DIVISOR: u64 = 4;
/// One move copies at most `storage.max` divided by this number.
const MOVED_STORAGE_DIVISOR: u64 = 32;

/// Consecutive frames that are measured together, and are dropped or moved together.
#[derive(Clone, Default)]
struct FrameGroup {
    start_seq: u64,
    end_seq: u64,
    appended_at: u64,
    bytes: u64,
    needed_bytes: u64,
    /// The parts of `needed_bytes` whose tenant is known.
    by_tenant: BTreeMap<String, u64>,
}

impl FrameGroup {
    fn starting_at(frame: &Frame) -> FrameGroup {
        FrameGroup { start_seq: frame.seq, appended_at: frame.appended_at, ..FrameGroup::default() }
    }

    fn has_room(&self, needed_max: u64) -> bool {
        self.bytes < GROUP_BYTES && self.needed_bytes < needed_max
    }

    /// Extends the group by a frame, and counts the part of it that the recipient needs.
    fn add_frame(&mut self, mut frame: Frame, recipient: &Recipient, route: Option<&Route>, whole: &WholeRecords) {
        let bytes = frame.payload.len() as u64;
        self.end_seq = frame.seq + 1;
        self.bytes += bytes;
        if !is_for(recipient, &mut frame) {
            return;
        }

        if let Some(route) = route
            && !is_copy(&frame)
            && let Some(by_tenant) = wanted_bytes(whole, route, &frame)
        {
            self.add_tenants(by_tenant);
        } else {
            self.needed_bytes += bytes;
        }
    }

    fn add_tenants(&mut self, by_tenant: BTreeMap<String, u64>) {
        for (tenant, bytes) in by_tenant {
            self.needed_bytes += bytes;
            if self.by_tenant.len() < TENANTS_MAX || self.by_tenant.contains_key(&tenant) {
                *self.by_tenant.entry(tenant).or_default() += bytes;
            }
        }
    }

    /// Returns the needed bytes that a run of the delivery loop has not delivered. `routing` has chosen the tenants.
    fn undelivered_bytes(&self, run: &Generation, routing: &Routing) -> u64 {
        let seqs = self.start_seq..self.end_seq;
        let share = |bytes: u64, frames: u64| bytes * frames / (seqs.end - seqs.start);

        let mut undelivered = 0;
        let mut unattributed = self.needed_bytes;
        // The progress of each tenant applies only if the run has chosen the tenants in the same way.
        if run.routing == *routing {
            for (tenant, bytes) in &self.by_tenant {
                undelivered += share(*bytes, run.unfinished_frames(tenant, &seqs));
                unattributed -= bytes;
            }
        }
        undelivered + share(unattributed, run.most_unfinished_frames(&seqs))
    }
}

/// The measured part of one backlog.
#[derive(Default)]
pub(crate) struct Measured {
    routing: Routing,
    groups: VecDeque<FrameGroup>,
}

/// The key is the name of the WAL and the destination.
pub(crate) type MeasuredBacklogs = BTreeMap<(String, DestinationId), Measured>;

/// The backlog of one destination in one WAL.
pub(crate) struct Backlog<'a> {
    pub(crate) shard: &'a SignalLog,
    pub(crate) ledger: Arc<Ledger>,
}

impl Backlog<'_> {
    /// Returns the first record that is neither finished nor due to be dropped, or `u64::MAX` without a cursor.
    pub(crate) fn start(&self) -> u64 {
        self.shard.log.cursor(&self.ledger.id).map_or(u64::MAX, |cursor| cursor.seq.max(self.ledger.floor()))
    }

    /// Returns how far delivery has got beyond the cursor. The saved state is used because it also applies at a start.
    pub(crate) fn progress(&self, store: &Store) -> Result<Vec<Generation>, ReadError> {
        let log = &self.shard.log;
        let failed = |source| ReadError { log: log.name().to_owned(), file: "progress".to_owned(), source };
        let mut runs = ProgressFiles::new(store, log, &self.ledger.id).read().map_err(failed)?.generations;
        runs.retain(|run| run.upto > self.start());
        Ok(runs)
    }

    /// Like [`Backlog::measure`], but what has been delivered does not count as needed.
    fn undelivered(
        &self,
        store: &Store,
        config: &Config,
        to: DestinationRef<'_>,
    ) -> Result<VecDeque<FrameGroup>, ReadError> {
        let mut groups = self.measure(store, config, to)?;
        let runs = self.progress(store)?;
        let routing = to.routing();
        for group in &mut groups {
            let undelivered = runs.iter().map(|run| group.undelivered_bytes(run, &routing));
            group.needed_bytes = undelivered.fold(group.needed_bytes, u64::min);
        }
        Ok(groups)
    }

    /// Measures the frames that are new, and returns the groups from the start of the backlog on.
    fn measure(
        &self,
        store: &Store,
        config: &Config,
        to: DestinationRef<'_>,
    ) -> Result<VecDeque<FrameGroup>, ReadError> {
        let Backlog { shard, ledger } = self;
        let mut all = store.0.measured_backlogs.lock();
        let Measured { routing, groups } = all.entry((shard.log.name().to_owned(), ledger.id.clone())).or_default();
        let current_routing = to.routing();
        if *routing != current_routing {
            groups.clear();
        }
        *routing = current_routing;
        let start = self.start();
        groups.retain(|group| group.end_seq > start);

        let recipient = Recipient::new(config, &ledger.id);
        let route = routing.route().and_then(|settings| Route::new(&settings, shard.signal).ok());
        let whole = WholeRecords::new(&ledger.id, &file_lines::labels(config), shard.signal);
        let needed_max = to.common().at_most.map_or(u64::MAX, |bytes| bytes / GROUPS_IN_LIMIT);

        let mut reader = shard.log.search_reader(groups.back().map_or(start, |last| last.end_seq));
        let mut read_bytes = 0;
        while read_bytes < READ_BYTES_MAX {
            let batch = reader.read(BATCH_BYTES)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                break;
            }
            for frame in batch.frames {
                read_bytes += frame.payload.len() as u64;
                let unfilled = groups.pop_back_if(|last| last.has_room(needed_max));
                let mut group = unfilled.unwrap_or_else(|| FrameGroup::starting_at(&frame));
                group.add_frame(frame, &recipient, route.as_ref(), &whole);
                groups.push_back(group);
            }
        }
        Ok(groups.clone())
    }
}

/// Whether a frame is for this destination at all, before its conditions apply. It is not if it is a copy for another
/// one, or is marked as done. A mark under the destination's previous name is added under the current one.
fn is_for(recipient: &Recipient, frame: &mut Frame) -> bool {
    exclusion(recipient, frame).is_none()
}

/// Returns the part of a frame's size that a route wants for each tenant, or `None` if no record can be read.
fn wanted_bytes(whole: &WholeRecords, route: &Route, frame: &Frame) -> Option<BTreeMap<String, u64>> {
    let mut all = 0;
    let mut wanted = BTreeMap::<String, u64>::new();
    let (parts, _) = whole.assemble(frame, &mut file_lines::assembler(0, OTLP_LINE_BYTES));
    for part in parts {
        let Some(part) = whole.open(&part) else { continue };
        part.stored().visit(&mut |record| {
            // The extra byte gives empty records a share too.
            all += record.bytes() as u64 + 1;
            if let Some(tenant) = route.wanted_by(record.record()) {
                *wanted.entry(tenant).or_default() += record.bytes() as u64 + 1;
            }
        });
    }
    if all == 0 {
        return None;
    }

    // Each tenant gets its share of the stored size, which may be compressed.
    for bytes in wanted.values_mut() {
        *bytes = *bytes * frame.payload.len() as u64 / all;
    }
    Some(wanted)
}

/// Whether the WALs may have much that a destination does not get.
pub(crate) fn is_selective(config: &Config, to: DestinationRef<'_>) -> bool {
    let derives = config.process.iter().any(|stage| stage.sum.is_some() || stage.metric.is_some());
    derives
        || to.routing().route().is_some()
        || config.send.all().any(|(_, other)| other.facts().tail_sampling.is_some())
}

/// Returns for each backlog the first frame that stays, if all together may need `at_most` bytes.
pub(crate) fn keep_newest(
    store: &Store,
    config: &Config,
    to: DestinationRef<'_>,
    backlogs: &[Backlog<'_>],
    at_most: u64,
) -> Result<Vec<u64>, ReadError> {
    let mut measured = backlogs.iter().map(|it| it.undelivered(store, config, to)).collect::<Result<Vec<_>, _>>()?;
    let mut floors: Vec<u64> = backlogs.iter().map(Backlog::start).collect();

    let mut needed: u64 = measured.iter().flatten().map(|group| group.needed_bytes).sum();
    while needed > at_most {
        let Some(at) = index_of_oldest(&measured) else { break };
        let Some(group) = measured[at].pop_front() else { break };
        needed -= group.needed_bytes;
        floors[at] = group.end_seq;
    }
    Ok(floors)
}

/// Returns the index of the backlog whose first group is the oldest, or `None` if all are empty.
fn index_of_oldest(backlogs: &[VecDeque<FrameGroup>]) -> Option<usize> {
    let starts = backlogs.iter().enumerate().filter_map(|(at, groups)| Some((groups.front()?.appended_at, at)));
    starts.min().map(|(_, at)| at)
}

fn can_move(to: DestinationRef<'_>) -> bool {
    let selects = to.facts().tail_sampling.is_some() || to.routing().route().is_some();
    // A copy counts as new for `max_age`, and as released at another gateway. An archive could get both it and its
    // original.
    selects && !to.is_gateway() && to.facts().archive.is_none() && to.common().max_age.is_none()
}

/// Whether a move frees nothing beyond this cursor, because the spans that it needs cannot be moved.
fn holds_space(config: &Config, cursor: &DestinationId) -> bool {
    match Role::of(cursor) {
        Role::Sampler => true,
        Role::View => false,
        Role::Destination => !config.send.find(cursor.as_str()).is_some_and(can_move),
    }
}

/// Copies the few spans that a destination needs from its oldest segments to the end of a WAL that is filling, so that
/// those segments can be deleted.
pub(crate) fn free_space(releases: &Arc<Releases>, config: &Config, to: DestinationRef<'_>, backlog: &Backlog<'_>) {
    let store = releases.store();
    let shard = backlog.shard;
    let is_due = shard.signal == Signal::Traces
        && can_move(to)
        && store.space().pressure(shard.log.name()).fraction >= MOVED_FROM;
    if !is_due {
        return;
    }
    if let Err(error) = move_needed(releases, config, to, backlog) {
        let destination = &backlog.ledger.id;
        tracing::debug!(%destination, %error, "cannot free the space of unneeded spans, will retry");
    }
}

/// Returns the end of the frames whose needed spans are worth moving, if there are any.
fn end_of_move(
    store: &Store,
    config: &Config,
    to: DestinationRef<'_>,
    backlog: &Backlog<'_>,
) -> Result<Option<u64>, ReadError> {
    let Backlog { shard, ledger } = backlog;
    let log = &shard.log;
    // This must not wait until the cursor has reached the previous floor. A cursor passes only whole batches, so it
    // stays below a floor within a batch for as long as the backend is down.
    if log.cursor(&ledger.id).is_none() {
        return Ok(None);
    }

    let others = log.stats().destinations.into_iter().filter(|other| holds_space(config, &other.id));
    let useful_until = others.map(|other| other.cursor.seq).min().unwrap_or(u64::MAX);

    // Find the longest start of the backlog that frees whole segments, and of which little is needed.
    let segment_bytes = store.space().segment_bytes(log.name());
    let mut range = FrameGroup::default();
    let mut end_seq = None;
    for group in backlog.measure(store, config, to)?.into_iter().take_while(|it| it.end_seq <= useful_until) {
        range.bytes += group.bytes;
        range.needed_bytes += group.needed_bytes;
        if range.bytes > READ_BYTES_MAX || range.needed_bytes > store.space().max() / MOVED_STORAGE_DIVISOR {
            break;
        }
        if range.bytes >= 2 * segment_bytes && range.needed_bytes <= range.bytes / MOVED_DIVISOR {
            end_seq = Some(group.end_seq);
        }
    }
    Ok(end_seq)
}

/// Copies the needed spans at the start of a backlog, and raises the floor whenever a batch of copies is synced.
fn move_needed(
    releases: &Arc<Releases>,
    config: &Config,
    to: DestinationRef<'_>,
    backlog: &Backlog<'_>,
) -> Result<(), Box<dyn Error>> {
    let Some(end_seq) = end_of_move(releases.store(), config, to, backlog)? else { return Ok(()) };

    let Backlog { shard, ledger } = backlog;
    let log = &shard.log;
    let recipient = Recipient::new(config, &ledger.id);
    let copier = Copier::new(releases, shard, recipient.clone(), &to.routing(), &file_lines::labels(config));
    let mut reader = log.search_reader(backlog.start());
    while reader.position() < end_seq {
        let batch = reader.read(BATCH_BYTES)?;
        let mut copy_seqs = Vec::new();
        let mut new_floor = None;
        for mut frame in batch.frames.into_iter().take_while(|frame| frame.seq < end_seq) {
            if is_for(&recipient, &mut frame) {
                copy_seqs.extend(copy_needed_spans(&copier, &frame)?);
            }
            new_floor = Some(frame.seq + 1);
        }

        let is_synced = sync_copies(shard, &copy_seqs)?;
        match new_floor {
            Some(seq) if is_synced => ledger.drop_below(seq, Floor::Moved),
            _ => return Err("the copies are not synced".into()),
        }
    }
    Ok(())
}

/// Appends the spans of a frame that the destination needs, and returns the sequence numbers of the copies.
fn copy_needed_spans(copier: &Copier, frame: &Frame) -> Result<Vec<u64>, Box<dyn Error>> {
    // Every span is chosen, and the copier then applies the destination's conditions.
    let copied = copier.copy(frame, &mut |_, _| Some(0)).map_err(|refusal| refusal.message)?;
    let Some(copied) = copied else { return Err("a frame is unreadable".into()) };
    Ok(copied.seqs)
}

/// Commits the copies on this thread, and returns whether all of them are synced.
pub(crate) fn sync_copies(shard: &SignalLog, seqs: &[u64]) -> Result<bool, Box<dyn Error>> {
    if seqs.is_empty() {
        return Ok(true);
    }
    let _synced = shard.log.commit(now_ns())?;
    // This commit may have included frames of senders, whom only the commit thread notifies.
    shard.committer.wake(0, true);
    Ok(seqs.iter().all(|seq| shard.log.outcome(*seq) == Outcome::Synced))
}
