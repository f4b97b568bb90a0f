//! Simulates the stages `sum` and `metric` on members that crash, restart, reload, leave and have their clocks stepped.
//!
//! The senders repeat each request until it is acknowledged, and have backlogs. The [`model`] computes every number
//! from the acknowledged requests alone, and fails on too much as on too little, also at each time in between.

mod model;
mod senders;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

fn run(seed: u64) -> Result<(), String> {
    run_with(seed, false)
}

fn run_with(seed: u64, has_failing_writes: bool) -> Result<(), String> {
    fastrand::seed(seed);
    let result = catch_unwind(AssertUnwindSafe(|| world::World::new(seed, has_failing_writes).run()));
    result.unwrap_or_else(|panic| Err(format!("panicked: {:?}", panic.downcast_ref::<String>())))
}

#[test]
fn a_few_seeds_give_the_numbers_of_the_originals() {
    for seed in 0..2 {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn derived_numbers_equal_those_of_the_originals() {
    crate::for_each_seed("0..40", run);
}

#[test]
#[ignore = "slow"]
fn a_failed_write_adds_at_most_its_own_request_once_more() {
    crate::for_each_seed("0..20", |seed| run_with(seed, true));
}

/// In this seed, a gateway crashes after a failed write, and before the sender has repeated its request.
#[test]
fn a_crash_after_a_failed_write_takes_back_no_point() {
    assert_eq!(run_with(5158, true), Ok(()));
}

/// In these seeds, a delayed sample precedes a reset, or a sample reaches a restarted owner before its sum.
#[test]
#[ignore = "slow"]
fn rare_orders_of_samples_change_no_sum() {
    for seed in [78, 84, 167] {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}
