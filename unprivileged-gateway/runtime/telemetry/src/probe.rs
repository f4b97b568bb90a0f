//! Exports the probe's counters in a way that does not reset them when the probe restarts.
//!
//! Each counter grows by the difference between two status messages. At most the last second before a restart is lost.

use crate::exposition::Family;
use ipc::stacks::UnwindEnd;
use ipc::{CapabilitySets, Status};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The maximum number of series, so that a compromised probe cannot exhaust memory by inventing names.
const LABELS_MAX: usize = 4096;
/// Longer label values are truncated.
const LABEL_BYTES_MAX: usize = 128;
/// The `cause` label for samples that were evicted from the probe's ring buffer before the gateway read them.
const RING: &str = "stacks_ring";

/// The stream in which the gateway found a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeGap {
    LogBytes,
    Stacks,
}

/// The maximum number of files with their own series. Further files are counted as `other`.
const FAULTY_FILES_MAX: usize = 200;

/// Why text from a log file is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileFault {
    Encoding,
    Damaged,
    Unreadable,
}

impl FileFault {
    /// Returns the label value and the log message.
    fn label_and_message(self) -> (&'static str, &'static str) {
        match self {
            FileFault::Encoding => (
                "encoding",
                "log file has bytes that are invalid in its encoding, which are replaced; set \
                 `logs.files.NAME.encoding`",
            ),
            FileFault::Damaged => (
                ipc::DAMAGED,
                "compressed log file is truncated or corrupt and was read only up to the damage; check it with `gzip \
                 -t`",
            ),
            FileFault::Unreadable => {
                (ipc::UNREADABLE, "cannot read the rest of a log file; see the probe's process log for the error")
            }
        }
    }
}

/// A family of the probe's counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CounterKind {
    Samples,
    Lost,
    Ends,
    LogBytes,
    LogDropped,
    FilesRefused,
    RuntimeFaults,
    Parsers,
    CpuNs,
    BpfNs,
}

/// The last value that the probe reported, and the total across its restarts.
#[derive(Clone, Copy, Default)]
struct MonotonicCounter {
    seen: u64,
    total: u64,
}

#[derive(Default)]
struct ProbeCounters {
    /// This is `None` if no probe is configured.
    connected: Option<bool>,
    /// Why the probe is not sampling although both sides are configured for it.
    sampling_error: Option<String>,
    start: Option<[u8; 16]>,
    counters: BTreeMap<(CounterKind, String), MonotonicCounter>,
    gaps: BTreeMap<ProbeGap, u64>,
    file_faults: BTreeMap<(String, FileFault), u64>,
    caps: CapabilitySets,
    rss_bytes: u64,
    log: ipc::LogCounts,
    hz_now: u32,
}

#[derive(Default)]
pub struct Probe(Mutex<ProbeCounters>);

impl Probe {
    pub fn connected(&self, connected: bool) {
        let mut state = self.0.lock();
        state.connected = Some(connected);
        state.sampling_error = None;
    }

    /// Records why the connected probe cannot sample.
    pub fn cannot_sample(&self, reason: &str) {
        self.0.lock().sampling_error = Some(reason.to_owned());
    }

    pub fn sampling_error(&self) -> Option<String> {
        self.0.lock().sampling_error.clone()
    }

    /// Counts log bytes or profile windows that the probe could not supply.
    pub fn gap(&self, gap: ProbeGap, amount: u64) {
        *self.0.lock().gaps.entry(gap).or_default() += amount;
    }

    /// Returns the bytes of log files that were lost. The probe's drops and the gateway's gaps may be the same bytes,
    /// so the larger total is used.
    pub fn lost_log_bytes(&self) -> u64 {
        let state = self.0.lock();
        let dropped = state
            .counters
            .iter()
            .filter(|((kind, reason), _)| *kind == CounterKind::LogDropped && reason != "watches_refused");
        let gaps = state.gaps.get(&ProbeGap::LogBytes).copied().unwrap_or_default();
        gaps.max(dropped.map(|(_, counter)| counter.total).sum())
    }

    /// Counts a fault of a log file, and logs the first occurrence.
    pub fn file_fault(&self, path: &str, fault: FileFault) {
        let faults = &mut self.0.lock().file_faults;
        let is_named = faults.len() < FAULTY_FILES_MAX || faults.contains_key(&(path.to_owned(), fault));
        let count = faults.entry((if is_named { path } else { "other" }.to_owned(), fault)).or_default();
        *count += 1;
        if *count == 1 {
            tracing::warn!(path, "{}", fault.label_and_message().1);
        }
    }

