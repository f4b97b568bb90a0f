//! Profiles of the last minutes.
//!
//! Each window is kept gzipped, at a tenth of its size, with a summary for the process list. A flame graph decodes its
//! windows into one [`tree`] outside the lock, which takes milliseconds for one minute of a busy machine.

mod condense;
mod export;
mod queries;
mod replicas;
mod senders;
pub(super) mod transfer;
mod tree;

use crate::log_line::ALLOCATION_BYTES;
use crate::value::head;
use api::{CoveredRange, CpuTimeline, Instance, ProcessGroup, ProcessSamples, ProcessesResponse, ProfileResponse};
use condense::{Condenser, LIBRARY_PATHS};
use ipc::stacks::UnwindEnd;
use model::Malformed;
use model::envelope::IntakeMetadata;
use model::sort::CompactSort;
use pprof::{LocationKind, Profile};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use store::profiles::inflate;

pub use export::ExportError;
pub use tree::NODES_MAX;
use tree::Tree;

/// The maximum number of groups in a response, and of processes in a group.
pub const GROUPS_MAX: usize = 1_000;
pub const PROCESSES_MAX: usize = 500;
/// The maximum length of the name of a process or script. Each process has its own copy.
const PROCESS_NAME_BYTES_MAX: usize = 128;
/// The maximum number of points in the CPU usage chart.
const POINTS_MAX: u64 = 300;
/// The minimum width of a point, which is the length of the probe's window.
const STEP_MS: u64 = 15_000;
/// The probe's profiles of a program without a service name have this prefix, which the web UI does not show.
const PROBE_PREFIX: &str = "ebpf/";
/// Longer windows are clamped to this duration.
const WINDOW_NS_MAX: u64 = 3_600 * 1_000_000_000;

/// Selects windows and stacks. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct ProfileQuery {
    /// The service of the profile, or of its process's records, or the name of a program or script. An empty string
    /// matches all.
    pub service: String,
    pub pid: Option<u32>,
    /// The pod as `NAMESPACE/POD`. An empty string matches all.
    pub pod: String,
    /// Whether to select off-CPU time instead of CPU time.
    pub off_cpu: bool,
    /// Whether calls from different source lines are kept separate.
    pub with_lines: bool,
    /// Whether the frames of interpreters are removed and the trunk is marked; see [`condense`].
    pub is_condensed: bool,
    pub with_timeline: bool,
    /// The known instances of `service`, from [`crate::View::instances_of`].
    pub instances: Vec<Instance>,
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
}

/// The labels that identify a profile's source.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
struct ProfileLabels {
    service: Arc<str>,
    container: Arc<str>,
    namespace: Arc<str>,
    pod: Arc<str>,
}

impl ProfileLabels {
    /// Returns the service that is known for the pod, or else for the process.
    fn service_of(&self, pid: u32, services: &BTreeMap<Instance, String>) -> Option<String> {
        let pod = Instance::Pod { namespace: self.namespace.to_string(), pod: self.pod.to_string() };
        services.get(&pod).or(services.get(&Instance::Process { pid })).cloned()
    }

    fn runs(&self, instance: &Instance, process: u32) -> bool {
        match instance {
            Instance::Pod { namespace, pod } => (&**namespace, &**pod) == (&*self.namespace, &*self.pod),
            Instance::Process { pid } => *pid == process,
        }
    }
}

