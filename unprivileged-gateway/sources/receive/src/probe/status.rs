//! The probe's connection, last status and last error, for the web UI and the list of problems. Rates cover its last
//! [`RATE_WINDOW`] status messages.

use super::coverage::{self, Reported};
use super::problems;
use crate::listener::ConnectionNumbers;
use api::{CpuRate, ProbeHello, ProbeRates, ProbeResponse};
use ipc::{FileReport, Hello, LostText, PodContainers, Status};
use model::file_roots::PODS;
use model::hex;
use parking_lot::Mutex;
use pods::PodIndex;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Intake;
use telemetry::problems::Observations;
use telemetry::{LastError, ProbeGap, Telemetry, unix_ms};

/// The number of status messages over which rates are computed. The probe sends one per second.
const RATE_WINDOW: usize = 10;
/// The maximum number of entries that are shown of a list. The probe is trusted, but its lists are still bounded.
const LISTED_MAX: usize = 1024;
/// The probe sends its status, and its report of the files, at least every ten seconds.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// A handle to the probe's state. It is cheap to clone, and all clones share the state.
#[derive(Clone)]
pub struct ProbeState(Arc<Inner>);

struct Inner {
    socket: String,
    telemetry: Telemetry,
    connections: ConnectionNumbers,
    state: Mutex<ConnectionStatus>,
}

#[derive(Default)]
struct ConnectionStatus {
    connected: bool,
    /// The time of the last change of `connected`, in Unix milliseconds.
    since_ms: u64,
    last_error: Option<LastError>,
    /// The Hello of the probe that connected last.
    hello: Option<Hello>,
    /// The latest status messages since the probe started, oldest first.
    recent_status: VecDeque<Status>,
    /// The last report of the connected probe, and apart from it the containers, which the API does not show.
    files: Option<FileReport>,
    containers: Option<PodContainers>,
    /// The losses that have been counted. They outlast a connection, as they do in the probe.
    losses: Vec<LostText>,
    /// When the probe has last shown that it works. It is `None` while the gateway does not read from it.
    heard_at: Option<Instant>,
    /// The sets of files that the configuration names.
    sources: Vec<String>,
    /// It is `None` while the client does not run.
    pod_logs: Option<PodLogs>,
}

/// What tells which containers should be read.
#[derive(Clone)]
pub(super) struct PodLogs {
    pub(super) pods: PodIndex,
    pub(super) intake: Intake,
}

impl ProbeState {
    pub fn new(socket: &Path, telemetry: Telemetry) -> ProbeState {
        telemetry.probe().connected(false);
        let state = ConnectionStatus { since_ms: unix_ms(), ..ConnectionStatus::default() };
        let socket = socket.display().to_string();
        let connections = ConnectionNumbers::default();
        ProbeState(Arc::new(Inner { socket, telemetry, connections, state: Mutex::new(state) }))
    }

    /// Returns the connections that are compared with those which the probe reports. The listeners add to them.
    pub fn connections(&self) -> &ConnectionNumbers {
        &self.0.connections
    }

    /// Records what the configuration asks of the probe.
    pub(super) fn expect(&self, sources: Vec<String>, pod_logs: PodLogs) {
        let mut state = self.0.state.lock();
        state.sources = sources;
        state.pod_logs = Some(pod_logs);
    }

    /// Releases the store, which must not outlive the gateway's components.
    pub(super) fn expect_nothing(&self) {
        self.0.state.lock().pod_logs = None;
    }

    /// While the gateway does not read, the probe's silence says nothing about the probe.
    pub(super) fn set_reading(&self, is_reading: bool) {
        self.0.state.lock().heard_at = is_reading.then(Instant::now);
    }

    /// Records that a probe connected.
    pub(super) fn hello(&self, hello: &Hello) {
        let mut hello = hello.clone();
        hello.features.truncate(LISTED_MAX);
        tracing::info!(host = hello.host, kernel = hello.kernel, hz = hello.hz, "connected to the probe");
        for feature in hello.features.iter().filter(|f| !f.on) {
            tracing::warn!(feature = feature.name, reason = feature.reason, "a feature of the probe is off");
        }
        let mut state = self.0.state.lock();
        if state.hello.as_ref().is_none_or(|h| h.start != hello.start) {
            state.recent_status.clear();
        }
        state.connected = true;
        state.since_ms = unix_ms();
        state.hello = Some(hello);
        state.files = None;
        state.containers = None;
        state.heard_at = Some(Instant::now());
        self.0.telemetry.probe().connected(true);
    }

    pub(super) fn status(&self, status: &Status) {
        let mut status = status.clone();
        status.cpus.truncate(LISTED_MAX);
        for list in [
            &mut status.lost,
            &mut status.ends,
            &mut status.runtime_faults,
            &mut status.files_refused,
            &mut status.log_dropped,
        ] {
            list.truncate(LISTED_MAX);
        }
        status.closed_paths.truncate(LISTED_MAX);
        status.groups.truncate(LISTED_MAX);
        status.dropped_proof.truncate(LISTED_MAX);
        let mut state = self.0.state.lock();
        // Another thread of the probe sends the status, so only the report shows that it still reads files.
        if status.files.is_some() || state.files.is_none() {
            state.heard_at = Some(Instant::now());
        }
        if let Some(mut report) = status.files.take() {
            state.containers = report.containers.take();
            self.0.telemetry.probe().gap(ProbeGap::LogBytes, problems::growth_of_losses(&state.losses, &report.lost));
            state.losses.clone_from(&report.lost);
            state.files = Some(report);
        }
        if let Some(hello) = &state.hello {
            self.0.telemetry.probe().status(hello.start, &status);
        }
        // A clock that was set back would give invalid rates.
        if state.recent_status.back().is_some_and(|last| last.at_ns >= status.at_ns) {
            state.recent_status.clear();
        }
        if state.recent_status.len() == RATE_WINDOW {
            state.recent_status.pop_front();
        }
        state.recent_status.push_back(status);
    }

