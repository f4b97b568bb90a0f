//! Statistics of a WAL.

use crate::space::Pressure;
use crate::state::{Cursor, DestinationId};
use std::collections::BTreeMap;

/// A destination's backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Waiting {
    /// The exact number of records.
    pub items: u64,
    /// The payload bytes, as stored.
    pub bytes: u64,
    /// The append time of the oldest frame in Unix nanoseconds, or `None` if the backlog is empty. It may be that of a
    /// frame up to 1 MiB earlier.
    pub oldest_appended_at: Option<u64>,
}

/// A registered destination, configured or not.
#[derive(Clone, Debug, PartialEq)]
pub struct DestinationStats {
    pub id: DestinationId,
    /// Whether the last `register` named it.
    pub configured: bool,
    /// The time of the first registration, in Unix nanoseconds.
    pub registered_at: u64,
    /// The cursor in memory, which may be ahead of the one on disk.
    pub cursor: Cursor,
    pub waiting: Waiting,
    /// The number of closed segments that this destination keeps from being deleted.
    pub holds_segments: usize,
}

#[derive(Clone, Debug)]
pub struct Stats {
    /// The size of all segment files.
    pub bytes: u64,
    pub segments: usize,
    pub next_seq: u64,
    /// The position that a reader has when it has caught up.
    pub synced_seq: u64,
    /// The number of records ever synced.
    pub items: u64,
    /// The sequence number of the oldest stored frame.
    pub oldest_seq: u64,
    /// The reason why the intake is closed, if it is.
    pub closed: Option<String>,
    /// The number of unreadable ranges since this start, by kind.
    pub damage: BTreeMap<&'static str, u64>,
    /// All registered destinations.
    pub destinations: Vec<DestinationStats>,
    pub pressure: Pressure,
    /// Groups synced since this start.
    pub commits: u64,
    /// Segments created since this start.
    pub rolls: u64,
    /// Segments deleted since this start.
    pub deleted: u64,
    /// Segments that failed a write or a sync since this start.
    pub failures: u64,
    /// The sequence number after the last frame that was refused because its commit failed, or 0.
    pub refused_end: u64,
}
