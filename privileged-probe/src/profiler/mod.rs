//! Profiles all processes. Stacks are sampled in the kernel, unwound with tables, and aggregated per window.
//!
//! `ebpf/programs/cpu.bpf.c` samples each CPU at 97 Hz. Four threads do the rest. [`drain`] empties the ring.
//! [`scan`] finds the executables of sampled processes and fills the unwind table. [`pages`] supplies evicted pages.
//! [`WindowExporter`] closes a window every 15 s, symbolises it ([`fold`]) and passes it to the outbox. As the outbox
//! fills, one sample in five is kept and then none, and the skipped samples are counted. After privileges are dropped,
//! the profiler needs only its open descriptors, and SYS_PTRACE to open executables.

mod cells;
mod cgroup;
mod closed;
mod drain;
mod files;
mod fold;
mod frames;
mod load;
mod maps;
mod naming;
mod open;
mod pages;
mod pid_namespace;
mod scan;
mod shared;
mod sleeps;
mod symbols;
mod table;
mod vdso;
mod window;

pub use load::{KERNEL_MIN, KERNEL_NAMES};
pub(crate) use load::{kernel_version, paranoid_fix};
pub use pid_namespace::pid_namespace;

use crate::outbox::Outbox;
use crate::parser_sandbox::ParserSandbox;
use crate::process_status::unix_ns;
use aya::Ebpf;
use ebpf_abi::table::CELL_KEEP_ONE_OF;
use ebpf_abi::{COUNTERS, Counter};
use ipc::{Count, CpuCount, Feature};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use shared::ProfilerState;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use thiserror::Error;

/// The default number of samples per second on each CPU. It is prime, so sampling does not align with periodic timers.
pub const HZ: u32 = 97;
/// The default size of the unwind table, which holds 8 million rows.
pub const ROWS_MIB: u32 = 32;
/// The default length of a window.
pub const WINDOW: Duration = Duration::from_secs(15);
/// The system calls that the profiler's threads make, each with its reason. The seccomp filter must allow all of them.
pub const SYSCALLS: &[(&str, &str)] = &[
    ("poll", "waiting for shutdown and for parsers"),
    ("futex", "locks, and waiting for requests"),
    ("openat", "/proc/PID/maps, cgroup, root, cwd, exe"),
    ("openat2", "executables, inside their process's root"),
    ("readlink", "/proc/PID/exe, cwd"),
    ("statx", "executables; whether a process still exists"),
    ("read", "/proc files; parser replies"),
    ("close", "descriptors"),
    ("fcntl", "duplicating descriptors; non-blocking pipes"),
    ("pipe2", "the reply pipe of each parser request"),
    ("sendmsg", "a request and a read-only descriptor to the parser sandbox"),
    ("bpf", "the program's run time"),
    ("mmap", "memory"),
    ("clock_gettime", "time"),
];

/// The interval at which the window thread updates the status.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The open file limit that the probe requests. Half of the granted limit is used for executables.
const OPEN_FILES_WANTED: u64 = 8192;
/// At this fill ratio of the outbox, only one sample in [`REDUCED_RATE_DIVISOR`] is kept.
const FILL_THIN: f64 = 0.5;
/// At this fill ratio of the outbox, no samples are kept.
const FILL_STOP: f64 = 0.9;
const RUNTIME_FAULTS: [(&str, Counter); 4] = [
    ("no_thread", Counter::NoThread),
    ("bad_frame", Counter::BadFrame),
    ("bad_name", Counter::BadName),
    ("too_deep", Counter::TooDeep),
];
/// Reduces the default rate of 97 Hz to 19 Hz.
const REDUCED_RATE_DIVISOR: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of samples per second on each CPU.
    pub hz: u32,
    /// Whether to unwind with `.eh_frame` tables instead of frame pointers only.
    pub tables: bool,
    /// Whether to name Python, Java, JavaScript, PHP, Ruby and .NET frames. Requires `tables`.
    pub languages: bool,
    /// The size of the unwind table.
    pub rows_mib: u32,
    /// The shortest sleep that off-CPU profiles count, or `None` to disable them.
    pub off_cpu: Option<Duration>,
    /// The length of one profile.
    pub window: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options { hz: HZ, tables: true, languages: true, rows_mib: ROWS_MIB, off_cpu: None, window: WINDOW }
    }
}

/// A feature that does not work on this machine, with the cause and the fix.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{reason}: {fix}")]
pub struct Unavailable {
    /// The feature's name in the `Hello` message.
    pub feature: &'static str,
    pub reason: String,
    pub fix: String,
}

