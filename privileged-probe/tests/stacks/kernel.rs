//! Samples the test programs on the real kernel, and checks their stacks.

use crate::Test;
use crate::programs::{self, Running, Waiting};
use caps::{CapSet, Capability};
use ipc::stacks::{LocationKind, Table, UnwindEnd};
use ipc::{Stacks, Status};
use nix::poll::PollTimeout;
use probe::outbox::Outbox;
use probe::parser_sandbox::ParserSandbox;
use probe::profiler::{Options, Profiler};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of samples per program that is needed to measure to one percent.
const MIN_SAMPLES: u64 = 300;
/// The overall timeout. It is long because eight programs share the CPUs, possibly with other processes.
const TIMEOUT: Duration = Duration::from_secs(150);
/// The rate is measured over at least this long.
const MIN_MEASUREMENT: Duration = Duration::from_secs(20);
const WINDOW: Duration = Duration::from_secs(1);
const HZ: u32 = 97;

/// The samples of one program after its tables were loaded.
#[derive(Default)]
pub(crate) struct Seen {
    samples: u64,
    complete: u64,
    frames: u64,
    unnamed: u64,
    user_frames: u64,
    ends: BTreeMap<&'static str, u64>,
    stacks: BTreeMap<Vec<String>, u64>,
}

pub(crate) struct Observed {
    programs: BTreeMap<String, Seen>,
    started: Vec<&'static str>,
    status: Status,
    /// The measured samples per second on each CPU.
    rate: f64,
    /// The samples of the profiler without tables, by end reason.
    plain: BTreeMap<&'static str, u64>,
    kernel_named: (u64, u64),
    /// The start of the window with each program's first complete stack.
    first_complete: BTreeMap<String, u64>,
}

type Missing = (String, String);

/// Loads the profilers, drops capabilities, starts the programs, and samples until each program has enough samples.
pub(crate) fn observe(sandbox: &Arc<ParserSandbox>, wanted: bool) -> Result<Observed, Missing> {
    if !wanted {
        return Err(("excluded by the filter".into(), "run without a filter".into()));
    }
    let off = |off: probe::profiler::Unavailable| (off.reason, off.fix);
    let options = Options { hz: HZ, window: WINDOW, ..Options::default() };
    let profiler = Profiler::load(&options, sandbox.clone()).map_err(off)?;
    if let Some(f) = profiler.features().into_iter().find(|f| !f.on) {
        return Err((f.reason, "use kernel 5.13 or later".into()));
    }
    let plain = Profiler::load(&Options { tables: false, ..options }, sandbox.clone()).map_err(off)?;
    only_ptrace().map_err(|e| (e, "run as root".into()))?;
    let outbox = Outbox::new().expect("create the outbox");
    let plain_outbox = Outbox::new().expect("create the outbox");
    let mut threads = spawn(profiler, &outbox);
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut waiting = programs::all(dir.path());
    let mut running = Vec::new();
    let mut observed = Observed {
        programs: BTreeMap::new(),
        started: Vec::new(),
        status: Status::default(),
        rate: 0.0,
        plain: BTreeMap::new(),
        kernel_named: (0, 0),
        first_complete: BTreeMap::new(),
    };
    watch(&mut observed, &outbox, &mut waiting, &mut running);
    // Start the second profiler only now. Earlier, its parser requests would delay the tables of the first.
    threads.extend(spawn(plain, &plain_outbox));
    without_tables(&mut observed, &plain_outbox);
    drop(running);
    outbox.stop();
    plain_outbox.stop();
    for t in threads {
        t.join().expect("the profiler thread should not panic");
    }
    observed.status = outbox.snapshot();
    report(&observed);
    Ok(observed)
}

fn only_ptrace() -> Result<(), String> {
    let keep = [Capability::CAP_SYS_PTRACE].into_iter().collect();
    caps::clear(None, CapSet::Ambient).map_err(|e| e.to_string())?;
    caps::set(None, CapSet::Effective, &keep).map_err(|e| e.to_string())?;
    caps::set(None, CapSet::Permitted, &keep).map_err(|e| e.to_string())?;
    match caps::raise(None, CapSet::Effective, Capability::CAP_BPF) {
        Err(_) => Ok(()),
        Ok(()) => Err("CAP_BPF could be raised again".into()),
    }
}

fn spawn(profiler: Profiler, outbox: &Outbox) -> Vec<std::thread::JoinHandle<()>> {
    let one = |(_, job): probe::profiler::Job| {
        let outbox = outbox.clone();
        std::thread::spawn(move || job(&outbox))
    };
    profiler.jobs().into_iter().map(one).collect()
}