/// One profile from the WAL.
pub(super) struct Window {
    received_at: u64,
    from_ns: u64,
    to_ns: u64,
    period_ns: u64,
    off_cpu: bool,
    labels: ProfileLabels,
    /// The machine, within which a PID is unique.
    node: Arc<str>,
    processes: Box<[ProcessSamples]>,
    /// The numbers of the connections to the gateway, each with its process.
    senders: Vec<(u64, u32)>,
    samples: u64,
    gzip: Box<[u8]>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Profiles {
    windows: VecDeque<Arc<Window>>,
    pub(super) senders: senders::Senders,
    pub(super) bytes: usize,
    pub(super) evicted: u64,
    pub(super) last_seq: Option<u64>,
}

impl Window {
    /// Decodes a profile once to compute its summary.
    pub(super) fn read(intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<Window, Malformed> {
        let inflated = inflate(raw)?;
        let profile = pprof::read(&inflated)?;
        let label = |name: &str| -> Arc<str> {
            let found = intake_meta.enrichment.iter().find(|(n, _)| n == name);
            found.map_or("", |(_, value)| value.as_str()).into()
        };
        let first_of = |names: [&str; 2]| names.into_iter().map(label).find(|v| !v.is_empty()).unwrap_or_default();
        let processes = summary(&profile, &intake_meta.resident_kib);
        let names: usize = processes.iter().map(|p| p.comm.len() + p.script.len() + 2 * ALLOCATION_BYTES).sum();
        let duration = profile.duration_ns.min(WINDOW_NS_MAX);
        Ok(Window {
            received_at: intake_meta.received_at,
            from_ns: profile.time_ns,
            to_ns: profile.time_ns.saturating_add(duration),
            period_ns: profile.period_ns,
            off_cpu: *label("__name__") == *pprof::OFF_CPU,
            labels: ProfileLabels {
                service: label("service_name"),
                container: first_of(["container", "container_id"]),
                namespace: label("namespace"),
                pod: first_of(["pod", "pod_uid"]),
            },
            node: label("node"),
            senders: intake_meta.senders.clone(),
            samples: processes.iter().map(|p| p.samples).sum(),
            bytes: size_of::<Window>()
                + raw.len()
                + names
                + processes.len() * size_of::<ProcessSamples>()
                + 5 * ALLOCATION_BYTES,
            processes: processes.into(),
            gzip: raw.into(),
        })
    }

    pub(super) fn samples(&self) -> u64 {
        self.samples
    }

    /// Returns the namespace and the name of the pod.
    pub(super) fn pod(&self) -> (&str, &str) {
        (&self.labels.namespace, &self.labels.pod)
    }

    /// Returns the start and the end in Unix nanoseconds.
    pub(super) fn times(&self) -> (u64, u64) {
        (self.from_ns, self.to_ns)
    }

    /// Returns the processes that a query selects, whatever its time range is.
    fn selected(&self, query: &ProfileQuery) -> impl Iterator<Item = &ProcessSamples> {
        let ProfileLabels { service, namespace, pod, .. } = &self.labels;
        let is_pod = query.pod.is_empty() || query.pod.split_once('/') == Some((namespace, pod));
        let is_whole = ["", service, service.trim_start_matches(PROBE_PREFIX)].contains(&&*query.service);
        self.processes.iter().filter(move |process| {
            let is_service = is_whole
                || [&*process.comm, &*process.script].contains(&&*query.service)
                || query.instances.iter().any(|instance| self.labels.runs(instance, process.pid));
            is_pod && is_service && query.pid.is_none_or(|wanted| wanted == process.pid)
        })
    }

    /// Returns the nanoseconds that the selected processes used, or `None` if there are none.
    fn used_ns(&self, query: &ProfileQuery) -> Option<f64> {
        self.selected(query).map(|process| process.samples as f64 * self.period_ns as f64).reduce(|a, b| a + b)
    }

    pub(super) fn is_within(&self, query: &ProfileQuery) -> bool {
        let ms = |ns: u64| ns / 1_000_000;
        self.off_cpu == query.off_cpu
            && self.selected(query).next().is_some()
            && query.from_ms.is_none_or(|from| ms(self.to_ns) > from)
            && query.to_ms.is_none_or(|to| ms(self.from_ns) < to)
    }
}

/// Whether a profile measures CPU or off-CPU time. The view does not show memory and lock profiles.
pub(super) fn is_time_profile(intake_meta: &IntakeMetadata) -> bool {
    !intake_meta
        .enrichment
        .iter()
        .any(|(name, value)| name == "__name__" && ![pprof::CPU, pprof::OFF_CPU].contains(&&**value))
}

/// Returns the file of a stack's outermost interpreted frame that does not belong to the runtime.
fn script<'a>(profile: &Profile<'a>, sample: &pprof::Sample) -> Option<&'a str> {
    let mut frames = sample.frames.iter().rev().filter_map(|frame| profile.frames.get(*frame as usize));
    let is_own = |frame: &&pprof::Frame<'_>| match frame.kind {
        LocationKind::User | LocationKind::Kernel | LocationKind::Truncated => false,
        LocationKind::Java => frame.name.ends_with(".main") && !frame.file.starts_with('['),
        LocationKind::Python | LocationKind::JavaScript | LocationKind::Php | LocationKind::Ruby => {
            !LIBRARY_PATHS.iter().any(|part| frame.file.contains(part))
        }
    };
    frames.find(is_own)?.file.rsplit('/').next()
}

