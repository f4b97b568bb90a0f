//! Tests the engine against simulated backends in virtual time. Each seed selects a protocol, a load and a sequence of
//! faults.
//!
//! The rules of ADR 24 and the ledger are checked after every step (`oracle.rs`). `BULKHEAD_SEEDS=FROM..TO` runs other
//! seeds than the first 1,000, and `BULKHEAD_TRACE=1` prints every request.

mod backend;
mod limits;
mod oracle;
mod request;
mod scenario;
mod targeted;
mod world;

use retry::{Failure, Meaning};
use scenario::{Fault, Poison, Scenario};
use world::World;

/// These seeds once broke a rule in a way that none of the first 1,000 shows.
#[test]
#[ignore = "slow"]
fn rare_mixes_of_faults_break_no_rule() {
    let left_over = [4578, 9610];
    let only_repeats_are_accepted = [26063, 32229, 37496, 49085, 53979, 57290, 85867];
    let operator_is_needed = [19858, 47025];
    let balancer_takes_turns = [26528, 37218];
    let one_failure_is_no_proof_of_another = [41216, 77981, 98510];
    let kinds: [&[u64]; 5] = [
        &left_over,
        &only_repeats_are_accepted,
        &operator_is_needed,
        &balancer_takes_turns,
        &one_failure_is_no_proof_of_another,
    ];
    for seed in kinds.concat() {
        World::new(Scenario::random(seed)).run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

#[test]
fn a_few_seeds_break_no_rule() {
    for seed in 0..8 {
        World::new(Scenario::random(seed)).run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

#[test]
#[ignore = "slow"]
fn no_mix_of_faults_breaks_a_rule() {
    let seeds = std::env::var("BULKHEAD_SEEDS").unwrap_or_else(|_| "0..1000".into());
    let (from, to) = seeds.split_once("..").expect("BULKHEAD_SEEDS must be FROM..TO");
    let seeds = from.parse::<u64>().expect("FROM must be a number")..to.parse().expect("TO must be a number");
    let mut stored = 0;
    let mut rejected = 0;
    let mut requests = 0;
    let mut broken = Vec::new();
    for seed in seeds.clone() {
        match World::new(Scenario::random(seed)).run() {
            Ok(run) => {
                stored += run.stored;
                rejected += run.rejected;
                requests += run.requests;
            }
            Err(violation) => broken.push(format!("seed {seed}: {violation}")),
        }
        if broken.len() >= 3 {
            break;
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
    println!("seeds {seeds:?}: {requests} requests, {stored} records stored, {rejected} rejected");
    assert!(stored > 0);
}

/// Finding the failing one of four sources takes four more requests, and the budget allows one.
/// The first proof is only paced.
#[test]
#[ignore = "slow"]
fn failing_records_add_a_bounded_share_of_requests() {
    for seed in 0..300 {
        let random = Scenario::random(seed);
        let (status, gives_reason) = random.poison_response;
        // The other failures are retried for the patience, or may be caused by the size.
        let is_limited = matches!(status.meaning(""), Meaning::Failed(Failure::Refused | Failure::ServerError));
        if random.poison == Poison::None || !is_limited && !gives_reason {
            continue;
        }

        let faults = vec![(std::time::Duration::from_secs(60), Fault::None)];
        let scenario = Scenario { faults, restarts: Vec::new(), bad_source_only: Default::default(), ..random };
        let run = World::new(scenario).run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        assert!(run.requests - run.proof_requests <= 6 * run.pushed + 200, "seed {seed}: {run:?}");
        assert!(run.proof_requests <= 3 * run.pushed + 2_000, "seed {seed}: {run:?}");
    }
}
