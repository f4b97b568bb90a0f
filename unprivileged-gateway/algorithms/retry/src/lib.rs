//! Decides which request goes to a destination next, and whether its response leads to a retry, a split or the
//! quarantine. One [`Engine`] serves every protocol. It has no I/O, and time and randomness are arguments.
//!
//! The destination is up or down:
//!
//! ```text
//!            several requests in a row fail
//!     up  ----------------------------------->  down: one trial at a time, with growing pauses.
//!         <-----------------------------------        A trial is one record, of each source in turn.
//!                 a trial is accepted                 Nothing is split or rejected.
//! ```
//!
//! While it is up, a request goes through these states:
//!
//! ```text
//!                +------------ fails: retry -----------+
//!                v                                     |
//!     push -> waiting ------------------------------> sent ---- accepted ----> STORED
//!              ^   ^                                   |
//!              |   +-- two halves <-- several sources -+  fails again, or the response
//!              |                                       |  gives a known reason
//!              +-- isolated, two halves <- one source -+
//!                                                      |
//!                        one record, and proof --------+---------------------> REJECTED
//! ```
//!
//! An isolated source has a queue of its own, and its records are taken out of all later requests, so it delays no
//! other source, unless its records [may be repeats](Invalid::may_be_repeat). [`evidence`] defines what proves that a
//! record is the cause of a failure, [`group`] paces a failing source, and [`budget`] limits its requests. If the
//! destination stores the valid records of a request that it refuses, [`sieve`] takes the place of all this.
//!
//! A destination with tenants has one engine for each of them.
//!
//! Invariants (ADR 24):
//! - A request is [`Fate::Stored`] only after the verdict that it was stored.
//! - A record is [`Fate::Rejected`] only if the response gives a known reason, or if it fails alone while the
//!   destination accepts others. Whole requests of a source whose budget is spent are [`Fate::Unconfirmed`].
//! - Every record that was pushed is either still in the engine, or has been returned exactly once as [`Settled`].
//! - The records of a stream are sent in the [`Order`] that the protocol needs.
//!
//! Limitation: the engine sees only the requests in its memory. If all of their records fail and the destination has
//! accepted nothing since the start, the engine cannot distinguish that from an outage, and keeps retrying.
//!
//! # Where to start
//!
//! `status.rs` gives each status its meaning, which the table of known responses in `deliver` can change. `outcome.rs`
//! decides what follows from it. If the records may be the cause, `decision.rs` chooses the next step towards those at
//! fault, and `search.rs` takes it. `pause.rs` chooses how long a failed request waits.

mod backlog;
mod backoff;
mod budget;
mod decision;
mod engine;
mod entry;
mod evidence;
mod group;
mod health;
mod outcome;
mod pause;
mod response;
mod search;
mod sieve;
mod sifting;
mod split;
mod status;
mod trial;

pub use backoff::Backoff;
pub use engine::{Engine, Next, Suspect, Ticket};
pub use status::{ERRORS, Meaning, Status};
pub use trial::take_record;

use std::time::Duration;

/// A request with one or more records. Clones share their bytes.
pub trait Request: Clone {
    /// Returns the size that counts against the engine's memory and against a limit of the destination.
    fn bytes(&self) -> usize;
    /// Returns the queues of its records. Two requests that share a queue are sent one after the other, and the records
    /// of a stream always have the same queue.
    fn queues(&self) -> &[u64];
    /// Lists the records in order. This may be slow, because it is called only when requests fail.
    fn records(&self) -> Vec<Record>;
    /// Returns `parts` requests, where record `i` is in request `part_of[i]`. Each part gets at least one record.
    fn partition(&self, part_of: &[usize], parts: usize) -> Option<Vec<Self>>;
    /// Returns the sources that must each be moved to a request of their own before this one is sent.
    fn solitary_sources(&self) -> Vec<u64> {
        Vec::new()
    }
    /// Returns the same records without what only accompanies them, such as exemplars, if it has any of that.
    fn without_extras(&self) -> Option<Self> {
        None
    }
}