/// Returns the samples of each process, in descending order.
fn summary(profile: &Profile<'_>, resident_kib: &[(u32, u32)]) -> Vec<ProcessSamples> {
    let mut samples: BTreeMap<u32, (u64, Option<&str>)> = BTreeMap::new();
    for sample in &profile.samples {
        let (sum, file) = samples.entry(sample.pid).or_default();
        *sum = sum.saturating_add(sample.count);
        *file = file.or_else(|| script(profile, sample));
    }
    let names: BTreeMap<u32, &str> = profile.processes.iter().copied().collect();
    let resident_kib: BTreeMap<u32, u32> = resident_kib.iter().copied().collect();
    let row = |(pid, (samples, script)): (u32, (u64, Option<&str>))| ProcessSamples {
        pid,
        script: head(script.unwrap_or_default(), PROCESS_NAME_BYTES_MAX).into(),
        service: String::new(),
        comm: head(names.get(&pid).copied().unwrap_or_default(), PROCESS_NAME_BYTES_MAX).into(),
        samples,
        resident_bytes: resident_kib.get(&pid).map(|kib| u64::from(*kib) << 10),
    };
    let mut rows: Vec<ProcessSamples> = samples.into_iter().map(row).collect();
    rows.compact_sort_by_key(|p| (std::cmp::Reverse(p.samples), p.pid));
    rows
}

impl Profiles {
    pub(super) fn push(&mut self, mut window: Window) {
        for (connection, pid) in std::mem::take(&mut window.senders) {
            if let Some(process) = window.processes.iter().find(|process| process.pid == pid) {
                self.senders.add_process(connection, process, window.received_at);
            }
        }
        self.bytes += window.bytes;
        self.windows.push_back(Arc::new(window));
    }

    /// Removes the oldest window; returns its samples.
    pub(super) fn pop(&mut self) -> u64 {
        let Some(window) = self.windows.pop_front() else { return 0 };
        self.bytes = self.bytes.saturating_sub(window.bytes);
        self.senders.expire(window.received_at);
        window.samples
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.windows.front().map(|w| w.received_at)
    }

    pub(super) fn len(&self) -> usize {
        self.windows.len()
    }

    /// Returns the range of the windows' own times, not of their receipt.
    pub(super) fn covers(&self) -> CoveredRange {
        let mut from_ns = u64::MAX;
        let mut to_ns = 0;
        for window in &self.windows {
            from_ns = from_ns.min(window.from_ns);
            to_ns = to_ns.max(window.to_ns);
        }
        let from_ms = if self.windows.is_empty() { 0 } else { from_ns / 1_000_000 };
        CoveredRange { from_ms, to_ms: to_ns / 1_000_000, evicted: self.evicted }
    }

    /// Returns shared references to the matching windows, so that they can be decoded without the view's lock.
    pub(super) fn matching(&self, query: &ProfileQuery) -> Vec<Arc<Window>> {
        self.windows.iter().filter(|w| w.is_within(query)).cloned().collect()
    }
}

