//! Converts a finished window into stack tables: one per container, and one per command name outside containers.
//!
//! Addresses without a name are resolved first ([`naming`]). Stacks are written leaf first, with kernel frames before
//! user frames. A truncated stack gets a root frame with the reason. A table that exceeds the size of a socket frame is
//! split.

use super::files::Executable;
use super::naming::{self, PerfMaps};
use super::shared::{ProfilerState, Program};
use super::window::{ProcessInfo, ProcessKey, RawStack, Window};
use crate::parser_sandbox::ParserSandbox;
use ebpf_abi::Language;
use ipc::stacks::{Location, LocationKind, Mapping, Stack, StringTable, Table, UnwindEnd};
use ipc::{Process, Stacks};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The maximum number of stacks per table. Pyroscope accepts 16,000 samples per profile.
const STACKS_MAX: usize = 16_000;
/// The maximum size of a table, slightly below the socket's limit.
const TABLE_BYTES_MAX: usize = ipc::STACKS_BULK_BYTES_MAX - (512 << 10);
/// Upper limits for the encoded size of a process or a connection, and for the other fields of a [`Stacks`] message.
const ENTRY_BYTES_MAX: usize = 80;
const OTHER_FIELDS_BYTES_MAX: usize = 8 << 10;
const ENTRIES_MAX: usize = (ipc::CONTROL_BYTES_MAX - OTHER_FIELDS_BYTES_MAX) / ENTRY_BYTES_MAX;

/// The time range of a window in Unix nanoseconds, and its sampling rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowTimes {
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    pub(super) hz: u32,
    pub(super) off_cpu: bool,
}

/// Returns the encoded tables of a window.
pub(super) fn fold(
    window: &Window,
    span: WindowTimes,
    shared: &ProfilerState,
    sandbox: &ParserSandbox,
    perf_maps: &mut PerfMaps,
) -> Vec<(Stacks, Vec<u8>)> {
    let raws: Vec<RawStack> = window.stacks().collect();
    let programs: HashMap<ProcessKey, Arc<Program>> =
        window.seen.keys().filter_map(|process_key| Some((*process_key, shared.program(*process_key)?))).collect();
    naming::resolve(&raws, &programs, perf_maps, shared, sandbox);
    let mut groups: BTreeMap<(String, String), Builder> = BTreeMap::new();
    let mut done = Vec::new();
    for raw in &raws {
        let Some(seen) = window.seen.get(&raw.process_key) else { continue };
        let program = programs.get(&raw.process_key).map(Arc::as_ref);
        let scanned = program.map(|p| p.owner.clone()).filter(|owner| *owner != Default::default());
        let owner = scanned.or_else(|| shared.owner(seen.cgroup)).unwrap_or_default();
        let comm = if owner.container.is_empty() { seen.comm.clone() } else { String::new() };
        let key = (owner.container.clone(), comm);
        let first = || Stacks {
            from_ns: span.from_ns,
            to_ns: span.to_ns,
            hz: span.hz,
            off_cpu: span.off_cpu,
            comm: seen.comm.clone(),
            container: owner.container.clone(),
            pod_uid: owner.pod_uid.clone(),
            cgroup: owner.path.clone(),
            ..Stacks::default()
        };
        let builder = groups.entry(key).or_insert_with(|| Builder::new(first()));
        builder.add(raw, seen, program, perf_maps.get(&raw.process_key).map(Arc::as_ref), shared);
        if builder.full() {
            let fresh = Builder::new(first());
            done.push(std::mem::replace(builder, fresh).finish());
        }
    }
    done.extend(groups.into_values().map(Builder::finish));
    done.retain(|(stacks, _)| stacks.samples > 0);
    done
}

/// Returns the resident memory of a process. A kernel thread has none.
fn resident_kib(tgid: u32) -> Option<u32> {
    let statm = std::fs::read_to_string(format!("/proc/{tgid}/statm")).ok()?;
    let pages: u64 = statm.split(' ').nth(1)?.parse().ok()?;
    let page_bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok()??;
    u32::try_from(pages.saturating_mul(page_bytes as u64) / 1024).ok().filter(|kib| *kib > 0)
}

struct Builder {
    stacks: Stacks,
    strings: StringTable,
    table: Table,
    processes: HashMap<u32, u32>,
    mappings: HashMap<(ProcessKey, usize), u32>,
    locations: HashMap<Location, u32>,
    bytes: usize,
}

