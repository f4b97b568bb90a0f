//! Prepares the backlog and the retained records of a leaving member for its successor, which routes them again.
//!
//! Invariant: no record changes its destinations or its tenant because a stage hides one of its fields. Such a frame is
//! handed over as it is stored, and only to a member that has the same stages and so hides it after routing.

use crate::reader::file_lines::OTLP_LINE_BYTES;
use crate::reader::router::Router;
use crate::{CannotHide, Outlet, SignalLog};
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use process::route::Target;
use std::borrow::Cow;
use std::collections::BTreeMap;
use wal::{DestinationId, Frame, Log, ReadError};

/// Why the rest of a WAL cannot be handed over.
#[derive(Debug, thiserror::Error)]
pub enum OutgoingError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Hiding(#[from] CannotHide),
    #[error("it lacks a stage `redact` or `delete` that hides a field by which {0} routes; give it that stage first")]
    LacksStage(DestinationId),
}

pub(crate) struct HandedFrames {
    outlet: Outlet,
    signal: Signal,
    log: Log,
    routes: Vec<RoutedDestination>,
}

struct RoutedDestination {
    id: DestinationId,
    /// Its bit in the destinations that are done with a frame.
    bit: usize,
    router: Router,
}

impl HandedFrames {
    pub(crate) fn new<'a>(
        outlet: &Outlet,
        shard: &SignalLog,
        destinations: impl Iterator<Item = &'a DestinationId>,
    ) -> HandedFrames {
        let (signal, stages) = (shard.signal, outlet.hiding.stages());
        let mut routes = Vec::new();
        for (bit, id) in destinations.enumerate() {
            let Some((_, routing)) = stages.hiding.routes.iter().find(|(routed, _)| routed == id) else { continue };
            let router = || Router::new(id, routing, &stages.hiding.files, signal).ok().flatten();
            // A record that is held back gets its tenant only when it is released.
            for router in router().into_iter().chain(router().and_then(Router::for_releases)) {
                routes.push(RoutedDestination { id: id.clone(), bit, router });
            }
        }
        HandedFrames { outlet: outlet.clone(), signal, log: shard.log.clone(), routes }
    }

    /// Bit N of `done` is set if the Nth destination no longer needs the frame. `of_successor` are the fingerprints of
    /// the successor's stages.
    pub(crate) fn prepare(&self, frame: &Frame, done: u64, of_successor: &[u32]) -> Result<Frame, OutgoingError> {
        let stored = self.outlet.with_true_times(frame);
        let Cow::Owned(hidden) = self.outlet.prepare(self.log.name(), &stored)? else {
            return Ok(self.outlet.with_mark(self.signal, stored.into_owned()));
        };

        let has_same_stages = self.outlet.hiding.stages().hiding.marks.are_passed(self.signal, of_successor);
        let mut waiting = self.routes.iter().filter(|to| done >> to.bit & 1 == 0);
        match waiting.find(|to| targets(&to.router, &stored) != targets(&to.router, &hidden)) {
            None => Ok(hidden),
            Some(_) if has_same_stages => Ok(self.outlet.with_mark(self.signal, stored.into_owned())),
            Some(to) => Err(OutgoingError::LacksStage(to.id.clone())),
        }
    }
}

/// Returns the number of records that each target gets.
fn targets(router: &Router, frame: &Frame) -> BTreeMap<Target, u32> {
    let parts = router.split(std::slice::from_ref(frame), &mut LineAssembler::new(OTLP_LINE_BYTES, OTLP_LINE_BYTES));
    parts.into_iter().map(|(target, parts)| (target, parts.iter().map(|part| part.items).sum())).collect()
}
