//! Helpers that start loads and sinks and verify what arrived.

use crate::gateway::Setup;
use loadgen::pod_logs::{self, Behaviour, Kubelet, Written};
use loadgen::run::{Options, run};
use loadgen::send_log::SendLog;
use loadgen::sink::record::RecordKind;
use loadgen::sink::{self, Sink};
use loadgen::summary::Summary;
use loadgen::verify::{Verification, verify_until_idle};
use loadgen::{Endpoint, Protocol, Signal};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;

/// A sink that receives nothing new for this long is assumed to be complete. On a busy machine a push can time out
/// after 10 s, so this leaves time for its retry.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a sink with all listeners on free ports. It keeps the last 20,000 records.
pub async fn sink() -> Sink {
    sink_at(None).await
}

/// Starts a sink with Loki's listener on a given address, to simulate a backend that starts late.
pub async fn sink_at(loki: Option<SocketAddr>) -> Sink {
    let any = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let options = sink::Options {
        loki: loki.or(any),
        otlp_grpc: any,
        otlp_http: any,
        pyroscope: any,
        remote_write: any,
        order: sink::series::OrderingRules::Prometheus,
        control: any,
        keep: 20_000,
        ..sink::Options::default()
    };
    Sink::start(options).await.expect("start the test server")
}

/// Starts pods that restart, are replaced and rotate their files often. No file is deleted, so a missing line is the
/// reader's fault.
pub fn pods(log_root: &Path, pods: u32, lines_per_second: u32) -> Kubelet {
    let behaviour = Behaviour { split_lines: true, churn: Some(1), ..Behaviour::default() };
    Kubelet::start(pod_logs::Options::new(log_root, pods, lines_per_second, 100_000, behaviour))
}

/// Counts the lines of pods that the sink has not received.
pub fn missing_lines(sink: &Sink, written: &Written) -> u64 {
    written.senders.iter().map(|(sender, lines)| sink.missing(RecordKind::Loki, *sender, *lines)).sum()
}

/// A load for a gateway, with sender numbers that are unique in this process.
pub struct Load {
    pub options: Options,
    out: PathBuf,
}

impl Load {
    pub fn new(setup: &Setup, protocol: Protocol, signal: Signal) -> Load {
        static SENDERS: AtomicU32 = AtomicU32::new(1);
        let address = if protocol == Protocol::Grpc { setup.grpc } else { setup.otlp_http };
        let mut options = Options::new(Endpoint { protocol, address }, signal);
        options.first_sender = SENDERS.fetch_add(64, Relaxed);
        let out = setup.scratch.path().join(format!("ledger-{}.json", options.first_sender));
        options.out = Some(out.clone());
        Load { options, out }
    }

    pub fn with(mut self, change: impl FnOnce(&mut Options)) -> Load {
        change(&mut self.options);
        self
    }

    pub fn records(self, n: u64) -> Load {
        self.with(|o| {
            o.records = Some(n);
            o.duration = Duration::from_secs(120);
        })
    }

    pub fn rate(self, rate: f64, seconds: f64) -> Load {
        self.with(|o| {
            o.rate = Some(rate);
            o.duration = Duration::from_secs_f64(seconds);
        })
    }

    /// Sends the whole load and waits until it is done.
    pub async fn send(self) -> Sent {
        let (_stop, stopping) = watch::channel(false);
        let summary = run(self.options, stopping).await.expect("run the load");
        Sent { summary, ledger: SendLog::read(&self.out).expect("read the send log") }
    }

    /// Sends in the background.
    pub fn begin(self) -> Sending {
        let (stop, stopping) = watch::channel(false);
        let out = self.out;
        Sending { task: tokio::spawn(run(self.options, stopping)), stop, out }
    }
}

pub struct Sending {
    task: tokio::task::JoinHandle<std::io::Result<Summary>>,
    stop: watch::Sender<bool>,
    out: PathBuf,
}

impl Sending {
    pub async fn stop(self) -> Sent {
        let _ = self.stop.send(true);
        self.end().await
    }

    pub async fn end(self) -> Sent {
        let summary = self.task.await.expect("the load task should not panic").expect("run the load");
        Sent { summary, ledger: SendLog::read(&self.out).expect("read the send log") }
    }
}

pub struct Sent {
    pub summary: Summary,
    pub ledger: SendLog,
}

impl Sent {
    /// Waits until the sink has all records or receives no more, and returns the comparison.
    pub fn verdict(&self, sink: &Sink) -> Verification {
        let checked = || verify_until_idle(&self.ledger, TIMEOUT, || Ok(sink.report(true)));
        tokio::task::block_in_place(checked).expect("verify the sink's report")
    }

    /// Asserts that every acknowledged record arrived exactly once, and that no refused record arrived.
    pub fn assert_complete_and_once(&self, sink: &Sink) -> Verification {
        let v = self.verdict(sink);
        assert_eq!((v.lost, v.duplicated, v.stored_though_refused), (0, 0, 0), "{v:?}");
        assert!(v.acked > 0, "nothing was acknowledged: {:?}", self.summary);
        v
    }
}