    /// Updates the counters from a status message. `start` identifies the run of the probe.
    pub fn status(&self, start: [u8; 16], status: &Status) {
        let mut state = self.0.lock();
        if state.start.replace(start).is_some_and(|before| before != start) {
            for counter in state.counters.values_mut() {
                counter.seen = 0;
            }
        }
        for cpu in &status.cpus {
            state.update(CounterKind::Samples, &cpu.cpu.to_string(), cpu.samples);
        }
        let lists = [
            (CounterKind::Lost, &status.lost),
            (CounterKind::Ends, &status.ends),
            (CounterKind::RuntimeFaults, &status.runtime_faults),
            (CounterKind::LogDropped, &status.log_dropped),
            (CounterKind::FilesRefused, &status.files_refused),
        ];
        for (kind, list) in lists {
            for count in list {
                state.update(kind, &count.name, count.value);
            }
        }
        state.update(CounterKind::Lost, RING, status.stacks_dropped);
        let log = &status.log;
        for (name, value) in [("read", log.read), ("sent", log.sent), ("durable", log.durable)] {
            state.update(CounterKind::LogBytes, name, value);
        }
        let sandbox = &status.sandbox;
        for (name, value) in [("run", sandbox.parsers_run), ("failed", sandbox.failed), ("killed", sandbox.killed)] {
            state.update(CounterKind::Parsers, name, value);
        }
        state.update(CounterKind::CpuNs, "", status.cpu_ns);
        state.update(CounterKind::BpfNs, "", status.bpf_ns);
        state.caps = status.caps;
        state.rss_bytes = status.rss_bytes;
        state.log = status.log;
        state.hz_now = status.hz_now;
    }

    /// Returns the samples that were taken and lost, across all runs of the probe.
    pub fn samples(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.sum(CounterKind::Samples), state.sum(CounterKind::Lost))
    }

    pub(super) fn families(&self) -> Vec<Family> {
        let state = self.0.lock();
        let mut connected = Family::gauge(
            "bulkhead_probe_connected",
            "1 while the probe is connected. It is NaN if no probe is configured.",
        );
        // Every release has this series, and 0 would mean that a probe is down.
        connected.real(vec![], state.connected.map_or(f64::NAN, f64::from));
        let mut unavailable = Family::gauge(
            "bulkhead_probe_sampling_unavailable",
            "1 while CPU profiles are configured and the connected probe cannot sample.",
        );
        unavailable.count(vec![], state.sampling_error.is_some().into());
        let mut rate = Family::gauge(
            "bulkhead_probe_rate_hertz",
            "Current sampling rate of the probe, in samples per second and CPU.",
        );
        rate.count(vec![], state.hz_now.into());
        let mut caps = Family::gauge(
            "bulkhead_probe_capabilities",
            "Capabilities of the probe according to the kernel, as a bit mask.",
        );
        let c = &state.caps;
        let sets = [
            ("effective", c.effective),
            ("permitted", c.permitted),
            ("inheritable", c.inheritable),
            ("ambient", c.ambient),
            ("bounding", c.bounding),
        ];
        for (set, mask) in sets {
            caps.count(vec![("set", set.to_owned())], mask);
        }
        let mut resident = Family::gauge("bulkhead_probe_resident_bytes", "Resident memory of the probe.");
        resident.count(vec![], state.rss_bytes);
        let mut seconds =
            Family::counter("bulkhead_probe_cpu_seconds", "CPU time used by the probe's threads and BPF programs.");
        for (part, kind) in [("threads", CounterKind::CpuNs), ("bpf", CounterKind::BpfNs)] {
            seconds.real(vec![("part", part.to_owned())], state.sum(kind) as f64 / 1e9);
        }
        let mut gaps = Family::counter(
            "bulkhead_probe_gaps",
            "Data that the probe could not supply, in bytes of log files or windows of stack samples.",
        );
        for (stream, gap) in [("log_bytes", ProbeGap::LogBytes), ("stacks", ProbeGap::Stacks)] {
            gaps.count(vec![("stream", stream.to_owned())], state.gaps.get(&gap).copied().unwrap_or_default());
        }
        let mut faults = Family::counter(
            "bulkhead_log_file_faults",
            "Faults that lost text from a log file: an invalid encoding, a damaged .gz file or a read error.",
        );
        for ((path, fault), count) in &state.file_faults {
            faults.count(vec![("filename", path.clone()), ("reason", fault.label_and_message().0.to_owned())], *count);
        }
        let mut backlog = Family::gauge(
            "bulkhead_probe_log_backlog_bytes",
            "Bytes of log files that are not yet durable: unread in files, unread in deleted files, or in memory.",
        );
        let log = &state.log;
        for (place, bytes) in [("files", log.unread), ("deleted_files", log.unread_deleted), ("memory", log.waiting)] {
            backlog.count(vec![("place", place.to_owned())], bytes);
        }
        let mut families = vec![connected, unavailable, rate, caps, resident, seconds, gaps, faults, backlog];
        families.extend(state.counters());
        families
    }
}

