//! The interface between sources and the store: a source hands [`IncomingFrame`] to an [`Intake`].

use bytes::Bytes;
use model::envelope::{IntakeMetadata, Kind};
use model::signal::Signal;
use std::fmt;
use std::future::Future;
use std::time::Duration;
use telemetry::source::Source;

/// One checked request on its way into the log.
///
/// Shape: the raw protobuf bytes in the pieces in which they came, `items` records in all, and what was known at receipt. The caller has already
/// charged the bytes against the byte budget and validated them.
#[derive(Debug)]
pub struct IncomingFrame {
    pub signal: Signal,
    pub kind: Kind,
    pub items: u32,
    pub intake_meta: IntakeMetadata,
    pub body: Vec<Bytes>,
    pub source: Source,
    /// Its place in the source, where a source numbers its records: what is held already is not stored twice.
    pub origin: Option<wal::Origin>,
}

/// The class of a refusal: decides the gRPC status and the HTTP code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalClass {
    /// gRPC UNAVAILABLE, HTTP 503: starting, draining, the disk does not answer.
    Unavailable,
    /// gRPC RESOURCE_EXHAUSTED with RetryInfo, HTTP 429 with Retry-After: no capacity.
    Exhausted,
    /// gRPC INVALID_ARGUMENT, HTTP 400: sending it again will not help.
    Invalid,
}

/// The sender still holds the data. `reason` is a metric label from a small fixed set; `message` names the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub class: RefusalClass,
    pub reason: &'static str,
    pub message: String,
    pub retry_after: Option<Duration>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The write path into the WAL, as receivers see it.
pub trait Intake: Clone + Send + Sync + 'static {
    /// False: OTLP of this signal is refused, since it has neither a destination nor a local view.
    fn serves(&self, signal: Signal) -> bool;

    /// Whether what is pushed to `/ingest` has a destination: Pyroscope alone understands it.
    fn serves_ingest(&self) -> bool {
        self.serves(Signal::Profiles)
    }

    /// Resolves only after the `fdatasync` that covers the frame; an error means nothing of it was kept.
    fn accept(&self, offered: IncomingFrame) -> impl Future<Output = Result<(), Refusal>> + Send;
}
