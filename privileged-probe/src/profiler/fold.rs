//! Converts a finished window into stack tables: one per container, and one per command name outside containers.
//!
//! Addresses without a name are resolved first ([`naming`]). Stacks are written leaf first, with kernel frames before
//! user frames. A truncated stack gets a root frame with the reason. A table that exceeds the size of a socket frame is
//! split.

use super::cgroup::ContainerRef;
use super::files::{Executable, Frame, Frames};
use super::naming::{self, PerfMaps, Place};
use super::shared::{MappedRange, ProfilerState, Program};
use super::window::{ProcessInfo, ProcessKey, RawStack, Window};
use crate::parser::INLINED_MAX;
use crate::parser_sandbox::ParserSandbox;
use ebpf_abi::{Language, UserFrame};
use ipc::stacks::{DEPTH_MAX, Location, LocationKind, Mapping, Stack, StringTable, Table, UnwindEnd};
use ipc::{Process, Stacks};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The maximum number of stacks per table. Pyroscope accepts 16,000 samples per profile.
const STACKS_MAX: usize = 16_000;
/// The maximum number of closed paths per table.
const CLOSED_PATHS_MAX: usize = 2;
/// The maximum size of a table, slightly below the socket's limit.
const TABLE_BYTES_MAX: usize = ipc::STACKS_BULK_BYTES_MAX - (512 << 10);
/// Upper limits for the encoded size of a process or a connection, and for the other fields of a [`Stacks`] message.
const ENTRY_BYTES_MAX: usize = 80;
const OTHER_FIELDS_BYTES_MAX: usize = (8 << 10) + CLOSED_PATHS_MAX * (3 << 10);
const ENTRIES_MAX: usize = (ipc::CONTROL_BYTES_MAX - OTHER_FIELDS_BYTES_MAX) / ENTRY_BYTES_MAX;
/// The encoded sizes of the entries of a table. A stack is followed by its indexes, and a string header by its text.
const MAPPING_BYTES: usize = 32;
const LOCATION_BYTES: usize = 25;
const STACK_HEADER_BYTES: usize = 11;
const LOCATION_INDEX_BYTES: usize = 4;
const STRING_HEADER_BYTES: usize = 4;

/// The names of frames in JIT-compiled code that has no name.
const JIT: &str = "[jit]";
const DOTNET: &str = "[dotnet]";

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
    times: WindowTimes,
    shared: &ProfilerState,
    sandbox: &ParserSandbox,
    perf_maps: &mut PerfMaps,
) -> Vec<(Stacks, Vec<u8>)> {
    let raw_stacks: Vec<RawStack> = window.stacks().collect();
    let programs: HashMap<ProcessKey, Arc<Program>> =
        window.seen.iter().filter_map(|(key, info)| Some((*key, shared.program_or_parents(*key, info)?))).collect();
    naming::resolve(&raw_stacks, &programs, perf_maps, shared, sandbox);

    let mut builders: BTreeMap<(String, String), TableBuilder> = BTreeMap::new();
    let mut tables = Vec::new();
    for raw in &raw_stacks {
        let Some(process) = window.seen.get(&raw.process_key) else { continue };
        let program = programs.get(&raw.process_key).map(Arc::as_ref);
        let perf_map = perf_maps.get(&raw.process_key).map(Arc::as_ref);

        let owner = container_of(process, program, shared);
        let comm = if owner.container.is_empty() { process.comm.clone() } else { String::new() };
        let new_builder = || TableBuilder::new(times, process, &owner);
        let builder = builders.entry((owner.container.clone(), comm)).or_insert_with(new_builder);

        builder.add_stack(raw, process, program, perf_map, shared);
        if builder.is_full() {
            let full = std::mem::replace(builder, new_builder());
            tables.push(full.finish());
        }
    }

    tables.extend(builders.into_values().map(TableBuilder::finish));
    tables.retain(|(stacks, _)| stacks.samples > 0);
    tables
}

/// Returns the container that the scan of a process has found, or else the one that is known for its cgroup.
fn container_of(process: &ProcessInfo, program: Option<&Program>, shared: &ProfilerState) -> ContainerRef {
    match program {
        Some(program) if program.owner != ContainerRef::default() => program.owner.clone(),
        _ => shared.owner(process.cgroup).unwrap_or_default(),
    }
}