/// Returns the sampled processes by group.
fn processes(
    windows: &[Arc<Window>],
    query: &ProfileQuery,
    covers: CoveredRange,
    services: &BTreeMap<Instance, String>,
) -> ProcessesResponse {
    #[derive(Default)]
    struct Sum {
        samples: u64,
        ns: u64,
        processes: BTreeMap<(u32, Arc<str>), ProcessSamples>,
    }
    let mut sums: BTreeMap<&ProfileLabels, Sum> = BTreeMap::new();
    for window in windows {
        let sum = sums.entry(&window.labels).or_default();
        sum.samples = sum.samples.saturating_add(window.samples);
        sum.ns = sum.ns.saturating_add(window.samples.saturating_mul(window.period_ns));
        for process in &window.processes {
            let row = sum.processes.entry((process.pid, process.comm.clone()));
            let row = row.or_insert_with(|| ProcessSamples { samples: 0, ..process.clone() });
            row.samples = row.samples.saturating_add(process.samples);
            row.resident_bytes = process.resident_bytes.or(row.resident_bytes);
            if row.script.is_empty() {
                row.script = process.script.clone();
            }
        }
    }
    let group = |(labels, sum): (&ProfileLabels, Sum)| {
        let named = |row: ProcessSamples| ProcessSamples {
            service: labels.service_of(row.pid, services).unwrap_or(row.service),
            ..row
        };
        let mut processes: Vec<ProcessSamples> = sum.processes.into_values().map(named).collect();
        processes.compact_sort_by_key(|p| (std::cmp::Reverse(p.samples), p.pid));
        let cut = processes.len().saturating_sub(PROCESSES_MAX);
        processes.truncate(PROCESSES_MAX);
        ProcessGroup {
            service: labels.service.clone(),
            comm: processes.first().map(|p| p.comm.clone()).unwrap_or_default(),
            container: labels.container.clone(),
            namespace: labels.namespace.clone(),
            pod: labels.pod.clone(),
            samples: sum.samples,
            cpu_ms: sum.ns as f64 / 1e6,
            processes,
            cut,
        }
    };
    let mut groups: Vec<ProcessGroup> = sums.into_iter().map(group).collect();
    groups.compact_sort_by(|a, b| b.samples.cmp(&a.samples).then_with(|| a.service.cmp(&b.service)));
    let cut = groups.len().saturating_sub(GROUPS_MAX);
    groups.truncate(GROUPS_MAX);
    ProcessesResponse {
        covers,
        total_samples: windows.iter().map(|w| w.samples).sum(),
        period_ns: windows.last().map_or(0, |w| w.period_ns),
        groups,
        cut,
        timeline: timeline(windows, query),
    }
}

/// Spreads the selected processes' time in each window evenly over the time that the window covers.
fn timeline(windows: &[Arc<Window>], query: &ProfileQuery) -> CpuTimeline {
    let Some(first_ns) = windows.iter().map(|w| w.from_ns).min() else { return CpuTimeline::default() };
    let last_ns = windows.iter().map(|w| w.to_ns).max().unwrap_or(first_ns);
    let t0_ms = first_ns / 1_000_000;
    let duration_ms = (last_ns / 1_000_000).saturating_sub(t0_ms);
    let step_ms = STEP_MS * duration_ms.div_ceil(STEP_MS).div_ceil(POINTS_MAX).max(1);
    let mut cores = vec![0.0; usize::try_from(duration_ms.div_ceil(step_ms)).unwrap_or(0).min(POINTS_MAX as usize)];
    for window in windows {
        let begin = (window.from_ns - first_ns) as f64 / 1e6;
        let end = (window.to_ns.saturating_sub(first_ns) as f64 / 1e6).max(begin + 1.0);
        let busy = window.used_ns(query).unwrap_or(0.0) / 1e6 / (end - begin);
        let mut at = begin;
        while at < end {
            let point = (at / step_ms as f64) as usize;
            let upto = end.min((point + 1) as f64 * step_ms as f64);
            // The last point may be only partly covered, which must not look like a drop.
            let covered_ms = duration_ms.saturating_sub(point as u64 * step_ms).clamp(1, step_ms);
            match cores.get_mut(point) {
                Some(cores) => *cores += busy * (upto - at).min(covered_ms as f64) / covered_ms as f64,
                None => break,
            }
            at = upto;
        }
    }
    CpuTimeline { t0_ms, step_ms, cores: cores.into_iter().map(|c: f64| (c * 1000.0).round() / 1000.0).collect() }
}

