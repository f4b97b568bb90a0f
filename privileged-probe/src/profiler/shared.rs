//! The state shared by the profiler's threads: the open window, scan requests and known processes.
//!
//! Each field has its own lock, which is held only briefly. If the queue is full, a request is dropped and the next
//! sample repeats it.

use super::cgroup::ContainerRef;
use super::files::Executable;
use super::maps;
use super::sleeps::Sleeps;
use super::symbols::Symbols;
use super::window::{ProcessInfo, ProcessKey, Window};
use ipc::ClosedPath;
use ipc::stacks::UnwindEnd;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const REQUESTS_MAX: usize = 4096;
const CGROUPS_MAX: usize = 8192;
/// The maximum number of closed paths in the status, which must fit into one frame.
pub(super) const CLOSED_PATHS_MAX: usize = 12;

/// With cgroup v1 alone every process has this id.
const ROOT_CGROUP: u64 = 1;

/// One executable mapping of a program.
#[derive(Clone, Debug, Default)]
pub(super) struct MappedRange {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) offset: u64,
    /// The path as the process sees it, or an empty string for anonymous memory.
    pub(super) path: String,
    /// The mapped file and its load bias, if both are known.
    pub(super) code: Option<(Arc<Executable>, u64)>,
    /// Whether the file was deleted or replaced before the probe could read it.
    pub(super) is_lost: bool,
}

impl MappedRange {
    pub(super) fn is_assembly(&self) -> bool {
        maps::is_assembly(self.path.as_bytes())
    }

    /// Whether this is memory into which a runtime compiles code.
    pub(super) fn is_generated(&self) -> bool {
        self.path.is_empty() || self.path == maps::DOTNET_CODE
    }
}

/// The state of a process until it exits or calls exec.
#[derive(Clone, Debug, Default)]
pub(super) struct Program {
    /// The mappings of code and of .NET assemblies, in address order.
    pub(super) parts: Arc<[MappedRange]>,
    pub(super) owner: ContainerRef,
    /// The paths because of which files of this process were not opened.
    pub(super) closed: Vec<ClosedPath>,
    /// Whether the process runs .NET.
    pub(super) is_dotnet: bool,
}

impl Program {
    /// Returns the index and the mapping that contains a run-time address.
    pub(super) fn part(&self, address: u64) -> Option<(usize, &MappedRange)> {
        let at = self.parts.partition_point(|p| p.end <= address);
        self.parts.get(at).filter(|p| p.start <= address).map(|p| (at, p))
    }
}

/// A request to scan a process whose mappings are unknown or out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScanRequest {
    pub(super) space: u64,
    /// The inode of the cgroup, which is the key of [`ProfilerState::containers`].
    pub(super) cgroup: u64,
}

#[derive(Debug)]
struct ProgramEntry {
    program: Arc<Program>,
    exited_at: Option<Instant>,
    sampled: Instant,
}

/// A process can move into a container between its sample and its scan, so one process does not prove which container a
/// cgroup belongs to.
#[derive(Debug)]
struct CgroupEntry {
    container: ContainerRef,
    first_process: u32,
    is_confirmed: bool,
}