impl Builder {
    fn new(stacks: Stacks) -> Self {
        Builder {
            stacks,
            strings: StringTable::default(),
            table: Table::default(),
            processes: HashMap::new(),
            mappings: HashMap::new(),
            locations: HashMap::new(),
            bytes: 0,
        }
    }

    fn full(&self) -> bool {
        self.table.stacks.len() >= STACKS_MAX || self.bytes >= TABLE_BYTES_MAX || self.processes.len() >= ENTRIES_MAX
    }

    fn add(
        &mut self,
        raw: &RawStack,
        seen: &ProcessInfo,
        program: Option<&Program>,
        perf_map: Option<&Executable>,
        shared: &ProfilerState,
    ) {
        let process = self.process(raw.process_key.0, seen);
        let mut locations = Vec::with_capacity(raw.kernel.len() + raw.user.len() + 1);
        for address in &raw.kernel {
            let name = shared.symbols().get(*address).map(|symbol| symbol.name);
            if self.stacks.off_cpu && name.as_deref() == Some("__schedule") {
                // The frames before `__schedule` are those of the tracepoint.
                locations.clear();
            }
            // Only the name is exported: kernel addresses are confidential.
            let location = self.named(0, 0, name.as_deref().unwrap_or("[kernel]"), LocationKind::Kernel);
            locations.push(self.location(location));
        }
        for frame in &raw.user {
            let location = match frame.language {
                Some(language) => self.runtime_frame(language, frame.value, shared),
                None => self.user(raw.process_key, frame.value, program, perf_map),
            };
            locations.push(self.location(location));
        }
        if !matches!(raw.end, UnwindEnd::Complete | UnwindEnd::KernelOnly) {
            let location = self.named(0, 0, &format!("[truncated: {}]", raw.end.name()), LocationKind::Truncated);
            locations.push(self.location(location));
        }
        self.bytes += 11 + 4 * locations.len();
        self.stacks.samples += u64::from(raw.count);
        self.table.stacks.push(Stack { process, count: raw.count, end: raw.end, locations });
    }

    fn process(&mut self, tgid: u32, seen: &ProcessInfo) -> u32 {
        let next = self.stacks.processes.len() as u32;
        *self.processes.entry(tgid).or_insert_with(|| {
            let resident_kib = if self.stacks.off_cpu { None } else { resident_kib(tgid) };
            self.stacks.processes.push(Process { tgid, comm: seen.comm.clone(), resident_kib });
            self.stacks.connections.extend(&seen.connections);
            next
        })
    }

    fn runtime_frame(&mut self, language: Language, frame: u64, shared: &ProfilerState) -> Location {
        let (kind, unnamed) = match language {
            Language::Python => (LocationKind::Python, "[python]"),
            Language::Java => (LocationKind::Java, "[java]"),
            Language::JavaScript => (LocationKind::JavaScript, "[javascript]"),
            Language::Php => (LocationKind::Php, "[php]"),
            Language::Ruby => (LocationKind::Ruby, "[ruby]"),
        };
        let Some(symbol) = shared.symbols().get(frame) else { return self.named(0, 0, unnamed, kind) };
        Location { file: self.text(&symbol.file), line: symbol.line, ..self.named(0, 0, &symbol.name, kind) }
    }

    fn user(
        &mut self,
        process_key: ProcessKey,
        address: u64,
        program: Option<&Program>,
        perf_map: Option<&Executable>,
    ) -> Location {
        let Some((number, part)) = program.and_then(|p| p.part(address)) else {
            return self.named(address, 0, "[unknown]", LocationKind::User);
        };
        let mapping = match self.mappings.get(&(process_key, number)) {
            Some(mapping) => *mapping,
            None => {
                let file = self.text(&part.path);
                let build_id = part.code.as_ref().map_or(0, |(executable, _)| self.text(&executable.build_id));
                let start = part.start;
                let limit = part.end;
                let offset = part.offset;
                self.table.mappings.push(Mapping { start, limit, offset, file, build_id });
                self.bytes += 32;
                let mapping = self.table.mappings.len() as u32;
                self.mappings.insert((process_key, number), mapping);
                mapping
            }
        };
        let name: Arc<str> = match &part.code {
            Some((executable, bias)) => {
                let inside = address.wrapping_sub(*bias);
                executable
                    .function(inside)
                    .map_or_else(|| format!("{}+{inside:#x}", executable.base()).into(), |(_, name)| name)
            }
            None if let Some((_, name)) = perf_map.and_then(|names| names.function(address)) => name,
            // The address of JIT-compiled code is meaningless once the process has exited.
            None if part.path.is_empty() => "[jit]".into(),
            None => {
                let base = part.path.rsplit('/').next().unwrap_or_default();
                format!("{base}+{:#x}", address - part.start + part.offset).into()
            }
        };
        self.named(address, mapping, &name, LocationKind::User)
    }

