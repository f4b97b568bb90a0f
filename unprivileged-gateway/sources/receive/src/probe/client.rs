//! Maintains the connection to the probe. It reconnects promptly after a disconnect, and with a backoff of up to a
//! minute after protocol errors.

use super::containers::ContainerRules;
use super::inbox::{Disconnect, FrameReader};
use super::session::{self, ProbeContext};
use super::status::{PodLogs, ProbeState};
use crate::listener::ListenerServices;
use component::{Component, PrepareError, Prepared, Role, Task};
use config::Config;
use model::file_roots::{DOCKER, PODS};
use pprof::Limits;
use retry::Backoff;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use store::Intake;
use store::budget::Budget;
use store::containers::KnownContainers;
use store::enrich::lines::{LogFileMetadata, TIMEOUT};
use telemetry::Telemetry;
use telemetry::source::Source;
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
    pub intake: Intake,
    pub known_containers: KnownContainers,
    pub budget: Budget,
    pub telemetry: Telemetry,
    /// The source of Kubernetes metadata for the records. It is empty outside Kubernetes.
    pub lines: LogFileMetadata,
    pub stop: CancellationToken,
}

/// The client of the probe's socket.
#[derive(PartialEq)]
pub(crate) struct ProbeSettings {
    socket: PathBuf,
    node: String,
    sources: super::files::Sources,
    /// The section `logs.docker` without its parser, which is a part of the stages.
    docker: Option<config::Docker>,
    window: Option<Duration>,
}

impl ProbeSettings {
    pub(crate) fn of(config: &Config) -> Option<ProbeSettings> {
        let logs = config.logs.clone().unwrap_or_default();
        let mut sources: super::files::Sources =
            logs.files.iter().map(|(name, files)| (name.clone(), files.encoding())).collect();
        if logs.pods.is_some() {
            sources.insert(PODS.to_owned(), None);
        }
        if logs.docker.is_some() {
            sources.insert(DOCKER.to_owned(), None);
        }
        Some(ProbeSettings {
            socket: config.probe.as_ref()?.socket.clone(),
            node: config.node.name.clone(),
            sources,
            docker: logs.docker.map(|docker| config::Docker { parse: None, ..docker }),
            window: config.profiles.as_ref().and_then(|profiles| profiles.cpu.as_ref()).map(|cpu| cpu.window),
        })
    }
}

impl Component for ProbeSettings {
    type Services = (ListenerServices, ProbeState);
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "logs and profiles of the probe".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        if self.docker.is_some() { vec![Source::Probe, Source::Docker] } else { vec![Source::Probe] }
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let (ListenerServices { storage, budget, pods, .. }, probe_state) = services.clone();
        let containers = ContainerRules::new(&self.docker.clone().unwrap_or_default());
        let setup = Setup {
            socket: self.socket.clone(),
            node: self.node.clone(),
            sources: self.sources.clone(),
            containers: containers.map_err(|bad| format!("`logs.docker.relabel`: {}", bad.why))?,
            window: self.window,
            telemetry: storage.store.telemetry().clone(),
            intake: storage.intake,
            known_containers: storage.containers,
            budget,
            lines: LogFileMetadata::new(pods, TIMEOUT),
            stop: stop.clone(),
        };
        // It has a thread of its own, so that converting stacks to profiles never delays the other receivers.
        Ok(Task::thread("probe".into(), || setup.run(probe_state)).into())
    }
}

impl Setup {
    pub(super) async fn run(self, probe_state: ProbeState) {
        let Setup { socket, node, sources, containers, window, intake, budget, telemetry, lines, stop, .. } = self;
        let pod_logs = PodLogs { pods: lines.pods().clone(), intake: intake.clone() };
        probe_state.expect(sources.keys().cloned().collect(), pod_logs);
        let limits = Limits::default();
        let warned = Default::default();
        let mut context = ProbeContext {
            intake,
            known_containers: self.known_containers,
            telemetry,
            probe_state,
            node,
            sources,
            containers,
            window,
            limits,
            lines,
            warned,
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
        context.probe_state.expect_nothing();
    }
}
