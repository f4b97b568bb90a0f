//! Simulates the stages `redact` and `delete` on two members of a core and one edge, while records with secrets wait.
//!
//! Stages come and go between outages, restarts, steps of the clock, purges, replays and hand-overs. The [`model`]
//! judges everything that leaves a node: no secret leaves after its stage is loaded, no value is hidden that no stage
//! has selected, and every acknowledged record reaches the tenant for which it was accepted.
//!
//! Limitation: the lines of files are appended as chunks, as if their source had had no rules when it read them.

mod model;
mod network;
mod records;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

fn run(seed: u64) -> Result<model::Totals, String> {
    fastrand::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(async { world::World::new(seed).run().await })));
    result.unwrap_or_else(|panic| Err(format!("panicked: {:?}", panic.downcast_ref::<String>())))
}

#[test]
fn a_few_seeds_let_no_secret_leave() {
    for seed in 0..3 {
        assert_eq!(run(seed).err(), None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn no_secret_leaves_and_no_other_record_is_changed_or_lost() {
    let mut totals = model::Totals::new();
    crate::for_each_seed("0..100", |seed| {
        for (exit, records) in run(seed)? {
            *totals.entry(exit).or_default() += records;
        }
        Ok(())
    });
    println!("{totals:?}");
    assert_eq!(totals.len(), model::Exit::ALL.len(), "no stored secret was hidden on some way out");
}