    fn text(&mut self, text: &str) -> u32 {
        let before = self.strings_len();
        let number = self.strings.number(text);
        if number >= before {
            self.bytes += 4 + text.len();
            self.table.strings.push(String::new());
        }
        number
    }

    /// Returns the number of strings so far. Until `finish`, the table's own list holds only placeholders.
    fn strings_len(&self) -> u32 {
        self.table.strings.len() as u32
    }

    fn named(&mut self, address: u64, mapping: u32, name: &str, kind: LocationKind) -> Location {
        Location { address, mapping, function: self.text(name), file: 0, line: 0, kind }
    }

    fn location(&mut self, location: Location) -> u32 {
        let next = self.table.locations.len() as u32;
        let number = *self.locations.entry(location).or_insert(next);
        if number == next {
            self.table.locations.push(location);
            self.bytes += 25;
        }
        number
    }

    fn finish(mut self) -> (Stacks, Vec<u8>) {
        self.stacks.connections.truncate(ENTRIES_MAX.saturating_sub(self.stacks.processes.len()));
        self.table.strings = self.strings.into_list();
        (self.stacks, self.table.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::super::cgroup::ContainerRef;
    use super::super::shared::MappedRange;
    use super::*;
    use crate::parser::Function;
    use ebpf_abi::SampleHeader;
    use std::fs::File;

    const SPAN: WindowTimes = WindowTimes { from_ns: 1, to_ns: 2, hz: 97, off_cpu: false };

    fn header(tgid: u32, kernel: u16, user: u16, end: UnwindEnd) -> SampleHeader {
        let mut comm = [0; 16];
        comm[..4].copy_from_slice(b"work");
        SampleHeader {
            tgid,
            tid: tgid,
            space: 9,
            cgroup: 77,
            time_ns: 0,
            cpu: 0,
            kernel_frames: kernel,
            user_frames: user,
            end: end as u16,
            gaps: 0,
            sleeps: 0,
            comm,
        }
    }

    fn add(window: &mut Window, header: &SampleHeader, frames: &[u64]) {
        let bytes: Vec<u8> = frames.iter().flat_map(|f| f.to_ne_bytes()).collect();
        window.add(header, &bytes, 1);
    }

    fn program(container: &str) -> Arc<Program> {
        let file = File::open("/dev/null").expect("open the file");
        let executable =
            Executable::new(super::super::open::FileIdentity::VDSO, "/bin/work".into(), &[7], vec![], file);
        let f = |start, end, name: &str| Function { start, end, name: name.into() };
        executable.add_functions(vec![f(0x100, 0x200, "main"), f(0x200, 0x300, "")]);
        executable.disable_names();
        let part = |start, end, path: &str, code| MappedRange { start, end, offset: 0, path: path.into(), code };
        let parts = vec![
            part(0x1000, 0x2000, "/bin/work", Some((Arc::new(executable), 0x1000))),
            part(0x5000, 0x6000, "", None),
            part(0x7000, 0x8000, "/lib/gone.so", None),
        ];
        let owner = ContainerRef { container: container.into(), ..ContainerRef::default() };
        Arc::new(Program { parts, owner, closed: Vec::new() })
    }

    fn run(window: &Window, shared: &ProfilerState) -> Vec<(Stacks, Table)> {
        shared.symbols().add(&ebpf_abi::SymbolRecord { frame: 0xf00, name: "sys_thing".into(), ..Default::default() });
        fold(window, SPAN, shared, &ParserSandbox::disconnected(), &mut PerfMaps::new())
            .into_iter()
            .map(|(s, bulk)| (s, Table::decode(&bulk).expect("decode the stack table")))
            .collect()
    }

    fn names(table: &Table, stack: &Stack) -> Vec<String> {
        let location = |l: &u32| table.locations[*l as usize].function as usize;
        stack.locations.iter().map(|l| table.strings[location(l)].clone()).collect()
    }

    #[test]
    fn frames_become_functions_leaf_first_and_a_truncated_stack_is_marked() {
        let shared = ProfilerState::default();
        shared.put_program((5, 9), 77, program(""));
        let mut window = Window::default();
        // 0x1200 as a return address belongs to the call before it.
        add(&mut window, &header(5, 2, 5, UnwindEnd::Gap), &[0xf00, 0xf01, 0x1150, 0x1200, 0x1201, 0x5001, 0x7011]);
        let got = run(&window, &shared);
        assert_eq!(got.len(), 1);
        let (stacks, table) = &got[0];
        assert_eq!((stacks.comm.as_str(), stacks.samples, stacks.hz), ("work", 1, 97));
        let want = ["sys_thing", "[kernel]", "main", "main", "work+0x200", "[jit]", "gone.so+0x10", "[truncated: gap]"];
        assert_eq!(names(table, &table.stacks[0]), want);
        let kernel = table.locations.iter().filter(|l| l.kind == LocationKind::Kernel);
        assert!(
            kernel.clone().count() == 2 && kernel.into_iter().all(|l| l.address == 0),
            "kernel addresses must not be exported"
        );
        let file = &table.strings[table.mappings[0].file as usize];
        assert_eq!((file.as_str(), table.mappings[0].start), ("/bin/work", 0x1000));
    }

    #[test]
    fn complete_stacks_and_kernel_threads_are_not_marked_as_truncated() {
        let shared = ProfilerState::default();
        let mut window = Window::default();
        add(&mut window, &header(5, 0, 1, UnwindEnd::Complete), &[1]);
        add(&mut window, &header(6, 1, 0, UnwindEnd::KernelOnly), &[0xf00]);
        for (_, table) in run(&window, &shared) {
            assert!(table.locations.iter().all(|l| l.kind != LocationKind::Truncated));
        }
    }

    #[test]
    fn processes_are_grouped_by_container_or_else_by_name() {
        let shared = ProfilerState::default();
        let id = "c".repeat(64);
        shared.put_program((1, 9), 77, program(&id));
        shared.put_program((2, 9), 77, program(&id));
        shared.put_program((3, 9), 78, program(""));
        let mut window = Window::default();
        // Processes 4 and 5 exited before they were scanned, so their cgroup identifies their container.
        for (tgid, cgroup) in [(1, 77), (2, 77), (3, 78), (4, 78), (5, 77)] {
            let mut sample = header(tgid, 0, 1, UnwindEnd::Complete);
            sample.cgroup = cgroup;
            add(&mut window, &sample, &[0x1150]);
        }
        let mut got = run(&window, &shared);
        got.sort_by_key(|(s, _)| s.container.clone());
        assert_eq!(got.len(), 2);
        assert_eq!((got[0].0.samples, got[0].0.processes.len(), got[0].0.container.as_str()), (2, 2, ""));
        assert_eq!((got[1].0.samples, got[1].0.container.as_str()), (3, id.as_str()));
        assert!(got.iter().all(|(s, t)| t.process_indexes_valid(s.processes.len())));
    }

    #[test]
    fn connections_never_make_a_message_too_large() {
        let mut window = Window::default();
        for tgid in 4_000_000..4_000_300 {
            add(&mut window, &header(tgid, 0, 1, UnwindEnd::Complete), &[1]);
            for port in 60_000..60_020 {
                let local = ([0xffff; 8], port).into();
                window.add_connection(&ebpf_abi::ConnectionRecord { tgid, space: 9, local, remote_port: port });
            }
        }
        let (stacks, _) = run(&window, &ProfilerState::default()).remove(0);
        assert!(stacks.connections.len() > 300);
        ipc::encode_head(1, &ipc::Message::Stacks(stacks), 0).expect("the message should fit into a frame");
    }

    #[test]
    fn a_window_too_large_for_one_frame_becomes_several_and_loses_nothing() {
        let shared = ProfilerState::default();
        let mut window = Window::default();
        for i in 0..40_000u64 {
            let frames: Vec<u64> = (0..40).map(|n| (i << 20) | (n << 8)).collect();
            add(&mut window, &header(5, 0, 40, UnwindEnd::NoMapping), &frames);
        }
        let got = fold(&window, SPAN, &shared, &ParserSandbox::disconnected(), &mut PerfMaps::new());
        assert!(got.len() > 1);
        assert!(got.iter().all(|(_, bulk)| bulk.len() <= ipc::STACKS_BULK_BYTES_MAX));
        assert_eq!(got.iter().map(|(s, _)| s.samples).sum::<u64>() + window.dropped, 40_000);
    }
}
