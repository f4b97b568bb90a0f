//! Loads the BPF program and attaches it to a clock event on every CPU.
//!
//! One program supports all kernels, and load-time constants select the available helpers. If loading fails, the error
//! is logged with its fix and the probe continues without profiles.

use super::cells::Cells;
use super::table::Table;
use super::{Options, Unavailable};
use crate::arch::{self, Architecture};
use aya::maps::{Map, MapData, RingBuf};
use aya::programs::perf_event::{PerfEvent, PerfEventConfig, PerfEventScope, SamplePolicy, SoftwareEvent};
use aya::programs::{ProgramError, RawTracePoint};
use aya::{Btf, Ebpf, EbpfLoader, VerifierLogLevel};
use ebpf_abi::table::CELL_KEEP_ONE_OF;
use ebpf_abi::{COUNTERS, page};
use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::Arc;

/// The BPF object that `build.rs` compiled.
static OBJECT: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/cpu.bpf.o"));

const RING_BYTES_MIN: u32 = 1 << 20;
const RING_BYTES_PER_CPU: u32 = 64 << 10;
const RING_BYTES_MAX: u32 = 256 << 20;
/// The first kernel with BPF ring buffers, CAP_BPF and CAP_PERFMON.
pub const KERNEL_MIN: (u32, u32) = (5, 8);
/// The first kernel with `bpf_snprintf`, which resolves kernel symbols.
pub const KERNEL_NAMES: (u32, u32) = (5, 13);
/// The first kernel with `bpf_task_pt_regs`.
const KERNEL_TASK_REGS: (u32, u32) = (5, 15);
/// The first kernel that charges BPF maps to the cgroup instead of RLIMIT_MEMLOCK.
const KERNEL_CGROUP_MEMORY: (u32, u32) = (5, 11);
pub(super) const PROGRAM: &str = "cpu_sample";

pub(super) struct Loaded {
    /// Owns the perf events. Dropping it stops sampling.
    pub(super) ebpf: Ebpf,
    pub(super) ring: RingBuf<MapData>,
    pub(super) counters: Cells,
    pub(super) page_copies: Cells,
    pub(super) table: Arc<Table>,
    pub(super) cpus: Vec<u32>,
}

fn off(reason: impl Into<String>, fix: impl Into<String>) -> Unavailable {
    Unavailable { feature: "cpu", reason: reason.into(), fix: fix.into() }
}

/// Returns the major and minor version of the running kernel.
pub(super) fn kernel() -> Option<(u32, u32)> {
    kernel_version(&std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?)
}

/// Returns instructions for lowering `kernel.perf_event_paranoid`, which a pod cannot do itself.
pub(crate) fn paranoid_fix() -> &'static str {
    match std::env::var_os("KUBERNETES_SERVICE_HOST") {
        Some(_) => "set the Helm value collector.perfEventParanoid to 2, or lower the setting on the node",
        None => "sysctl -w kernel.perf_event_paranoid=2",
    }
}

/// Returns the major and minor version of a release such as `6.1.0-18-amd64`.
pub(crate) fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Creates maps, loads the program and attaches it to every online CPU.
pub(super) fn load(options: &Options, kernel: (u32, u32)) -> Result<Loaded, Unavailable> {
    if Architecture::native().is_none() {
        let reason = format!("profiling is not supported on {}", std::env::consts::ARCH);
        return Err(off(reason, format!("run the probe on {}", arch::NAMES)));
    }
    if kernel < KERNEL_MIN {
        return Err(off(
            format!("kernel {}.{} does not support BPF ring buffers", kernel.0, kernel.1),
            "use kernel 5.8 or later",
        ));
    }
    let btf = Btf::from_sys_fs().map_err(|e| {
        off(
            format!("cannot read the kernel's type information (BTF): {e}"),
            "use a kernel built with CONFIG_DEBUG_INFO_BTF=y (/sys/kernel/btf/vmlinux)",
        )
    })?;
    let cpus = aya::util::online_cpus().map_err(|(what, e)| off(format!("{what}: {e}"), "mount /sys"))?;
    let per_cpus = RING_BYTES_PER_CPU.saturating_mul(cpus.len() as u32).clamp(RING_BYTES_MIN, RING_BYTES_MAX);
    let possible_cpus = aya::util::nr_cpus().map_err(|(what, e)| off(format!("{what}: {e}"), "mount /sys"))?;
    let counter_cells = possible_cpus.get() as usize * COUNTERS;
    // Without tables only the control cells and the empty directory are needed.
    let table_cells = (if options.tables { options.rows_mib as usize } else { 1 } << 20) / 8;
    let [languages, snprintf, task_regs] =
        [options.languages, kernel >= KERNEL_NAMES, kernel >= KERNEL_TASK_REGS].map(u32::from);
    let pid_namespace = super::pid_namespace().unwrap_or(0);
    if pid_namespace != 0 {
        tracing::info!("the probe runs in a PID namespace, so processes outside of it are not sampled");
    }
    let mut needs = "CAP_BPF";
    if kernel < KERNEL_CGROUP_MEMORY
        && let Ok((_, hard)) = getrlimit(Resource::RLIMIT_MEMLOCK)
    {
        // If this fails or is too little, creating the maps reports it.
        let _ = setrlimit(Resource::RLIMIT_MEMLOCK, hard, hard);
        needs = "CAP_BPF and `ulimit -l unlimited`";
    }
    let mut ebpf = EbpfLoader::new()
        .btf(&btf)
        // With verbose logs, a rejected program would be reloaded repeatedly with ever larger log buffers.
        .verifier_log_level(VerifierLogLevel::STATS)
        .map_max_entries("samples", per_cpus.next_power_of_two())
        .map_max_entries("table", table_cells as u32)
        .map_max_entries("counters", counter_cells as u32)
        .override_global("with_languages", &languages, true)
        .override_global("has_snprintf", &snprintf, true)
        .override_global("has_task_pt_regs", &task_regs, true)
        .override_global("pid_namespace", &pid_namespace, true)
        .override_global("address_mask", &arch::address_mask(), true)
        .load(OBJECT)
        .map_err(|e| refused("create the BPF maps", &e, needs))?;
    let table = Table::new(cells(&ebpf, "table", table_cells)?);
    let counters = cells(&ebpf, "counters", counter_cells)?;
    let page_copies = cells(&ebpf, "page_copies", page::SETS * page::WAYS * page::COPY_CELLS)?;
    table.set(CELL_KEEP_ONE_OF, 1);
    attach(&mut ebpf, PROGRAM, options.hz, &cpus)?;
    let ring = RingBuf::try_from(take(&mut ebpf, "samples")?).map_err(|e| unexpected_map("samples", &e))?;
    Ok(Loaded { ebpf, ring, counters, page_copies, table, cpus })
}

