//! The time of a request on both clocks, for the servers that the sink imitates.

use std::time::Instant;

#[derive(Clone, Copy)]
pub(super) struct Moment {
    /// The time with which the timestamps of records are compared.
    pub(super) unix_ns: i64,
    /// The time by which rate limits refill.
    pub(super) instant: Instant,
}
