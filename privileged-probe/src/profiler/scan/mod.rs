//! The thread that finds the executables of sampled processes.
//!
//! It sends the files to parsers and publishes the mappings to the BPF program. The delay between scans of an unchanged
//! process doubles from 100 ms to 10 s, and exited processes are removed every 5 s. The first samples of a process are
//! taken before its table exists.
//!
//! Identical files share one block of rows. A file's rows are kept for a minute after its last process exits, because
//! short-lived programs tend to run again. If the table is full they are freed earlier, as are the rows of processes
//! without a recent sample.

mod mapped_files;

use super::cgroup::{self, ContainerRef};
use super::closed::ClosedPaths;
use super::files::Executable;
use super::maps::{self, Mapped};
use super::open::FileIdentity;
use super::shared::{MappedRange, ProfilerState, Program, ScanRequest};
use super::table::{Block, Published, Table};
use super::vdso;
use super::window::ProcessKey;
use crate::outbox::Outbox;
use crate::parser::{Layout, ParseReply, ParseRequest, Runtime};
use crate::parser_sandbox::{ParseFailure, ParserRequests, ParserSandbox};
use ebpf_abi::table::{Mapping, file_block, process_block};
use ebpf_abi::{Language, MAPPINGS_MAX};
use ipc::ClosedPath;
use mapped_files::{MappedFile, MappedInode};
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The initial delay before a program is scanned again. It doubles after each scan.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The interval at which exited processes are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How long the thread sleeps without a request.
const REQUEST_WAIT: Duration = Duration::from_millis(500);
/// How long to wait for parser replies before checking the request queue again.
const REPLY_WAIT: Duration = Duration::from_millis(20);
/// The maximum number of cached files.
const FILES_MAX: usize = 4096;
/// After this time a file without a process is unused, and a process without a sample is idle.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// The delay before a failed parser is retried. It may have been killed only because the probe was short of CPU time.
const PARSER_RETRY_DELAY: Duration = Duration::from_secs(600);
/// Files must leave 1/N of the table free for the blocks of processes.
const RESERVE_ONE_OF: usize = 32;

struct KnownProcess {
    process_key: ProcessKey,
    cgroup: u64,
    /// The earliest time of the next scan.
    next: Instant,
    /// The current delay between scans.
    pause: Duration,
    /// The files that the process maps, which must not be evicted.
    files: Vec<FileIdentity>,
    published: Option<Published>,
}

impl KnownProcess {
    /// Removes the process from the unwind table, and allows its files to be evicted.
    fn unpublish(&mut self) {
        self.files = Vec::new();
        self.published = None;
    }
}

struct CachedExecutable {
    executable: Arc<Executable>,
    runtime: Option<Runtime>,
    rows: Option<Arc<Block>>,
    /// When to parse the file again, if the table was full or the parser crashed.
    retry: Option<Instant>,
    last_used: Instant,
    /// The earliest time at which a scan looks for the debug file again.
    debug_file_due: Instant,
}

/// A process whose files have not all been parsed yet.
struct PendingProcess {
    process_key: ProcessKey,
    cgroup: u64,
    owner: ContainerRef,
    files: Vec<(Mapped, MappedFile)>,
    /// The paths that the probe has no permission to open.
    closed: Vec<ClosedPath>,
}

struct UnparsedFile {
    file: File,
    /// The path as the first process that mapped the file sees it.
    path: String,
    is_requested: bool,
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
    /// The files of `executables` and `unknown`, by how processes map them.
    by_inode: HashMap<MappedInode, FileIdentity>,
    pending: Vec<PendingProcess>,
    /// The files that wait for a parser.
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

