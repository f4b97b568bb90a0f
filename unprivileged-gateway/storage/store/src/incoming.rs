//! The interface between sources and the store: a source hands [`IncomingFrame`] to a [`FrameSink`].

use bytes::Bytes;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::fmt;
use std::future::Future;
use std::time::Duration;
use telemetry::source::Source;

/// A validated request that is ready to be appended to the WAL.
///
/// `body` holds the raw protobuf bytes in the chunks in which they arrived, and `items` is the number of records. The
/// caller has already charged the bytes to the memory budget.
#[derive(Debug)]
pub struct IncomingFrame {
    pub signal: Signal,
    pub kind: FrameKind,
    pub items: u32,
    pub intake_meta: IntakeMetadata,
    pub body: Vec<Bytes>,
    pub source: Source,
    /// The frame's position in a source that numbers its records. It is used to detect duplicates.
    pub origin: Option<wal::FrameOrigin>,
}

/// The class of a refusal, which determines the gRPC and HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalClass {
    /// The gateway is starting or draining, or the disk is slow: gRPC UNAVAILABLE, HTTP 503.
    Unavailable,
    /// There is no capacity: gRPC RESOURCE_EXHAUSTED with RetryInfo, HTTP 429 with Retry-After.
    Exhausted,
    /// A retry would fail too: gRPC INVALID_ARGUMENT, HTTP 400.
    Invalid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The WAL or the quarantine has reached its size limit.
    Full,
    /// The tenant of the records has used up its share of the disk.
    TenantFull,
    /// The WAL does not accept writes.
    Closed,
    DiskSlow,
    DiskFailed,
    TooLarge,
    /// The signal has no destination.
    Unserved,
    /// An earlier frame of the same source is missing.
    Order,
    /// The frame's position in its source is not the expected one.
    Origin,
    Encoding,
    /// Another member is handing over older records of the sender.
    HandOver,
    /// An earlier attempt of the same request is still being stored.
    Slow,
    /// The sender has exceeded a `quota` of `process`.
    Quota,
    /// A stage with `error_mode: propagate` has failed.
    StageFailed,
    /// A rule depends on the sender's pod, which is not known yet.
    UnknownPod,
    /// Too many samples wait for the owner of their sum, or for its next point.
    SumsBehind,
    /// Delivery has too little CPU time.
    Overloaded,
}

impl RefusalReason {
    /// Returns the value of the `reason` label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::TenantFull => "tenant_full",
            Self::Closed => "closed",
            Self::DiskSlow => "disk_slow",
            Self::DiskFailed => "disk_failed",
            Self::TooLarge => "too_large",
            Self::Unserved => "unserved",
            Self::Order => "order",
            Self::Origin => "origin",
            Self::Encoding => "encoding",
            Self::HandOver => "hand_over",
            Self::Slow => "slow",
            Self::Quota => "quota",
            Self::StageFailed => "stage_failed",
            Self::UnknownPod => "unknown_pod",
            Self::SumsBehind => "sums_behind",
            Self::Overloaded => "overloaded",
        }
    }
}

/// Why a frame was not accepted. `message` names the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub class: RefusalClass,
    pub reason: RefusalReason,
    pub message: String,
    pub retry_after: Option<Duration>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The write path into the WAL that receivers use.
pub trait FrameSink: Clone + Send + Sync + 'static {
    /// Whether the signal has a destination or the local view. If not, its requests are refused.
    fn serves(&self, signal: Signal) -> bool;

    /// Whether pushes to `/ingest` have a destination. Only Pyroscope understands their format.
    fn serves_ingest(&self) -> bool {
        self.serves(Signal::Profiles)
    }

    /// Resolves only after the `fdatasync` that covers the frame. After an error, nothing of the frame was stored.
    fn accept(&self, incoming: IncomingFrame) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Like [`FrameSink::accept`]. `original` is the compressed form of the frame's body, which a destination may send.
    fn accept_compressed(
        &self,
        incoming: IncomingFrame,
        _original: Option<Bytes>,
    ) -> impl Future<Output = Result<(), Refusal>> + Send {
        self.accept(incoming)
    }
}

pub(crate) fn unavailable(reason: RefusalReason, message: String) -> Refusal {
    Refusal { class: RefusalClass::Unavailable, reason, message, retry_after: Some(RETRY_AFTER) }
}

/// The retry delay when the disk is full or slow.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);
