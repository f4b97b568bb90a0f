//! Simulates the whole data path. The real store, router, encoders, retry engines, quarantine, supervisor and hand-over
//! run on simulated disks and in virtual time, against simulated backends.
//!
//! A seed selects a `scenario`, which the `world` plays. The `oracle` knows only what was acknowledged and what
//! the backends have stored, and shares no code with the product. The same seed always gives the same run.
//!
//! `BULKHEAD_SEEDS=FROM..TO` runs other seeds, and `BULKHEAD_TRACE=1` prints every event and request.
//!
//! Limitations: the listeners and the connection of a hand-over are not simulated, and sizes are about a thousandth of
//! the usual ones.
#![cfg(test)]

mod backend;
mod executor;
mod hand_over;
mod member;
mod oracle;
mod records;
mod scenario;
mod settings;
mod targeted;
mod world;

use scenario::Scenario;

#[test]
fn no_mix_of_faults_breaks_a_rule() {
    let seeds = std::env::var("BULKHEAD_SEEDS").unwrap_or_else(|_| "0..300".into());
    let (from, to) = seeds.split_once("..").expect("BULKHEAD_SEEDS must be FROM..TO");
    let seeds = from.parse::<u64>().expect("FROM must be a number")..to.parse().expect("TO must be a number");
    let failures_max = std::env::var("BULKHEAD_FAILURES").map_or(3, |max| max.parse().unwrap());
    let mut total = world::Totals::default();
    let mut broken = Vec::new();
    for seed in seeds.clone() {
        match world::run(&Scenario::random(seed)) {
            Ok(run) => total.add(&run),
            Err(violation) => {
                println!("seed {seed}: {violation}");
                broken.push(seed);
            }
        }
        if broken.len() >= failures_max {
            break;
        }
    }
    assert!(broken.is_empty(), "these seeds have broken a rule: {broken:?}");
    println!("seeds {seeds:?}: {total:?}");
    assert!(total.confirmed > 0);
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for seed in 0..5 {
        let run = || world::run(&Scenario::random(seed));
        assert_eq!(run(), run(), "seed {seed}");
    }
}