/// The name and body of a thread. The body returns when the outbox stops.
pub type Job = (&'static str, Box<dyn FnOnce(&Outbox) + Send>);

/// A loaded and attached profiler. Its samples accumulate in the ring until its threads start.
pub struct Profiler {
    loaded: load::Loaded,
    options: Options,
    sandbox: Arc<ParserSandbox>,
    features: Vec<Feature>,
}

impl Profiler {
    /// Loads and attaches the BPF programs. Only this call needs CAP_BPF and CAP_PERFMON.
    pub fn load(options: &Options, sandbox: Arc<ParserSandbox>) -> Result<Profiler, Unavailable> {
        let kernel = load::kernel().unwrap_or((0, 0));
        let mut loaded = load::load(options, kernel)?;
        let feature = |name: &str, on: bool, reason: &str| Feature {
            name: name.into(),
            on,
            reason: if on { "" } else { reason }.into(),
        };
        let mut features = vec![
            feature("cpu", true, ""),
            feature("tables", options.tables, "turned off in the configuration"),
            feature("kernel_names", kernel >= KERNEL_NAMES, "kernel 5.13 or later is required"),
            feature("languages", options.tables && options.languages, "turned off in the configuration"),
        ];
        if options.off_cpu.is_some() {
            let refusal = load::attach_off_cpu(&mut loaded.ebpf).err().map(|off| off.to_string());
            features.push(feature("off_cpu", refusal.is_none(), &refusal.unwrap_or_default()));
        }
        crate::sys::return_free_memory();
        Ok(Profiler { loaded, options: *options, sandbox, features })
    }

    /// Returns the state of each feature for the `Hello` message.
    pub fn features(&self) -> Vec<Feature> {
        self.features.clone()
    }

    /// Returns one job per thread. Start them after dropping capabilities and before installing the seccomp filter.
    pub fn jobs(self) -> Vec<Job> {
        let Profiler { loaded, options, sandbox, .. } = self;
        let shared = Arc::new(ProfilerState::default());
        shared.sleeps().threshold = options.off_cpu.unwrap_or_default();
        let load::Loaded { ebpf, ring, counters, page_copies, table, cpus } = loaded;
        let (copier, missing_pages) = pages::PageCopier::new(page_copies, sandbox.clone());
        let open_max = open_files() / 2;
        let scan =
            scan::ProcessScanner::new(options.tables.then(|| table.clone()), shared.clone(), sandbox.clone(), open_max);
        let window_closer = WindowExporter {
            ebpf,
            counters,
            table: table.clone(),
            perf_maps: Default::default(),
            wake_ups_lost: 0,
            cpus,
            options,
            sandbox,
            keep_one_of: 1,
            window_full: 0,
            shared: shared.clone(),
        };
        vec![
            ("drain", Box::new(move |outbox| drain::run(ring, &options, &shared, &table, &missing_pages, outbox))),
            ("pages", Box::new(move |outbox| copier.run(outbox))),
            ("scan", Box::new(move |outbox| scan.run(outbox))),
            ("fold", Box::new(move |outbox| window_closer.run(outbox))),
        ]
    }
}

/// Raises the soft open file limit towards [`OPEN_FILES_WANTED`], and returns the new limit.
fn open_files() -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 256 };
    let wanted = hard.min(OPEN_FILES_WANTED).max(soft);
    let got = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).map_or(soft, |()| wanted);
    usize::try_from(got).unwrap_or(256)
}

/// The start of a window.
#[derive(Clone, Copy)]
struct WindowStart {
    /// The monotonic time, which decides when the window ends.
    instant: Instant,
    /// The time that is reported in the profile.
    unix_ns: u64,
}

impl WindowStart {
    fn now() -> WindowStart {
        WindowStart { instant: Instant::now(), unix_ns: unix_ns() }
    }
}

/// The thread that closes windows and updates the status.
struct WindowExporter {
    /// Keeps the perf events attached.
    ebpf: Ebpf,
    counters: cells::Cells,
    table: Arc<table::Table>,
    /// The perf map caches for CPU windows and for off-CPU windows.
    perf_maps: [naming::PerfMaps; 2],
    wake_ups_lost: u64,
    cpus: Vec<u32>,
    options: Options,
    sandbox: Arc<ParserSandbox>,
    keep_one_of: u64,
    window_full: u64,
    shared: Arc<ProfilerState>,
}

