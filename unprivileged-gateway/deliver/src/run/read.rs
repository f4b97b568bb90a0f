//! Reads batches from the WAL, gives each tenant its frames, and encodes them as pushes.
//!
//! A destination without a route has one tenant with an empty name, which gets the frames as they are stored.

use super::batch_size::FEW_TENANTS;
use super::{DestinationLoop, OpenBatch, READ_RETRY_DELAY, TRACKER_MAX, TenantState};
use crate::push::{Form, Push, source_of};
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter, SpecialStreams};
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use process::route::Target;
use retry::{CatchUp, TENANTS_MAX, TenantName};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::{BATCH_BYTES, Counts};
use store::{INTAKE_OFF, QuarantineItem, frame_codec};
use wal::{Frame, Reader, Skipped};

/// How long new records wait for a fuller batch. A destination that is kept busy gets fewer and fuller pushes.
const LINGER: Duration = Duration::from_millis(200);
const LINGER_MAX: Duration = Duration::from_secs(1);
/// The wait grows by one [`LINGER`] per this many bytes of the last batch.
const LINGER_BYTES: u64 = 64 << 10;
/// The maximum number of reads before responses are handled again. It matters if most records are not sent.
const READS_MAX: usize = 8;
/// The reasons of records that are quarantined without being sent.
const INVALID_TENANT: &str = "invalid_tenant";
const TOO_MANY_TENANTS: &str = "too_many_tenants";

/// The reader for tenants that are behind.
pub(super) struct Rereader {
    /// The position of the next portion.
    at: u64,
    reader: Reader,
    frames: VecDeque<Frame>,
}

pub(super) fn items(frames: &[Frame]) -> u64 {
    frames.iter().map(|frame| u64::from(frame.items)).sum()
}

/// Returns the first frame that is needed for the lines which end in `frames`, given the lines that are open before.
fn first_needed(frames: &[Frame], open: &LineAssembler) -> u64 {
    frames.first().map(|first| first.seq).into_iter().chain(open.first_needed_frame()).min().unwrap_or_default()
}