impl ProbeCounters {
    fn update(&mut self, kind: CounterKind, label: &str, value: u64) {
        let label = label.get(..label.floor_char_boundary(LABEL_BYTES_MAX)).unwrap_or_default().to_owned();
        let full = self.counters.len() >= LABELS_MAX;
        let counter = match self.counters.get_mut(&(kind, label.clone())) {
            Some(counter) => counter,
            None if full => return,
            None => self.counters.entry((kind, label)).or_default(),
        };
        // A value that decreased within one run was reset to zero.
        let increase = value.checked_sub(counter.seen).unwrap_or(value);
        counter.seen = value;
        counter.total = counter.total.saturating_add(increase);
    }

    fn sum(&self, kind: CounterKind) -> u64 {
        self.counters.iter().filter(|((k, _), _)| *k == kind).map(|(_, counter)| counter.total).sum()
    }

    fn counters(&self) -> Vec<Family> {
        let ends = UnwindEnd::ALL.map(UnwindEnd::name);
        let table: [(CounterKind, &'static str, &'static str, &'static str, &[&str]); 8] = [
            (CounterKind::Samples, "bulkhead_probe_samples", "Stacks sampled by the probe.", "cpu", &[]),
            (CounterKind::Lost, "bulkhead_probe_samples_lost", "Lost samples, by cause.", "cause", &[RING]),
            (
                CounterKind::Ends,
                "bulkhead_probe_stack_end",
                "Sampled stacks, by the reason why unwinding ended.",
                "reason",
                &ends,
            ),
            (
                CounterKind::LogBytes,
                "bulkhead_probe_log_bytes",
                "Bytes of log files that the probe has read, sent (including repeats), and seen confirmed as durable.",
                "state",
                &["read", "sent", "durable"],
            ),
            (
                CounterKind::LogDropped,
                "bulkhead_probe_log_bytes_dropped",
                "Bytes of log files that will not be read, by reason.",
                "reason",
                &[],
            ),
            (
                CounterKind::RuntimeFaults,
                "bulkhead_probe_runtime_faults",
                "Frames of language runtimes that could not be unwound or symbolised, by reason.",
                "reason",
                &[],
            ),
            (
                CounterKind::FilesRefused,
                "bulkhead_probe_files_refused",
                "Log files that the probe did not open, by reason.",
                "reason",
                &[],
            ),
            (
                CounterKind::Parsers,
                "bulkhead_probe_parsers",
                "Parser processes that were run, failed, or were killed for exceeding a limit or making a forbidden \
                 system call.",
                "state",
                &["run", "failed", "killed"],
            ),
        ];
        let family =
            |(kind, name, help, label, known): &(CounterKind, &'static str, &'static str, &'static str, &[&str])| {
                let mut family = Family::counter(name, help);
                let mut rows: BTreeMap<&str, u64> = known.iter().map(|name| (*name, 0)).collect();
                rows.extend(
                    self.counters
                        .iter()
                        .filter(|((k, _), _)| k == kind)
                        .map(|((_, n), counter)| (n.as_str(), counter.total)),
                );
                for (value, total) in rows {
                    family.count(vec![(label, value.to_owned())], total);
                }
                family
            };
        table.iter().map(family).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ipc::CpuCount;

    fn status(samples: u64, dropped: u64) -> Status {
        Status { cpus: vec![CpuCount { cpu: 0, samples }], stacks_dropped: dropped, ..Status::default() }
    }

    #[test]
    fn a_counter_continues_when_the_probe_restarts() {
        let probe = Probe::default();
        probe.status([1; 16], &status(100, 2));
        probe.status([1; 16], &status(150, 2));
        assert_eq!(probe.samples(), (150, 2));
        probe.status([2; 16], &status(30, 1));
        assert_eq!(probe.samples(), (180, 3));
        probe.status([2; 16], &status(31, 1));
        assert_eq!(probe.samples(), (181, 3));
        // A reconnection to the same run counts nothing twice.
        probe.connected(false);
        probe.status([2; 16], &status(31, 1));
        assert_eq!(probe.samples(), (181, 3));
    }

    #[test]
    fn a_probe_that_invents_names_does_not_fill_the_memory() {
        let probe = Probe::default();
        let count = |i: u64| ipc::Count { name: format!("{i}{}", "é".repeat(500)), value: 1 };
        probe.status([1; 16], &Status { lost: (0..10_000).map(count).collect(), ..Status::default() });
        let state = probe.0.lock();
        assert_eq!(state.counters.len(), LABELS_MAX);
        assert!(state.counters.keys().all(|(_, label)| label.len() <= LABEL_BYTES_MAX));
    }
}