impl WindowExporter {
    fn run(mut self, outbox: &Outbox) {
        let mut begun = WindowStart::now();
        loop {
            let left = self.options.window.saturating_sub(begun.instant.elapsed()).min(STATUS_INTERVAL);
            let mut fds = [PollFd::new(outbox.stop_fd(), PollFlags::POLLIN)];
            // The loop checks for a stop and for the deadline regardless of why `poll` returned.
            let _ = poll(&mut fds, PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX));
            if outbox.stopping() {
                // Queue the last window too, because the socket thread may still be sending.
                self.close(begun, outbox);
                return;
            }
            if begun.instant.elapsed() >= self.options.window {
                let now = WindowStart::now();
                self.close(begun, outbox);
                begun = now;
                self.adjust_rate(outbox.stacks_fill());
            }
            self.status(outbox);
        }
    }

    fn close(&mut self, begun: WindowStart, outbox: &Outbox) {
        let window = std::mem::take(&mut *self.shared.window());
        self.window_full += window.dropped;
        let lost = self.counter(Counter::WakeLost).iter().sum();
        if std::mem::replace(&mut self.wake_ups_lost, lost) != lost {
            self.shared.sleeps().forget_sleeping();
        }
        let asleep = self.shared.sleeps().take_window();
        let on_cpu = fold::WindowTimes { from_ns: begun.unix_ns, to_ns: unix_ns(), hz: self.hz(), off_cpu: false };
        let off_cpu = fold::WindowTimes { hz: sleeps::COUNTS_PER_SECOND, off_cpu: true, ..on_cpu };
        self.shared.mark_sampled(&window);
        for ((window, times), perf_maps) in [(window, on_cpu), (asleep, off_cpu)].iter().zip(&mut self.perf_maps) {
            for (stacks, bulk) in fold::fold(window, *times, &self.shared, &self.sandbox, perf_maps) {
                outbox.stacks(stacks, bulk);
            }
        }
        self.shared.forget(begun.instant);
    }

    /// Returns the effective sampling rate.
    fn hz(&self) -> u32 {
        match self.keep_one_of {
            0 => 0,
            n => self.options.hz / u32::try_from(n).unwrap_or(1),
        }
    }

    /// Lowers the sampling rate while no gateway is reading the stacks, and restores it afterwards.
    fn adjust_rate(&mut self, fill: f64) {
        let wanted = keep_one_of(fill);
        if wanted != self.keep_one_of {
            self.table.set(CELL_KEEP_ONE_OF, wanted);
            self.keep_one_of = wanted;
            tracing::info!(
                hz = self.hz(),
                "changed the sampling rate because the send buffer is {:.0} % full",
                fill * 100.0
            );
        }
    }

    fn counter(&self, which: Counter) -> Vec<u64> {
        self.counters.chunks(COUNTERS).map(|cpu| cpu[which as usize].load(Ordering::Relaxed)).collect()
    }

    fn status(&self, outbox: &Outbox) {
        let runs = self.counter(Counter::Runs);
        let total = |which| self.counter(which).iter().sum::<u64>();
        let count = |name: &str, value| Count { name: name.into(), value };
        let lost = vec![
            count("ring_full", total(Counter::Lost)),
            count("window_full", self.window_full),
            count("off_cpu_full", total(Counter::SleepLost) + self.shared.sleeps().lost),
            count("thinned", total(Counter::Throttled)),
            count("malformed", self.shared.malformed.load(Ordering::Relaxed)),
        ];
        let ends = self.shared.ends().map(|(end, n)| count(end.name(), n)).collect();
        let cpus =
            self.cpus.iter().filter_map(|&cpu| Some(CpuCount { cpu, samples: *runs.get(cpu as usize)? })).collect();
        let sandbox = self.sandbox.counts();
        let bpf_ns = self.bpf_ns();
        let closed_paths = self.shared.closed_paths();
        let refused: Vec<(String, u64)> = {
            let refused = self.shared.refused.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            refused.iter().map(|(reason, n)| (format!("executable_{reason}"), *n)).collect()
        };
        outbox.status(|s| {
            s.hz_now = self.hz();
            s.cpus = cpus;
            s.lost = lost;
            s.ends = ends;
            s.sandbox = sandbox;
            s.bpf_ns = bpf_ns;
            // A cell holds two rows.
            s.rows_max = 2 * self.table.capacity() as u64;
            s.rows_used = s.rows_max - 2 * self.table.free_cells() as u64;
            s.runtime_faults = RUNTIME_FAULTS.map(|(name, which)| count(name, total(which))).into();
            s.processes = self.shared.running();
            s.closed_paths = closed_paths;
            for (name, value) in refused {
                match s.files_refused.iter_mut().find(|c| c.name == name) {
                    Some(known) => known.value = value,
                    None => s.files_refused.push(Count { name, value }),
                }
            }
        });
    }

    /// Returns the BPF program's run time, which is zero unless `kernel.bpf_stats_enabled` is 1.
    fn bpf_ns(&self) -> u64 {
        let info = self.ebpf.program(load::PROGRAM).and_then(|p| p.info().ok());
        info.map_or(0, |i| u64::try_from(i.run_time().as_nanos()).unwrap_or(u64::MAX))
    }
}

/// Returns N such that one sample in N is kept, or 0 to keep none.
fn keep_one_of(fill: f64) -> u64 {
    match fill {
        f if f >= FILL_STOP => 0,
        f if f >= FILL_THIN => REDUCED_RATE_DIVISOR,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seccomp_filter_allows_the_profilers_system_calls() {
        let allowed: Vec<&str> =
            crate::seccomp::CALLS.iter().chain(crate::seccomp::CALLS_OF_ARCH).map(|c| c.name).collect();
        for (name, why) in SYSCALLS {
            assert!(allowed.contains(&&*format!("SYS_{name}")), "{name} ({why}) is not on the filter's list");
        }
    }

    #[test]
    fn the_sampling_rate_falls_as_the_outbox_fills() {
        assert_eq!([0.0, 0.49, 0.5, 0.89, 0.9, 1.0].map(keep_one_of), [1, 1, 5, 5, 0, 0]);
    }
}
