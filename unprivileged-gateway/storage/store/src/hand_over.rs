//! The decisions of a hand-over on both members, without the connection between them (ADR 19).
//!
//! A backlog follows its destination's name, as it does through a reload, whatever else differs between the members.
//! The successor makes an [`Offer`] of its destinations. The leaving member derives an [`Agreement`] from it and reads
//! each WAL as [`Outgoing`], and the successor appends the frames as [`Incoming`].
//!
//! Invariants: the cursor of a destination passes a frame only if the successor has synced it for that destination, and
//! the successor sends the frame to no other.

pub use crate::handed_frames::OutgoingError;

use crate::handed_frames::HandedFrames;
use crate::handed_rules::HandedRules;
use crate::incoming::{Refusal, RefusalReason, unavailable};
use crate::ledger::{CursorStep, Outcome};
use crate::reader::progress::ProgressFiles;
use crate::{CannotHide, Releases, Role, SignalLog, Store};
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use telemetry::now_ns;
use wal::{
    CursorAdvance, DestinationId, EpochRange, Frame, HandOverItem, HandOverReader, InvalidAck, Log, NodeId, ReadError,
};

/// A destination of one signal in the successor's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    pub signal: Signal,
    pub id: DestinationId,
    /// Its previous name, or an empty string.
    pub was: String,
    /// The fingerprints of the successor's stages for the signal, or the first [`OFFERED_FINGERPRINTS_MAX`] of them.
    pub hidden: Vec<u32>,
}

/// An offer with this many fingerprints still fits into one message.
const OFFERED_FINGERPRINTS_MAX: usize = 120;

/// Which backlogs one successor takes, and under which names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    renamed: BTreeMap<(Signal, DestinationId), DestinationId>,
    refused: BTreeSet<(Signal, DestinationId)>,
    /// The fingerprints of the successor's stages.
    hidden: BTreeMap<Signal, Vec<u32>>,
}

impl Agreement {
    /// The backlog of a destination that the leaving member itself no longer has is always taken, because the successor
    /// keeps it in the same way.
    pub fn new(store: &Store, offers: &[Offer]) -> Agreement {
        let hidden = offers.iter().map(|offer| (offer.signal, offer.hidden.clone())).collect();
        let mut agreement = Agreement { hidden, ..Agreement::default() };
        let own = store.offers();
        for Offer { signal, id, was, .. } in &own {
            let theirs: Vec<&Offer> =
                offers.iter().filter(|offer| offer.signal == *signal && offer.id.kind() == id.kind()).collect();
            if theirs.iter().any(|offer| offer.id == *id) {
                continue;
            }

            // Either member may be the one that has renamed the destination.
            let renamed = theirs.iter().find(|offer| {
                let is_taken = own.iter().any(|other| other.signal == *signal && other.id == offer.id);
                !is_taken && (offer.was == id.name() || offer.id.name() == was)
            });
            if let Some(offer) = renamed {
                agreement.renamed.insert((*signal, id.clone()), offer.id.clone());
            } else {
                agreement.refused.insert((*signal, id.clone()));
            }
        }
        agreement
    }

    /// Returns the node ID under which the successor stores the frames of `node`.
    ///
    /// The successor discards a frame that it already has under that ID, so the ID must differ whenever the frame would
    /// be for other destinations: those of another agreement, or all of the successor's in the case of a `send.edge`.
    pub fn sender(&self, node: NodeId) -> NodeId {
        let mut name = [&node.0[..], b" hands over"].concat();
        for (signal, id) in &self.refused {
            name.extend(format!(" without {signal} of {id}").bytes());
        }
        NodeId(xxhash_rust::xxh3::xxh3_128(&name).to_le_bytes())
    }

    /// Keeps all spans that wait for a sampler which the successor does not have, so that they follow their
    /// destination. It blocks on the disk.
    pub fn settle_samplers(&self, releases: &Arc<Releases>) {
        for (signal, cursor) in self.refused.iter().filter(|(_, id)| Role::of(id) == Role::Sampler) {
            for shard in releases.store().shards(*signal) {
                releases.keep_undecided(shard, cursor);
            }
        }
    }

    /// Returns the destinations with a backlog that the successor does not take.
    pub fn left_behind(&self, store: &Store) -> BTreeSet<DestinationId> {
        let has_backlog = |(signal, id): &&(Signal, DestinationId)| {
            store.shards(*signal).iter().any(|shard| shard.log.waiting(id).items > 0)
        };
        self.refused.iter().filter(has_backlog).map(|(_, id)| id.clone()).collect()
    }
}

