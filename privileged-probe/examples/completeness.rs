//! Samples all processes for a while and prints, by program, how many stacks are complete.
//!
//! Run it as root with `cargo run -p privileged-probe --example completeness -- --seconds 120 [--hz 97] [--no-tables]
//! [--keep-caps]`. Like the probe, it loads the BPF program and drops every capability except SYS_PTRACE before it
//! inspects any process. Windows last one second and are decoded as in the gateway. The first window is shown
//! separately, because a process's first samples are taken before its table exists.

use clap::Parser;
use ipc::stacks::{LocationKind, Table, UnwindEnd};
use nix::poll::PollTimeout;
use probe::outbox::Outbox;
use probe::parser_sandbox::ParserSandbox;
use probe::profiler::{Options, Profiler};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Parser)]
struct Args {
    /// Sampling duration in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Samples per second on each CPU.
    #[arg(long, default_value_t = 97)]
    hz: u32,
    /// Follow frame pointers only.
    #[arg(long)]
    no_tables: bool,
    /// Keep all capabilities.
    #[arg(long)]
    keep_caps: bool,
    /// Show the most common stack of the program with this name, and where its incomplete stacks end.
    #[arg(long)]
    show: Option<String>,
}

#[derive(Default)]
struct Row {
    samples: u64,
    complete: u64,
    frames: u64,
    named: u64,
    ends: BTreeMap<&'static str, u64>,
    stacks: BTreeMap<Vec<String>, u64>,
    /// The number of incomplete stacks by end reason and outermost function.
    cut: BTreeMap<(&'static str, String), u64>,
}

fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let args = Args::parse();
    let sandbox = match ParserSandbox::start() {
        Ok(sandbox) => Arc::new(sandbox),
        Err(e) => return fail(&format!("failed to start the parser sandbox: {e}")),
    };
    let options =
        Options { hz: args.hz, tables: !args.no_tables, window: Duration::from_secs(1), ..Options::default() };
    let profiler = match Profiler::load(&options, sandbox) {
        Ok(profiler) => profiler,
        Err(off) => return fail(&format!("{} is disabled: {off}", off.feature)),
    };
    for f in profiler.features() {
        println!("{}: {}", f.name, if f.on { "on" } else { &f.reason });
    }
    if !args.keep_caps
        && let Err(e) = only_ptrace()
    {
        return fail(&e);
    }
    let Ok(outbox) = Outbox::new() else { return fail("failed to create the outbox") };
    let threads: Vec<_> = profiler
        .jobs()
        .into_iter()
        .map(|(_, job)| {
            let outbox = outbox.clone();
            std::thread::spawn(move || job(&outbox))
        })
        .collect();
    let begun = Instant::now();
    let mut rows: BTreeMap<(String, bool), Row> = BTreeMap::new();
    let mut first: Option<u64> = None;
    while begun.elapsed() < Duration::from_secs(args.seconds) {
        let _ = nix::poll::poll(&mut [], PollTimeout::from(200u16));
        for (stacks, bulk) in outbox.take_stacks() {
            let Ok(table) = Table::decode(&bulk) else { return fail("failed to decode a stack table") };
            let first = *first.get_or_insert(stacks.to_ns) == stacks.to_ns;
            add(&mut rows, &stacks, &table, first);
        }
    }
    outbox.stop();
    for t in threads {
        drop(t.join());
    }
    print(&rows, args.show.as_deref());
    let status = outbox.snapshot();
    let seconds = begun.elapsed().as_secs_f64();
    for c in &status.cpus {
        println!("cpu {}: {} samples, {:.1} per second", c.cpu, c.samples, c.samples as f64 / seconds);
    }
    let list = |counts: &[ipc::Count]| {
        counts.iter().filter(|c| c.value > 0).map(|c| format!("{} {}", c.name, c.value)).collect::<Vec<_>>().join(", ")
    };
    println!("lost: {}", if list(&status.lost).is_empty() { "0".into() } else { list(&status.lost) });
    println!("ends: {}", list(&status.ends));
    println!("skipped files: {}", list(&status.files_refused));
    println!(
        "rows {} of {}, processes {}, parsers {} run, {} failed, {} killed",
        status.rows_used,
        status.rows_max,
        status.processes,
        status.sandbox.parsers_run,
        status.sandbox.failed,
        status.sandbox.killed
    );
    ExitCode::SUCCESS
}

