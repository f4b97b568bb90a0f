//! Describes a destination and the requests to it, for its counters, the snapshot and the gateway's own spans.
//!
//! These are plain values without shared state.

use model::destination::{DestinationClass, ExportProtocol};
use model::signal::Signal;
use std::time::Duration;

/// A destination's identity, which does not change after registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationInfo {
    /// Its key below `send`, or `view`.
    pub kind: String,
    pub class: DestinationClass,
    /// For how long its records may wait while nothing is wrong.
    pub allowed_delay: Duration,
    pub name: String,
    pub wire: ExportProtocol,
    pub signals: Vec<Signal>,
    /// The URL with secrets masked. It is empty if the destination has none.
    pub url: String,
    /// The `host:port` of the URL.
    pub host: String,
    pub tenant: String,
}

impl DestinationInfo {
    /// Describes a destination that is registered in a WAL but no longer configured.
    pub fn orphan(kind: &str, name: &str, signals: Vec<Signal>) -> DestinationInfo {
        DestinationInfo { kind: kind.to_owned(), name: name.to_owned(), signals, ..DestinationInfo::default() }
    }

    /// Returns `kind/name`, the value of the `destination` label.
    pub fn label(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// Returns the ID of the equivalent Alloy component, if there is one.
    pub fn component_id(&self) -> Option<String> {
        match self.wire {
            ExportProtocol::LokiPush => Some(format!("loki.write.{}", self.name)),
            ExportProtocol::OtlpGrpc => Some(format!("otelcol.exporter.otlp.{}", self.name)),
            ExportProtocol::OtlpHttp => Some(format!("otelcol.exporter.otlphttp.{}", self.name)),
            ExportProtocol::PyroscopePush => Some(format!("pyroscope.write.{}", self.name)),
            ExportProtocol::RemoteWrite if self.class == DestinationClass::Listener => Some(self.label()),
            ExportProtocol::RemoteWrite => Some(format!("prometheus.remote_write.{}", self.name)),
            ExportProtocol::None => None,
        }
    }
}

/// A finished request to a backend, whether or not it succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub signal: Signal,
    /// The HTTP or gRPC status, or -1 if there was no response.
    pub status: i32,
    pub seconds: f64,
    /// The size of the body as sent.
    pub bytes: u64,
    pub items: u64,
    /// The time since the oldest record of the request was received.
    pub age_s: Option<f64>,
    /// The WAL shard that the records were read from.
    pub shard: usize,
    /// The sequence number of the request's last frame, or 0 if it is unknown.
    pub last_seq: u64,
}

/// [`Pace`] is computed from the events of this many seconds.
pub(super) const RECENT_S: u64 = 10;

/// A destination's throughput and latency over the last ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Pace {
    /// Counts the records that were recorded as sent, because a 2xx status alone does not prove delivery.
    pub records_per_s: f64,
    /// The 99th percentile of the duration of all requests, including failed ones.
    pub p99_ms: f64,
}
