//! The thread that finds the executables of sampled processes.
//!
//! It sends the files to parsers and publishes the mappings to the BPF program. The delay between scans of an unchanged
//! process doubles from 100 ms to 10 s, and exited processes are removed every 5 s. The first samples of a process are
//! taken before its table exists.
//!
//! Identical files share one block of rows. A file's rows are kept for a minute after its last process exits, because
//! short-lived programs tend to run again. If the table is full they are freed earlier, as are the rows of processes
//! without a recent sample.

use super::cgroup::{self, ContainerRef};
use super::closed::ClosedPaths;
use super::files::Executable;
use super::maps::{self, Mapped};
use super::open::{FileIdentity, NO_PERMISSION, Opener};
use super::shared::{CLOSED_PATHS_MAX, MappedRange, ProfilerState, Program, ScanRequest};
use super::table::{Block, Published, Table};
use super::vdso;
use super::window::ProcessKey;
use crate::outbox::Outbox;
use crate::parser::{Layout, ParseReply, ParseRequest, Runtime};
use crate::parser_sandbox::{ParseFailure, ParserRequests, ParserSandbox};
use ebpf_abi::MAPPINGS_MAX;
use ebpf_abi::table::{Mapping, file_block, process_block};
use ipc::ClosedPath;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The initial delay before a program is scanned again. It doubles after each scan.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The interval at which exited processes are removed.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// How long the thread sleeps without a request.
const SLEEP: Duration = Duration::from_millis(500);
/// How long to wait for parser replies before checking the request queue again.
const REPLY_WAIT: Duration = Duration::from_millis(20);
/// The maximum number of cached files.
const FILES_MAX: usize = 4096;
/// After this time a file without a process is unused, and a process without a sample is idle.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// The delay before a failed parser is retried. It may have been killed only because the probe was short of CPU time.
const RETRY_DIED_AFTER: Duration = Duration::from_secs(600);
/// Files must leave 1/N of the table free for the blocks of processes.
const RESERVE_ONE_OF: usize = 32;

struct KnownProcess {
    process_key: ProcessKey,
    cgroup: u64,
    next: Instant,
    pause: Duration,
    /// The files that the process maps, which must not be evicted.
    files: Vec<FileIdentity>,
    published: Option<Published>,
}

struct CachedExecutable {
    executable: Arc<Executable>,
    runtime: Option<Runtime>,
    rows: Option<Arc<Block>>,
    /// When to parse the file again, if the table was full or the parser crashed.
    retry: Option<Instant>,
    used: Instant,
}

/// A process whose files have not all been parsed yet.
struct PendingProcess {
    process_key: ProcessKey,
    cgroup: u64,
    owner: ContainerRef,
    files: Vec<(Mapped, Option<FileIdentity>)>,
    closed: Vec<ClosedPath>,
}

struct UnparsedFile {
    file: File,
    /// The path as the first process that mapped the file sees it.
    path: String,
    requested: bool,
}

/// The state of the scan thread.
pub(super) struct ProcessScanner {
    /// The unwind table, or `None` if stacks are unwound with frame pointers only.
    table: Option<Arc<Table>>,
    shared: Arc<ProfilerState>,
    sandbox: Arc<ParserSandbox>,
    files_open_max: usize,
    live: HashMap<u32, KnownProcess>,
    executables: HashMap<FileIdentity, CachedExecutable>,
    pending: Vec<PendingProcess>,
    /// Files that wait for a parser.
    unknown: HashMap<FileIdentity, UnparsedFile>,
    parsers: ParserRequests<FileIdentity>,
    closed: ClosedPaths,
    vdso: Option<File>,
}

impl ProcessScanner {
    pub(super) fn new(
        table: Option<Arc<Table>>,
        shared: Arc<ProfilerState>,
        sandbox: Arc<ParserSandbox>,
        files_open_max: usize,
    ) -> ProcessScanner {
        let vdso = vdso::copy()
            .inspect_err(|e| tracing::warn!("failed to copy the vDSO, so it has no unwind table: {e}"))
            .ok();
        let (live, executables, pending, unknown, parsers, closed) = Default::default();
        ProcessScanner {
            table,
            shared,
            sandbox,
            files_open_max,
            live,
            executables,
            pending,
            unknown,
            parsers,
            closed,
            vdso,
        }
    }

