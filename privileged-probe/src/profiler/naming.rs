//! Resolves the native addresses and the .NET methods of a window to names, with one parser request per file.
//!
//! Names come from the file, and those that it lacks from its debug file if the process's root has one. Names of
//! JIT-compiled code come from the process's `/tmp/perf-PID.map`.

use super::files::Executable;
use super::open::{FileIdentity, Opener};
use super::shared::{MappedRange, ProfilerState, Program};
use super::window::{ProcessKey, RawStack};
use crate::parser::{ADDRESSES_MAX, METHOD_ROWS, ParseReply, ParseRequest};
use crate::parser_sandbox::{ParseFailure, ParserSandbox};
use ebpf_abi::UserFrame;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time limit for resolving the names of one window.
const NAMING_TIMEOUT: Duration = Duration::from_secs(8);

const FILES_PER_BATCH: usize = 16;

/// The names from each process's perf map. They are cached while the file is unchanged and the process is sampled.
pub(super) type PerfMaps = HashMap<ProcessKey, Arc<Executable>>;

type Job = (Arc<Executable>, Arc<File>, ParseRequest);

/// Where the name of a frame is found.
pub(super) struct Place<'a> {
    /// The mapping, and its index among those of the program.
    pub(super) range: &'a MappedRange,
    pub(super) range_index: usize,
    /// The file, and what a parser is asked for.
    pub(super) in_file: Option<(&'a Arc<Executable>, u64)>,
    /// The run-time address, if a perf map may name it.
    pub(super) in_perf_map: Option<u64>,
}

impl<'a> Place<'a> {
    /// Returns `None` if the frame lies in no mapping, or if the BPF program has sent its name.
    pub(super) fn of(frame: &UserFrame, program: &'a Program) -> Option<Place<'a>> {
        if let Some(method) = frame.dotnet_method() {
            let (range_index, range) = program.part(method.assembly)?;
            let in_file = range.code.as_ref().map(|(assembly, _)| (assembly, METHOD_ROWS + u64::from(method.row)));
            return Some(Place { range, range_index, in_file, in_perf_map: None });
        }

        let address = frame.language.is_none().then_some(frame.value)?;
        let (range_index, range) = program.part(address)?;
        let in_file = range.code.as_ref().map(|(executable, bias)| (executable, address.wrapping_sub(*bias)));
        let in_perf_map = (in_file.is_none() || range.is_assembly()).then_some(address);
        Some(Place { range, range_index, in_file, in_perf_map })
    }
}

/// The addresses of a window in one file, and the processes that run it.
struct Wanted<'a> {
    executable: &'a Arc<Executable>,
    addresses: BTreeSet<u64>,
    processes: BTreeSet<u32>,
}

