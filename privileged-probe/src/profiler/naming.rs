//! Resolves the native addresses of a window to names, with one parser request per file.
//!
//! Names come from the file, or from its debug file if the process's root has one. Names of JIT-compiled code come from
//! the process's `/tmp/perf-PID.map`.

use super::files::Executable;
use super::open::{FileIdentity, Opener};
use super::shared::{ProfilerState, Program};
use super::window::{ProcessKey, RawStack};
use crate::parser::{ADDRESSES_MAX, ParseReply, ParseRequest};
use crate::parser_sandbox::{ParseFailure, ParserSandbox};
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

pub(super) fn resolve(
    raws: &[RawStack],
    programs: &HashMap<ProcessKey, Arc<Program>>,
    perf_maps: &mut PerfMaps,
    shared: &ProfilerState,
    sandbox: &ParserSandbox,
) {
    let mut in_files: BTreeMap<FileIdentity, (&Arc<Executable>, u32, BTreeSet<u64>)> = BTreeMap::new();
    let mut generated: BTreeMap<ProcessKey, BTreeSet<u64>> = BTreeMap::new();
    for raw in raws {
        let Some(program) = programs.get(&raw.process_key) else { continue };
        for address in raw.user.iter().filter(|frame| frame.language.is_none()).map(|frame| frame.value) {
            match program.part(address).map(|(_, part)| &part.code) {
                Some(Some((executable, bias))) => {
                    in_files
                        .entry(executable.key)
                        .or_insert((executable, raw.process_key.0, BTreeSet::new()))
                        .2
                        .insert(address.wrapping_sub(*bias));
                }
                Some(None) => drop(generated.entry(raw.process_key).or_default().insert(address)),
                None => {}
            }
        }
    }
    perf_maps.retain(|process_key, _| generated.contains_key(process_key));
    let files = in_files.into_values().filter_map(|(executable, tgid, addresses)| {
        let request = ParseRequest::Names(unnamed(executable, addresses)?);
        Some((executable.clone(), debug_file(tgid, executable).or_else(|| executable.file())?, request))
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
    run(files.chain(maps), shared, sandbox);
}

/// Returns the addresses that still need a name, or `None` if there is nothing to request.
fn unnamed(executable: &Executable, addresses: BTreeSet<u64>) -> Option<Vec<u64>> {
    let unnamed: Vec<u64> =
        addresses.into_iter().filter(|address| executable.function(*address).is_none()).take(ADDRESSES_MAX).collect();
    (!unnamed.is_empty() && executable.can_take_request()).then_some(unnamed)
}

fn proc(tgid: u32) -> PathBuf {
    format!("/proc/{tgid}").into()
}

fn debug_file(tgid: u32, executable: &Executable) -> Option<Arc<File>> {
    // All containers share the vDSO's names, so no container may supply them.
    let (prefix, name) = executable.build_id.split_at_checked(2).filter(|_| executable.key != FileIdentity::VDSO)?;
    let path = format!("/usr/lib/debug/.build-id/{prefix}/{name}.debug");
    Some(Arc::new(Opener::new(&proc(tgid)).ok()?.open_path(path.as_bytes()).ok()?.0))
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

fn run(mut jobs: impl Iterator<Item = Job>, shared: &ProfilerState, sandbox: &ParserSandbox) {
    let begun = Instant::now();
    while begun.elapsed() < NAMING_TIMEOUT {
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
                    executable.disable_names();
                }
            }
        }
    }
    tracing::warn!("resolving function names timed out; the remaining frames of this window show addresses");
}