    /// Runs until the outbox stops.
    pub(super) fn run(mut self, outbox: &Outbox) {
        let mut swept = Instant::now();
        while !outbox.stopping() {
            let max_wait = if self.parsers.in_flight() == 0 { SLEEP } else { Duration::ZERO };
            for (tgid, request) in self.shared.clone().take_requests(max_wait) {
                self.handle_request(tgid, request);
            }
            self.send_requests();
            self.collect_replies();
            self.finish_ready();
            if swept.elapsed() >= SWEEP_EVERY {
                swept = Instant::now();
                self.sweep(swept);
                self.retry_closed();
            }
        }
    }

    /// Scans the active processes with closed paths again, so that opening a directory needs no restart.
    fn retry_closed(&self) {
        for &KnownProcess { process_key, cgroup, .. } in self.live.values() {
            if self.shared.program(process_key).is_some_and(|program| !program.closed.is_empty())
                && self.shared.window().seen.contains_key(&process_key)
            {
                self.shared.request_scan(process_key.0, ScanRequest { space: process_key.1, cgroup });
            }
        }
    }

    /// Handles a request, unless the same program was scanned a moment ago.
    fn handle_request(&mut self, tgid: u32, request: ScanRequest) {
        let process_key = (tgid, request.space);
        let cgroup = request.cgroup;
        let now = Instant::now();
        let mut pause = PAUSE_FIRST;
        if let Some(live) = self.live.get(&tgid) {
            if live.process_key != process_key {
                self.shared.mark_exited(live.process_key);
            } else if now < live.next {
                return;
            } else {
                pause = (live.pause * 2).min(PAUSE_MAX);
            }
        }
        self.pending.retain(|p| p.process_key != process_key);
        // The previous scan stays in effect until the new one is complete.
        let (files, published) = self
            .live
            .remove(&tgid)
            .filter(|live| live.process_key == process_key)
            .map(|live| (live.files, live.published))
            .unwrap_or_default();
        self.live.insert(tgid, KnownProcess { process_key, cgroup, next: now + pause, pause, files, published });
        if let Err(reason) = self.read_mappings(process_key, cgroup) {
            self.shared.refuse(reason);
        }
    }