/// Returns the resident memory of a process. A kernel thread has none.
fn resident_kib(tgid: u32) -> Option<u32> {
    let statm = std::fs::read_to_string(format!("/proc/{tgid}/statm")).ok()?;
    let pages: u64 = statm.split(' ').nth(1)?.parse().ok()?;
    let page_bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok()??;
    u32::try_from(pages.saturating_mul(page_bytes as u64) / 1024).ok().filter(|kib| *kib > 0)
}

/// Returns the frames of a place from its file, or else from the perf map.
fn named_frames(place: &Place<'_>, perf_map: Option<&Executable>) -> Option<Frames> {
    let from_file = place.in_file.and_then(|(executable, address)| executable.frames(address));
    from_file.or_else(|| perf_map?.frames(place.in_perf_map?))
}

/// Whether a frame is one of V8's built-in functions that call the code of a regular expression, which has no name.
fn runs_regular_expressions(frame: &UserFrame, program: &Program, shared: &ProfilerState) -> bool {
    const METHODS: [&str; 7] = ["test", "exec", "match", "matchAll", "replace", "search", "split"];
    if frame.language == Some(Language::JavaScript) {
        let is_method = |name: &str| METHODS.contains(&name.trim_start_matches("[Symbol.").trim_end_matches(']'));
        return shared
            .symbols()
            .get(frame.value)
            .is_some_and(|symbol| symbol.file.is_empty() && is_method(&symbol.name));
    }

    let frames = Place::of(frame, program).and_then(|place| named_frames(&place, None));
    let is_of_v8 = |name: &str| name.starts_with("Builtins_") || name.starts_with("v8::");
    frames.is_some_and(|frames| frames.iter().any(|it| is_of_v8(&it.function) && it.function.contains("RegExp")))
}

