//! The probe's connection, last status and last error, for the web UI. Rates cover its last [`RATE_WINDOW`] status
//! messages.

use ipc::{Hello, Status};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use telemetry::{LastError, Telemetry, unix_ms};

/// The number of status messages over which rates are computed. The probe sends one per second.
const RATE_WINDOW: usize = 10;
/// The maximum number of entries that are shown of a list. The probe is trusted, but its lists are still bounded.
const LISTED_MAX: usize = 1024;

/// A handle to the probe's state. It is cheap to clone, and all clones share the state.
#[derive(Clone)]
pub struct ProbeState(Arc<Inner>);

struct Inner {
    socket: String,
    telemetry: Telemetry,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    connected: bool,
    /// The time of the last change of `connected`, in Unix milliseconds.
    since_ms: u64,
    last_error: Option<LastError>,
    /// The Hello of the probe that connected last.
    hello: Option<Hello>,
    /// The latest status messages since the probe started, oldest first.
    recent_status: VecDeque<Status>,
}

/// The response of `/api/v1/probe`.
#[derive(Clone, Debug, Serialize)]
pub struct ProbeReport {
    pub configured: bool,
    pub connected: bool,
    pub socket: String,
    pub since_ms: u64,
    pub last_error: Option<Value>,
    pub hello: Option<Value>,
    pub status: Option<Value>,
    pub rates: Rates,
}

/// Rates per second over the latest status messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Rates {
    pub cpus: Vec<CpuRate>,
    pub lost_per_s: f64,
    pub log_bytes_per_s: f64,
    /// The probe's usage as a percentage of one CPU. It includes the BPF programs if the kernel accounts for them.
    pub probe_cpu_percent: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct CpuRate {
    pub cpu: u32,
    pub per_s: f64,
}

impl ProbeReport {
    /// Returns the report of a gateway without a configured probe.
    pub fn unconfigured() -> ProbeReport {
        ProbeReport {
            configured: false,
            connected: false,
            socket: String::new(),
            since_ms: 0,
            last_error: None,
            hello: None,
            status: None,
            rates: Rates::default(),
        }
    }
}

impl ProbeState {
    pub fn new(socket: &Path, telemetry: Telemetry) -> ProbeState {
        let state = State { since_ms: unix_ms(), ..State::default() };
        ProbeState(Arc::new(Inner { socket: socket.display().to_string(), telemetry, state: Mutex::new(state) }))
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
        (state.connected, state.since_ms) = (true, unix_ms());
        state.hello = Some(hello);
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
        status.groups.truncate(LISTED_MAX);
        status.dropped_proof.truncate(LISTED_MAX);
        let mut state = self.0.state.lock();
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
    pub fn shown(&self) -> ProbeReport {
        let state = self.0.state.lock();
        let hello = state.hello.as_ref().map(|h| {
            let start: String = h.start.iter().map(|b| format!("{b:02x}")).collect();
            json!({ "host": h.host, "kernel": h.kernel, "cpus": h.cpus, "hz": h.hz, "start": start, "boot": h.boot,
                "version": h.version, "features": h.features })
        });
        ProbeReport {
            configured: true,
            connected: state.connected,
            socket: self.0.socket.clone(),
            since_ms: state.since_ms,
            last_error: state.last_error.as_ref().map(|e| json!({ "at_ms": e.at_ms, "text": e.text })),
            hello,
            status: state.recent_status.back().and_then(|s| serde_json::to_value(s).ok()),
            rates: if state.connected { rates(&state.recent_status) } else { Rates::default() },
        }
    }
}

fn rates(statuses: &VecDeque<Status>) -> Rates {
    let (Some(first), Some(last)) = (statuses.front(), statuses.back()) else { return Rates::default() };
    let seconds = last.at_ns.saturating_sub(first.at_ns) as f64 / 1e9;
    if seconds <= 0.0 {
        return Rates::default();
    }
    let per_s = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;
    let lost = |s: &Status| s.lost.iter().fold(s.stacks_dropped, |sum, c| sum.saturating_add(c.value));
    let before = |cpu: u32| first.cpus.iter().find(|c| c.cpu == cpu).map_or(0, |c| c.samples);
    let cpus = last.cpus.iter().map(|c| CpuRate { cpu: c.cpu, per_s: per_s(before(c.cpu), c.samples) });
    let busy = |s: &Status| s.cpu_ns.saturating_add(s.bpf_ns);
    Rates {
        cpus: cpus.collect(),
        lost_per_s: per_s(lost(first), lost(last)),
        log_bytes_per_s: per_s(first.log.read, last.log.read),
        probe_cpu_percent: per_s(busy(first), busy(last)) / 1e9 * 100.0,
    }
}