/// The backlog of one WAL of the leaving member. Its intake and its delivery must have stopped.
pub struct Outgoing<'a> {
    store: &'a Store,
    log: &'a Log,
    /// This is `None` for the quarantine.
    shard: Option<&'a SignalLog>,
    reader: HandOverReader,
    names: Vec<DestinationId>,
    /// The rules to write into each frame, for those destinations that have already passed it.
    rules: Option<HandedRules>,
    /// This is `None` for the quarantine.
    frames: Option<HandedFrames>,
    /// The fingerprints of the successor's stages.
    of_successor: Vec<u32>,
}

impl<'a> Outgoing<'a> {
    pub fn of_signal(releases: &'a Arc<Releases>, shard: &'a SignalLog, agreement: &Agreement) -> Outgoing<'a> {
        let key = |id: &DestinationId| (shard.signal, id.clone());
        let reader =
            HandOverReader::of(&shard.log, |id| Role::of(id) != Role::View && !agreement.refused.contains(&key(id)));
        let names = reader.destinations().map(|id| agreement.renamed.get(&key(id)).unwrap_or(id).clone()).collect();
        let rules = (shard.signal != Signal::Metrics).then(|| HandedRules::of(releases, shard));
        let store = releases.store();
        let of_successor = agreement.hidden.get(&shard.signal).cloned().unwrap_or_default();
        let frames = Some(HandedFrames::new(store.outlet(), shard, reader.destinations()));
        Outgoing { store, log: &shard.log, shard: Some(shard), reader, names, rules, frames, of_successor }
    }

    pub fn of_quarantine(store: &'a Store) -> Outgoing<'a> {
        let log = store.quarantine().log();
        let reader = HandOverReader::of(log, |_| true);
        let names = reader.destinations().cloned().collect();
        Outgoing { store, log, shard: None, names, reader, rules: None, frames: None, of_successor: Vec::new() }
    }

    pub fn name(&self) -> &str {
        self.log.name()
    }

    /// Returns `None` for the quarantine.
    pub fn signal(&self) -> Option<Signal> {
        self.shard.map(|shard| shard.signal)
    }

    /// Returns the successor's names of the destinations, in the order of the bits of [`HandOverItem::Frame`].
    pub fn destinations(&self) -> &[DestinationId] {
        &self.names
    }

    /// Passes the frames below `upto`, which the successor already has, and returns their number of records. It must
    /// be called before any of them is sent elsewhere.
    pub fn skip_to(&mut self, upto: u64) -> Result<u64, ReadError> {
        let advances = self.reader.skip_to(upto)?;
        Ok(self.advance_cursors(advances))
    }

    /// See [`HandOverReader::open`].
    pub fn open(&mut self) -> Result<Option<EpochRange>, ReadError> {
        self.reader.open()
    }

    pub fn next_item(&mut self) -> Result<HandOverItem, OutgoingError> {
        let (mut frame, done) = match self.reader.next_item()? {
            HandOverItem::Frame { frame, done } => (frame, done),
            other => return Ok(other),
        };
        if let Some(rules) = &self.rules {
            frame = rules.prepare(frame);
        }
        let frame = match &self.frames {
            Some(frames) => frames.prepare(&frame, done, &self.of_successor)?,
            None => self.prepare_item(frame)?,
        };
        Ok(HandOverItem::Frame { frame, done })
    }

    fn prepare_item(&self, frame: Frame) -> Result<Frame, CannotHide> {
        // A marker names a resolved item by the hash of its bytes, so a changed one would be replayed again.
        if self.store.quarantine().summary().is_handled(&frame) {
            return Ok(frame);
        }
        Ok(self.store.outlet().prepare(self.log.name(), &frame)?.into_owned())
    }

    /// Passes the frames below `upto`, which the successor has synced.
    pub fn ack(&mut self, upto: u64) -> Result<(), InvalidAck> {
        let advances = self.reader.ack(upto)?;
        self.advance_cursors(advances);
        Ok(())
    }

    pub fn is_acknowledged(&self) -> bool {
        self.reader.unacked_count() == 0
    }

    /// Keeps the records up to `upto` out of a destination's running sums and the times of its series.
    fn exclude_from_series_state(&self, id: &DestinationId, upto: u64) {
        let files = ProgressFiles::new(self.store, self.log, id);
        // The note covers the whole backlog, so that it is synced only once.
        if !files.handed_over_upto().is_ok_and(|noted| noted >= upto)
            && let Err(error) = files.note_hand_over(self.log.stats().next_seq)
        {
            tracing::error!(destination = %id, %error, "failed to note the hand-over; returning points may be lost");
        }
    }

    /// Moves cursors and their ledgers. Returns the records of the destination that was furthest behind.
    fn advance_cursors(&self, advances: Vec<CursorAdvance>) -> u64 {
        let mut passed = BTreeMap::<DestinationId, u64>::new();
        for CursorAdvance { id, upto, items, sent, bytes, damaged, excluded } in advances {
            *passed.entry(id.clone()).or_default() += items;
            let Some(ledger) = self.shard.and_then(|shard| shard.ledger(&id)) else {
                // A cursor without a ledger, such as that of the quarantine, has no outcomes to count.
                self.log.advance(&id, upto, items, upto);
                continue;
            };
            if ledger.signal == Signal::Metrics {
                self.exclude_from_series_state(&id, upto);
            }
            let mut step = CursorStep::default();
            step.extend(upto, items);
            step.counts.add(Outcome::Sent, sent, bytes);
            step.counts.add(Outcome::Damaged, damaged, 0);
            step.counts.add(Outcome::Dropped(DropRule::IntakeOff.name()), excluded, 0);
            ledger.pass(&step);
        }
        passed.into_values().max().unwrap_or_default()
    }
}

