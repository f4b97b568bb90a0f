//! Simulates two members that write one archive, through crashes, reloads, hand-overs and a store that loses responses.
//!
//! In the end the archive must have each acknowledged record that its route selects exactly once, and no other record
//! twice. No object may be overwritten or deleted. The only exception is the one that docs/guides/archive.md names: the
//! last objects of a member that has left during an outage of the store.
//!
//! Limitation: objects are too small for an upload in parts.

mod objects;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

fn run(seed: u64) -> Result<objects::Totals, String> {
    fastrand::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(async { world::World::new(seed).run().await })));
    result.unwrap_or_else(|panic| Err(format!("panicked: {:?}", panic.downcast_ref::<String>())))
}

#[test]
fn a_few_seeds_archive_each_record_once() {
    for seed in 0..2 {
        assert_eq!(run(seed).err(), None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn each_record_is_in_the_archive_once() {
    let mut totals = objects::Totals::new();
    crate::for_each_seed("0..30", |seed| {
        for (fate, requests) in run(seed)? {
            *totals.entry(fate).or_default() += requests;
        }
        Ok(())
    });
    println!("{totals:?}");
    assert_eq!(totals.len(), objects::Fate::ALL.len(), "some kind of fault has not happened");
}