    /// Records that no probe is connected. Returns true if the state or the error has changed.
    pub(super) fn gone(&self, why: Option<&str>) -> bool {
        let mut state = self.0.state.lock();
        let was = std::mem::replace(&mut state.connected, false);
        if was {
            state.since_ms = unix_ms();
        }
        self.0.telemetry.probe().connected(false);
        let Some(text) = why else { return was };
        let has_changed = was || state.last_error.as_ref().is_none_or(|e| e.text != text);
        state.last_error = Some(LastError { at_ms: unix_ms(), text: text.to_owned() });
        has_changed
    }

    pub fn is_connected(&self) -> bool {
        self.0.state.lock().connected
    }

    /// Returns a consistent snapshot.
    pub fn shown(&self) -> ProbeResponse {
        let state = self.0.state.lock();
        let hello =
            state.hello.clone().map(|Hello { version, start, boot, host, kernel, cpus, hz, features, .. }| {
                let start = hex::encode(start);
                ProbeHello { host, kernel, cpus, hz, start, boot, version, features }
            });
        ProbeResponse {
            configured: true,
            connected: state.connected,
            socket: self.0.socket.clone(),
            since_ms: state.since_ms,
            last_error: state.last_error.clone(),
            hello,
            status: state.recent_status.back().cloned(),
            rates: if state.connected { rates(&state.recent_status) } else { ProbeRates::default() },
            files: state.files.clone(),
        }
    }

    /// Reports what the probe does not collect. `kubernetes_node` is the name that Kubernetes has for this machine.
    pub fn observe(&self, kubernetes_node: &str, observed: &mut Observations) {
        let shown = self.shown();
        let state = self.0.state.lock();
        let is_stalled = state.heard_at.is_some_and(|at| at.elapsed() >= STALLED_AFTER);
        let is_reading = state.heard_at.is_some();
        let sources = state.sources.clone();
        let pod_logs = state.pod_logs.clone();
        let containers = state.containers.as_ref().map(Reported::new);
        drop(state);

        let reported = if !shown.connected {
            observed.add(problems::disconnected(&shown));
            Some(Reported::nothing())
        } else if is_stalled {
            observed.add(problems::stalled(&shown));
            Some(Reported::nothing())
        } else {
            problems::observe(&shown, &sources, &self.0.telemetry, observed);
            if reads_logs(&shown) { containers.filter(|_| is_reading) } else { Some(Reported::nothing()) }
        };

        if let (Some(reported), Some(PodLogs { pods, intake })) = (reported, pod_logs)
            && sources.iter().any(|source| source == PODS)
            && pods.is_watched()
        {
            coverage::observe(&reported, kubernetes_node, &pods, &intake.stages(), observed);
        }
    }

    /// Says whether the logs of a pod of this node are read.
    pub fn inputs_of(&self, pod: &pods::object::Pod) -> Vec<api::WhyInput> {
        let state = self.0.state.lock();
        let pod_logs = state.pod_logs.clone().filter(|_| state.sources.iter().any(|source| source == PODS));
        let reported =
            state.containers.as_ref().filter(|_| state.connected).map_or_else(Reported::nothing, Reported::new);
        drop(state);

        let Some(PodLogs { pods, intake }) = pod_logs else {
            let [name, state, remedy] = ["the pod's log", "is not collected", "set `logs.pods`"].map(str::to_owned);
            return vec![api::WhyInput { name, state, remedy }];
        };
        coverage::inputs(&reported, pod, &pods, &intake.stages())
    }
}

fn reads_logs(probe: &ProbeResponse) -> bool {
    let mut features = probe.hello.iter().flat_map(|hello| &hello.features);
    features.all(|feature| feature.name != "logs" || feature.on)
}

fn rates(statuses: &VecDeque<Status>) -> ProbeRates {
    let (Some(first), Some(last)) = (statuses.front(), statuses.back()) else { return ProbeRates::default() };
    let seconds = last.at_ns.saturating_sub(first.at_ns) as f64 / 1e9;
    if seconds <= 0.0 {
        return ProbeRates::default();
    }
    let per_s = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;
    let cpus = last
        .cpus
        .iter()
        .map(|latest| CpuRate { cpu: latest.cpu, per_s: per_s(samples_on(first, latest.cpu), latest.samples) });
    ProbeRates {
        cpus: cpus.collect(),
        lost_per_s: per_s(lost(first), lost(last)),
        log_bytes_per_s: per_s(first.log.read, last.log.read),
        probe_cpu_percent: per_s(busy_ns(first), busy_ns(last)) / 1e9 * 100.0,
    }
}

fn samples_on(status: &Status, cpu: u32) -> u64 {
    status.cpus.iter().find(|counts| counts.cpu == cpu).map_or(0, |counts| counts.samples)
}

fn lost(status: &Status) -> u64 {
    status.lost.iter().fold(status.stacks_dropped, |sum, counter| sum.saturating_add(counter.value))
}

fn busy_ns(status: &Status) -> u64 {
    status.cpu_ns.saturating_add(status.bpf_ns)
}