/// The destinations of the frames that a leaving member sends for one signal. The default is that of an edge, whose
/// frames are for all destinations.
#[derive(Debug, Default)]
pub struct Incoming {
    listed: Vec<DestinationId>,
    /// The destinations that only the successor has.
    others: Vec<DestinationId>,
}

impl Incoming {
    /// Whether the frames are those of [`crate::history`].
    pub fn is_history(&self) -> bool {
        self.listed.first().is_some_and(|id| Role::of(id) == Role::View)
    }

    /// Returns the destinations that do not need a frame, for [`crate::Relayed::done`].
    /// Bit N of `bits` is set if the Nth destination that the leaving member has listed is done with the frame.
    pub fn done(&self, bits: u64) -> Vec<DestinationId> {
        let listed = self.listed.iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, id)| id);
        listed.chain(&self.others).map(DestinationId::delivered).collect()
    }
}

impl Store {
    /// Lists the destinations whose backlogs this member takes.
    pub fn offers(&self) -> Vec<Offer> {
        let stages = self.outlet().hiding.stages();
        let mut offers = Vec::new();
        for shard in self.logs().filter(|shard| shard.shard == 0) {
            let mut hidden = stages.hiding.marks.of(shard.signal).to_vec();
            hidden.truncate(OFFERED_FINGERPRINTS_MAX);
            for destination in
                shard.configured.load().iter().filter(|destination| Role::of_kind(&destination.kind) != Role::View)
            {
                let was = destination.was.clone().unwrap_or_default();
                offers.push(Offer { signal: shard.signal, id: destination.id(), was, hidden: hidden.clone() });
            }
        }
        offers
    }

    /// Prepares for the frames of another member's destinations. Blocks on the disk if one of them is new here.
    pub fn admit(&self, signal: Signal, ids: &[DestinationId]) -> Result<Incoming, Refusal> {
        let shard = self.log_for(signal)?;
        let configured = shard.configured.load();
        let mut listed = Vec::new();
        for id in ids {
            // The leaving member may still use the name that a destination had before it was renamed here.
            let renamed = configured
                .iter()
                .find(|own| own.kind == id.kind() && own.was.as_deref() == Some(id.name()) && !ids.contains(&own.id()));
            match renamed {
                Some(renamed) if !shard.is_configured(id) => listed.push(renamed.id()),
                _ => listed.push(id.clone()),
            }
        }

        // Destinations that are unknown here get cursors too, so that their backlogs are kept.
        let backlogs: Vec<DestinationId> = listed.iter().filter(|id| Role::of(id) != Role::View).cloned().collect();
        shard.log.adopt(&backlogs, now_ns()).map_err(|error| unavailable(RefusalReason::Closed, error.to_string()))?;

        let registered = shard.log.stats().destinations.into_iter().map(|destination| destination.id);
        let others = registered.filter(|id| Role::of(id) != Role::View && !listed.contains(id)).collect();
        Ok(Incoming { listed, others })
    }
}
