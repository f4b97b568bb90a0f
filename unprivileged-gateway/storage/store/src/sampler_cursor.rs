//! The cursors of tail sampling, and the marks by which a destination leaves new frames to its sampler (ADR 41).
//!
//! Each frame is stored with a *done set*, which lists the cursors that skip it. A destination with tail sampling skips
//! all new spans. Its sampler reads them with a cursor of its own, and appends copies of those that it keeps.

use crate::role::{Role, SAMPLER};
use config::{Config, DestinationRef};
use model::signal::Signal;
use wal::{Destination, DestinationId};

/// Returns the ID of the cursor of a destination's sampler.
pub(crate) fn cursor_of(destination: &DestinationId) -> DestinationId {
    DestinationId::new(SAMPLER, &format!("{}.{}", destination.kind(), destination.name()))
}

/// Returns the destination of a sampler's cursor, or `None` for any other cursor.
pub(crate) fn destination_of(cursor: &DestinationId) -> Option<DestinationId> {
    if Role::of(cursor) != Role::Sampler {
        return None;
    }
    let (kind, name) = cursor.name().split_once('.')?;
    Some(DestinationId::new(kind, name))
}

/// Whether a sampler chooses records of this signal for a destination.
pub(crate) fn is_sampled(to: DestinationRef<'_>, signal: Signal) -> bool {
    let is_configured = match signal {
        Signal::Traces => to.facts().tail_sampling.is_some(),
        Signal::Logs => to.common().follow_traces.is_some(),
        Signal::Metrics | Signal::Profiles => false,
    };
    is_configured && to.signals().contains(&signal)
}

/// Returns the cursors of the samplers of a signal.
pub(crate) fn cursors(config: &Config, signal: Signal) -> impl Iterator<Item = Destination> {
    config.send.all().filter(move |(_, to)| is_sampled(*to, signal)).map(|(name, to)| {
        let cursor_name = |name: &String| cursor_of(&DestinationId::new(to.kind().name(), name)).name().to_owned();
        let was = to.common().was.as_ref().map(cursor_name);
        Destination { kind: SAMPLER.into(), name: cursor_name(name), was, ..Destination::default() }
    })
}

/// Returns what sampling adds to the done set of a new frame.
pub(crate) fn marks(config: &Config, signal: Signal) -> impl Iterator<Item = DestinationId> {
    config.send.all().filter(move |(_, to)| is_sampled(*to, signal)).filter_map(move |(name, to)| {
        let id = DestinationId::new(to.kind().name(), name);
        match (to.common().intake, signal) {
            // The destination takes no new records, so its sampler skips them too.
            (false, _) => Some(cursor_of(&id)),
            // The destination skips the original spans. `delivered` returns the form of its ID that makes them count as
            // filtered, and not as dropped.
            (true, Signal::Traces) => Some(id.delivered()),
            // Logs are sent directly, and the sampler only adds lines that were held back.
            (true, _) => None,
        }
    })
}
