//! Opens a tenant's portions, encodes them as pushes, and counts their outcomes.
//!
//! Encoding is lazy: a portion yields its next round only while the tenant's retry engine has capacity. A tenant that
//! fails can give its portions back, since their records are still in the WAL. A *round* is the result of one call
//! of the encoder.
//!
//! A *portion* is one tenant's part of one read, and is *open* until all of it is encoded. Its *surplus* is the number
//! by which its items, which the backend confirms, exceed its records in the WAL.
//!
//! A tenant is *behind* if some of its records were omitted, and will be read again. With `fresh_first`, newer frames
//! may *overtake* those, which then form a *gap*. A stream is *limited* while Loki throttles it. The lines of files are
//! assembled by the destination's *router*, which splits frames by tenant, or by the encoder if there is no router.

use super::quarantine::Owner;
use super::slice::Position;
use super::tenant::{Amount, Attempts, OpenPortion, Portion, Streams, Tenant, TenantName};
use super::{DestinationLoop, Setup};
use crate::push::source_of;
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter, SpecialStreams};
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use store::Outcome;
use wal::Frame;

/// A tenant that has given memory back gets no more for this long, unless a request succeeds.
const REST: Duration = Duration::from_secs(5);

impl DestinationLoop {
    fn filter(&self) -> RecipientFilter<'_> {
        RecipientFilter { id: &self.setup.id, signal: self.setup.signal, files: &self.setup.files }
    }

    /// Gives a tenant its frames between two positions.
    pub(super) fn give(&mut self, name: &TenantName, mut frames: Vec<Frame>, mut start: Position, end: Position) {
        let Some(tenant) = self.tenants.get(name) else { return };
        restore_encoder(tenant, &mut frames);
        start.seq = start.seq.max(tenant.restores_upto);

        let size = self.amount(&frames);
        let mut lines = self.lines_for_encoder(&end);
        let dropped = self.drop_expired(name, &mut frames, &mut lines);
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        reduce_backlog(tenant, &start, size);

        // There is nothing to send. Without a router a portion is still needed, because `close` saves its open lines.
        if size.records == 0 && frames.is_empty() && self.slicer.router.is_some() {
            tenant.pass(self.main.position.seq);
            return;
        }
        tenant.given_upto = end.seq.max(tenant.given_upto);

        let omitted = omit_limited_streams(tenant, &start);
        let id = self.add_portion(name, Portion::new(start, end.seq - 1, size));
        for (outcome, records) in dropped {
            self.count(name, id, outcome, records);
        }
        let position = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, lines);
        self.keep_open(
            name,
            OpenPortion { id, frames, position, only: None, omitted, waiting_since: telemetry::now() },
        );
    }

    /// Gives a tenant the entries of limited streams that it has omitted between two positions.
    pub(super) fn give_streams(
        &mut self,
        name: &TenantName,
        frames: Vec<Frame>,
        start: Position,
        end: &Position,
        streams: Streams,
    ) {
        let waiting_since = self.tracker.read_at(start.seq).unwrap_or_else(telemetry::now);
        let portion = Portion { is_of_streams: true, ..Portion::new(start, end.seq - 1, Amount::default()) };
        let id = self.add_portion(name, portion);
        let part = Part { frames: 0..frames.len(), streams: Some(BTreeSet::clone(&streams)) };
        let position = EncodePosition::new(part, self.lines_for_encoder(end));
        let omitted = BTreeSet::new();
        self.keep_open(name, OpenPortion { id, frames, position, only: Some(streams), omitted, waiting_since });
    }

    /// Returns the unfinished lines that the encoder continues. There are none if a router has assembled the lines.
    fn lines_for_encoder(&self, after_slicing: &Position) -> LineAssembler {
        let lines = &after_slicing.lines;
        if self.slicer.router.is_some() { lines.new_empty() } else { LineAssembler::clone(lines) }
    }

    /// Removes the leading frames that `at_most` or `max_age` drops. Returns their numbers of records, by outcome.
    fn drop_expired(&self, name: &str, frames: &mut Vec<Frame>, lines: &mut LineAssembler) -> Vec<(Outcome, u64)> {
        let mut dropped = Vec::new();
        for frame in frames.iter() {
            let Some(outcome) = self.setup.backlog.expired(frame.seq) else { break };
            dropped.push((outcome, self.slicer.records(std::slice::from_ref(frame))));
        }

        let expired: Vec<Frame> = frames.drain(..dropped.len()).collect();
        if let Some(tenant) = self.tenants.get(name) {
            tenant.encoder.borrow_mut().skip(&expired);
        }
        if self.setup.signal == Signal::Logs && self.slicer.router.is_none() {
            // A line that begins in a dropped frame may end in one that is sent.
            self.filter().skim(lines, &expired);
        }
        dropped
    }

    fn add_portion(&mut self, name: &TenantName, portion: Portion) -> u64 {
        self.portions_made += 1;
        if let Some(tenant) = self.tenants.get_mut(name) {
            self.tracker.hold(portion.last_frame);
            tenant.portions.insert(self.portions_made, portion);
        }
        self.portions_made
    }

    fn keep_open(&mut self, name: &TenantName, open: OpenPortion) {
        if let Some(tenant) = self.tenants.get_mut(name) {
            tenant.open = Some(open);
        }
    }

    pub(super) fn portion(&mut self, name: &TenantName, id: u64) -> Option<&mut Portion> {
        self.tenants.get_mut(name)?.portions.get_mut(&id)
    }

    /// Counts the outcome of some items of a portion.
    pub(super) fn count(&mut self, name: &TenantName, id: u64, outcome: Outcome, items: u64) {
        let Some(portion) = self.portion(name, id) else { return };
        portion.finished += items;
        let frame = portion.last_frame;
        self.tracker.finish(frame, outcome, items);
    }

    /// Ends one of a portion's [`Portion::parts`], and the portion with the last one.
    pub(super) fn end_part(&mut self, name: &TenantName, id: u64) {
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        let Some(portion) = tenant.portions.get_mut(&id) else { return };
        portion.parts -= 1;
        if portion.parts == 0 {
            self.tracker.release(portion.last_frame);
            tenant.portions.remove(&id);
            tenant.last_finished_portion = tenant.last_finished_portion.max(id);
        }
    }

    /// Encodes the open portions as far as their tenants have capacity.
    pub(super) fn encode(&mut self) {
        while !self.roster.encoders.have_failed()
            && let Some(name) = self.tenants.next_to_encode()
        {
            let Some(tenant) = self.tenants.get_mut(&name) else { return };
            let Some(mut open) = tenant.open.take() else { return };
            let round = encode_round(&self.setup, &name, tenant, &mut open);
            if let Some(round) = round {
                self.queue(&name, &open, round);
            }

            if open.position.is_at_end() {
                self.close(&name, open);
            } else {
                self.keep_open(&name, open);
            }
            self.apply_rules(&name);
            self.pace_intake();
        }
    }

    fn queue(&mut self, name: &TenantName, open: &OpenPortion, round: PushBatch) {
        let PushBatch { pushes, rejected, cut, dropped, surplus } = round;
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        let Some(portion) = tenant.portions.get_mut(&open.id) else { return };
        for mut push in pushes {
            if push.has_planned_size() && open.only.is_none() {
                self.batch_size.note_push(push.bytes);
            }
            if self.roster.has_tenants() {
                push.detach();
            }
            push.portion = open.id;
            portion.parts += 1;
            tenant.engine.push(push, open.waiting_since);
        }

        // For limited streams these frames are encoded a second time. The first time has counted all that follows.
        if open.only.is_some() {
            return;
        }
        let last_frame = portion.last_frame;
        portion.surplus += surplus;
        self.tracker.expect(last_frame, surplus);
        self.tracker.count_cut(cut);
        for (rule, items) in dropped {
            self.count(name, open.id, Outcome::Dropped(rule), items);
        }
        for item in rejected {
            self.quarantine(item.with_tenant(name), last_frame, Owner::Portion(name.clone(), open.id));
        }
    }

    /// Ends the encoding of a portion.
    fn close(&mut self, name: &TenantName, open: OpenPortion) {
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        tenant.pass(self.main.position.seq);
        if self.slicer.router.is_none() {
            // The encoder has assembled the lines, so the read that continues this portion needs the unfinished ones.
            let lines = Rc::new(open.position.into_assembler());
            if let Some(streams) = &open.only {
                if let Some(next_read) = next_read_of_streams(tenant, streams) {
                    next_read.lines = lines;
                }
            } else {
                self.main.position.lines = lines;
                self.hold_open_lines(self.main.position.seq - 1);
            }
        }
        self.end_part(name, open.id);
    }

    /// Takes the memory of the largest troubled tenants if they hold too much. They fall behind.
    pub(super) fn evict(&mut self) {
        if !self.tenants.is_crowded() {
            return;
        }
        while let Some(name) = self.tenants.next_to_evict() {
            let has_returned = self.return_portions(&name);
            let rests_until = if has_returned { Some(telemetry::now() + REST) } else { None };
            self.tenants.evicted(&name, rests_until);
        }
    }

    /// Discards a tenant's newest portions, which will be read again. Returns false if it must keep them all.
    fn return_portions(&mut self, name: &TenantName) -> bool {
        let Some(first) = self.tenants.get(name).and_then(first_returnable) else { return false };
        let Some(tenant) = self.tenants.get_mut(name) else { return false };
        tenant.engine.withdraw(|push| push.portion >= first);
        tenant.open.take_if(|open| open.id >= first);
        let portions = tenant.portions.split_off(&first);
        for portion in portions.values() {
            // The items that are finished will come again, and the encoder will report its surplus again.
            self.tracker.expect(portion.last_frame, portion.finished as i64 - portion.surplus);
            self.tracker.release(portion.last_frame);
            tenant.omitted.add(portion.size);
        }

        let Some(Portion { start, .. }) = portions.into_values().next() else { return false };
        tenant.given_upto = start.seq;
        for limited in &mut tenant.limited {
            limited.behind.take_if(|behind| behind.seq >= start.seq);
        }
        self.roster.rewind(name, tenant, start);
        true
    }
}