fn cells(ebpf: &Ebpf, name: &str, count: usize) -> Result<Cells, Unavailable> {
    let Some(Map::Array(map)) = ebpf.map(name) else {
        return Err(unexpected_map(name, &"not an array in the BPF object"));
    };
    Cells::map(map.fd(), count).map_err(|e| unexpected_map(name, &e))
}

fn attach(ebpf: &mut Ebpf, name: &'static str, hz: u32, cpus: &[u32]) -> Result<(), Unavailable> {
    let program = ebpf.program_mut(name).ok_or_else(|| unexpected_map(name, &"not found in the BPF object"))?;
    let program: &mut PerfEvent = program.try_into().map_err(|e| unexpected_map(name, &e))?;
    program.load().map_err(|e| match &e {
        ProgramError::LoadError { verifier_log, .. } if verifier_log.to_string().contains("processed") => off(
            format!("the verifier rejected the BPF program: {verifier_log}"),
            "start the probe with CAP_PERFMON, or report this bug with the kernel version",
        ),
        _ => refused("load the BPF program", &e, "CAP_BPF and CAP_PERFMON"),
    })?;
    for &cpu in cpus {
        let clock = PerfEventConfig::Software(SoftwareEvent::CpuClock);
        let scope = PerfEventScope::AllProcessesOneCpu { cpu };
        program
            .attach(clock, scope, SamplePolicy::Frequency(u64::from(hz)), false)
            .map_err(|e| no_clock(cpu, hz, &e))?;
    }
    Ok(())
}

/// Attaches the second program to the scheduler's `sched_switch`.
pub(super) fn attach_off_cpu(ebpf: &mut Ebpf) -> Result<(), Unavailable> {
    let program =
        ebpf.program_mut("off_cpu").ok_or_else(|| unexpected_map("off_cpu", &"not found in the BPF object"))?;
    let program: &mut RawTracePoint = program.try_into().map_err(|e| unexpected_map("off_cpu", &e))?;
    let attached = program.load().and_then(|()| program.attach("sched_switch"));
    attached.map(drop).map_err(|e| refused("attach to sched_switch", &e, "CAP_BPF and CAP_PERFMON"))
}

fn take(ebpf: &mut Ebpf, name: &'static str) -> Result<Map, Unavailable> {
    ebpf.take_map(name).ok_or_else(|| unexpected_map(name, &"not found in the BPF object"))
}

fn unexpected_map(what: &str, e: &dyn std::fmt::Display) -> Unavailable {
    off(format!("{what}: {e}"), "the embedded BPF object does not match the probe; please report this bug")
}

/// Returns the OS error in a chain of errors.
fn errno(error: &(dyn std::error::Error + 'static)) -> Option<Errno> {
    let mut next = Some(error);
    while let Some(e) = next {
        if let Some(io) = e.downcast_ref::<std::io::Error>() {
            return io.raw_os_error().map(Errno::from_raw);
        }
        next = e.source();
    }
    None
}

fn refused(what: &str, e: &(dyn std::error::Error + 'static), capabilities: &str) -> Unavailable {
    match errno(e) {
        Some(Errno::EPERM | Errno::EACCES) => {
            off(format!("no permission to {what}"), format!("start the probe with {capabilities} (see `probe doctor`)"))
        }
        _ => off(format!("failed to {what}: {e}"), "see `probe doctor`; a smaller cpu.rows_mib needs less memory"),
    }
}

fn no_clock(cpu: u32, hz: u32, e: &(dyn std::error::Error + 'static)) -> Unavailable {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default();
    let paranoid: i32 = read("perf_event_paranoid").trim().parse().unwrap_or(0);
    match errno(e) {
        Some(Errno::EPERM | Errno::EACCES) if paranoid > 2 => off(
            format!("kernel.perf_event_paranoid is {paranoid}, at which this kernel ignores CAP_PERFMON"),
            paranoid_fix(),
        ),
        Some(Errno::EPERM | Errno::EACCES) => {
            off(format!("no permission to sample CPU {cpu}"), "start the probe with CAP_PERFMON (see `probe doctor`)")
        }
        Some(Errno::EINVAL) => off(
            format!("the sampling rate of {hz} Hz exceeds kernel.perf_event_max_sample_rate"),
            "lower the rate with --hz, or raise the limit",
        ),
        _ => off(format!("failed to sample CPU {cpu}: {e}"), "see `probe doctor`"),
    }
}
