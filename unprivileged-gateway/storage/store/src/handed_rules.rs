//! Writes into the frames that a leaving member hands over what its destinations and samplers have done with them.
//!
//! The successor needs that to send the records that were held back, and no others. A *copy* is a frame in which such
//! records have already been appended again for one destination ([`crate::release`]).

use crate::frame_codec::with_metadata;
use crate::recipient::addressee;
use crate::release::past::{AppliedRules, Timeline, by_destination};
use crate::release::sampling::AppliedDecisions;
use crate::sampler_cursor::cursor_of;
use crate::{Releases, Role, SignalLog};
use std::collections::BTreeMap;
use std::sync::Arc;
use wal::{DestinationId, Frame};

/// What a leaving member knows about the frames of one WAL that its destinations have passed.
pub(crate) struct HandedRules {
    /// The destinations without a sampler.
    destinations: Vec<DestinationPast>,
    samplers: Vec<AppliedDecisions>,
}

struct DestinationPast {
    cursor_seq: u64,
    timeline: Timeline,
}

impl DestinationPast {
    /// Returns the rules under which this member has passed a frame, or `None` if it has not, or had no rules.
    fn rules_of(&self, frame: &Frame) -> Option<&AppliedRules> {
        if frame.seq >= self.cursor_seq {
            return None;
        }
        let (_, rules) = self.timeline.changes.iter().rfind(|(from, _)| *from <= frame.seq)?;
        if *rules == AppliedRules::default() || self.timeline.names.iter().any(|id| frame.is_done(id)) {
            return None;
        }
        Some(rules)
    }
}

impl HandedRules {
    pub(crate) fn of(releases: &Arc<Releases>, shard: &SignalLog) -> HandedRules {
        let log = &shard.log;
        let all = log.stats().destinations;
        let mut destinations = Vec::new();
        for wal::DestinationStats { id, cursor, .. } in &all {
            let has_sampler = all.iter().any(|other| other.id == cursor_of(id));
            if Role::of(id) == Role::Destination && !has_sampler {
                destinations.push(DestinationPast { cursor_seq: cursor.seq, timeline: releases.timeline(log, id) });
            }
        }
        HandedRules { destinations, samplers: AppliedDecisions::all(releases, shard) }
    }

    /// Whether a copy is one that the successor needs in order to release no record twice.
    pub(crate) fn has_copy(&self, frame: &Frame) -> bool {
        self.current_name(frame).is_some()
    }

    /// Returns the current name of the destination that a copy is addressed to.
    fn current_name(&self, copy: &Frame) -> Option<&DestinationId> {
        let name = addressee(copy.codec, &copy.payload)?;
        let past = self.destinations.iter().find(|past| past.timeline.names.iter().any(|id| id.as_str() == name))?;
        past.timeline.names.first()
    }

    /// Returns a frame with the rules under which it was passed, or a copy with its destination's current name.
    pub(crate) fn prepare(&self, frame: Frame) -> Frame {
        if let Some(name) = addressee(frame.codec, &frame.payload) {
            let Some(new_name) = self.current_name(&frame).filter(|id| id.as_str() != name) else { return frame };
            return with_metadata(frame, |meta| {
                meta.released = Some(new_name.to_string());
                true
            });
        }

        let mut applied = BTreeMap::new();
        for past in &self.destinations {
            if let Some(rules) = past.rules_of(&frame) {
                applied.insert(past.timeline.names[0].to_string(), rules.clone());
            }
        }
        let sent: Vec<_> = self.samplers.iter().filter_map(|sampler| sampler.sent_from(&frame)).collect();
        if applied.is_empty() && sent.is_empty() {
            return frame;
        }

        with_metadata(frame, |meta| {
            if !applied.is_empty() {
                applied.extend(by_destination(&meta.rules));
                meta.rules = serde_json::to_string(&applied).unwrap_or_default();
            }
            meta.sent.retain(|(name, _)| sent.iter().all(|(own, _)| own != name));
            meta.sent.extend(sent);
            true
        })
    }
}