fn without_tables(observed: &mut Observed, outbox: &Outbox) {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT && observed.plain.values().sum::<u64>() < MIN_SAMPLES {
        let _ = nix::poll::poll(&mut [], PollTimeout::from(20u16));
        for (_, bulk) in outbox.take_stacks() {
            for stack in Table::decode(&bulk).expect("decode the stack table").stacks {
                *observed.plain.entry(stack.end.name()).or_default() += u64::from(stack.count);
            }
        }
    }
}

fn watch(observed: &mut Observed, outbox: &Outbox, waiting: &mut Vec<Waiting>, running: &mut Vec<Running>) {
    let begun = Instant::now();
    let mut mark: Option<(Instant, u64)> = None;
    let total = |outbox: &Outbox| outbox.snapshot().cpus.iter().map(|c| c.samples).sum::<u64>();
    let mut last = total(outbox);
    while begun.elapsed() < TIMEOUT {
        let _ = nix::poll::poll(&mut [], PollTimeout::from(20u16));
        // The counters change once per second, so both ends of the measurement are taken at a change.
        let now = total(outbox);
        if now != last {
            last = now;
            let (since, then) = *mark.get_or_insert((Instant::now(), now));
            let seconds = since.elapsed().as_secs_f64();
            if since.elapsed() >= MIN_MEASUREMENT {
                observed.rate = (now - then) as f64 / seconds / outbox.snapshot().cpus.len() as f64;
            }
        }
        for (stacks, bulk) in outbox.take_stacks() {
            let table = Table::decode(&bulk).expect("decode the stack table");
            add(observed, running, &stacks, &table);
        }
        // Start the programs one at a time, so that they do not compete for parsers.
        let settled = |r: &Running| observed.first_complete.contains_key(r.comm);
        if running.last().is_none_or(settled) && !waiting.is_empty() {
            running.extend(waiting.remove(0).start());
            observed.started = running.iter().map(|r| r.comm).collect();
        }
        let enough = |c: &str| c == "bhshort" || observed.programs.get(c).is_some_and(|s| s.samples >= MIN_SAMPLES);
        if waiting.is_empty() && observed.rate > 0.0 && observed.started.iter().all(|c| enough(c)) {
            return;
        }
    }
}

fn add(observed: &mut Observed, running: &[Running], stacks: &Stacks, table: &Table) {
    let text = |n: u32| table.strings[n as usize].clone();
    for stack in &table.stacks {
        let process = &stacks.processes[stack.process as usize];
        // Other node and python processes may be running on the machine.
        if !running.iter().any(|r| r.pid() == process.tgid && r.comm == process.comm) {
            continue;
        }
        let comm = &process.comm;
        if stack.end == UnwindEnd::Complete {
            observed.first_complete.entry(comm.clone()).or_insert(stacks.from_ns);
        }
        let has_tables = observed.first_complete.get(comm).is_some_and(|first| stacks.from_ns > *first);
        if stack.end == UnwindEnd::KernelOnly || !has_tables {
            continue;
        }
        let seen = observed.programs.entry(comm.clone()).or_default();
        let n = u64::from(stack.count);
        let places: Vec<_> = stack.locations.iter().map(|l| table.locations[*l as usize]).collect();
        seen.samples += n;
        seen.complete += if stack.end == UnwindEnd::Complete { n } else { 0 };
        *seen.ends.entry(stack.end.name()).or_default() += n;
        for place in &places {
            let name = text(place.function);
            match place.kind {
                LocationKind::User => {
                    seen.user_frames += n;
                    seen.unnamed += if name.starts_with('[') { n } else { 0 };
                }
                LocationKind::Kernel => {
                    observed.kernel_named.1 += n;
                    observed.kernel_named.0 += if name.starts_with('[') { 0 } else { n };
                }
                LocationKind::Python
                | LocationKind::Java
                | LocationKind::JavaScript
                | LocationKind::Php
                | LocationKind::Ruby
                | LocationKind::Truncated => {}
            }
        }
        seen.frames += n * places.iter().filter(|p| p.kind == LocationKind::User).count() as u64;
        let names = places.iter().filter(|p| p.kind == LocationKind::User).map(|p| text(p.function)).collect();
        *seen.stacks.entry(names).or_default() += n;
    }
}