fn fail(why: &str) -> ExitCode {
    eprintln!("completeness: {why}");
    ExitCode::FAILURE
}

fn only_ptrace() -> Result<(), String> {
    use caps::{CapSet, Capability};
    let keep = [Capability::CAP_SYS_PTRACE].into_iter().collect();
    caps::clear(None, CapSet::Ambient).map_err(|e| e.to_string())?;
    caps::set(None, CapSet::Effective, &keep).map_err(|e| e.to_string())?;
    caps::set(None, CapSet::Permitted, &keep).map_err(|e| e.to_string())
}

fn add(rows: &mut BTreeMap<(String, bool), Row>, stacks: &ipc::Stacks, table: &Table, first: bool) {
    let text = |n: u32| table.strings.get(n as usize).map_or("", String::as_str);
    for stack in &table.stacks {
        if stack.end == UnwindEnd::KernelOnly {
            continue;
        }
        let comm = stacks.processes.get(stack.process as usize).map_or("", |p| p.comm.as_str());
        let row = rows.entry((comm.to_owned(), first)).or_default();
        let n = u64::from(stack.count);
        row.samples += n;
        row.complete += if stack.end == UnwindEnd::Complete { n } else { 0 };
        *row.ends.entry(stack.end.name()).or_default() += n;
        let places: Vec<_> = stack.locations.iter().filter_map(|l| table.locations.get(*l as usize)).collect();
        for place in places.iter().filter(|p| p.kind == LocationKind::User) {
            row.frames += n;
            row.named +=
                if text(place.function).contains("+0x") || text(place.function).starts_with('[') { 0 } else { n };
        }
        if stack.end != UnwindEnd::Complete {
            let outermost = places.iter().rev().find(|p| p.kind == LocationKind::User).map_or("", |p| text(p.function));
            *row.cut.entry((stack.end.name(), outermost.to_owned())).or_default() += n;
        }
        *row.stacks.entry(places.iter().map(|p| text(p.function).to_owned()).collect()).or_default() += n;
    }
}

fn print(rows: &BTreeMap<(String, bool), Row>, show: Option<&str>) {
    println!(
        "{:16} {:>6} {:>8} {:>10} {:>8} {:>8}  ends",
        "program", "window", "samples", "complete %", "frames", "named %"
    );
    let mut sorted: Vec<_> = rows.iter().collect();
    sorted.sort_by_key(|(_, r)| std::cmp::Reverse(r.samples));
    for ((comm, first), row) in sorted.into_iter().take(40) {
        let per = |a: u64, b: u64| if b == 0 { 0.0 } else { a as f64 / b as f64 };
        println!(
            "{comm:16} {:>6} {:>8} {:>10.2} {:>8.1} {:>8.1}  {:?}",
            if *first { "first" } else { "later" },
            row.samples,
            100.0 * per(row.complete, row.samples),
            per(row.frames, row.samples),
            100.0 * per(row.named, row.frames),
            row.ends
        );
        if show.is_some_and(|s| s == comm)
            && let Some((stack, n)) = row.stacks.iter().max_by_key(|(_, n)| **n)
        {
            println!("    x{n}: {}", stack.join(" < "));
            let mut cut: Vec<_> = row.cut.iter().collect();
            cut.sort_by_key(|(_, n)| std::cmp::Reverse(**n));
            for ((end, at), n) in cut.iter().take(8) {
                println!("    x{n} truncated ({end}) in {at}");
            }
        }
    }
}
