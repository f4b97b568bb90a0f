//! The thread that finds out what a sampled process executes.
//!
//! It has the files parsed and publishes the mappings to the BPF program. The pause between scans of an unchanged process doubles from
//! 100 ms to 10 s; ended processes are removed every 5 s. Limitation: the first samples of a process precede its table.

use super::cgroup::{self, ContainerRef};
use super::files::Executable;
use super::maps::{self, Mapped};
use super::open::{Key, Opener};
use super::rows::RowTable;
use super::shared::{MappedRange, Program, ScanRequest, Shared};
use super::vdso;
use super::window::ProcessKey;
use crate::outbox::Outbox;
use crate::parser::{Layout, ParseReply, ParseRequest};
use crate::parser_sandbox::{ParseFailure, ParserRequests, ParserSandbox};
use aya::maps::{HashMap as BpfHash, MapData};
use ebpf_abi::{MAPPINGS_MAX, Mapping, PROCESS_BYTES, process_bytes};
use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Pause before the same program is looked at a second time; doubled each time.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often those who left are struck off.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// How long the thread sleeps without a request.
const SLEEP: Duration = Duration::from_millis(500);
/// How long answers are waited for, between two looks at the request list.
const ANSWER_LOOK: Duration = Duration::from_millis(20);
/// Most files known at one time.
const CARDS_MAX: usize = 4096;

/// The process map, as bytes.
pub(super) type Processes = BpfHash<MapData, u32, [u8; PROCESS_BYTES]>;

struct KnownProcess {
    who: ProcessKey,
    next: Instant,
    pause: Duration,
}

/// A process that waits until its files are known.
struct PendingProcess {
    who: ProcessKey,
    cgroup: u64,
    home: ContainerRef,
    files: Vec<(Mapped, Option<Key>)>,
}

/// A file that has not been parsed yet.
struct UnparsedFile {
    file: File,
    /// As its first process sees it.
    path: String,
    requested: bool,
}

struct CachedExecutable {
    executable: Arc<Executable>,
    used: Instant,
}

/// Everything the thread owns.
pub(super) struct ProcessScanner {
    pub(super) processes: Processes,
    pub(super) table: RowTable,
    pub(super) tables: bool,
    pub(super) shared: Arc<Shared>,
    pub(super) sandbox: Arc<ParserSandbox>,
    pub(super) files_open_max: usize,
    live: HashMap<u32, KnownProcess>,
    executables: HashMap<Key, CachedExecutable>,
    pending: Vec<PendingProcess>,
    /// Files that wait for a parser.
    unknown: HashMap<Key, UnparsedFile>,
    context: ParserRequests<Key>,
    vdso: Option<File>,
}

impl ProcessScanner {
    pub(super) fn new(
        processes: Processes,
        table: RowTable,
        tables: bool,
        shared: Arc<Shared>,
        sandbox: Arc<ParserSandbox>,
        files_open_max: usize,
    ) -> ProcessScanner {
        let vdso = vdso::copy().inspect_err(|e| tracing::warn!("the vdso has no unwind rows: {e}")).ok();
        let (live, executables) = (HashMap::new(), HashMap::new());
        let (pending, unknown) = (Vec::new(), HashMap::new());
        let context = ParserRequests::default();
        ProcessScanner {
            processes,
            table,
            tables,
            shared,
            sandbox,
            files_open_max,
            live,
            executables,
            pending,
            unknown,
            context,
            vdso,
        }
    }

    /// Runs until the outbox stops.
    pub(super) fn run(mut self, outbox: &Outbox) {
        let mut swept = Instant::now();
        while !outbox.stopping() {
            let max_wait = if self.context.in_flight() == 0 { SLEEP } else { Duration::ZERO };
            for (tgid, request) in self.shared.clone().take_requests(max_wait) {
                self.handle_request(tgid, request);
            }
            self.send_requests();
            self.take_answers();
            self.finish_ready();
            if swept.elapsed() >= SWEEP_EVERY {
                self.remove_exited();
                swept = Instant::now();
            }
            self.shared.rows_used.store(u64::from(self.table.used()), Ordering::Relaxed);
        }
    }

