//! Turns the files of one cgroup into samples, as cAdvisor does for cgroup v2.

use super::find::{Cgroup, children};
use crate::host::files::{number, read_file};
use metrics::series::Type;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Type,
    pub(super) help: &'static str,
}

pub(super) struct Sample<'a> {
    pub(super) metric: Metric,
    pub(super) labels: &'a [(&'a str, &'a str)],
    pub(super) value: f64,
}

type Sink<'a> = &'a mut dyn FnMut(Sample<'_>);

const fn counter(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Type::Counter, help }
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Type::Gauge, help }
}

const MICROSECOND: f64 = 1e-6;

/// Each entry has the key in its file, and the factor that converts the value.
const CPU: [(&str, f64, Metric); 2] = [
    ("user_usec", MICROSECOND, counter("container_cpu_user_seconds_total", "CPU time in user mode.")),
    ("system_usec", MICROSECOND, counter("container_cpu_system_seconds_total", "CPU time in the kernel.")),
];
const THROTTLING: [(&str, f64, Metric); 3] = [
    ("nr_periods", 1.0, counter("container_cpu_cfs_periods_total", "Periods of the CPU quota.")),
    ("nr_throttled", 1.0, counter("container_cpu_cfs_throttled_periods_total", "Periods that were throttled.")),
    ("throttled_usec", MICROSECOND, counter("container_cpu_cfs_throttled_seconds_total", "Time that was throttled.")),
];
const MEMORY: [(&str, f64, Metric); 3] = [
    ("anon", 1.0, gauge("container_memory_rss", "Anonymous memory in bytes.")),
    ("file", 1.0, gauge("container_memory_cache", "Page cache in bytes.")),
    ("file_mapped", 1.0, gauge("container_memory_mapped_file", "Memory of mapped files in bytes.")),
];
const MEMORY_EVENTS: [(&str, f64, Metric); 2] = [
    ("oom_kill", 1.0, counter("container_oom_events_total", "Processes that were killed for lack of memory.")),
    ("max", 1.0, counter("container_memory_failcnt", "Times that the memory limit was reached.")),
];
/// Each of these files has one number.
const SINGLE_VALUES: [(&str, Metric); 3] = [
    ("memory.peak", gauge("container_memory_max_usage_bytes", "The highest memory usage.")),
    ("memory.swap.current", gauge("container_memory_swap", "Swap usage in bytes.")),
    ("pids.current", gauge("container_threads", "Running threads.")),
];
const IO: [(&str, Metric); 4] = [
    ("rbytes", counter("container_fs_reads_bytes_total", "Bytes that were read.")),
    ("wbytes", counter("container_fs_writes_bytes_total", "Bytes that were written.")),
    ("rios", counter("container_fs_reads_total", "Completed reads.")),
    ("wios", counter("container_fs_writes_total", "Completed writes.")),
];
/// Each entry has its column in `net/dev`.
const NETWORK: [(usize, Metric); 8] = [
    (0, counter("container_network_receive_bytes_total", "Received bytes.")),
    (1, counter("container_network_receive_packets_total", "Received packets.")),
    (2, counter("container_network_receive_errors_total", "Errors while receiving.")),
    (3, counter("container_network_receive_packets_dropped_total", "Packets that were dropped while receiving.")),
    (8, counter("container_network_transmit_bytes_total", "Sent bytes.")),
    (9, counter("container_network_transmit_packets_total", "Sent packets.")),
    (10, counter("container_network_transmit_errors_total", "Errors while sending.")),
    (11, counter("container_network_transmit_packets_dropped_total", "Packets that were dropped while sending.")),
];
const IGNORED_INTERFACES: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

/// Returns the number after a key at the start of a line.
fn value_of(text: &str, key: &str) -> Option<f64> {
    text.lines().find_map(|line| number(line.strip_prefix(key)?.strip_prefix(' ')?.split_whitespace().next()?))
}

/// What all cgroups of one scrape share.
pub(super) struct Machine {
    proc: PathBuf,
    /// The path of each block device by `MAJOR:MINOR`.
    devices: HashMap<String, String>,
}

impl Machine {
    pub(super) fn read(proc: &Path) -> Machine {
        let device = |line: &str| {
            let [major, minor, name] = line.split_whitespace().take(3).collect::<Vec<_>>()[..] else { return None };
            Some((format!("{major}:{minor}"), format!("/dev/{name}")))
        };
        let devices = read_file(&proc.join("diskstats")).unwrap_or_default().lines().filter_map(device).collect();
        Machine { proc: proc.to_owned(), devices }
    }

    pub(super) fn write(&self, out: Sink<'_>) {
        if let Some(kib) = value_of(&read_file(&self.proc.join("meminfo")).unwrap_or_default(), "MemTotal:") {
            out(Sample {
                metric: gauge("machine_memory_bytes", "The machine's memory."),
                labels: &[],
                value: kib * 1024.0,
            });
        }
        if let Ok(stat) = read_file(&self.proc.join("stat")) {
            let cores = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu ")).count();
            out(Sample { metric: gauge("machine_cpu_cores", "Logical CPU cores."), labels: &[], value: cores as f64 });
        }
    }
}