/// Returns the average CPU cores that the matching processes used over `windows`, or `None` if they have no samples.
fn cores(windows: &[Arc<Window>], query: &ProfileQuery) -> Option<f64> {
    let elapsed = windows.iter().map(|w| w.to_ns).max()? - windows.iter().map(|w| w.from_ns).min()?;
    windows.iter().filter_map(|window| window.used_ns(query)).reduce(|a, b| a + b).map(|ns| ns / elapsed.max(1) as f64)
}

/// The merged stacks of many windows. Counts are converted to the sampling period of the first window.
#[derive(Default)]
pub struct MergedProfile {
    covers: CoveredRange,
    timeline: Option<CpuTimeline>,
    is_condensed: bool,
    tree: Tree,
    ends: BTreeMap<&'static str, u64>,
    header: pprof::ProfileHeader<'static>,
    idle_samples: u64,
}

impl MergedProfile {
    pub(super) fn add(&mut self, window: &Window, query: &ProfileQuery) {
        // This cannot fail, because the window was decoded before.
        let Ok(inflated) = inflate(&window.gzip) else { return };
        let Ok(mut profile) = pprof::read(&inflated) else { return };
        let header = &mut self.header;
        if header.period_ns == 0 {
            header.time_ns = window.from_ns;
            header.period_ns = window.period_ns;
            header.off_cpu = window.off_cpu;
        }
        let end_ns = window.to_ns.max(header.time_ns.saturating_add(header.duration_ns));
        header.time_ns = header.time_ns.min(window.from_ns);
        header.duration_ns = end_ns - header.time_ns;
        let steps = self.tree.steps(&profile, query.with_lines);
        self.is_condensed = query.is_condensed;
        let condenser = query.is_condensed.then(|| Condenser::new(&profile, window.off_cpu));
        let pids: BTreeSet<u32> = window.selected(query).map(|process| process.pid).collect();
        for sample in profile.samples.iter_mut().filter(|sample| pids.contains(&sample.pid)) {
            sample.count = (sample.count as f64 * window.period_ns as f64 / header.period_ns as f64).round() as u64;
            if let Some(condenser) = &condenser {
                if condenser.is_idle(&sample.frames) {
                    self.idle_samples = self.idle_samples.saturating_add(sample.count);
                    continue;
                }
                condenser.shorten(&mut sample.frames);
            }
            let end = u8::try_from(sample.end).ok().and_then(UnwindEnd::from_number).map_or("unknown", UnwindEnd::name);
            let sum = self.ends.entry(end).or_default();
            *sum = sum.saturating_add(sample.count);
            self.tree.add(&steps, sample);
        }
    }

    pub fn flame_graph(self) -> ProfileResponse {
        let tree::FlameGraph { samples, names, files, nodes, cut } = self.tree.prune(NODES_MAX);
        let mut response = ProfileResponse {
            covers: self.covers,
            samples,
            idle_samples: self.idle_samples,
            period_ns: self.header.period_ns,
            ends: self.ends.into_iter().map(|(end, samples)| (end.to_owned(), samples)).collect(),
            names,
            files,
            nodes,
            cut,
            trunk: Vec::new(),
            timeline: self.timeline,
        };
        if self.is_condensed {
            response.trunk = condense::trunk(&response);
        }
        response
    }
}

#[cfg(test)]
mod own_code_tests;
#[cfg(test)]
mod tests;
