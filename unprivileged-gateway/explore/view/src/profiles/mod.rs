//! Keeps the profiles of the last minutes in memory, for the process list and for flame graphs.
//!
//! Each window is kept gzipped, at a tenth of its size, with a summary for the process list. A flame graph decodes its
//! windows into one [`tree`] outside the lock, which takes milliseconds for one minute of a busy machine.

mod condense;
mod export;
mod incomplete;
mod merged;
mod queries;
mod replicas;
mod senders;
mod sources;
pub(super) mod transfer;
mod tree;

use crate::log_line::ALLOCATION_BYTES;
use crate::value::head;
use api::{CoveredRange, CpuTimeline, Instance, ProcessGroup, ProcessSamples, ProcessesResponse};
use condense::LIBRARY_PATHS;
use model::Malformed;
use model::envelope::IntakeMetadata;
use pprof::{LocationKind, Profile};
use sources::{Provenance, counted_once};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use store::profiles::inflate;

pub use export::ExportError;
pub use merged::MergedProfile;
pub(crate) use merged::ProfileMerger;
pub use tree::NODES_MAX;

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

    /// Whether `instance` is the pod with these labels, or the given process.
    fn matches_instance(&self, instance: &Instance, process_pid: u32) -> bool {
        match instance {
            Instance::Pod { namespace, pod } => (&**namespace, &**pod) == (&*self.namespace, &*self.pod),
            Instance::Process { pid } => *pid == process_pid,
        }
    }
}

/// One profile from the WAL.
#[derive(Clone)]
pub(super) struct Window {
    received_at: u64,
    from_ns: u64,
    to_ns: u64,
    period_ns: u64,
    off_cpu: bool,
    labels: ProfileLabels,
    provenance: Provenance,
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
            let found = intake_meta.enrichment.iter().find(|(key, _)| key == name);
            found.map_or("", |(_, value)| value.as_str()).into()
        };
        let first_label =
            |names: [&str; 2]| names.into_iter().map(label).find(|value| !value.is_empty()).unwrap_or_default();
        let labels = ProfileLabels {
            service: label("service_name"),
            container: first_label(["container", "container_id"]),
            namespace: label("namespace"),
            pod: first_label(["pod", "pod_uid"]),
        };

        let processes = samples_by_process(&profile, &intake_meta.resident_kib);
        let name_bytes: usize =
            processes.iter().map(|process| process.comm.len() + process.script.len() + 2 * ALLOCATION_BYTES).sum();
        let process_bytes = name_bytes + processes.len() * size_of::<ProcessSamples>();
        let bytes = size_of::<Window>() + raw.len() + process_bytes + 5 * ALLOCATION_BYTES;

        let duration = profile.duration_ns.min(WINDOW_NS_MAX);
        Ok(Window {
            received_at: intake_meta.received_at,
            from_ns: profile.time_ns,
            to_ns: profile.time_ns.saturating_add(duration),
            period_ns: profile.period_ns,
            off_cpu: *label("__name__") == *pprof::OFF_CPU,
            labels,
            provenance: Provenance::of(intake_meta),
            node: label("node"),
            senders: intake_meta.senders.clone(),
            samples: processes.iter().map(|process| process.samples).sum(),
            bytes,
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

    /// Returns the processes that a query selects, regardless of its time range.
    fn selected(&self, query: &ProfileQuery) -> impl Iterator<Item = &ProcessSamples> {
        let ProfileLabels { service, namespace, pod, .. } = &self.labels;
        let matches_pod = query.pod.is_empty() || query.pod.split_once('/') == Some((namespace, pod));
        let matches_all_processes = ["", service, service.trim_start_matches(PROBE_PREFIX)].contains(&&*query.service);

        self.processes.iter().filter(move |process| {
            let matches_service = matches_all_processes
                || [&*process.comm, &*process.script].contains(&&*query.service)
                || query.instances.iter().any(|instance| self.labels.matches_instance(instance, process.pid));
            matches_pod && matches_service && query.pid.is_none_or(|wanted| wanted == process.pid)
        })
    }

    /// Returns the nanoseconds that the selected processes used, or `None` if there are none.
    fn used_ns(&self, query: &ProfileQuery) -> Option<f64> {
        self.selected(query).map(|process| process.samples as f64 * self.period_ns as f64).reduce(|a, b| a + b)
    }

    /// Whether the window has the query's profile type, overlaps its time range, and has a selected process.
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
fn script_name<'a>(profile: &Profile<'a>, sample: &pprof::Sample) -> Option<&'a str> {
    let mut frames = sample.frames.iter().rev().filter_map(|frame| profile.frames.get(*frame as usize));
    let is_application_code = |frame: &&pprof::Frame<'_>| match frame.kind {
        LocationKind::User | LocationKind::Kernel | LocationKind::Truncated => false,
        LocationKind::DotNet => frame.name.ends_with(".Main") || frame.name.ends_with(".<Main>$"),
        LocationKind::Java => frame.name.ends_with(".main") && !frame.file.starts_with('['),
        LocationKind::Python | LocationKind::JavaScript | LocationKind::Php | LocationKind::Ruby => {
            !LIBRARY_PATHS.iter().any(|part| frame.file.contains(part))
        }
    };

    frames.find(is_application_code)?.file.rsplit('/').next()
}