fn report(observed: &Observed) {
    println!("{:10} {:>8} {:>10} {:>8}  ends", "program", "samples", "complete %", "frames");
    for comm in &observed.started {
        let Some(s) = observed.programs.get(*comm) else { continue };
        let per = |a: u64| a as f64 / s.samples.max(1) as f64;
        println!("{comm:10} {:>8} {:>10.2} {:>8.1}  {:?}", s.samples, 100.0 * per(s.complete), per(s.frames), s.ends);
    }
    println!("{:.1} samples per second per CPU; lost: {:?}", observed.rate, observed.status.lost);
}

pub(crate) fn tests(seen: &Observed) -> Vec<Test<'_>> {
    let mut out: Vec<Test<'_>> = vec![
        ("kernel_samples_arrive_at_the_requested_rate", Box::new(|| rate(seen))),
        ("kernel_no_sample_is_lost", Box::new(|| lost(seen))),
        ("kernel_functions_have_names", Box::new(|| kernel_names(seen))),
        ("kernel_without_tables_no_stack_claims_to_be_complete", Box::new(|| plain(seen))),
    ];
    let each: [(&'static str, &'static str); 7] = [
        ("bhdeep", "kernel_twenty_calls_without_frame_pointers_are_complete"),
        ("bhcalls", "kernel_stacks_inside_system_calls_are_complete"),
        ("bhexec", "kernel_stacks_after_exec_are_complete"),
        ("python3", "kernel_stacks_of_python_are_complete"),
        ("bhsha", "kernel_stacks_inside_hand_written_hashes_are_complete"),
        ("node", "kernel_stacks_of_node_are_complete"),
        ("bhown", "kernel_stacks_of_our_own_program_are_complete"),
    ];
    for (comm, name) in each {
        if seen.started.contains(&comm) {
            out.push((name, Box::new(move || complete(seen, comm))));
        }
    }
    if seen.started.contains(&"bhdeep") {
        out.push(("kernel_every_function_of_the_chain_is_named_in_order", Box::new(|| chain(seen, "bhdeep"))));
        out.push(("kernel_a_program_that_ended_keeps_its_names", Box::new(|| chain(seen, "bhshort"))));
    }
    out
}

fn rate(seen: &Observed) {
    let off = (seen.rate - f64::from(HZ)).abs() / f64::from(HZ);
    assert!(off < 0.05, "{:.2} samples per second per CPU; expected {HZ}", seen.rate);
}

fn lost(seen: &Observed) {
    let lost: Vec<_> = seen.status.lost.iter().filter(|c| c.value > 0).collect();
    assert!(lost.is_empty(), "{lost:?}");
}

fn kernel_names(seen: &Observed) {
    let (named, all) = seen.kernel_named;
    assert!(all > 500, "{all} kernel frames");
    assert!(named * 100 >= all * 99, "{named} of {all} kernel frames have a name");
}

fn plain(seen: &Observed) {
    assert!(seen.plain.get("no_table").is_some_and(|n| *n > MIN_SAMPLES / 2), "{:?}", seen.plain);
    assert!(seen.plain.keys().all(|k| ["no_table", "kernel_only"].contains(k)), "{:?}", seen.plain);
}

fn complete(seen: &Observed, comm: &str) {
    let s = seen.programs.get(comm).unwrap_or_else(|| panic!("{comm} was never sampled after its tables were loaded"));
    assert!(s.samples >= MIN_SAMPLES, "{comm}: {} samples", s.samples);
    assert!(s.complete * 100 >= s.samples * 99, "{comm}: {} of {} complete: {:?}", s.complete, s.samples, s.ends);
}

fn chain(seen: &Observed, comm: &str) {
    let s = seen.programs.get(comm).unwrap_or_else(|| panic!("{comm} was never sampled after its tables were loaded"));
    let (stack, n) = s.stacks.iter().max_by_key(|(_, n)| **n).expect("the program should have a stack");
    assert!(n * 100 >= s.samples * 80, "{comm}: the most common stack has only {n} of {} samples", s.samples);
    let want: Vec<String> = std::iter::once("leaf".to_owned())
        .chain((1..=20).rev().map(|i| format!("f{i}")))
        .chain(std::iter::once("main".to_owned()))
        .collect();
    assert_eq!(stack.get(..want.len()), Some(&want[..]), "{stack:?}");
    assert_eq!(stack.len(), 25, "expected leaf, 20 callers, main and 3 startup frames: {stack:?}");
    assert_eq!(stack.last().map(String::as_str), Some("_start"));
    assert_eq!(s.unnamed, 0, "{comm}: {} of {} frames have no name", s.unnamed, s.user_frames);
}