#[derive(Debug, Default)]
pub(super) struct ProfilerState {
    window: Mutex<Window>,
    sleeps: Mutex<Sleeps>,
    symbols: Mutex<Symbols>,
    requests: Mutex<HashMap<u32, ScanRequest>>,
    request_added: Condvar,
    programs: Mutex<HashMap<ProcessKey, ProgramEntry>>,
    containers: Mutex<HashMap<u64, CgroupEntry>>,
    /// The number of stacks by the reason why unwinding stopped.
    ends: [AtomicU64; UnwindEnd::ALL.len()],
    /// The number of ring records that could not be parsed, which indicates a bug.
    pub(super) malformed: AtomicU64,
    /// The number of executables that were not parsed, by reason.
    pub(super) refused: Mutex<HashMap<&'static str, u64>>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ProfilerState {
    pub(super) fn window(&self) -> MutexGuard<'_, Window> {
        lock(&self.window)
    }

    pub(super) fn sleeps(&self) -> MutexGuard<'_, Sleeps> {
        lock(&self.sleeps)
    }

    pub(super) fn symbols(&self) -> MutexGuard<'_, Symbols> {
        lock(&self.symbols)
    }

    /// Records that the programs of a closed window have run.
    pub(super) fn mark_sampled(&self, window: &Window) {
        let now = Instant::now();
        for (_, entry) in
            lock(&self.programs).iter_mut().filter(|(process_key, _)| window.seen.contains_key(process_key))
        {
            entry.sampled = now;
        }
    }

    pub(super) fn last_sampled(&self, process_key: ProcessKey) -> Option<Instant> {
        lock(&self.programs).get(&process_key).map(|entry| entry.sampled)
    }

    pub(super) fn count_end(&self, end: u16) {
        if let Some(cell) = self.ends.get(usize::from(end)) {
            cell.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the count of every reason, including those with a count of zero.
    pub(super) fn ends(&self) -> impl Iterator<Item = (UnwindEnd, u64)> + '_ {
        UnwindEnd::ALL.iter().zip(&self.ends).map(|(end, cell)| (*end, cell.load(Ordering::Relaxed)))
    }

    pub(super) fn refuse(&self, reason: &'static str) {
        *lock(&self.refused).entry(reason).or_default() += 1;
    }

    pub(super) fn request_scan(&self, tgid: u32, request: ScanRequest) {
        let mut requests = lock(&self.requests);
        if requests.len() < REQUESTS_MAX || requests.contains_key(&tgid) {
            requests.insert(tgid, request);
            self.request_added.notify_one();
        }
    }

    /// Takes all queued requests. If there are none, waits up to `at_most` for one.
    pub(super) fn take_requests(&self, at_most: Duration) -> HashMap<u32, ScanRequest> {
        let requests = lock(&self.requests);
        let (mut requests, _) = self
            .request_added
            .wait_timeout_while(requests, at_most, |w| w.is_empty())
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut requests)
    }

    pub(super) fn put_program(&self, process_key: ProcessKey, cgroup: u64, program: Arc<Program>) {
        let mut cgroups = lock(&self.containers);
        if cgroups.len() >= CGROUPS_MAX {
            cgroups.clear();
        }
        match cgroups.get_mut(&cgroup) {
            _ if cgroup == ROOT_CGROUP || program.owner == ContainerRef::default() => {}
            Some(known) if known.container == program.owner => {
                known.is_confirmed |= known.first_process != process_key.0
            }
            _ => {
                cgroups.insert(
                    cgroup,
                    CgroupEntry { container: program.owner.clone(), first_process: process_key.0, is_confirmed: false },
                );
            }
        }
        drop(cgroups);
        lock(&self.programs).insert(process_key, ProgramEntry { program, exited_at: None, sampled: Instant::now() });
    }

    /// Records that a process exited or called exec. Its mappings are kept until its last window has been exported.
    pub(super) fn mark_exited(&self, process_key: ProcessKey) {
        if let Some(kept) = lock(&self.programs).get_mut(&process_key) {
            kept.exited_at.get_or_insert_with(Instant::now);
        }
    }

    pub(super) fn program(&self, process_key: ProcessKey) -> Option<Arc<Program>> {
        lock(&self.programs).get(&process_key).map(|k| k.program.clone())
    }

    /// Returns the program of a sampled process. A fork that has exited before its scan has that of its parent.
    pub(super) fn program_or_parents(&self, process_key: ProcessKey, info: &ProcessInfo) -> Option<Arc<Program>> {
        self.program(process_key).or_else(|| {
            let parent = self.program(info.parent?)?;
            // A runtime's fork is moved into a container before it calls exec.
            let is_same = lock(&self.containers).get(&info.cgroup).is_some_and(|known| known.container == parent.owner);
            let owner = if is_same { parent.owner.clone() } else { ContainerRef::default() };
            Some(Arc::new(Program { owner, ..Program::clone(&parent) }))
        })
    }

    /// Returns the container of a cgroup, for a process that exited before it could be scanned.
    pub(super) fn owner(&self, cgroup: u64) -> Option<ContainerRef> {
        lock(&self.containers).get(&cgroup).filter(|known| known.is_confirmed).map(|known| known.container.clone())
    }

    /// Removes the programs that exited before `then`.
    pub(super) fn forget(&self, then: Instant) {
        lock(&self.programs).retain(|_, k| k.exited_at.is_none_or(|exited_at| exited_at >= then));
    }

    /// Returns the closed paths of the known programs, beginning with the program that was sampled last.
    pub(super) fn closed_paths(&self) -> Vec<ClosedPath> {
        let programs = lock(&self.programs);
        let mut affected: Vec<_> = programs.values().filter(|entry| !entry.program.closed.is_empty()).collect();
        affected.sort_by_key(|entry| std::cmp::Reverse(entry.sampled));
        let mut seen = BTreeSet::new();
        let all = affected.into_iter().flat_map(|entry| &entry.program.closed);
        all.filter(|closed| seen.insert(*closed)).take(CLOSED_PATHS_MAX).cloned().collect()
    }

    pub(super) fn running(&self) -> u64 {
        lock(&self.programs).values().filter(|k| k.exited_at.is_none()).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_belongs_to_a_container_once_two_processes_agree() {
        let shared = ProfilerState::default();
        let scanned = |pid, cgroup, container: &str| {
            let owner = ContainerRef { container: container.into(), ..ContainerRef::default() };
            shared.put_program((pid, 0), cgroup, Arc::new(Program { owner, ..Program::default() }));
            shared.owner(cgroup).map(|owner| owner.container)
        };
        assert_eq!([scanned(1, 7, "moved"), scanned(1, 7, "moved"), scanned(2, 7, "a")], [None, None, None]);
        assert_eq!(scanned(3, 7, "a").as_deref(), Some("a"));
        assert_eq!(scanned(4, 7, "").as_deref(), Some("a"), "a process without cgroup data should not reset the owner");
        assert_eq!([scanned(5, ROOT_CGROUP, "a"), scanned(6, ROOT_CGROUP, "a")], [None, None]);
    }
}