impl DestinationLoop {
    /// Restores the state of the encodings as it was at `cursor`.
    pub(super) fn resume(&mut self, cursor: u64) {
        let Some(checkpoints) = self.setup.encoding.checkpoints() else { return };
        let mut from = checkpoints.resumes_at();
        for (_, tenant) in self.tenants.iter_mut() {
            let checkpoints = tenant.state.encoding.as_mut().and_then(|encoding| encoding.checkpoints());
            from = checkpoints.map_or(from, |checkpoints| from.min(checkpoints.resumes_at()));
        }
        let mut reader = self.setup.log.reader(from);
        while reader.position() < cursor && !self.setup.stop.is_cancelled() {
            let Ok(mut batch) = reader.read(BATCH_BYTES) else { return };
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return;
            }
            batch.frames.retain(|frame| frame.seq < cursor);
            let split = match &self.setup.router {
                Some(router) => router.split(&batch.frames, &mut self.setup.assembler),
                None => [(Target::Tenant(String::new()), batch.frames)].into(),
            };
            for (target, frames) in split {
                let Target::Tenant(name) = target else { continue };
                self.add_tenant(&name);
                let Some(tenant) = self.tenants.get_mut(&name) else { continue };
                let encoding = tenant.state.encoding(&mut self.setup);
                let from = encoding.checkpoints().map_or(0, |checkpoints| checkpoints.resumes_at());
                encoding.skip(&frames[frames.partition_point(|frame| frame.seq < from)..]);
            }
        }
    }

    /// Returns `None` if there are too many tenants.
    pub(super) fn add_tenant(&mut self, name: &str) -> Option<TenantName> {
        let setup = &self.setup;
        let mut is_new = false;
        let state = || {
            is_new = true;
            let own = setup.tenants.as_ref().filter(|_| name != setup.default_tenant());
            let encoding = own.and_then(|tenants| (tenants.encoding_of)(name));
            TenantState { encoding, concurrency: setup.concurrency.clone(), ..TenantState::default() }
        };
        let name = self.tenants.add(name, state, Instant::now())?;
        if let Some(tenant) = self.tenants.get_mut(&name).filter(|_| is_new)
            && let Some(limit) = &tenant.state.concurrency
        {
            tenant.engine.set_concurrency(limit.limit());
        }
        Some(name)
    }

    /// Whether [`DestinationLoop::fill`] has work that does not depend on new frames.
    pub(super) fn has_work(&self, now: Instant) -> bool {
        let can_catch_up = || self.reread_at.is_none_or(|at| at <= now) && self.tenants.catch_up(now).is_some();
        self.rejected.is_empty() && (self.encodable().next().is_some() || can_catch_up())
    }

    pub(super) fn can_read(&self, now: Instant) -> bool {
        self.rejected.is_empty() && self.tracker.len() < TRACKER_MAX && self.tenants.can_read(now)
    }

    fn encodable(&self) -> impl Iterator<Item = &TenantName> {
        let open =
            self.tenants.iter().filter(|(_, tenant)| tenant.state.open.is_some() && tenant.engine.has_capacity());
        open.map(|(name, _)| name)
    }

    /// Encodes the open batches as far as their tenants have capacity.
    pub(super) fn encode(&mut self) {
        for name in self.encodable().cloned().collect::<Vec<_>>() {
            while self.rejected.is_empty() && self.encode_next(&name) {}
        }
    }

    /// Reads and encodes as far as there is capacity. After an error the position in the WAL is unchanged.
    pub(super) fn fill(&mut self, reader: &mut Reader) {
        self.encode();
        for _ in 0..READS_MAX {
            // Two portions for each new batch let a tenant catch up although records keep coming.
            let progress = [self.read_new(reader), self.catch_up(), self.catch_up()];
            if !progress.contains(&true) {
                return;
            }
        }
    }

    fn read_failed(&self, error: &wal::ReadError) -> Option<Instant> {
        let destination = &self.setup.id;
        let signal = self.setup.signal;
        tracing::error!(%destination, %signal, %error, "failed to read the WAL, will retry");
        self.setup.ledger.failed(format!("cannot read the WAL: {error}"), READ_RETRY_DELAY);
        Some(Instant::now() + READ_RETRY_DELAY)
    }

    fn damaged(&self, gap: &Skipped) -> Counts {
        let destination = &self.setup.id;
        let signal = self.setup.signal;
        tracing::error!(%destination, %signal, from = gap.from, to = gap.to, "skipped unreadable records in the WAL");
        Counts::damaged(gap.items)
    }

    /// Reads the next batch. Returns whether there was one.
    fn read_new(&mut self, reader: &mut Reader) -> bool {
        let now = Instant::now();
        if !self.can_read(now) {
            return false;
        }
        self.end_deferrals();
        if self.read_at.is_some_and(|at| at > now) {
            return false;
        }
        let batch = match reader.read(self.batch_size.to_read(reader.unread_bytes())) {
            Ok(batch) => batch,
            Err(error) => {
                self.read_at = self.read_failed(&error);
                self.is_caught_up = false;
                return false;
            }
        };
        self.read_at = None;
        self.is_caught_up = batch.frames.is_empty() && batch.skipped.is_empty();
        for gap in &batch.skipped {
            let id = self.tracker.add_batch(gap.to, gap.items);
            self.tracker.finish(id, self.damaged(gap));
            self.tenants.advance(gap.to);
        }
        if let Some(end) = batch.frames.last().map(|frame| frame.seq + 1) {
            self.batch_size.note_batch(&batch.frames);
            let id = self.tracker.add_batch(end, items(&batch.frames));
            let mut frames = batch.frames;
            let foreign: Vec<Frame> = frames.extract_if(.., |frame| self.setup.recipient.is_foreign(frame)).collect();
            self.distribute(frames, id, now);
            self.tenants.advance(end);
            self.tracker.finish(id, Counts::unwanted(items(&foreign)));
            self.encode();
            // A small remainder waits for the next batch, like records that arrive from now on.
            if reader.unread_bytes().is_some_and(|bytes| bytes > 0) {
                self.schedule_read(reader);
                self.is_caught_up = self.read_at.is_some_and(|at| at > Instant::now());
            }
        }
        !self.is_caught_up
    }

    /// Sets the time at which new records are read: now if they fill a batch, and otherwise after a wait for more.
    pub(super) fn schedule_read(&mut self, reader: &Reader) {
        // While requests are queued for the backend, more small ones would only queue behind them.
        let has_queue = self.tenants.iter().any(|(_, tenant)| tenant.engine.has_queue() && !tenant.engine.is_down());
        let linger = if has_queue || self.batch_size.last_tenants > FEW_TENANTS {
            LINGER_MAX
        } else {
            LINGER.mul_f64(1.0 + self.batch_size.last_bytes as f64 / LINGER_BYTES as f64).min(LINGER_MAX)
        };
        let is_enough = reader.unread_bytes().is_none_or(|bytes| bytes >= self.batch_size.enough(has_queue) as u64);
        let now = Instant::now();
        self.read_at = Some(if is_enough { now } else { self.read_at.unwrap_or(now + linger) });
    }

    /// Gives the frames of a new batch to the tenants that can take them.
    fn distribute(&mut self, frames: Vec<Frame>, batch: u64, now: Instant) {
        let before = self.setup.assembler.clone();
        let last = frames.last().map_or(0, |frame| frame.seq);
        let lead = first_needed(&frames, &before);
        let Some(router) = &self.setup.router else {
            // Without frames nothing is encoded, so the lines that are open stay open.
            if let Some(seq) = before.first_needed_frame().filter(|_| frames.is_empty()) {
                self.tracker.hold_cursor_at(batch, seq);
            }
            return self.begin("", frames, batch, lead);
        };
        let split = router.split(&frames, &mut self.setup.assembler);
        if let Some(seq) = self.setup.assembler.first_needed_frame() {
            self.tracker.hold_cursor_at(batch, seq);
        }
        self.batch_size.last_tenants = split.len();
        for mut encoding in
            self.tenants.retire(router.default_tenant(), now).into_iter().filter_map(|state| state.encoding)
        {
            if let Some(checkpoints) = encoding.checkpoints() {
                checkpoints.remove_all();
            }
        }
        for (target, frames) in split {
            match target {
                Target::Unwanted => self.tracker.count(batch, Counts::unwanted(items(&frames))),
                Target::InvalidTenant(name) => {
                    let text = format!("the tenant {name:?} is not {}; add a rule for it", model::tenant::SYNTAX);
                    self.quarantine_frames(&frames, batch, INVALID_TENANT, &text);
                }
                Target::Tenant(name) if self.add_tenant(&name).is_none() => {
                    let text = format!("the tenant {name} exceeds the maximum of {TENANTS_MAX} active tenants");
                    self.quarantine_frames(&frames, batch, TOO_MANY_TENANTS, &text);
                }
                Target::Tenant(name) if self.tenants.admit(&name, now) => self.begin(&name, frames, batch, lead),
                Target::Tenant(name) => {
                    self.tracker.omit(batch, items(&frames));
                    let Some(tenant) = self.tenants.get_mut(&name) else { continue };
                    tenant.state.omitted += items(&frames);
                    tenant.state.assembler.get_or_insert_with(|| before.clone());
                }
            }
        }
        let idle = self.tenants.iter_mut().filter(|(_, tenant)| !tenant.is_behind() && tenant.state.open.is_none());
        for (_, tenant) in idle {
            tenant.state.encoding(&mut self.setup).pass(last);
        }
    }

    /// Quarantines frames as they are, so that a replay routes them again.
    fn quarantine_frames(&mut self, frames: &[Frame], batch: u64, reason: &'static str, text: &str) {
        let settled_upto = self.sent_upto.max(self.tenants.restored_upto());
        for frame in frames.iter().filter(|frame| frame.seq >= settled_upto) {
            if frame.is_done(&self.setup.id) {
                self.tracker.count(
                    batch,
                    Counts::dropped(INTAKE_OFF, self.filter().count_excluded(std::slice::from_ref(frame))),
                );
                continue;
            }
            let item = QuarantineItem::new(&self.setup.id, self.setup.signal, frame.seq, reason, text, "frame");
            self.quarantine(item.with_payload(frame_codec::raw_payload(frame), frame.items.into()), batch, frame.seq);
        }
    }

    /// Reads the next portion for the tenants that are furthest behind. Returns whether there was one.
    fn catch_up(&mut self) -> bool {
        let now = Instant::now();
        self.reread_at.take_if(|at| *at <= now);
        let Some(CatchUp { positions, tenants }) = self.tenants.catch_up(now) else { return false };
        // A portion stays within one batch, because its pushes are counted for that batch.
        let batch =
            self.tracker.batch_of(positions.start).filter(|_| self.rejected.is_empty() && self.reread_at.is_none());
        let Some((batch, batch_end)) = batch else { return false };
        let Some((frames, next)) = self.reread(positions.start, positions.end.min(batch_end), batch) else {
            return false;
        };
        let known = tenants.first().and_then(|name| self.tenants.get_mut(name)?.state.assembler.take());
        let mut after = known.unwrap_or_else(|| self.setup.assembler.new_empty());
        let lead = first_needed(&frames, &after);
        let mut split = self.setup.router.as_ref().map(|router| router.split(&frames, &mut after)).unwrap_or_default();
        for name in tenants {
            let own = split.remove(&Target::Tenant(name.to_string())).unwrap_or_default();
            let records = items(&own);
            self.tracker.include(batch, records);
            self.begin(&name, own, batch, lead);
            self.tenants.caught_up(&name, next);
            let Some(tenant) = self.tenants.get_mut(&name) else { continue };
            tenant.state.assembler = tenant.is_behind().then(|| after.clone());
            tenant.state.omitted = if tenant.is_behind() { tenant.state.omitted.saturating_sub(records) } else { 0 };
            if tenant.state.open.is_none() {
                tenant.state.encoding(&mut self.setup).pass(next - 1);
            }
        }
        if self.tenants.first_omitted().is_none() {
            self.rereader = None;
        }
        self.encode();
        true
    }

    /// Returns frames from `from` on and below `upto`, and the position after them.
    fn reread(&mut self, from: u64, upto: u64, batch: u64) -> Option<(Vec<Frame>, u64)> {
        let new = || Rereader { at: from, reader: self.setup.log.reader(from), frames: VecDeque::new() };
        let mut again = self.rereader.take().filter(|again| again.at == from).unwrap_or_else(new);
        if again.frames.is_empty() {
            let read = again
                .reader
                .read(self.batch_size.to_read(None))
                .inspect_err(|error| self.reread_at = self.read_failed(error))
                .ok()?;
            for gap in &read.skipped {
                self.tracker.count(batch, self.damaged(gap));
            }
            again.frames = read.frames.into_iter().filter(|frame| !self.setup.recipient.is_foreign(frame)).collect();
        }
        let frames = again.frames.drain(..again.frames.partition_point(|frame| frame.seq < upto)).collect();
        again.at = again.frames.front().map_or(again.reader.position(), |frame| frame.seq).min(upto);
        let next = again.at;
        self.rereader = Some(again);
        Some((frames, next))
    }

    /// Opens a tenant's part of a batch, which stays unfinished until all of it is encoded. None of its lines begins
    /// before frame `lead`.
    fn begin(&mut self, name: &str, frames: Vec<Frame>, batch: u64, lead: u64) {
        let Some(tenant) = self.tenants.get_mut(name).filter(|_| !frames.is_empty()) else { return };
        let setup = &mut self.setup;
        let state = &mut tenant.state;
        let filter = RecipientFilter { id: &setup.id, signal: setup.signal, files: &setup.files };
        self.tracker.hold(batch);
        let mut dropped = 0;
        for (frame, rule) in frames.iter().map_while(|frame| Some((frame, setup.ledger.drop_rule(frame.seq)?))) {
            self.tracker.count(batch, Counts::dropped(rule, frame.items.into()));
            dropped += 1;
        }
        self.tracker.count(batch, Counts::dropped(INTAKE_OFF, filter.count_excluded(&frames[dropped..])));
        let settled_upto = self.sent_upto.max(tenant.settled_upto);
        let begin = frames.partition_point(|frame| frame.seq < settled_upto).max(dropped);
        state.encoding.as_mut().unwrap_or(&mut setup.encoding).skip(&frames[..begin]);
        let mut assembler = if setup.router.is_some() { setup.assembler.new_empty() } else { setup.assembler.clone() };
        if setup.signal == Signal::Logs && setup.router.is_none() {
            filter.skim(&mut assembler, &frames[..begin]);
        }
        for deferred in &mut state.deferred {
            deferred.begin_batch(lead, frames[begin.min(frames.len() - 1)].seq);
        }
        let position = EncodePosition::new(Part { frames: begin..frames.len(), streams: None }, assembler);
        let deferred = state.deferred.iter().flat_map(|deferred| deferred.streams.iter().cloned()).collect();
        state.open = Some(OpenBatch { batch, position, deferred, frames });
    }

    /// Encodes the next round of a tenant's open batch. Returns whether another round can follow now.
    fn encode_next(&mut self, name: &TenantName) -> bool {
        let open = self.tenants.get_mut(name).filter(|tenant| tenant.engine.has_capacity());
        let Some(mut open) = open.and_then(|tenant| tenant.state.open.take()) else { return false };
        let batch = open.batch;
        let end = open.frames.last().map_or(0, |frame| frame.seq + 1);
        let round = self.round(name, &open.frames, &mut open.position, &open.deferred);
        let Some(state) = self.tenants.get_mut(name).map(|tenant| &mut tenant.state) else { return false };
        let Some(round) = round else {
            for deferred in &mut state.deferred {
                if deferred.end_batch(end, batch) {
                    self.tracker.hold(batch);
                }
            }
            if self.setup.router.is_none() {
                self.setup.assembler = open.position.into_assembler();
                if let Some(seq) = self.setup.assembler.first_needed_frame() {
                    self.tracker.hold_cursor_at(batch, seq);
                }
            }
            self.tracker.finish(batch, Counts::default());
            return false;
        };
        for deferred in &mut state.deferred {
            deferred.note_skipped(&round.skipped_deferred);
        }
        state.open = Some(open);
        self.tracker.count(batch, Counts { cut: round.cut, dropped: round.dropped, ..Counts::default() });
        for item in round.rejected {
            self.quarantine(item.with_tenant(name), batch, end - 1);
        }
        let to_loki = round.pushes.iter().filter(|push| matches!(push.form, Form::Loki { .. }));
        for push in to_loki {
            self.batch_size.note_loki_push(push.bytes);
        }
        let now = Instant::now();
        for push in round.pushes {
            self.queue(name, push, batch, now);
        }
        true
    }

    pub(super) fn filter(&self) -> RecipientFilter<'_> {
        RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files }
    }

    pub(super) fn round(
        &mut self,
        name: &str,
        frames: &[Frame],
        position: &mut EncodePosition,
        deferred: &BTreeSet<String>,
    ) -> Option<PushBatch> {
        let filter = RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files };
        let tenant = self.tenants.get_mut(name)?;
        let is_isolated = |labels: &str| tenant.engine.is_isolated(source_of(labels));
        let encoding = tenant.state.encoding.as_mut().unwrap_or(&mut self.setup.encoding);
        encoding.round(filter, frames, position, SpecialStreams { tenant: name, deferred, is_isolated: &is_isolated })
    }

    pub(super) fn queue(&mut self, name: &str, mut push: Push, batch: u64, waiting_since: Instant) {
        push.batch = batch;
        self.tracker.hold(batch);
        if let Some(tenant) = self.tenants.get_mut(name) {
            tenant.engine.push(push, waiting_since);
        }
    }
}