impl Portion {
    fn new(start: Position, last_frame: u64, size: Amount) -> Portion {
        Portion {
            start,
            last_frame,
            is_of_streams: false,
            size,
            surplus: 0,
            finished: 0,
            parts: 1,
            busy_parts: 0,
            attempts: Attempts::None,
            given_at: telemetry::now(),
        }
    }
}

fn encode_round(setup: &Setup, name: &str, tenant: &Tenant, open: &mut OpenPortion) -> Option<PushBatch> {
    let filter = RecipientFilter { id: &setup.id, signal: setup.signal, files: &setup.files };
    let is_isolated = |labels: &str| tenant.engine.is_isolated(source_of(labels));
    let special = SpecialStreams { tenant: name, deferred: &open.omitted, is_isolated: &is_isolated };
    tenant.encoder.borrow_mut().round(filter, &open.frames, &mut open.position, special)
}

/// Removes the frames before [`Tenant::restores_upto`], which are not sent, and rebuilds the encoder's state from them.
fn restore_encoder(tenant: &Tenant, frames: &mut Vec<Frame>) {
    let restored_count = frames.partition_point(|frame| frame.seq < tenant.restores_upto);
    let restored: Vec<Frame> = frames.drain(..restored_count).collect();
    tenant.encoder.borrow_mut().skip(&restored);
}

