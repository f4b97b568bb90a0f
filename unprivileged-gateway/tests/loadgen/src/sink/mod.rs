//! Simulated Loki, OTLP gRPC, OTLP HTTP, Pyroscope and remote-write backends that count the records they receive.
//!
//! They validate, limit and respond as the real servers do ([`settings`]), even where that is surprising, and fail on
//! request ([`fault`]). Only record numbers, counters and the last `keep` records are stored.

pub mod decode;
pub mod fault;
pub mod profile;
pub mod record;
pub mod series;
pub mod settings;

mod bucket;
mod control;
mod go_format;
mod listeners;
mod loki;
mod moment;
mod otlp;
mod pyroscope;
mod server;

use crate::sequence_set;
use fault::{Fault, Faults};
use parking_lot::Mutex;
use record::{RecordKind, Report, SinkState};
use settings::Settings;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// The settings of a sink. A listener without an address is disabled, and port 0 picks a free port.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub loki: Option<SocketAddr>,
    pub otlp_grpc: Option<SocketAddr>,
    pub otlp_http: Option<SocketAddr>,
    pub pyroscope: Option<SocketAddr>,
    pub remote_write: Option<SocketAddr>,
    /// How the remote-write listener treats out-of-order samples.
    pub order: series::OrderingRules,
    pub control: Option<SocketAddr>,
    /// The number of records that are kept in full for `GET /recent`.
    pub keep: usize,
    pub fault: Fault,
    /// The limits of the simulated servers, which default to those of the real ones.
    pub settings: Settings,
}

/// The state that the listeners of one sink share.
#[derive(Default)]
pub(crate) struct SinkContext {
    record: Mutex<SinkState>,
    series: Mutex<series::Series>,
    faults: Faults,
    settings: Mutex<Settings>,
    loki: Mutex<loki::Loki>,
    pyroscope: Mutex<pyroscope::Pyroscope>,
}

impl SinkContext {
    fn settings(&self) -> Settings {
        self.settings.lock().clone()
    }

    fn set(&self, settings: Settings) {
        *self.settings.lock() = settings;
    }
}

/// A running sink. Dropping it closes its listeners and connections.
pub struct Sink {
    shared: Arc<SinkContext>,
    tasks: JoinSet<()>,
    pub loki: Option<SocketAddr>,
    pub otlp_grpc: Option<SocketAddr>,
    pub otlp_http: Option<SocketAddr>,
    pub pyroscope: Option<SocketAddr>,
    pub remote_write: Option<SocketAddr>,
    pub control: Option<SocketAddr>,
}

impl Sink {
    /// Binds every configured listener. Fails if an address cannot be bound or is not loopback.
    pub async fn start(options: Options) -> io::Result<Sink> {
        let record = Mutex::new(SinkState::new(options.keep));
        let series = Mutex::new(series::Series::new(options.order));
        let shared = Arc::new(SinkContext { record, series, ..SinkContext::default() });
        shared.faults.set(options.fault);
        shared.set(options.settings);
        let mut sink = Sink {
            shared,
            tasks: JoinSet::new(),
            loki: None,
            otlp_grpc: None,
            otlp_http: None,
            pyroscope: None,
            remote_write: None,
            control: None,
        };
        sink.loki = sink.open(options.loki, listeners::ListenerKind::Loki).await?;
        sink.otlp_grpc = sink.open(options.otlp_grpc, listeners::ListenerKind::OtlpGrpc).await?;
        sink.otlp_http = sink.open(options.otlp_http, listeners::ListenerKind::OtlpHttp).await?;
        sink.pyroscope = sink.open(options.pyroscope, listeners::ListenerKind::Pyroscope).await?;
        sink.remote_write = sink.open(options.remote_write, listeners::ListenerKind::RemoteWrite).await?;
        sink.control = sink.open(options.control, listeners::ListenerKind::Control).await?;
        Ok(sink)
    }

    async fn open(&mut self, at: Option<SocketAddr>, kind: listeners::ListenerKind) -> io::Result<Option<SocketAddr>> {
        let Some(at) = at else { return Ok(None) };
        if !at.ip().is_loopback() {
            return Err(io::Error::other(format!("{at} is not a loopback address; the sink has no authentication")));
        }
        let listener =
            TcpListener::bind(at).await.map_err(|e| io::Error::new(e.kind(), format!("cannot listen on {at}: {e}")))?;
        let bound = listener.local_addr()?;
        self.tasks.spawn(listeners::serve(listener, kind, self.shared.clone()));
        Ok(Some(bound))
    }

    pub fn fault(&self, fault: Fault) {
        self.shared.faults.set(fault);
    }

    /// Replaces the limits of the simulated servers.
    pub fn set(&self, settings: Settings) {
        self.shared.set(settings);
    }

    pub fn report(&self, runs: bool) -> Report {
        self.shared.record.lock().report(runs)
    }

    pub fn recent(&self) -> Vec<serde_json::Value> {
        self.shared.record.lock().kept().cloned().collect()
    }

    /// Removes the kept records and returns them, so that a long test can examine every record.
    pub fn take_recent(&self) -> Vec<serde_json::Value> {
        self.shared.record.lock().take_kept()
    }

    /// Calls `inspect` with the series that were received by remote write.
    pub fn series<T>(&self, inspect: impl FnOnce(&series::Series) -> T) -> T {
        inspect(&self.shared.series.lock())
    }

    pub fn profiles(&self) -> profile::Profiles {
        self.shared.record.lock().profiles.clone()
    }

    pub fn reset(&self) {
        self.shared.record.lock().reset();
    }

    /// Returns how many of a sender's numbers in `0..upto` are missing.
    pub fn missing(&self, lane: RecordKind, sender: u32, upto: u64) -> u64 {
        self.shared.record.lock().presence(lane, sender).map_or(upto, |p| sequence_set::count(&p.missing(upto)))
    }
}