/// The properties of a record that the engine needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Identifies the program, target or Loki stream that the record comes from.
    pub source: u64,
    /// Identifies its series within the source. It equals `source` for records that have no series.
    pub stream: u64,
    /// The record's time in seconds, or 0 if it is not known.
    pub time_s: u64,
}

/// The order in which a destination needs the records of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// A record that arrives after a later one is refused.
    Strict,
    /// A record may be this much older than the newest one. Only records that fail are overtaken.
    Within(Duration),
    Any,
}

/// The properties of a destination.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub order: Order,
    /// Whether the destination ignores a record that it gets twice.
    pub is_idempotent: bool,
    /// The maximum number of concurrent requests, not counting those of sources that fail.
    pub concurrency: usize,
    /// The configured maximum size of a request.
    pub request_bytes: usize,
    /// The size of the requests that are held in memory. Isolated sources may hold twice as much in addition.
    pub window_bytes: usize,
    /// How many bytes may be pushed after a request that fails. That request keeps them in the WAL, and they are sent
    /// again after a crash.
    pub lead_bytes: u64,
    /// How long to retry a source that gets [`Failure::Unavailable`], [`Failure::Limited`] or a [`Throttle`].
    pub patience: Duration,
}

/// The interpretation of a response.
#[derive(Clone, Debug)]
pub enum Verdict<R> {
    Stored,
    /// The response identifies the records that were not stored. `again` holds those to be retried, and the caller
    /// handles the others.
    PartlyStored {
        is_any_stored: bool,
        again: Vec<(R, Option<Throttle>)>,
    },
    /// The response gives a known reason for invalid records, but does not identify them.
    Invalid(Invalid),
    Failed(Failed),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Invalid {
    pub cause: Cause,
    /// Whether the destination has stored the valid records.
    pub is_rest_stored: bool,
    /// Whether the destination may refuse the records only because it has already got them and later ones.
    pub may_be_repeat: bool,
}

/// What the destination objects to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    #[default]
    Content,
    /// The time of a record is outside of the range that it accepts.
    Time,
    /// See [`Request::without_extras`].
    Extras,
}

/// A failure that proves nothing about the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed {
    pub failure: Failure,
    /// The pause that the destination asks for.
    pub retry_after: Option<Duration>,
    /// A hash that is equal for responses that differ only in their numbers.
    pub response: u64,
    /// Whether the response names a limit for all records, so that none is a suspect.
    pub is_general: bool,
}

/// The kind of a failure. It determines the pauses, but never by itself whether a record is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No request was sent, so its records cannot be the cause.
    Unreachable,
    /// The destination is down or busy, or the response was lost.
    Unavailable,
    /// The destination limits the rate.
    Limited,
    TooLarge,
    /// The destination, or a proxy in front of it, does not accept the request.
    Refused,
    /// The destination failed without a known reason.
    ServerError,
}

impl Failure {
    /// Whether such a failure usually ends by itself.
    pub fn is_transient(self) -> bool {
        matches!(self, Failure::Unreachable | Failure::Unavailable | Failure::Limited)
    }
}

/// The destination limits the rate of the sources that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttle {
    pub bytes_per_s: Option<u64>,
    pub retry_after: Option<Duration>,
}

/// A request, or a part of one, that the engine no longer holds.
#[derive(Debug)]
pub struct Settled<R> {
    pub request: R,
    pub fate: Fate,
    /// Whether this was the last part of a request that was pushed.
    pub is_last: bool,
}

/// The reason why the engine no longer holds a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The destination has stored the request, except for the records in [`Verdict::PartlyStored`].
    Stored,
    /// The request must be quarantined, with the response that was just handled.
    Rejected,
    /// The destination refuses some of its records, and the budget for finding them is spent.
    Unconfirmed,
    /// The request must be quarantined, because its source was throttled for longer than [`Options::patience`].
    OverLimit,
    /// The caller has taken the request back before it was stored or rejected.
    Withdrawn,
}