struct Reader<'a> {
    path: &'a Path,
    out: Sink<'a>,
}

impl Reader<'_> {
    fn text(&self, file: &str) -> String {
        read_file(&self.path.join(file)).unwrap_or_default()
    }

    fn put(&mut self, metric: Metric, labels: &[(&str, &str)], value: Option<f64>) {
        if let Some(value) = value {
            (self.out)(Sample { metric, labels, value });
        }
    }

    fn put_keys(&mut self, text: &str, keys: &[(&str, f64, Metric)]) {
        for (key, factor, metric) in keys {
            self.put(*metric, &[], value_of(text, key).map(|value| value * factor));
        }
    }

    fn cpu(&mut self) {
        let stat = self.text("cpu.stat");
        let usage = value_of(&stat, "usage_usec").map(|usec| usec * MICROSECOND);
        self.put(counter("container_cpu_usage_seconds_total", "CPU time."), &[("cpu", "total")], usage);
        self.put_keys(&stat, &CPU);
        let limit = self.text("cpu.max");
        let Some((quota, period)) = limit.trim().split_once(' ') else { return };
        self.put(
            gauge("container_spec_cpu_period", "The period of the CPU quota in microseconds."),
            &[],
            number(period),
        );
        if let Some(quota) = number(quota) {
            self.put(gauge("container_spec_cpu_quota", "The CPU quota in microseconds."), &[], Some(quota));
            self.put_keys(&stat, &THROTTLING);
        }
    }

    fn memory(&mut self) {
        let Some(usage) = number(self.text("memory.current").trim()) else { return };
        let stat = self.text("memory.stat");
        let working_set = (usage - value_of(&stat, "inactive_file").unwrap_or(0.0)).max(0.0);
        let limit = number(self.text("memory.max").trim()).unwrap_or(0.0);
        for (metric, value) in [
            (gauge("container_memory_usage_bytes", "All memory, including the page cache."), usage),
            (gauge("container_memory_working_set_bytes", "Memory without the inactive page cache."), working_set),
            (gauge("container_spec_memory_limit_bytes", "The memory limit, or 0."), limit),
        ] {
            self.put(metric, &[], Some(value));
        }
        self.put_keys(&stat, &MEMORY);
        self.put_keys(&self.text("memory.events"), &MEMORY_EVENTS);
        for kind in ["pgfault", "pgmajfault"] {
            let labels = [("failure_type", kind), ("scope", "container")];
            self.put(counter("container_memory_failures_total", "Page faults."), &labels, value_of(&stat, kind));
        }
    }

    fn io(&mut self, machine: &Machine) {
        for line in self.text("io.stat").lines() {
            let Some((numbers, fields)) = line.split_once(' ') else { continue };
            let device = machine.devices.get(numbers).map_or(numbers, String::as_str);
            for (key, metric) in IO {
                let value = fields.split(' ').find_map(|field| number(field.strip_prefix(key)?.strip_prefix('=')?));
                self.put(metric, &[("device", device)], value);
            }
        }
    }

    fn network(&mut self, machine: &Machine) {
        let first_process = |path: &Path| {
            let processes = read_file(&path.join("cgroup.procs")).ok()?;
            // A process of another PID namespace is listed as 0.
            processes.lines().filter_map(|line| line.parse::<u32>().ok()).find(|pid| *pid > 0)
        };
        // Podman, and a container that runs systemd, have their processes one level lower.
        let pid = first_process(self.path).or_else(|| children(self.path).iter().find_map(|it| first_process(it)));
        let Some(table) = pid.and_then(|pid| read_file(&machine.proc.join(format!("{pid}/net/dev"))).ok()) else {
            return;
        };
        for (interface, columns) in table.lines().filter_map(|line| line.trim_start().rsplit_once(':')) {
            if !IGNORED_INTERFACES.iter().any(|start| interface.starts_with(start)) {
                let columns: Vec<&str> = columns.split_whitespace().collect();
                for (at, metric) in NETWORK {
                    self.put(metric, &[("interface", interface)], columns.get(at).and_then(|text| number(text)));
                }
            }
        }
    }
}

pub(super) fn cgroup(cgroup: &Cgroup, machine: &Machine, started_s: i64, at_ms: i64, out: Sink<'_>) {
    let mut reader = Reader { path: &cgroup.path, out };
    let started = gauge("container_start_time_seconds", "The Unix time at which the cgroup was made.");
    reader.put(started, &[], Some(started_s as f64));
    reader.put(gauge("container_last_seen", "The Unix time of this scrape."), &[], Some((at_ms / 1000) as f64));
    reader.cpu();
    reader.memory();
    reader.io(machine);
    for (file, metric) in SINGLE_VALUES {
        reader.put(metric, &[], number(reader.text(file).trim()));
    }
    if cgroup.container.is_some() {
        reader.network(machine);
    }
}