    /// Takes up a request, unless the same program was looked at a moment ago.
    fn handle_request(&mut self, tgid: u32, request: ScanRequest) {
        let (who, now) = ((tgid, request.space), Instant::now());
        let mut pause = PAUSE_FIRST;
        if let Some(live) = self.live.get(&tgid) {
            if live.who != who {
                self.shared.mark_exited(live.who);
            } else if now < live.next {
                return;
            } else {
                pause = (live.pause * 2).min(PAUSE_MAX);
            }
        }
        self.pending.retain(|p| p.who.0 != tgid);
        self.live.insert(tgid, KnownProcess { who, next: now + pause, pause });
        if let Err(reason) = self.look(who, request.cgroup) {
            self.shared.refuse(reason);
        }
    }

    /// Reads where the process has code and opens its files.
    fn look(&mut self, who: ProcessKey, cgroup: u64) -> Result<(), &'static str> {
        let proc = PathBuf::from(format!("/proc/{}", who.0));
        let file = File::open(proc.join("maps")).map_err(|_| "no_maps")?;
        let mapped = maps::executable(BufReader::new(file)).map_err(|_| "no_maps")?;
        let home = home(&proc);
        let keys = self.keys_of(&proc, &mapped);
        self.pending.push(PendingProcess { who, cgroup, home, files: mapped.into_iter().zip(keys).collect() });
        Ok(())
    }

    /// Processes all of whose files are known get their tables.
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
        let who = pending.who;
        self.note_news(&pending);
        let parts: Vec<MappedRange> = pending
            .files
            .into_iter()
            .map(|(m, key)| {
                let executable = key.and_then(|k| self.executables.get(&k)).map(|s| s.executable.clone());
                let code = executable.and_then(|c| c.bias(m.start, m.end, m.offset).map(|bias| (c, bias)));
                let path = String::from_utf8_lossy(&m.path).into_owned();
                MappedRange { start: m.start, end: m.end, offset: m.offset, path, code }
            })
            .collect();
        if self.tables {
            let bytes = process_bytes(who.1, &self.mappings(&parts));
            if self.processes.insert(who.0, *bytes, 0).is_err() {
                self.shared.refuse("too_many_processes");
            }
        }
        self.shared.put_program(who, pending.cgroup, Arc::new(Program { parts, home: pending.home }));
    }

    /// Who maps more code (a just-in-time compiler that warms up) is looked at again soon.
    fn note_news(&mut self, pending: &PendingProcess) {
        let Some(before) = self.shared.program(pending.who) else { return };
        let then = before.parts.iter().map(|p| (p.start, p.end));
        if !then.eq(pending.files.iter().map(|(m, _)| (m.start, m.end)))
            && let Some(live) = self.live.get_mut(&pending.who.0)
        {
            (live.pause, live.next) = (PAUSE_FIRST, Instant::now() + PAUSE_FIRST);
        }
    }

    /// The mappings for the BPF unwinder; files before memory without a file when there is not room for all.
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
                let (first_row, rows) = p.code.as_ref().map_or((0, 0), |(executable, _)| executable.rows);
                let bias = p.code.as_ref().map_or(0, |(_, bias)| *bias);
                Mapping { start: p.start, end: p.end, bias, first_row, rows }
            })
            .collect()
    }

    /// The file of each mapping, opened; new ones wait for a parser.
    fn keys_of(&mut self, proc: &Path, mapped: &[Mapped]) -> Vec<Option<Key>> {
        let opener = Opener::new(proc).inspect_err(|reason| self.shared.refuse(reason)).ok();
        let mut keys: HashMap<&[u8], Option<Key>> = HashMap::new();
        for m in mapped.iter().filter(|m| !m.path.is_empty()) {
            if keys.contains_key(&m.path[..]) {
                continue;
            }
            let opened = match (m.path == vdso::PATH, &opener) {
                (true, _) => self.vdso.as_ref().and_then(|f| f.try_clone().ok()).map(|f| (f, Key::VDSO)).ok_or("error"),
                (false, Some(opener)) if m.path.starts_with(b"/") => opener.open(m),
                _ => Err("no_file"),
            };
            let key =
                opened.map(|(file, key)| self.known(key, file, &m.path)).map_err(|reason| self.shared.refuse(reason));
            keys.insert(&m.path, key.ok());
        }
        mapped.iter().map(|m| keys.get(&m.path[..]).copied().flatten()).collect()
    }

    fn known(&mut self, key: Key, file: File, path: &[u8]) -> Key {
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
        while self.context.has_room() {
            let idle = self.unknown.iter().filter(|(_, u)| !u.requested);
            let Some(key) = idle.map(|(key, _)| *key).min_by_key(Key::size) else { return };
            if let Some(unknown) = self.unknown.get_mut(&key) {
                unknown.requested = true;
                self.context.submit(&self.sandbox, key, &unknown.file, &ParseRequest::Layout);
            }
        }
    }

    fn take_answers(&mut self) {
        for (key, answer) in self.context.wait(&self.sandbox, ANSWER_LOOK) {
            let Some(UnparsedFile { file, path, .. }) = self.unknown.remove(&key) else { continue };
            let layout = match answer {
                Ok(ParseReply::Layout(layout)) => layout,
                Ok(_) | Err(ParseFailure::ParserDied) => {
                    self.without(&path, "parser_died", "its parser died or was ended")
                }
                Err(ParseFailure::Rejected(why)) => self.without(&path, "not_understood", &why),
                // The probe is about to end.
                Err(ParseFailure::SandboxGone) => continue,
            };
            self.cache_executable(key, file, path, layout);
        }
    }

    fn without(&self, path: &str, reason: &'static str, why: &str) -> Layout {
        tracing::info!(file = path, "no unwind rows and no names: {why}");
        self.shared.refuse(reason);
        Layout::default()
    }

    fn cache_executable(&mut self, key: Key, file: File, path: String, layout: Layout) {
        if layout.too_many_rows {
            tracing::warn!(file = path, "more unwind rows than one file may have: stacks in it follow frame pointers");
            self.shared.refuse("too_many_rows");
        }
        let rows = match self.tables {
            true => self.fill(&layout.rows),
            false => (0, 0),
        };
        let open = self.executables.values().filter(|s| s.executable.file().is_some()).count();
        let known = !layout.segments.is_empty();
        let executable = Executable::new(key, path, &layout.build_id, layout.segments, rows, file);
        if !known {
            executable.disable_names();
            executable.close();
        } else if open >= self.files_open_max {
            self.shared.refuse("too_many_files_open");
            executable.close();
        }
        if self.executables.len() >= CARDS_MAX {
            self.evict_one();
        }
        self.executables.insert(key, CachedExecutable { executable: Arc::new(executable), used: Instant::now() });
    }

    fn fill(&mut self, rows: &[ebpf_abi::UnwindRow]) -> super::rows::Range {
        loop {
            if let Some(range) = self.table.fill(rows) {
                return range;
            }
            if !self.evict_one() {
                tracing::warn!(rows = rows.len(), "the row table is full: a file's stacks follow frame pointers");
                self.shared.refuse("row_table_full");
                return (0, 0);
            }
        }
    }

    /// Releases the file that has been unused for longest; `false` when all are in use.
    fn evict_one(&mut self) -> bool {
        let unused = self.executables.iter().filter(|(_, s)| Arc::strong_count(&s.executable) == 1);
        let Some(key) = unused.min_by_key(|(_, s)| s.used).map(|(k, _)| *k) else { return false };
        if let Some(cache) = self.executables.remove(&key) {
            self.table.release(cache.executable.rows);
        }
        true
    }

    /// Removes processes that ended, and closes files that no process runs any more.
    fn remove_exited(&mut self) {
        let (shared, processes) = (&self.shared, &mut self.processes);
        self.live.retain(|tgid, live| {
            let lives = std::fs::symlink_metadata(format!("/proc/{tgid}")).is_ok();
            if !lives {
                // Not there when its program was never put in.
                let _ = processes.remove(tgid);
                shared.mark_exited(live.who);
            }
            lives
        });
        for cache in self.executables.values().filter(|s| Arc::strong_count(&s.executable) == 1) {
            cache.executable.close();
        }
    }
}

fn home(proc: &Path) -> ContainerRef {
    let mut text = String::new();
    let read = File::open(proc.join("cgroup")).and_then(|f| f.take(cgroup::TEXT_BYTES_MAX).read_to_string(&mut text));
    read.map(|_| cgroup::parse_cgroup(&text)).unwrap_or_default()
}
