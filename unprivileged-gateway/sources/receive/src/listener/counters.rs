//! The counters that the listeners report to.
//!
//! Label values come from fixed sets and never from a client. The methods are called for each event and must be cheap.

use model::signal::Signal;
use std::time::Duration;
use telemetry::Telemetry;
use telemetry::attribution::RequestAttribution;
use telemetry::source::Source;

/// The values of the `reason` label of refused requests. The intake adds its own.
pub mod reason {
    /// The body has invalid protobuf, JSON, gRPC framing or compression.
    pub const MALFORMED: &str = "malformed";
    /// The request exceeds `max_request`, before or after decompression.
    pub const TOO_LARGE: &str = "too_large";
    /// The content type, compression, method or path is unknown.
    pub const UNSUPPORTED: &str = "unsupported";
    /// The signal has no destination.
    pub const UNSERVED: &str = "unserved";
    /// The credential is missing or wrong.
    pub const AUTH: &str = "auth";
    /// A browser sent the request from an origin that is not allowed.
    pub const ORIGIN: &str = "origin";
    /// The memory budget had no capacity in time.
    pub const BUDGET: &str = "budget";
    /// The body timed out or was interrupted.
    pub const SLOW: &str = "slow";
    /// Spans have no valid trace ID or span ID. The rest of their request is accepted.
    pub const IDS: &str = "invalid_id";

    pub const ALL: [&str; 8] = [MALFORMED, TOO_LARGE, UNSUPPORTED, UNSERVED, AUTH, ORIGIN, BUDGET, SLOW];
}

#[derive(Clone, Copy, Debug)]
pub struct FinishedRequest {
    pub source: Source,
    /// This is `None` if the path belongs to no signal.
    pub signal: Option<Signal>,
    /// The gRPC status code (0 to 16) or HTTP status (200 to 599).
    pub code: u16,
    pub took: Duration,
    /// The size of the body before decompression.
    pub wire_bytes: u64,
}

/// The metrics of the receivers.
pub trait Counters: Send + Sync + 'static {
    /// A connection opened (+1) or closed (-1).
    fn connections(&self, source: Source, change: i64);
    /// A connection exceeded a limit or failed its handshake.
    fn rejected_connection(&self, source: Source, why: &'static str);
    /// A request had invalid text, IDs or records.
    fn repaired(&self, source: Source);
    /// A request was acknowledged without being stored, because it had been stored before.
    fn repeated(&self, source: Source);
    /// Records were synced to the WAL. `bytes` is their size as uncompressed protobuf.
    fn accepted(&self, source: Source, signal: Signal, records: u32, bytes: u64);
    /// A request was refused. `records` is 1 if that happened before its records were counted.
    fn refused(&self, source: Source, signal: Option<Signal>, reason: &'static str, records: u32);
    fn responded(&self, call: FinishedRequest);
    /// The pods of a request were looked up.
    fn attributed(&self, counts: &RequestAttribution);
}

impl Counters for Telemetry {
    fn connections(&self, source: Source, change: i64) {
        self.listeners().connections(source, change);
    }

    fn rejected_connection(&self, source: Source, why: &'static str) {
        self.listeners().closed_early(source, why);
    }

    fn repaired(&self, source: Source) {
        self.listeners().repaired(source);
    }

    fn repeated(&self, source: Source) {
        self.listeners().repeated(source);
    }

    fn accepted(&self, source: Source, signal: Signal, records: u32, bytes: u64) {
        Telemetry::accepted(self, source, signal, u64::from(records), bytes);
    }

    fn refused(&self, source: Source, signal: Option<Signal>, reason: &'static str, records: u32) {
        // Requests to unknown paths are not counted.
        if let Some(signal) = signal {
            Telemetry::refused(self, source, signal, reason, u64::from(records));
        }
    }

    fn attributed(&self, counts: &RequestAttribution) {
        self.attributions().add(counts);
    }

    fn responded(&self, call: FinishedRequest) {
        if let Some(signal) = call.signal {
            self.call(call.source, signal, call.code, call.took.as_secs_f64());
        }
    }
}