    /// Reads the process's executable mappings and opens their files.
    fn read_mappings(&mut self, process_key: ProcessKey, cgroup: u64) -> Result<(), &'static str> {
        let proc = PathBuf::from(format!("/proc/{}", process_key.0));
        let file = File::open(proc.join("maps")).map_err(|_| "no_maps")?;
        let mapped = maps::executable(BufReader::new(file)).map_err(|_| "no_maps")?;
        if mapped.is_empty() {
            // The process is exiting. Its samples are still named from an earlier scan.
            return Err("no_maps");
        }
        let owner = read_container(&proc);
        let (keys, closed) = self.keys_of(&proc, &mapped, &owner.container);
        let files = mapped.into_iter().zip(keys).collect();
        self.pending.push(PendingProcess { process_key, cgroup, owner, files, closed });
        Ok(())
    }

    /// Publishes the processes whose files have all been parsed.
    fn finish_ready(&mut self) {
        let unknown = &self.unknown;
        let ready =
            |p: &mut PendingProcess| !p.files.iter().any(|(_, key)| key.is_some_and(|k| unknown.contains_key(&k)));
        let done: Vec<PendingProcess> = self.pending.extract_if(.., ready).collect();
        for pending in done {
            self.finish(pending);
        }
    }

    fn finish(&mut self, pending: PendingProcess) {
        let process_key = pending.process_key;
        self.reset_delay_if_changed(&pending);
        let part = |(m, key): (Mapped, Option<FileIdentity>)| {
            let executable = key.and_then(|key| self.executables.get(&key)).map(|cached| cached.executable.clone());
            let code = executable.and_then(|c| c.bias(m.start, m.end, m.offset).map(|bias| (c, bias)));
            MappedRange {
                start: m.start,
                end: m.end,
                offset: m.offset,
                path: String::from_utf8_lossy(&m.path).into_owned(),
                code,
            }
        };
        let files = pending.files.iter().filter_map(|(_, key)| *key).collect();
        let parts = pending.files.into_iter().map(part).collect();
        let program = Arc::new(Program { parts, owner: pending.owner, closed: pending.closed });
        self.shared.put_program(process_key, pending.cgroup, program.clone());
        // The process may have exited while its files were parsed. Its samples still need the names, and nothing else
        // would remove it.
        if self.live.get(&process_key.0).is_none_or(|live| live.process_key != process_key) {
            return self.shared.mark_exited(process_key);
        }
        let published = self.publish(process_key, &program.parts);
        self.live.entry(process_key.0).and_modify(|live| {
            live.files = files;
            live.published = published;
        });
    }

    fn cached(&self, part: &MappedRange) -> Option<(&CachedExecutable, u64)> {
        let (executable, bias) = part.code.as_ref()?;
        Some((self.executables.get(&executable.key)?, *bias))
    }

    fn publish(&self, process_key: ProcessKey, parts: &[MappedRange]) -> Option<Published> {
        let table = self.table.as_ref()?;
        let cached = || parts.iter().filter_map(|part| self.cached(part));
        let runtime = cached()
            .find_map(|(file, bias)| file.runtime.as_ref().map(|runtime| (runtime.language, runtime.words(bias))));
        let files = cached().filter_map(|(file, _)| file.rows.clone()).collect();
        let block = table.store(&process_block(process_key.1, &self.mappings(parts), runtime));
        let published = block.and_then(|block| table.publish(process_key.0, block, files));
        if published.is_none() {
            self.shared.refuse("too_many_processes");
        }
        published
    }

    /// Resets the scan delay if the mappings have changed, for example while a JIT compiler warms up.
    fn reset_delay_if_changed(&mut self, pending: &PendingProcess) {
        let Some(before) = self.shared.program(pending.process_key) else { return };
        let then = before.parts.iter().map(|p| (p.start, p.end));
        if !then.eq(pending.files.iter().map(|(m, _)| (m.start, m.end)))
            && let Some(live) = self.live.get_mut(&pending.process_key.0)
        {
            live.pause = PAUSE_FIRST;
            live.next = Instant::now() + PAUSE_FIRST;
        }
    }

    /// Returns the mappings for the BPF unwinder. If there are too many, files take precedence over anonymous memory.
    fn mappings(&self, parts: &[MappedRange]) -> Vec<Mapping> {
        let mut chosen: Vec<&MappedRange> = parts.iter().collect();
        if chosen.len() > MAPPINGS_MAX {
            self.shared.refuse("too_many_mappings");
            chosen.sort_by_key(|p| p.code.is_none());
            chosen.truncate(MAPPINGS_MAX);
            chosen.sort_by_key(|p| p.start);
        }
        chosen
            .iter()
            .map(|p| {
                let (file, bias) = self
                    .cached(p)
                    .and_then(|(file, bias)| Some((file.rows.as_ref()?.first(), bias)))
                    .unwrap_or_default();
                Mapping { start: p.start, end: p.end, bias, file }
            })
            .collect()
    }

    /// Opens the file of each mapping and returns its key. New files are queued for a parser. Also returns the paths
    /// that were closed.
    fn keys_of(
        &mut self,
        proc: &Path,
        mapped: &[Mapped],
        container: &str,
    ) -> (Vec<Option<FileIdentity>>, Vec<ClosedPath>) {
        let mut closed = Vec::new();
        let opener = Opener::new(proc).inspect_err(|reason| self.shared.refuse(reason)).ok();
        let mut keys: HashMap<&[u8], Option<FileIdentity>> = HashMap::new();
        for m in mapped.iter().filter(|m| !m.path.is_empty()) {
            if keys.contains_key(&m.path[..]) {
                continue;
            }
            let opened = match (m.path == vdso::PATH, &opener) {
                (true, _) => {
                    self.vdso.as_ref().and_then(|f| f.try_clone().ok()).map(|f| (f, FileIdentity::VDSO)).ok_or("error")
                }
                (false, Some(opener)) if m.path.starts_with(b"/") => opener.open(m),
                _ => Err("no_file"),
            };
            if let (Err(NO_PERMISSION), Some(opener)) = (&opened, &opener) {
                let file = Path::new(OsStr::from_bytes(&m.path));
                let found = self.closed.report(opener.closed_part(file), file, container);
                if closed.len() < CLOSED_PATHS_MAX && !closed.contains(&found) {
                    closed.push(found);
                }
            }
            let key =
                opened.map(|(file, key)| self.known(key, file, &m.path)).map_err(|reason| self.shared.refuse(reason));
            keys.insert(&m.path, key.ok());
        }
        (mapped.iter().map(|m| keys.get(&m.path[..]).copied().flatten()).collect(), closed)
    }

    fn known(&mut self, key: FileIdentity, file: File, path: &[u8]) -> FileIdentity {
        match self.executables.get_mut(&key) {
            Some(cache) => {
                cache.used = Instant::now();
                cache.executable.reopen(file);
            }
            None => {
                let path = String::from_utf8_lossy(path).into_owned();
                self.unknown.entry(key).or_insert(UnparsedFile { file, path, requested: false });
            }
        }
        key
    }

    /// Parses a few files, the smallest first, so that a 200 MiB compiler does not delay the others.
    fn send_requests(&mut self) {
        while self.parsers.has_capacity() {
            let idle = self.unknown.iter().filter(|(_, u)| !u.requested);
            let Some(key) = idle.map(|(key, _)| *key).min_by_key(FileIdentity::size) else { return };
            if let Some(unknown) = self.unknown.get_mut(&key) {
                unknown.requested = true;
                self.parsers.submit(&self.sandbox, key, &unknown.file, &ParseRequest::Layout);
            }
        }
    }

    fn collect_replies(&mut self) {
        for (key, reply) in self.parsers.wait(&self.sandbox, REPLY_WAIT) {
            let Some(UnparsedFile { file, path, .. }) = self.unknown.remove(&key) else { continue };
            let has_died = matches!(reply, Err(ParseFailure::ParserDied));
            let layout = match reply {
                Ok(ParseReply::Layout(layout)) => layout,
                Ok(_) | Err(ParseFailure::ParserDied) => {
                    self.without(&path, "parser_died", "the parser crashed or was killed")
                }
                Err(ParseFailure::Rejected(why)) => self.without(&path, "not_understood", &why),
                // The probe is about to exit.
                Err(ParseFailure::SandboxGone) => continue,
            };
            self.cache_executable(key, file, path, layout, Instant::now());
            if has_died && let Some(cached) = self.executables.get_mut(&key) {
                cached.retry = Some(cached.used + RETRY_DIED_AFTER);
            }
        }
    }

    fn without(&self, path: &str, reason: &'static str, why: &str) -> Layout {
        tracing::info!(file = path, "cannot load the unwind table and symbols of an executable: {why}");
        self.shared.refuse(reason);
        Layout::default()
    }

    fn cache_executable(&mut self, key: FileIdentity, file: File, path: String, layout: Layout, now: Instant) {
        let content = file_block(&layout.rows);
        if layout.too_many_rows || content.is_none() && !layout.rows.is_empty() {
            tracing::warn!(file = path, "the file has too many unwind rows; unwinding it with frame pointers only");
            self.shared.refuse("too_many_rows");
        }
        drop(layout.rows);
        if !layout.unsupported.is_empty() {
            tracing::warn!(
                file = path,
                "unsupported language runtime, showing only its native frames: {}",
                layout.unsupported
            );
            self.shared.refuse("unsupported_runtime");
        }
        let stored = self.table.clone().zip(content).map(|(table, content)| self.store_rows(&table, &content, now));
        let retry = matches!(stored, Some(None)).then(|| {
            tracing::warn!(
                file = path,
                "the unwind table is full; unwinding this file with frame pointers only; increase cpu.rows_mib"
            );
            self.shared.refuse("row_table_full");
            now + IDLE_AFTER
        });
        let open = self.executables.values().filter(|s| s.executable.file().is_some()).count();
        let known = !layout.segments.is_empty();
        let executable = Executable::new(key, path, &layout.build_id, layout.segments, file);
        if !known {
            executable.disable_names();
            executable.close();
        } else if open >= self.files_open_max {
            self.shared.refuse("too_many_files_open");
            executable.close();
        }
        if self.executables.len() >= FILES_MAX {
            self.evict_one();
        }
        self.executables.insert(
            key,
            CachedExecutable {
                executable: Arc::new(executable),
                runtime: layout.runtime,
                rows: stored.flatten(),
                retry,
                used: now,
            },
        );
    }

    fn store_rows(&mut self, table: &Arc<Table>, content: &[u64], now: Instant) -> Option<Arc<Block>> {
        // Containers of the same image see identical files on different devices.
        if let Some(equal) =
            self.executables.values().filter_map(|cached| cached.rows.as_ref()).find(|block| block.equals(content))
        {
            return Some(equal.clone());
        }
        let needed = content.len() + table.capacity() / RESERVE_ONE_OF;
        loop {
            if table.free_cells() >= needed
                && let Some(block) = table.store(content)
            {
                return Some(Arc::new(block));
            }
            if needed > table.capacity() || !self.evict_one() && !self.withdraw_idle(now) {
                return None;
            }
        }
    }

    fn files_in_use(&self) -> HashSet<FileIdentity> {
        let pending = self.pending.iter().flat_map(|process| &process.files).filter_map(|(_, key)| *key);
        self.live.values().flat_map(|live| &live.files).copied().chain(pending).collect()
    }

    /// Evicts the least recently used file. Returns `false` if all files are in use.
    fn evict_one(&mut self) -> bool {
        let in_use = self.files_in_use();
        let unused = self.executables.iter().filter(|(key, _)| !in_use.contains(key));
        let oldest = unused.min_by_key(|(_, cached)| cached.used).map(|(key, _)| *key);
        oldest.is_some_and(|key| self.executables.remove(&key).is_some())
    }

    /// Removes idle processes from the table; their next sample triggers a new scan. Returns `false` if there are none.
    fn withdraw_idle(&mut self, now: Instant) -> bool {
        let is_idle = |live: &&mut KnownProcess| {
            !live.files.is_empty()
                && self.shared.last_sampled(live.process_key).is_some_and(|at| at + IDLE_AFTER <= now)
        };
        let idle: Vec<_> = self.live.values_mut().filter(is_idle).collect();
        let has_any = !idle.is_empty();
        for live in idle {
            live.files = Vec::new();
            live.published = None;
        }
        has_any
    }

    /// Removes exited processes and unused files, and retries the files that did not fit into the table.
    fn sweep(&mut self, now: Instant) {
        for (_, ended) in self.live.extract_if(|tgid, _| std::fs::symlink_metadata(format!("/proc/{tgid}")).is_err()) {
            self.shared.mark_exited(ended.process_key);
        }
        let in_use = self.files_in_use();
        self.executables.retain(|key, cached| {
            if in_use.contains(key) {
                cached.used = now;
            } else if Arc::strong_count(&cached.executable) == 1 {
                cached.executable.close();
            }
            now < cached.retry.unwrap_or(cached.used + IDLE_AFTER)
        });
        for live in
            self.live.values_mut().filter(|live| live.files.iter().any(|key| !self.executables.contains_key(key)))
        {
            live.files = Vec::new();
            live.published = None;
        }
    }
}

fn read_container(proc: &Path) -> ContainerRef {
    let mut text = String::new();
    let read = File::open(proc.join("cgroup")).and_then(|f| f.take(cgroup::TEXT_BYTES_MAX).read_to_string(&mut text));
    read.map(|_| cgroup::parse_cgroup(&text)).unwrap_or_default()
}

#[cfg(test)]
mod tests;
