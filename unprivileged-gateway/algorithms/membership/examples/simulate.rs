//! Simulates clusters in virtual time and prints convergence times and idle traffic.
//!
//!     cargo run --profile ci -p cluster --example simulate -- --seeds 10000 [--from 0]
//!     cargo run --profile ci -p cluster --example simulate -- --seed 7        one run, traced step by step
//!
//! `--hand-overs N` and `--hand-over S` do the same for members that leave with a backlog.

#[path = "../tests/it/simulated/hand_over/mod.rs"]
mod hand_over;
#[path = "../tests/it/simulated/network.rs"]
mod network;
#[path = "../tests/it/simulated/scenarios.rs"]
mod scenarios;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use scenarios::Report;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |flag: &str| {
        let at = args.iter().position(|arg| arg == flag)?;
        args.get(at + 1)?.parse::<u64>().ok()
    };
    if let Some(seed) = number("--seed") {
        return match scenarios::run(seed, true) {
            Ok(report) => {
                println!("{report:?}");
                ExitCode::SUCCESS
            }
            Err(broken) => {
                print_violation(&broken);
                ExitCode::FAILURE
            }
        };
    }
    if let Some(seed) = number("--hand-over") {
        let result = hand_over::run(seed, hand_over::InjectedBug::None, true);
        println!("{}", result.as_ref().map_or_else(Clone::clone, |report| format!("{report:?}")));
        return if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if let Some(seeds) = number("--hand-overs") {
        return hand_overs(number("--from").unwrap_or(0), seeds);
    }
    let Some(seeds) = number("--seeds") else {
        eprintln!("use --seeds N or --hand-overs N to run N seeds, or --seed S or --hand-over S to trace one");
        return ExitCode::from(2);
    };
    let from = number("--from").unwrap_or(0);
    let started = Instant::now();
    let mut reports = Vec::new();
    let mut broken = 0;
    for seed in from..from + seeds {
        match scenarios::run(seed, false) {
            Ok(report) => reports.push(report),
            Err(why) => {
                print_violation(&why);
                broken += 1;
            }
        }
    }
    let took = started.elapsed();
    let time: Duration = reports.iter().map(|report| report.time).sum();
    println!("{seeds} runs, {broken} violated guarantees, {:.1} s", took.as_secs_f64());
    println!("{:.0} simulated hours per hour", time.as_secs_f64() / took.as_secs_f64());
    print_summary("crash detected by all members", &reports, |report| report.crash);
    print_summary("departure detected by all members", &reports, |report| report.leave);
    print_summary("convergence after a partition", &reports, |report| report.heal);
    for (size, loss) in [(2, 0), (3, 0), (6, 0), (6, 50), (30, 0), (30, 50)] {
        let runs = (from..from + seeds.min(200)).map(|seed| scenarios::crash_in(seed, size, loss));
        let (known, lost): (Vec<_>, Vec<_>) = runs.partition(Result::is_ok);
        for why in lost.iter().filter_map(|run| run.as_ref().err()) {
            print_violation(why);
            broken += 1;
        }
        let known: Vec<Report> = known.into_iter().map(|run| Report { crash: run.ok(), ..Report::default() }).collect();
        print_summary(&format!("crash, {size} nodes, {} % loss", loss / 10), &known, |report| report.crash);
    }
    for what in
        [scenarios::MembershipChange::Joins, scenarios::MembershipChange::Leaves, scenarios::MembershipChange::Crashes]
    {
        let runs: Vec<_> = (from..from + seeds.min(200)).filter_map(|seed| scenarios::moved(seed, what).ok()).collect();
        let worst = |side: fn(&(Duration, Duration)) -> Duration| runs.iter().map(side).max().unwrap_or_default();
        let unowned = worst(|run| run.0);
        let shared = worst(|run| run.1);
        println!(
            "{what:?}: a target has no owner for up to {unowned:.3?} and two owners for up to {shared:.3?} ({} runs)",
            runs.len()
        );
    }
    for size in [2, 3, 6, 30] {
        match scenarios::idle(1, size) {
            Ok(bytes) => println!("idle, {size} nodes: {bytes:.0} bytes/s sent per node"),
            Err(why) => {
                print_violation(&why);
                broken += 1;
            }
        }
    }
    if broken == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn hand_overs(from: u64, seeds: u64) -> ExitCode {
    let started = Instant::now();
    let mut sum = hand_over::Report::default();
    let mut broken = 0;
    for seed in from..from + seeds {
        match hand_over::run(seed, hand_over::InjectedBug::None, false) {
            Ok(report) => sum += report,
            Err(why) => {
                println!("{why}");
                broken += 1;
            }
        }
    }
    let took = started.elapsed().as_secs_f64();
    println!("{seeds} hand-over runs, {broken} violated guarantees, {took:.1} s");
    println!("{:.0} simulated hours per hour", sum.time.as_secs_f64() / took);
    let hand_over::Report { records, handed_over, twice, left: (clean, rest), .. } = sum;
    println!("{records} records acknowledged, {handed_over} handed over, {twice} permitted duplicates");
    println!("{clean} members left without a backlog, {rest} with one that no member could accept in time");
    if broken == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_violation(broken: &scenarios::InvariantViolation) {
    println!("{broken}");
}

fn print_summary(what: &str, reports: &[Report], measure: impl Fn(&Report) -> Option<Duration>) {
    let mut all: Vec<Duration> = reports.iter().filter_map(measure).collect();
    all.sort_unstable();
    if let (Some(worst), Some(median)) = (all.last(), all.get(all.len() / 2)) {
        println!("{what}: median {median:.3?}, worst {worst:.3?} ({} runs)", all.len());
    }
}