/// Returns the samples of each process, in descending order.
fn samples_by_process(profile: &Profile<'_>, resident_kib: &[(u32, u32)]) -> Vec<ProcessSamples> {
    let mut by_pid: BTreeMap<u32, (u64, Option<&str>)> = BTreeMap::new();
    for sample in &profile.samples {
        let (samples, script) = by_pid.entry(sample.pid).or_default();
        *samples = samples.saturating_add(sample.count);
        if script.is_none() {
            *script = script_name(profile, sample);
        }
    }

    let names: BTreeMap<u32, &str> = profile.processes.iter().copied().collect();
    let resident_kib: BTreeMap<u32, u32> = resident_kib.iter().copied().collect();
    let to_row = |(pid, (samples, script)): (u32, (u64, Option<&str>))| ProcessSamples {
        pid,
        script: head(script.unwrap_or_default(), PROCESS_NAME_BYTES_MAX).into(),
        service: String::new(),
        comm: head(names.get(&pid).copied().unwrap_or_default(), PROCESS_NAME_BYTES_MAX).into(),
        samples,
        resident_bytes: resident_kib.get(&pid).map(|kib| u64::from(*kib) << 10),
    };

    let mut rows: Vec<ProcessSamples> = by_pid.into_iter().map(to_row).collect();
    rows.sort_by_key(|row| (std::cmp::Reverse(row.samples), row.pid));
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

    /// Removes the oldest window, and returns its number of samples.
    pub(super) fn pop(&mut self) -> u64 {
        let Some(window) = self.windows.pop_front() else { return 0 };
        self.bytes = self.bytes.saturating_sub(window.bytes);
        self.senders.expire(window.received_at);
        window.samples
    }

    /// Removes the windows that were received before a time.
    pub(super) fn expire(&mut self, before: u64) {
        while self.oldest().is_some_and(|at| at < before) {
            self.pop();
        }
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.windows.front().map(|window| window.received_at)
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
        self.windows.iter().filter(|window| window.is_within(query)).cloned().collect()
    }
}

/// The totals of all windows that have the same labels.
#[derive(Default)]
struct GroupTotals {
    samples: u64,
    cpu_ns: u64,
    /// The processes by PID and name.
    processes: BTreeMap<(u32, Arc<str>), ProcessSamples>,
}

impl GroupTotals {
    fn add(&mut self, window: &Window) {
        self.samples = self.samples.saturating_add(window.samples);
        self.cpu_ns = self.cpu_ns.saturating_add(window.samples.saturating_mul(window.period_ns));

        for process in &window.processes {
            let key = (process.pid, process.comm.clone());
            let row = self.processes.entry(key).or_insert_with(|| ProcessSamples { samples: 0, ..process.clone() });
            row.samples = row.samples.saturating_add(process.samples);
            row.resident_bytes = process.resident_bytes.or(row.resident_bytes);
            if row.script.is_empty() {
                row.script = process.script.clone();
            }
        }
    }

    /// Returns the group with its busiest processes first.
    fn into_group(self, labels: &ProfileLabels, services: &BTreeMap<Instance, String>) -> ProcessGroup {
        let mut processes: Vec<ProcessSamples> = self.processes.into_values().collect();
        for process in &mut processes {
            if let Some(service) = labels.service_of(process.pid, services) {
                process.service = service;
            }
        }

        processes.sort_by_key(|process| (std::cmp::Reverse(process.samples), process.pid));
        let omitted = processes.len().saturating_sub(PROCESSES_MAX);
        processes.truncate(PROCESSES_MAX);

        ProcessGroup {
            service: labels.service.clone(),
            comm: processes.first().map(|process| process.comm.clone()).unwrap_or_default(),
            container: labels.container.clone(),
            namespace: labels.namespace.clone(),
            pod: labels.pod.clone(),
            samples: self.samples,
            cpu_ms: self.cpu_ns as f64 / 1e6,
            processes,
            cut: omitted,
        }
    }
}