/// Updates the amount of a tenant's omitted records when it is given `size` from `start` on.
fn reduce_backlog(tenant: &mut Tenant, start: &Position, size: Amount) {
    // Frames that overtake the backlog were never part of it, so they do not reduce it.
    let is_overtaking =
        tenant.behind.is_none() && tenant.overtaking.as_ref().is_some_and(|it| start.seq >= it.gaps_end);
    if tenant.behind.is_none() && tenant.first_gap().is_none() {
        tenant.omitted = Amount::default();
    } else if !is_overtaking {
        tenant.omitted.remove(size);
    }
}

/// Returns the streams that Loki still limits. Their entries will be read again, from `start` at the latest.
fn omit_limited_streams(tenant: &mut Tenant, start: &Position) -> BTreeSet<String> {
    tenant.end_limits();
    let mut omitted = BTreeSet::new();
    for limited in &mut tenant.limited {
        limited.behind.get_or_insert_with(|| start.clone());
        omitted.extend(limited.streams.iter().cloned());
    }
    omitted
}

/// Returns the position from which limited streams will be read again, if any of their entries are still omitted.
fn next_read_of_streams<'a>(tenant: &'a mut Tenant, streams: &Streams) -> Option<&'a mut Position> {
    tenant.limited.iter_mut().find(|limited| limited.streams == *streams)?.behind.as_mut()
}

/// Returns the first of a tenant's last portions that can be read again as one range.
fn first_returnable(tenant: &Tenant) -> Option<u64> {
    let oldest = *tenant.portions.first_key_value()?.0;
    let is_stalled = tenant.engine.is_down() || tenant.engine.is_paused_at(telemetry::now() + REST);

    let mut first = None;
    for (&id, portion) in tenant.portions.iter().rev() {
        // The engine needs the oldest one to learn whether the tenant is down, and to search it for failing records.
        let is_awaited = id == oldest && (portion.attempts < Attempts::Answered || !is_stalled);
        // What is finished would be repeated, which is worth it only if nothing else helps.
        let is_partly_finished = portion.finished > 0 && !is_stalled;
        // Restoring a state passes over all earlier frames, so those in a gap would never be sent.
        let would_pass_gap = tenant.first_gap().is_some() && tenant.needs_other_state_at(portion.start.seq);
        let is_before_gaps_end = tenant.overtaking.as_ref().is_some_and(|it| portion.start.seq < it.gaps_end);
        let breaks_range = id <= tenant.last_finished_portion || is_before_gaps_end || portion.is_of_streams;
        if breaks_range || portion.busy_parts > 0 || is_awaited || is_partly_finished || would_pass_gap {
            break;
        }
        first = Some(id);
    }
    first
}