        ProcessScanner {
            table,
            shared,
            sandbox,
            files_open_max,
            live: HashMap::new(),
            executables: HashMap::new(),
            by_inode: HashMap::new(),
            pending: Vec::new(),
            unknown: HashMap::new(),
            parsers: ParserRequests::default(),
            closed: ClosedPaths::default(),
            vdso,
        }
    }

    /// Runs until the outbox stops.
    pub(super) fn run(mut self, outbox: &Outbox) {
        let mut last_sweep = Instant::now();
        while !outbox.stopping() {
            let max_wait = if self.parsers.in_flight() == 0 { REQUEST_WAIT } else { Duration::ZERO };
            for (tgid, request) in self.shared.clone().take_requests(max_wait) {
                self.handle_request(tgid, request);
            }

            self.submit_to_parsers();
            self.collect_replies();
            self.finish_ready();

            if last_sweep.elapsed() >= SWEEP_INTERVAL {
                last_sweep = Instant::now();
                self.sweep(last_sweep);
                self.retry_inaccessible_paths();
            }
        }
    }

    /// Scans the active processes with inaccessible paths again, so that granting a permission needs no restart.
    fn retry_inaccessible_paths(&self) {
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

        self.pending.retain(|pending| pending.process_key != process_key);
        // The previous scan stays in effect until the new one is complete.
        let (files, published) = match self.live.remove(&tgid) {
            Some(live) if live.process_key == process_key => (live.files, live.published),
            _ => (Vec::new(), None),
        };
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
        let (keys, closed) = self.open_mapped_files(process_key.0, &mapped, &owner.container);
        let files = mapped.into_iter().zip(keys).collect();
        self.pending.push(PendingProcess { process_key, cgroup, owner, files, closed });
        Ok(())
    }

    /// Publishes the processes whose files have all been parsed.
    fn finish_ready(&mut self) {
        let unparsed = &self.unknown;
        let is_ready = |process: &mut PendingProcess| {
            !process.files.iter().any(|(_, key)| key.is_ok_and(|key| unparsed.contains_key(&key)))
        };
        let ready: Vec<PendingProcess> = self.pending.extract_if(.., is_ready).collect();

        for pending in ready {
            self.finish_scan(pending);
        }
    }

    /// Makes the mappings of a process available for naming its frames, and publishes them to the BPF program.
    fn finish_scan(&mut self, pending: PendingProcess) {
        let process_key = pending.process_key;
        self.reset_delay_if_changed(&pending);

        let files = pending.files.iter().filter_map(|(_, key)| key.ok()).collect();
        let parts: Arc<[_]> = pending.files.iter().map(|(mapped, file)| self.mapped_range(mapped, *file)).collect();
        let is_dotnet = parts.iter().any(|part| part.path == maps::DOTNET_CODE)
            || self.runtime_of(&parts).is_some_and(|(runtime, _)| runtime.language == Language::DotNet);
        let program = Arc::new(Program { parts, owner: pending.owner, closed: pending.closed, is_dotnet });
        self.shared.put_program(process_key, pending.cgroup, program.clone());

        // The process may have exited while its files were parsed. Its samples still need the names, and nothing else
        // would remove it.
        if self.live.get(&process_key.0).is_none_or(|live| live.process_key != process_key) {
            self.shared.mark_exited(process_key);
            return;
        }

        let published = self.publish(process_key, &program.parts);
        if let Some(live) = self.live.get_mut(&process_key.0) {
            live.files = files;
            live.published = published;
        }
    }

    /// Combines a mapping with its parsed file, if it has one.
    fn mapped_range(&self, mapped: &Mapped, file: MappedFile) -> MappedRange {
        let cached = file.ok().and_then(|key| self.executables.get(&key));
        let code = cached.and_then(|cached| {
            // The headers of an assembly contain no code, but lead to the names of its methods.
            let headers = maps::is_assembly(&mapped.path).then_some(mapped.start);
            let bias = cached.executable.bias(mapped.start, mapped.end, mapped.offset).or(headers)?;
            Some((cached.executable.clone(), bias))
        });

        MappedRange {
            start: mapped.start,
            end: mapped.end,
            offset: mapped.offset,
            path: String::from_utf8_lossy(&mapped.path).into_owned(),
            code,
            is_lost: mapped_files::is_lost(mapped, file),
        }
    }

    /// Returns the cached file of a range, and its load bias.
    fn cached_file(&self, range: &MappedRange) -> Option<(&CachedExecutable, u64)> {
        let (executable, bias) = range.code.as_ref()?;
        Some((self.executables.get(&executable.key)?, *bias))
    }

    /// Returns the language runtime among the mapped files, and its load bias.
    fn runtime_of(&self, ranges: &[MappedRange]) -> Option<(&Runtime, u64)> {
        let mut files = ranges.iter().filter_map(|range| self.cached_file(range));
        files.find_map(|(file, bias)| Some((file.runtime.as_ref()?, bias)))
    }

    /// Writes the block of a process to the unwind table. Returns `None` if there is no table or no space.
    fn publish(&self, process_key: ProcessKey, ranges: &[MappedRange]) -> Option<Published> {
        let table = self.table.as_ref()?;

        let runtime = self.runtime_of(ranges).map(|(runtime, bias)| (runtime.language, runtime.words(bias)));
        let file_blocks = ranges.iter().filter_map(|range| self.cached_file(range)?.0.rows.clone()).collect();

        let block = table.store(&process_block(process_key.1, &self.unwinder_mappings(ranges), runtime));
        let published = block.and_then(|block| table.publish(process_key.0, block, file_blocks));
        if published.is_none() {
            self.shared.refuse("too_many_processes");
        }
        published
    }

    /// Resets the scan delay if the mappings have changed, for example while a JIT compiler warms up.
    fn reset_delay_if_changed(&mut self, pending: &PendingProcess) {
        let Some(previous) = self.shared.program(pending.process_key) else { return };

        let previous_ranges = previous.parts.iter().map(|range| (range.start, range.end));
        let current_ranges = pending.files.iter().map(|(mapped, _)| (mapped.start, mapped.end));
        if !previous_ranges.eq(current_ranges)
            && let Some(live) = self.live.get_mut(&pending.process_key.0)
        {
            live.pause = PAUSE_FIRST;
            live.next = Instant::now() + PAUSE_FIRST;
        }
    }

    /// Returns the mappings for the BPF unwinder. If there are too many, files take precedence over anonymous memory.
    fn unwinder_mappings(&self, ranges: &[MappedRange]) -> Vec<Mapping> {
        let mut chosen: Vec<&MappedRange> = ranges.iter().collect();
        if chosen.len() > MAPPINGS_MAX {
            self.shared.refuse("too_many_mappings");
            chosen.sort_by_key(|range| range.code.is_none());
            chosen.truncate(MAPPINGS_MAX);
            chosen.sort_by_key(|range| range.start);
        }

        let to_mapping = |range: &MappedRange| {
            let (file, bias) = match self.cached_file(range) {
                Some((CachedExecutable { rows: Some(rows), .. }, bias)) => (rows.first(), bias),
                _ => (0, 0),
            };
            Mapping { start: range.start, end: range.end, bias, file }
        };
        chosen.iter().copied().map(to_mapping).collect()
    }

    /// Sends a few files to parsers, the smallest first, so that a 200 MiB compiler does not delay the others.
    fn submit_to_parsers(&mut self) {
        while self.parsers.has_capacity() {
            let waiting = self.unknown.iter().filter(|(_, unparsed)| !unparsed.is_requested);
            let Some(key) = waiting.map(|(key, _)| *key).min_by_key(FileIdentity::size) else { return };

            if let Some(unparsed) = self.unknown.get_mut(&key) {
                unparsed.is_requested = true;
                self.parsers.submit(&self.sandbox, key, &unparsed.file, &ParseRequest::Layout);
            }
        }
    }

    fn collect_replies(&mut self) {
        for (key, reply) in self.parsers.wait(&self.sandbox, REPLY_WAIT) {
            let Some(UnparsedFile { file, path, .. }) = self.unknown.remove(&key) else { continue };

            let has_parser_died = matches!(reply, Err(ParseFailure::ParserDied));
            let layout = match reply {
                Ok(ParseReply::Layout(layout)) => layout,
                Ok(_) | Err(ParseFailure::ParserDied) => {
                    self.report_parse_failure(&path, "parser_died", "the parser crashed or was killed");
                    Layout::default()
                }
                Err(ParseFailure::Rejected(why)) => {
                    self.report_parse_failure(&path, "not_understood", &why);
                    Layout::default()
                }
                // The probe is about to exit.
                Err(ParseFailure::SandboxGone) => continue,
            };

            self.cache_executable(key, file, path, layout, Instant::now());
            if has_parser_died && let Some(cached) = self.executables.get_mut(&key) {
                cached.retry = Some(cached.last_used + PARSER_RETRY_DELAY);
            }
        }
    }

    fn report_parse_failure(&self, path: &str, reason: &'static str, why: &str) {
        tracing::info!(file = path, "cannot load the unwind table and symbols of an executable: {why}");
        self.shared.refuse(reason);
    }

    /// Stores the rows of a parsed file in the unwind table, and adds the file to the cache.
    fn cache_executable(&mut self, key: FileIdentity, file: File, path: String, layout: Layout, now: Instant) {
        let packed_rows = file_block(&layout.rows);
        if layout.too_many_rows || (packed_rows.is_none() && !layout.rows.is_empty()) {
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

        let mut rows = None;
        let mut retry = None;
        if let (Some(table), Some(packed_rows)) = (self.table.clone(), packed_rows) {
            rows = self.store_rows(&table, &packed_rows, now);
            if rows.is_none() {
                tracing::warn!(
                    file = path,
                    "the unwind table is full; unwinding this file with frame pointers only; increase cpu.rows_mib"
                );
                self.shared.refuse("row_table_full");
                retry = Some(now + IDLE_AFTER);
            }
        }

        let open_files: usize = self.executables.values().map(|cached| cached.executable.open_files()).sum();
        let has_segments = !layout.segments.is_empty();
        let executable = Executable::new(key, path, &layout.build_id, layout.segments, file);
        if !has_segments {
            executable.disable_names();
            executable.close();
        } else if open_files >= self.files_open_max {
            self.shared.refuse("too_many_files_open");
            executable.close();
        }

        if self.executables.len() >= FILES_MAX {
            self.evict_one();
        }
        let executable = Arc::new(executable);
        let cached =
            CachedExecutable { executable, runtime: layout.runtime, rows, retry, last_used: now, debug_file_due: now };
        self.executables.insert(key, cached);
    }

    /// Returns a block with these rows, and frees space for it if necessary. Returns `None` if the table stays full.
    fn store_rows(&mut self, table: &Arc<Table>, content: &[u64], now: Instant) -> Option<Arc<Block>> {
        // Containers of the same image see identical files on different devices.
        let identical =
            self.executables.values().filter_map(|cached| cached.rows.as_ref()).find(|block| block.equals(content));
        if let Some(block) = identical {
            return Some(block.clone());
        }

        let needed = content.len() + table.capacity() / RESERVE_ONE_OF;
        loop {
            if table.free_cells() >= needed
                && let Some(block) = table.store(content)
            {
                return Some(Arc::new(block));
            }
            if needed > table.capacity() {
                return None;
            }

            let has_freed = self.evict_one() || self.unpublish_idle(now);
            if !has_freed {
                return None;
            }
        }
    }

    fn files_in_use(&self) -> HashSet<FileIdentity> {
        let pending = self.pending.iter().flat_map(|process| &process.files).filter_map(|(_, key)| key.ok());
        self.live.values().flat_map(|live| &live.files).copied().chain(pending).collect()
    }

    /// Evicts the least recently used file. Returns `false` if all files are in use.
    fn evict_one(&mut self) -> bool {
        let in_use = self.files_in_use();
        let unused = self.executables.iter().filter(|(key, _)| !in_use.contains(key));
        let oldest = unused.min_by_key(|(_, cached)| cached.last_used).map(|(key, _)| *key);

        let Some(key) = oldest else { return false };
        self.executables.remove(&key);
        true
    }

    /// Removes idle processes from the table; their next sample triggers a new scan. Returns `false` if there are none.
    fn unpublish_idle(&mut self, now: Instant) -> bool {
        let mut has_found_idle = false;
        for live in self.live.values_mut() {
            if !live.files.is_empty()
                && self.shared.last_sampled(live.process_key).is_some_and(|at| at + IDLE_AFTER <= now)
            {
                live.unpublish();
                has_found_idle = true;
            }
        }
        has_found_idle
    }

    /// Removes exited processes and unused files, and retries the files that did not fit into the table.
    fn sweep(&mut self, now: Instant) {
        for (_, exited) in self.live.extract_if(|tgid, _| has_exited(*tgid)) {
            self.shared.mark_exited(exited.process_key);
        }

        let in_use = self.files_in_use();
        self.executables.retain(|key, cached| {
            if now >= cached.debug_file_due + IDLE_AFTER {
                cached.executable.close_debug_file();
            }
            if in_use.contains(key) {
                cached.last_used = now;
            } else if Arc::strong_count(&cached.executable) == 1 {
                cached.executable.close();
            }
            now < cached.retry.unwrap_or(cached.last_used + IDLE_AFTER)
        });
        self.by_inode.retain(|_, key| self.executables.contains_key(key) || self.unknown.contains_key(key));

        // The next sample of an unpublished process triggers a scan, which parses the removed file again.
        for live in self.live.values_mut() {
            if live.files.iter().any(|key| !self.executables.contains_key(key)) {
                live.unpublish();
            }
        }
    }
}

fn has_exited(tgid: u32) -> bool {
    std::fs::symlink_metadata(format!("/proc/{tgid}")).is_err()
}

fn read_container(proc: &Path) -> ContainerRef {
    let Ok(file) = File::open(proc.join("cgroup")) else { return ContainerRef::default() };

    let mut text = String::new();
    if file.take(cgroup::TEXT_BYTES_MAX).read_to_string(&mut text).is_err() {
        return ContainerRef::default();
    }
    cgroup::parse_cgroup(&text)
}

#[cfg(test)]
mod tests;