impl<'a> Wanted<'a> {
    fn new(executable: &'a Arc<Executable>) -> Wanted<'a> {
        Wanted { executable, addresses: BTreeSet::new(), processes: BTreeSet::new() }
    }
}

pub(super) fn resolve(
    raws: &[RawStack],
    programs: &HashMap<ProcessKey, Arc<Program>>,
    perf_maps: &mut PerfMaps,
    shared: &ProfilerState,
    sandbox: &ParserSandbox,
) {
    let mut in_files: BTreeMap<FileIdentity, Wanted<'_>> = BTreeMap::new();
    let mut generated: BTreeMap<ProcessKey, BTreeSet<u64>> = BTreeMap::new();
    for raw in raws {
        let Some(program) = programs.get(&raw.process_key) else { continue };
        for place in raw.user.iter().filter_map(|frame| Place::of(frame, program)) {
            if let Some((executable, address)) = place.in_file {
                let wanted = in_files.entry(executable.key).or_insert_with(|| Wanted::new(executable));
                wanted.addresses.insert(address);
                wanted.processes.insert(raw.process_key.0);
            }
            if let Some(address) = place.in_perf_map {
                generated.entry(raw.process_key).or_default().insert(address);
            }
        }
    }

    perf_maps.retain(|process_key, _| generated.contains_key(process_key));
    let mut with_debug_file = Vec::new();
    let files = in_files.into_values().filter_map(|Wanted { executable, addresses, processes }| {
        // The debug file may have been installed since the scan. Any process that still runs leads to it.
        if executable.lacks_debug_file()
            && let Some(opener) = processes.iter().find_map(|tgid| Opener::new(&proc(*tgid)).ok())
        {
            executable.find_debug_file(&opener);
        }

        let debug_file = executable.take_debug_file();
        let addresses = unnamed(executable, addresses)?;
        with_debug_file.extend(debug_file.map(|file| (executable, file, addresses.clone())));
        Some((executable.clone(), executable.file()?, ParseRequest::Names(addresses)))
    });
    let maps = generated.into_iter().filter_map(|(process_key, addresses)| {
        let (file, key) = perf_map(process_key.0, shared)?;
        let names = perf_maps
            .get(&process_key)
            .filter(|known| known.key == key)
            .cloned()
            .unwrap_or_else(|| Arc::new(Executable::names_only(key)));
        perf_maps.insert(process_key, names.clone());
        let request = ParseRequest::PerfMap(unnamed(&names, addresses)?);
        Some((names, Arc::new(file), request))
    });
    let deadline = Instant::now() + NAMING_TIMEOUT;
    run(files.chain(maps), deadline, shared, sandbox, Executable::disable_names);

    let debug_files = with_debug_file.into_iter().filter_map(|(executable, file, mut addresses)| {
        addresses.retain(|address| executable.frames(*address).is_none_or(|frames| !frames[0].has_symbol));
        (!addresses.is_empty()).then(|| (executable.clone(), file, ParseRequest::Names(addresses)))
    });
    // A debug file that cannot be read may still be being copied, and costs the file none of its own names.
    run(debug_files, deadline, shared, sandbox, |_| {});
}

/// Returns the addresses that still need a name, or `None` if there is nothing to request.
fn unnamed(executable: &Executable, addresses: BTreeSet<u64>) -> Option<Vec<u64>> {
    let unnamed: Vec<u64> =
        addresses.into_iter().filter(|address| executable.frames(*address).is_none()).take(ADDRESSES_MAX).collect();
    (!unnamed.is_empty() && executable.can_take_request()).then_some(unnamed)
}

fn proc(tgid: u32) -> PathBuf {
    format!("/proc/{tgid}").into()
}

/// Opens a process's perf map, which is named after the PID in the process's own namespace. It must be owned by the
/// process's user or by root, because any user can create it.
fn perf_map(tgid: u32, shared: &ProfilerState) -> Option<(File, FileIdentity)> {
    let status = String::from_utf8_lossy(&std::fs::read(proc(tgid).join("status")).ok()?).into_owned();
    let last =
        |key| status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().last()?.parse::<u32>().ok();
    let path = format!("/tmp/perf-{}.map", last("NStgid:").unwrap_or(tgid));
    let user = last("Uid:")?;
    match Opener::new(&proc(tgid)).ok()?.open_path(path.as_bytes()) {
        Ok((file, key)) if file.metadata().is_ok_and(|meta| [0, user].contains(&meta.uid())) => {
            return Some((file, key));
        }
        Err("gone") => {}
        _ => shared.refuse("perf_map"),
    }
    None
}

fn run(
    mut jobs: impl Iterator<Item = Job>,
    deadline: Instant,
    shared: &ProfilerState,
    sandbox: &ParserSandbox,
    on_failure: fn(&Executable),
) {
    while Instant::now() < deadline {
        let batch: Vec<Job> = jobs.by_ref().take(FILES_PER_BATCH).collect();
        if batch.is_empty() {
            return;
        }
        let requests: Vec<(&File, ParseRequest)> =
            batch.iter().map(|(_, file, request)| (&**file, request.clone())).collect();
        for ((executable, _, request), reply) in batch.iter().zip(sandbox.submit(&requests)) {
            match reply {
                Ok(ParseReply::Names(functions)) => executable.add_functions(functions),
                Err(ParseFailure::SandboxGone) => return,
                Ok(_) | Err(ParseFailure::ParserDied | ParseFailure::Rejected(_)) => {
                    shared.refuse(if matches!(request, ParseRequest::PerfMap(_)) { "perf_map" } else { "no_names" });
                    on_failure(executable);
                }
            }
        }
    }
    tracing::warn!("resolving function names timed out; the remaining frames of this window show addresses");
}
