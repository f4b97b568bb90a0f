//! What all readers that deliver the WAL share: the routes of a destination, and its progress.

pub mod file_lines;
pub mod progress;
pub mod rate_limit;
pub mod repeats;
pub mod reroute;
pub mod router;
pub mod stall;
pub mod whole;

/// The number of WAL bytes that are read per batch.
pub const BATCH_BYTES: usize = 1 << 20;
