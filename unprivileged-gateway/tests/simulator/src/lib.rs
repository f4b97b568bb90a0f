//! Simulates the whole data path. The real store, router, encoders, retry engines, quarantine, supervisor, hand-over
//! and sender of `send.edge` run on simulated disks and in virtual time, against simulated backends and cores.
//!
//! A seed selects a `scenario`, which the `world` plays. The `oracle` knows only what was acknowledged and what
//! the backends have stored, and shares no code with the product. The same seed always gives the same run.
//!
//! `archive`, `sampling`, `derived` and `secrets` each have a world and an oracle of their own.
//!
//! `BULKHEAD_SEEDS=FROM..TO` runs other seeds, and `BULKHEAD_TRACE=1` prints every event and request.
//!
//! Limitations: the listeners and QUIC are not simulated, and sizes are about a thousandth of the usual ones.
#![cfg(test)]

mod archive;
mod backend;
mod cores;
mod derived;
mod executor;
mod hand_over;
mod hung_commit;
mod member;
mod oracle;
mod records;
mod sampling;
mod scenario;
mod secrets;
mod settings;
mod targeted;
mod world;

use scenario::Scenario;

/// Runs the seeds that the environment names, or else the `usual` ones, and fails if any of them does.
fn for_each_seed(usual: &str, mut run: impl FnMut(u64) -> Result<(), String>) {
    let seeds = std::env::var("BULKHEAD_SEEDS").unwrap_or_else(|_| usual.into());
    let (from, to) = seeds.split_once("..").expect("BULKHEAD_SEEDS must be FROM..TO");
    let seeds = from.parse::<u64>().expect("FROM must be a number")..to.parse().expect("TO must be a number");
    let failures_max = std::env::var("BULKHEAD_FAILURES").map_or(3, |max| max.parse().unwrap());
    let is_broken = |seed: &u64| run(*seed).inspect_err(|violation| println!("seed {seed}: {violation}")).is_err();
    let broken: Vec<u64> = seeds.clone().filter(is_broken).take(failures_max).collect();
    assert!(broken.is_empty(), "these seeds have broken a rule: {broken:?}");
    println!("seeds {seeds:?} have passed");
}

#[test]
fn a_few_seeds_of_each_mix_break_no_rule() {
    let mut total = world::Totals::default();
    let mixes = [
        Scenario::random,
        Scenario::with_core,
        Scenario::with_fresh_first,
        Scenario::with_rare_syncs,
        Scenario::with_failing_disk,
        Scenario::with_full_wal,
    ];
    for mix in mixes {
        for seed in 0..4 {
            total.add(&world::run(&mix(seed)).unwrap_or_else(|violation| panic!("seed {seed}: {violation}")));
        }
    }
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn no_mix_of_faults_breaks_a_rule() {
    let mut total = world::Totals::default();
    for_each_seed("0..300", |seed| world::run(&Scenario::random(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn no_mix_of_faults_breaks_a_rule_of_an_edge() {
    let mut total = world::Totals::default();
    for_each_seed("0..80", |seed| world::run(&Scenario::with_core(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn no_mix_of_faults_breaks_a_rule_with_fresh_first() {
    let mut total = world::Totals::default();
    for_each_seed("0..100", |seed| world::run(&Scenario::with_fresh_first(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn no_mix_of_faults_and_power_cuts_breaks_a_rule_with_rare_syncs() {
    let mut total = world::Totals::default();
    for_each_seed("0..80", |seed| world::run(&Scenario::with_rare_syncs(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn a_disk_that_fails_or_hangs_loses_no_intact_record() {
    let mut total = world::Totals::default();
    for_each_seed("0..100", |seed| world::run(&Scenario::with_failing_disk(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.confirmed > 0);
}

#[test]
#[ignore = "slow"]
fn a_full_wal_costs_only_records_that_another_backend_has_confirmed() {
    let mut total = world::Totals::default();
    for_each_seed("0..100", |seed| world::run(&Scenario::with_full_wal(seed)).map(|run| total.add(&run)));
    println!("{total:?}");
    assert!(total.given_up > 0);
}

/// In this seed, delivery restarts after lines in several pieces have been quarantined.
#[test]
fn the_pieces_of_quarantined_lines_do_not_count_as_sent() {
    assert_eq!(world::run(&Scenario::with_failing_disk(3_422)).err(), None);
}

/// These seeds have a refused frame with an unwanted record, an outage that looks like a refusal of exemplars, and
/// members that return from a hand-over while their successors are down.
#[test]
#[ignore = "slow"]
fn rare_sequences_of_faults_break_no_rule() {
    for seed in [520, 593, 961, 2_854] {
        assert_eq!(world::run(&Scenario::with_rare_syncs(seed)).err(), None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_always_gives_the_same_run() {
    for seed in 0..5 {
        for scenario in [Scenario::random(seed), Scenario::with_core(seed)] {
            assert_eq!(world::run(&scenario), world::run(&scenario), "seed {seed}");
        }
    }
}