/// Returns the sampled processes by group.
fn processes(
    windows: &[Arc<Window>],
    query: &ProfileQuery,
    covers: CoveredRange,
    services: &BTreeMap<Instance, String>,
) -> ProcessesResponse {
    let windows = &counted_once(windows, query);
    let mut totals_by_labels: BTreeMap<&ProfileLabels, GroupTotals> = BTreeMap::new();
    for window in windows {
        totals_by_labels.entry(&window.labels).or_default().add(window);
    }

    let mut groups: Vec<ProcessGroup> =
        totals_by_labels.into_iter().map(|(labels, totals)| totals.into_group(labels, services)).collect();
    groups.sort_by(|a, b| b.samples.cmp(&a.samples).then_with(|| a.service.cmp(&b.service)));
    let omitted = groups.len().saturating_sub(GROUPS_MAX);
    groups.truncate(GROUPS_MAX);

    ProcessesResponse {
        covers,
        total_samples: windows.iter().map(|window| window.samples).sum(),
        period_ns: windows.last().map_or(0, |window| window.period_ns),
        groups,
        cut: omitted,
        timeline: timeline_of_all(windows, query),
    }
}

fn timeline(windows: &[Arc<Window>], query: &ProfileQuery) -> CpuTimeline {
    timeline_of_all(&counted_once(windows, query), query)
}

/// Spreads the selected processes' time in each window evenly over the time that the window covers.
fn timeline_of_all(windows: &[Arc<Window>], query: &ProfileQuery) -> CpuTimeline {
    let Some(first_ns) = windows.iter().map(|window| window.from_ns).min() else { return CpuTimeline::default() };
    let last_ns = windows.iter().map(|window| window.to_ns).max().unwrap_or(first_ns);

    let t0_ms = first_ns / 1_000_000;
    let duration_ms = (last_ns / 1_000_000).saturating_sub(t0_ms);
    let step_ms = STEP_MS * duration_ms.div_ceil(STEP_MS).div_ceil(POINTS_MAX).max(1);
    let point_count = usize::try_from(duration_ms.div_ceil(step_ms)).unwrap_or(0).min(POINTS_MAX as usize);

    let mut cores = vec![0.0_f64; point_count];
    for window in windows {
        let start_ms = (window.from_ns - first_ns) as f64 / 1e6;
        let end_ms = (window.to_ns.saturating_sub(first_ns) as f64 / 1e6).max(start_ms + 1.0);
        let window_cores = window.used_ns(query).unwrap_or(0.0) / 1e6 / (end_ms - start_ms);

        let mut at_ms = start_ms;
        while at_ms < end_ms {
            let point = (at_ms / step_ms as f64) as usize;
            let Some(point_cores) = cores.get_mut(point) else { break };

            let upto_ms = end_ms.min((point + 1) as f64 * step_ms as f64);
            // The last point may be only partly covered, which must not look like a drop.
            let covered_ms = duration_ms.saturating_sub(point as u64 * step_ms).clamp(1, step_ms) as f64;
            *point_cores += window_cores * (upto_ms - at_ms).min(covered_ms) / covered_ms;
            at_ms = upto_ms;
        }
    }

    for point_cores in &mut cores {
        *point_cores = (*point_cores * 1000.0).round() / 1000.0;
    }
    CpuTimeline { t0_ms, step_ms, cores }
}

/// Returns the average CPU cores that the matching processes used over `windows`, or `None` if they have no samples.
fn cores(windows: &[Arc<Window>], query: &ProfileQuery) -> Option<f64> {
    let first_ns = windows.iter().map(|window| window.from_ns).min()?;
    let last_ns = windows.iter().map(|window| window.to_ns).max()?;
    let used_ns =
        counted_once(windows, query).iter().filter_map(|window| window.used_ns(query)).reduce(|a, b| a + b)?;
    Some(used_ns / (last_ns - first_ns).max(1) as f64)
}

#[cfg(test)]
mod own_code_tests;
#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