/// Returns what stands for the name of a function that has none.
fn placeholder(place: &Place<'_>, address: u64, program: &Program) -> Cow<'static, str> {
    let range = place.range;
    match place.in_file {
        _ if range.is_assembly() || range.is_generated() && program.is_dotnet => DOTNET.into(),
        Some((executable, file_address)) => format!("{}+{file_address:#x}", executable.base()).into(),
        // The address of JIT-compiled code is meaningless once the process has exited.
        None if range.is_generated() => JIT.into(),
        None => {
            let file_name = range.path.rsplit('/').next().unwrap_or_default();
            format!("{file_name}+{:#x}", address - range.start + range.offset).into()
        }
    }
}

/// Builds one stack table and the message that describes it.
struct TableBuilder {
    stacks: Stacks,
    strings: StringTable,
    table: Table,
    processes: HashMap<u32, u32>,
    /// The mappings by process and index. The key of [`TableBuilder::dotnet_mapping`] is `None`.
    mappings: HashMap<Option<(ProcessKey, usize)>, u32>,
    locations: HashMap<Location, u32>,
    /// The size that the entries so far will have when they are encoded.
    bytes: usize,
}

impl TableBuilder {
    fn new(times: WindowTimes, first_process: &ProcessInfo, owner: &ContainerRef) -> Self {
        let stacks = Stacks {
            from_ns: times.from_ns,
            to_ns: times.to_ns,
            hz: times.hz,
            off_cpu: times.off_cpu,
            comm: first_process.comm.clone(),
            container: owner.container.clone(),
            pod_uid: owner.pod_uid.clone(),
            cgroup: owner.path.clone(),
            ..Stacks::default()
        };

        TableBuilder {
            stacks,
            strings: StringTable::default(),
            table: Table::default(),
            processes: HashMap::new(),
            mappings: HashMap::new(),
            locations: HashMap::new(),
            bytes: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.table.stacks.len() >= STACKS_MAX || self.bytes >= TABLE_BYTES_MAX || self.processes.len() >= ENTRIES_MAX
    }

    fn add_stack(
        &mut self,
        raw: &RawStack,
        info: &ProcessInfo,
        program: Option<&Program>,
        perf_map: Option<&Executable>,
        shared: &ProfilerState,
    ) {
        let process = self.intern_process(raw.process_key.0, info);
        let mut locations = Vec::with_capacity(raw.kernel.len() + raw.user.len() + 1);

        for address in &raw.kernel {
            let name = shared.symbols().get(*address).map(|symbol| symbol.name);
            if self.stacks.off_cpu && name.as_deref() == Some("__schedule") {
                // The frames before `__schedule` are those of the tracepoint.
                locations.clear();
            }
            // Only the name is exported: kernel addresses are confidential.
            let location = self.named_location(0, 0, name.as_deref().unwrap_or("[kernel]"), LocationKind::Kernel);
            locations.push(self.intern_location(location));
        }

        for (depth, frame) in raw.user.iter().enumerate() {
            match program.and_then(|program| Some((program, Place::of(frame, program)?))) {
                Some((program, place))
                    if place.range.is_generated()
                        && named_frames(&place, perf_map).is_none()
                        && raw
                            .user
                            .get(depth + 1)
                            .is_some_and(|caller| runs_regular_expressions(caller, program, shared)) =>
                {
                    let location = self.named_location(0, 0, "(regular expression)", LocationKind::JavaScript);
                    locations.push(self.intern_location(location));
                }
                Some((program, place)) => {
                    // The end of a deep stack has no room for inlined functions.
                    let has_room = locations.len() + raw.user.len() + INLINED_MAX < DEPTH_MAX;
                    let found = self.mapped_locations(raw.process_key, frame, &place, program, perf_map);
                    let skipped = if has_room { 0 } else { found.len() - 1 };
                    locations.extend(found.into_iter().skip(skipped).map(|location| self.intern_location(location)));
                }
                None => {
                    let location = self.unmapped_location(frame, shared);
                    locations.push(self.intern_location(location));
                }
            }
        }
        self.add_closed_paths(program);

        if !matches!(raw.end, UnwindEnd::Complete | UnwindEnd::KernelOnly) {
            let name = format!("[truncated: {}]", raw.end.name());
            let location = self.named_location(0, 0, &name, LocationKind::Truncated);
            locations.push(self.intern_location(location));
        }

        self.bytes += STACK_HEADER_BYTES + LOCATION_INDEX_BYTES * locations.len();
        self.stacks.samples += u64::from(raw.count);
        self.table.stacks.push(Stack { process, count: raw.count, end: raw.end, locations });
    }

    /// Returns the location of a frame that the BPF program has named, or that lies in no known mapping.
    fn unmapped_location(&mut self, frame: &UserFrame, shared: &ProfilerState) -> Location {
        let (kind, placeholder) = match frame.language {
            None => return self.named_location(frame.value, 0, "[unknown]", LocationKind::User),
            Some(Language::Python) => (LocationKind::Python, "[python]"),
            Some(Language::Java) => (LocationKind::Java, "[java]"),
            Some(Language::JavaScript) => (LocationKind::JavaScript, "[javascript]"),
            Some(Language::Php) => (LocationKind::Php, "[php]"),
            Some(Language::Ruby) => (LocationKind::Ruby, "[ruby]"),
            Some(Language::DotNet) => (LocationKind::User, DOTNET),
        };

        let mapping = if placeholder == DOTNET { self.dotnet_mapping() } else { 0 };
        let Some(symbol) = shared.symbols().get(frame.value) else {
            return self.named_location(0, mapping, placeholder, kind);
        };
        let file = self.intern_string(&symbol.file);
        Location { file, line: symbol.line, ..self.named_location(0, mapping, &symbol.name, kind) }
    }

    /// Returns at least one location, beginning with the innermost inlined function.
    fn mapped_locations(
        &mut self,
        process_key: ProcessKey,
        frame: &UserFrame,
        place: &Place<'_>,
        program: &Program,
        perf_map: Option<&Executable>,
    ) -> Vec<Location> {
        let address = if frame.language.is_none() { frame.value } else { 0 };
        let mapping = if place.range.is_generated() && program.is_dotnet {
            self.dotnet_mapping()
        } else {
            self.intern_mapping(Some((process_key, place.range_index)), place.range)
        };

        let Some(frames) = named_frames(place, perf_map) else {
            let name = placeholder(place, address, program);
            return vec![self.named_location(address, mapping, &name, LocationKind::User)];
        };
        let location = |frame: &Frame| {
            let (file, line) = frame.source.as_ref().map_or((0, 0), |(file, line)| (self.intern_string(file), *line));
            Location { file, line, ..self.named_location(address, mapping, &frame.function, LocationKind::User) }
        };
        frames.iter().map(location).collect()
    }

    /// Returns the mapping by which the gateway recognises .NET code that belongs to no assembly.
    fn dotnet_mapping(&mut self) -> u32 {
        self.intern_mapping(None, &MappedRange { path: DOTNET.into(), ..MappedRange::default() })
    }

    /// Lets the profile say why names are missing, on whichever gateway it is read.
    fn add_closed_paths(&mut self, program: Option<&Program>) {
        let listed = &mut self.stacks.closed_paths;
        for closed in program.iter().flat_map(|program| &program.closed) {
            if listed.len() < CLOSED_PATHS_MAX && !listed.contains(closed) {
                listed.push(closed.clone());
            }
        }
    }

    fn named_location(&mut self, address: u64, mapping: u32, name: &str, kind: LocationKind) -> Location {
        Location { address, mapping, function: self.intern_string(name), file: 0, line: 0, kind }
    }

    fn intern_process(&mut self, tgid: u32, info: &ProcessInfo) -> u32 {
        let next_index = self.stacks.processes.len() as u32;
        *self.processes.entry(tgid).or_insert_with(|| {
            let resident_kib = if self.stacks.off_cpu { None } else { resident_kib(tgid) };
            self.stacks.processes.push(Process { tgid, comm: info.comm.clone(), resident_kib });
            self.stacks.connections.extend(&info.connections);
            next_index
        })
    }

    /// Returns the index of the mapping plus 1, as [`Location::mapping`] needs it.
    fn intern_mapping(&mut self, key: Option<(ProcessKey, usize)>, range: &MappedRange) -> u32 {
        if let Some(&mapping) = self.mappings.get(&key) {
            return mapping;
        }

        // The suffix is that of /proc/PID/maps. The gateway explains it.
        let suffix = if range.is_lost { " (deleted)" } else { "" };
        let file = self.intern_string(&format!("{}{suffix}", range.path));
        let build_id = range.code.as_ref().map_or(0, |(executable, _)| self.intern_string(&executable.build_id));
        self.table.mappings.push(Mapping {
            start: range.start,
            limit: range.end,
            offset: range.offset,
            file,
            build_id,
        });
        self.bytes += MAPPING_BYTES;

        let mapping = self.table.mappings.len() as u32;
        self.mappings.insert(key, mapping);
        mapping
    }

    fn intern_string(&mut self, text: &str) -> u32 {
        // Until `finish`, the table's own list holds only placeholders, which count the strings.
        let next_index = self.table.strings.len() as u32;
        let index = self.strings.number(text);
        if index >= next_index {
            self.bytes += STRING_HEADER_BYTES + text.len();
            self.table.strings.push(String::new());
        }
        index
    }

    fn intern_location(&mut self, location: Location) -> u32 {
        let next_index = self.table.locations.len() as u32;
        let index = *self.locations.entry(location).or_insert(next_index);
        if index == next_index {
            self.table.locations.push(location);
            self.bytes += LOCATION_BYTES;
        }
        index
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
            kernel_frames: kernel,
            user_frames: user,
            end: end as u16,
            comm,
            ..SampleHeader::default()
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
        let f = Function::new;
        executable.add_functions(vec![f(0x100, 0x200, "main"), f(0x200, 0x300, "")]);
        executable.disable_names();
        let part =
            |start, end, path: &str, code| MappedRange { start, end, path: path.into(), code, ..Default::default() };
        let parts = vec![
            part(0x1000, 0x2000, "/bin/work", Some((Arc::new(executable), 0x1000))),
            part(0x5000, 0x6000, "", None),
            part(0x7000, 0x8000, "/lib/gone.so", None),
        ];
        let owner = ContainerRef { container: container.into(), ..ContainerRef::default() };
        Arc::new(Program { parts: parts.into(), owner, ..Program::default() })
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
    #[ignore = "slow"]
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
