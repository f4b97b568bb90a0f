//! Maintains the connection to the probe. It reconnects promptly after a disconnect, and with a backoff of up to a
//! minute after protocol errors.

use super::containers::ContainerRules;
use super::inbox::FrameReader;
use super::session::{self, Disconnect, ProbeContext};
use super::status::ProbeState;
use config::Config;
use model::file_roots::{DOCKER, PODS};
use pods::PodIndex;
use pprof::Limits;
use retry::Backoff;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use store::Store;
use store::budget::Budget;
use store::enrich::lines::{LogFileMetadata, TIMEOUT};
use telemetry::Telemetry;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// The backoff while the probe is unreachable. It is short because the probe may be starting.
const ABSENT_FIRST: Duration = Duration::from_millis(200);
const ABSENT_MAX: Duration = Duration::from_secs(5);
/// The backoff after a protocol error.
const BROKEN_FIRST: Duration = Duration::from_secs(1);
const BROKEN_MAX: Duration = Duration::from_secs(60);
/// A connection that lasted this long resets the backoff.
const GOOD_AFTER: Duration = Duration::from_secs(60);

pub struct Setup {
    pub socket: PathBuf,
    pub node: String,
    pub sources: super::files::Sources,
    pub containers: ContainerRules,
    /// The configured length of a profiling window.
    pub window: Option<Duration>,
    pub store: Store,
    pub budget: Budget,
    pub telemetry: Telemetry,
    /// The source of Kubernetes metadata for the records. It is empty outside Kubernetes.
    pub lines: LogFileMetadata,
    pub stop: CancellationToken,
}

/// Starts the client if a probe is configured. It reports to `probe_state`. Fails if the thread cannot be started.
pub fn start(
    config: &Config,
    probe_state: &ProbeState,
    store: &Store,
    budget: &Budget,
    telemetry: &Telemetry,
    pods: &PodIndex,
    stop: &CancellationToken,
) -> std::io::Result<Option<JoinHandle<()>>> {
    let Some(probe) = &config.probe else { return Ok(None) };
    let logs = config.logs.clone().unwrap_or_default();
    let files = logs.files.iter().map(|(name, files)| (name.clone(), files.encoding()));
    let roots = [logs.pods.map(|_| PODS), logs.docker.as_ref().map(|_| DOCKER)];
    let sources = files.chain(roots.into_iter().flatten().map(|root| (root.to_owned(), None))).collect();
    let containers = ContainerRules::new(&logs.docker.unwrap_or_default());
    let containers = containers.map_err(|bad| std::io::Error::other(format!("`logs.docker.relabel`: {}", bad.why)))?;
    Setup {
        socket: probe.socket.clone(),
        node: config.node.name.clone(),
        sources,
        containers,
        window: config.profiles.as_ref().and_then(|p| p.cpu.as_ref()).map(|cpu| cpu.window),
        store: store.clone(),
        budget: budget.clone(),
        telemetry: telemetry.clone(),
        lines: LogFileMetadata::new(pods.clone(), TIMEOUT),
        stop: stop.clone(),
    }
    .start_on(probe_state.clone())
    .map(Some)
}

impl Setup {
    pub fn start(self) -> std::io::Result<(ProbeState, JoinHandle<()>)> {
        let probe_state = ProbeState::new(&self.socket, self.telemetry.clone());
        Ok((probe_state.clone(), self.start_on(probe_state)?))
    }

    /// Starts a thread with its own runtime, so that converting stacks to profiles never delays the other receivers.
    fn start_on(self, probe_state: ProbeState) -> std::io::Result<JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("probe".into()).spawn(move || runtime.block_on(self.run(probe_state)))
    }

    async fn run(self, probe_state: ProbeState) {
        let Setup { socket, node, sources, containers, window, store, budget, telemetry, lines, stop } = self;
        let limits = Limits::default();
        let reported = Default::default();
        let mut context = ProbeContext {
            store,
            telemetry,
            probe_state,
            node,
            sources,
            containers,
            window,
            limits,
            lines,
            warned: reported,
        };
        let mut absent = Backoff::new(ABSENT_FIRST, ABSENT_MAX);
        let mut broken = Backoff::new(BROKEN_FIRST, BROKEN_MAX);
        while !stop.is_cancelled() {
            let begun = Instant::now();
            let (end, greeted) = match UnixStream::connect(&socket).await {
                Ok(stream) => {
                    let budget = budget.clone();
                    session::run(&mut context, |from| FrameReader::new(from, budget), stream, stop.clone()).await
                }
                Err(e) => {
                    (Disconnect::Gone(format!("cannot connect to the probe at {}: {e}", socket.display())), false)
                }
            };
            if greeted {
                absent.reset();
                if begun.elapsed() >= GOOD_AFTER {
                    broken.reset();
                }
            }
            let (text, pause) = match end {
                Disconnect::Stopped => break,
                Disconnect::Gone(text) => (text, absent.pause()),
                Disconnect::Refused(text) => {
                    (format!("the WAL failed to store appended frames: {text}"), absent.pause())
                }
                Disconnect::Broken(text) => {
                    let pause = broken.pause();
                    tracing::error!(why = text, pause_s = pause.as_secs(), "the probe violated the socket protocol");
                    (format!("the probe violated the protocol: {text}"), pause)
                }
            };
            if context.probe_state.gone(Some(&text)) {
                tracing::warn!(why = text, "not connected to the probe; retrying");
            }
            stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
        context.probe_state.gone(None);
    }
}
